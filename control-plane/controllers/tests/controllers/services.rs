//! What services lead to.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, template};
use crate::node::BROKEN;

fn pod(name: &str, image: &str) -> Value {
    let template = template("web", image);
    json!({ "metadata": { "name": name, "labels": template["metadata"]["labels"] }, "spec": template["spec"] })
}

#[tokio::test]
async fn a_service_leads_to_the_pods_that_it_selects() {
    let cluster = Cluster::start().await;
    cluster.create("", "pods", pod("good", "i")).await;
    cluster.create("", "pods", pod("bad", BROKEN)).await;
    let service = json!({
        "metadata": { "name": "web", "labels": { "x": "y" } },
        "spec": { "selector": { "app": "web" }, "ports": [{ "port": 8080, "targetPort": "web" }] },
    });
    cluster.create("", "services", service).await;
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let slices = cluster
        .until_all("discovery.k8s.io", "endpointslices", |all| {
            all.iter().any(|slice| count(&slice["endpoints"]) == 2)
        })
        .await;
    assert_eq!(slices.len(), 1);
    let slice = &slices[0];
    assert_eq!((&slice["ports"][0]["port"], &slice["metadata"]["labels"]["x"]), (&json!(80), &json!("y")));
    let endpoints = slice["endpoints"].as_array().unwrap();
    let ready = |name: &str| {
        let endpoint = endpoints.iter().find(|endpoint| endpoint["targetRef"]["name"] == name).unwrap();
        endpoint["conditions"]["ready"] == true && endpoint["nodeName"] == "n1"
    };
    assert!(ready("good") && !ready("bad"), "{slice:#}");
    let both = |list: &Value| {
        let subset = &list["subsets"][0];
        count(&subset["addresses"]) == 1 && count(&subset["notReadyAddresses"]) == 1
    };
    cluster.until(("", "endpoints", "web"), both).await;

    cluster.delete(("", "pods", "good"), Propagation::Background).await;
    cluster.until(("", "endpoints", "web"), |list| count(&list["subsets"][0]["addresses"]) == 0).await;
    cluster.delete(("", "services", "web"), Propagation::Background).await;
    cluster.until_gone(("", "endpoints", "web")).await;
    cluster.until_all("discovery.k8s.io", "endpointslices", <[Value]>::is_empty).await;
}

#[tokio::test]
async fn endpoints_that_users_write_have_slices() {
    let cluster = Cluster::start().await;
    let service = json!({ "metadata": { "name": "outside" }, "spec": { "ports": [{ "port": 80 }] } });
    cluster.create("", "services", service).await;
    let subset = |address: &str| json!([{ "addresses": [{ "ip": address }], "ports": [{ "port": 8080 }] }]);
    let endpoints = json!({ "metadata": { "name": "outside" }, "subsets": subset("192.0.2.1") });
    cluster.create("", "endpoints", endpoints).await;
    let leads_to = |address: &'static str| {
        move |all: &[Value]| all.len() == 1 && all[0]["endpoints"][0]["addresses"][0] == address
    };
    let slices = cluster.until_all("discovery.k8s.io", "endpointslices", leads_to("192.0.2.1")).await;
    let slice = &slices[0];
    assert_eq!((&slice["ports"][0]["port"], &slice["addressType"]), (&json!(8080), &json!("IPv4")));
    assert_eq!(slice["metadata"]["labels"]["kubernetes.io/service-name"], "outside");
    cluster.edit(("", "endpoints", "outside"), move |list| list["subsets"] = subset("192.0.2.2")).await;
    let changed = cluster.until_all("discovery.k8s.io", "endpointslices", leads_to("192.0.2.2")).await;
    assert_eq!(changed[0]["metadata"]["uid"], slice["metadata"]["uid"], "it is the same one");
    cluster.delete(("", "endpoints", "outside"), Propagation::Background).await;
    cluster.until_all("discovery.k8s.io", "endpointslices", <[Value]>::is_empty).await;
}

/// As behind a headless service: what has no ports is found again, and not made anew for ever.
#[tokio::test]
async fn endpoints_without_ports_keep_their_slice() {
    let cluster = Cluster::start().await;
    let service = json!({ "metadata": { "name": "bare" }, "spec": { "clusterIP": "None" } });
    cluster.create("", "services", service).await;
    let subset = |address: &str| json!([{ "addresses": [{ "ip": address }] }]);
    let endpoints = json!({ "metadata": { "name": "bare" }, "subsets": subset("192.0.2.1") });
    cluster.create("", "endpoints", endpoints).await;
    let leads_to = |address: &'static str| {
        move |all: &[Value]| all.len() == 1 && all[0]["endpoints"][0]["addresses"][0] == address
    };
    let first = cluster.until_all("discovery.k8s.io", "endpointslices", leads_to("192.0.2.1")).await;
    cluster.edit(("", "endpoints", "bare"), move |list| list["subsets"] = subset("192.0.2.2")).await;
    let later = cluster.until_all("discovery.k8s.io", "endpointslices", leads_to("192.0.2.2")).await;
    assert_eq!(later[0]["metadata"]["uid"], first[0]["metadata"]["uid"]);
}

#[tokio::test]
async fn slices_have_hints_and_endpoints_omit_pods_without_the_port() {
    let cluster = Cluster::start().await;
    cluster
        .edit(("", "nodes", "n1"), |node| {
            node["metadata"]["labels"]["topology.kubernetes.io/zone"] = "z".into()
        })
        .await;
    let mut portless = pod("portless", "i");
    // An init container has ended by then.
    let ports = portless["spec"]["containers"][0]["ports"].take();
    portless["spec"]["initContainers"] = json!([{ "name": "init", "image": "i", "ports": ports }]);
    for pod in [portless, pod("good", "i")] {
        let created = cluster.create("", "pods", pod).await;
        cluster
            .until(("", "pods", created["metadata"]["name"].as_str().unwrap()), |pod| {
                pod["status"]["phase"] == "Running"
            })
            .await;
    }
    let spec = json!({
        "selector": { "app": "web" }, "ports": [{ "port": 80, "targetPort": "web" }], "trafficDistribution": "PreferSameNode",
    });
    cluster.create("", "services", json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    let endpoints = cluster.until(("", "endpoints", "web"), |_| true).await;
    assert_eq!(endpoints["subsets"].as_array().map(Vec::len), Some(1), "{endpoints:#}");
    assert!(!endpoints.to_string().contains("portless"), "{endpoints:#}");
    let slices = cluster.until_all("discovery.k8s.io", "endpointslices", |all| !all.is_empty()).await;
    assert_eq!(
        slices[0]["endpoints"][0]["hints"],
        json!({ "forZones": [{ "name": "z" }], "forNodes": [{ "name": "n1" }] })
    );
}

#[tokio::test]
async fn topology_hints_start_once_every_node_has_a_zone() {
    let cluster = Cluster::start().await;
    for name in ["a", "b"] {
        cluster.create("", "pods", pod(name, "i")).await;
        cluster.until(("", "pods", name), |pod| pod["status"]["phase"] == "Running").await;
    }
    cluster.add_node("n2").await;
    let metadata = json!({ "name": "web", "annotations": { "service.kubernetes.io/topology-mode": "Auto" } });
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
    cluster.create("", "services", json!({ "metadata": metadata, "spec": spec })).await;
    cluster.until_event("web", "TopologyAwareHintsDisabled").await;
    for (name, zone) in [("n1", "y"), ("n2", "z")] {
        cluster
            .edit(("", "nodes", name), move |node| {
                node["metadata"]["labels"]["topology.kubernetes.io/zone"] = zone.into()
            })
            .await;
    }
    let serves = |slice: &Value, zone: &str| {
        (0..2_usize).any(|at| slice["endpoints"][at]["hints"]["forZones"][0]["name"] == zone)
    };
    cluster
        .until_all("discovery.k8s.io", "endpointslices", |all| {
            all.iter().any(|slice| serves(slice, "y") && serves(slice, "z"))
        })
        .await;
}

#[tokio::test]
async fn a_recreated_service_gets_slices_of_its_own() {
    let cluster = Cluster::start().await;
    let labels = json!({
        "kubernetes.io/service-name": "web", "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    });
    let orphan = json!({ "metadata": { "name": "old", "labels": labels }, "addressType": "IPv4" });
    cluster.create("discovery.k8s.io", "endpointslices", orphan).await;
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
    let service =
        cluster.create("", "services", json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    let is_owned =
        |slice: &Value| slice["metadata"]["ownerReferences"][0]["uid"] == service["metadata"]["uid"];
    cluster
        .until_all("discovery.k8s.io", "endpointslices", |all| matches!(all, [one] if is_owned(one)))
        .await;
}
