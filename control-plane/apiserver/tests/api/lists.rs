//! Lists: pages of one state, selectors, versions, forms.

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::{CompactionRequest, PutRequest};

use crate::client::{Server, text};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| text(item, "/metadata/name")).collect()
}

#[tokio::test]
async fn pages_are_of_one_state() {
    let server = Server::start().await;
    for name in ["a", "b", "c", "d", "e"] {
        server.config_map(name, json!({})).await;
    }
    let first = server.get(&format!("{MAPS}?limit=2")).await.good();
    assert_eq!((names(&first), &first["metadata"]["remainingItemCount"]), (vec!["a", "b"], &json!(3)));
    server.delete(&format!("{MAPS}/c"), json!({})).await.good();
    server.config_map("bb", json!({})).await;
    let token = text(&first, "/metadata/continue");
    let second = server.get(&format!("{MAPS}?limit=2&continue={token}")).await.good();
    assert_eq!(names(&second), ["c", "d"], "what was there when the list began");
    assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    let last =
        server.get(&format!("{MAPS}?limit=2&continue={}", text(&second, "/metadata/continue"))).await.good();
    assert_eq!((names(&last), last["metadata"].get("continue")), (vec!["e"], None));
}

#[tokio::test]
async fn a_list_whose_state_is_gone_can_go_on_all_the_same() {
    let server = Server::start().await;
    for name in ["a", "b", "c"] {
        server.config_map(name, json!({})).await;
    }
    let first = server.get(&format!("{MAPS}?limit=1")).await.good();
    server.config_map("d", json!({})).await;
    let revision = server.config_map("e", json!({})).await;
    let revision = text(&revision, "/metadata/resourceVersion").parse().unwrap();
    server.store.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let gone = server.get(&format!("{MAPS}?limit=1&continue={}", text(&first, "/metadata/continue"))).await;
    assert_eq!((gone.bad().0, gone.bad().1), (410, "Expired"));
    let token = text(&gone.body, "/metadata/continue");
    let rest = server.get(&format!("{MAPS}?continue={token}")).await.good();
    assert_eq!(names(&rest), ["b", "c", "d", "e"]);
    let old = server.get(&format!("{MAPS}?resourceVersion=2&resourceVersionMatch=Exact")).await;
    assert_eq!((old.bad().0, old.bad().1), (410, "Expired"));
}

#[tokio::test]
async fn selectors_narrow_lists_and_pages_are_full_all_the_same() {
    let server = Server::start().await;
    for (index, name) in ["a", "b", "c", "d", "e", "f"].iter().enumerate() {
        server.config_map(name, json!({"odd": (index % 2 == 1).to_string()})).await;
    }
    let odd = server.get(&format!("{MAPS}?labelSelector=odd%3Dtrue&limit=2")).await.good();
    assert_eq!((names(&odd), odd["metadata"].get("remainingItemCount")), (vec!["b", "d"], None));
    let token = text(&odd, "/metadata/continue");
    let rest = server.get(&format!("{MAPS}?labelSelector=odd%3Dtrue&limit=2&continue={token}")).await;
    assert_eq!(names(&rest.good()), ["f"]);
    let one = server.get("/api/v1/configmaps?fieldSelector=metadata.name%3Dc").await.good();
    assert_eq!(names(&one), ["c"]);
    assert_eq!(server.get(&format!("{MAPS}?fieldSelector=data%3Dc")).await.bad().0, 400);
    assert_eq!(server.get(&format!("{MAPS}?labelSelector=a%3D%3D%3Db")).await.bad().0, 400);
}

#[tokio::test]
async fn versions_say_of_when_a_list_is() {
    let server = Server::start().await;
    let first = server.config_map("a", json!({})).await;
    let then = text(&first, "/metadata/resourceVersion").to_owned();
    let second = server.config_map("b", json!({})).await;
    let exact = server.get(&format!("{MAPS}?resourceVersion={then}&resourceVersionMatch=Exact")).await.good();
    assert_eq!((names(&exact), text(&exact, "/metadata/resourceVersion")), (vec!["a"], then.as_str()));
    let newer = server.get(&format!("{MAPS}?resourceVersion={then}")).await.good();
    assert_eq!(names(&newer), ["a", "b"]);
    let future = server.get(&format!("{MAPS}?resourceVersion=9999999")).await;
    let (code, _, message) = future.bad();
    assert!(
        code == 504 && message.starts_with("Too large resource version: 9999999, current: "),
        "{message}"
    );
    assert_eq!(future.body["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
    assert_eq!(server.get(&format!("{MAPS}?resourceVersionMatch=Exact")).await.bad().0, 422);
    // From memory: whatever it is, it is no older than what this client has seen before.
    let known: i64 = text(&second, "/metadata/resourceVersion").parse().unwrap();
    let mut cached = server.get(&format!("{MAPS}?resourceVersion=0")).await.good();
    while text(&cached, "/metadata/resourceVersion").parse::<i64>().unwrap() < known {
        cached = server.get(&format!("{MAPS}?resourceVersion=0")).await.good();
    }
    assert_eq!(names(&cached), ["a", "b"]);
}

#[tokio::test]
async fn a_list_from_memory_is_of_the_newest_state() {
    let server = Server::start().await;
    server.get(&format!("{MAPS}?resourceVersion=0")).await.good();
    for number in 10..60 {
        let made = server.config_map(&format!("map-{number}"), json!({})).await;
        let list = server.get(MAPS).await.good();
        assert_eq!(names(&list).last(), Some(&text(&made, "/metadata/name")));
        assert_eq!(list["metadata"]["resourceVersion"], made["metadata"]["resourceVersion"]);
    }
    let key = "/registry/configmaps/default/broken";
    let broken = PutRequest { key: key.into(), value: "this is no object".into(), ..Default::default() };
    server.store.put(broken).await.unwrap();
    let list = server.get(MAPS).await;
    assert!(
        list.headers["warning"].to_str().unwrap().contains("default/broken"),
        "nobody believes that all is there"
    );
    assert_eq!(names(&list.good()).len(), 50);
}

#[tokio::test]
async fn a_collection_goes_as_far_as_it_is_selected() {
    let server = Server::start().await;
    for (name, of) in [("a", "x"), ("b", "y"), ("c", "x")] {
        server.config_map(name, json!({"of": of})).await;
    }
    let gone = server.delete(&format!("{MAPS}?labelSelector=of%3Dx"), json!({})).await.good();
    assert_eq!(names(&gone), ["a", "c"]);
    assert_eq!(names(&server.get(MAPS).await.good()), ["b"]);
}

#[tokio::test]
async fn kubectl_gets_a_table_and_others_metadata_alone() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let ask = async |accept: &str| {
        let accept = format!("accept: {accept}");
        server.call("GET", MAPS, &["x-test-certificate: admin", &accept], Bytes::new()).await
    };
    let table = ask("application/json;as=Table;v=v1;g=meta.k8s.io,application/json").await.good();
    assert_eq!((text(&table, "/kind"), text(&table, "/apiVersion")), ("Table", "meta.k8s.io/v1"));
    let titles: Vec<&str> =
        table["columnDefinitions"].as_array().unwrap().iter().map(|column| text(column, "/name")).collect();
    assert_eq!(titles, ["Name", "Data", "Age"]);
    assert_eq!(
        (&table["rows"][0]["cells"][0], &table["rows"][0]["object"]["kind"]),
        (&json!("a"), &json!("PartialObjectMetadata"))
    );
    let metadata = ask("application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io").await.good();
    assert_eq!((text(&metadata, "/kind"), names(&metadata)), ("PartialObjectMetadataList", vec!["a"]));
    assert_eq!(ask("text/html").await.bad().0, 406);
}

#[tokio::test]
async fn requests_are_counted_under_upstreams_names() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let watch = server.watch(&format!("{MAPS}?watch=1")).await;
    let page = async || server.get("/metrics").await.body.as_str().expect("a text").to_owned();
    let labels = "component=\"apiserver\",dry_run=\"\",group=\"\",resource=\"configmaps\"";
    let text = page().await;
    let has = |line: &str| text.lines().any(|known| known.starts_with(line));
    assert!(has(&format!("apiserver_request_total{{code=\"201\",{labels},scope=\"namespace\"")), "{text}");
    assert!(
        has(&format!("apiserver_request_duration_seconds_count{{{labels},scope=\"namespace\"")),
        "{text}"
    );
    assert!(has("apiserver_storage_objects{resource=\"configmaps\"}"), "{text}");
    let long = format!("apiserver_longrunning_requests{{{labels},scope=\"namespace\"");
    assert!(has(&long), "{text}");
    drop(watch);
    // Other tests of this process watch other resources.
    while page().await.lines().any(|line| line.starts_with(&long) && !line.ends_with(" 0")) {
        tokio::task::yield_now().await;
    }
}
