//! A driver comes, changes and goes.

use std::os::unix::net::UnixListener;

use serde_json::{Value, json};
use skiff_testbed::csi::{Driver, Identity};
use skiff_testbed::{eventually, expect_eq, items, text};

use super::sidecars::STORAGE;
use crate::shared::cluster;

#[test]
fn the_csi_node_and_the_node_show_the_registered_driver() {
    let (cluster, name) = (cluster(), "registration.csi.test");
    let (api, node) = (&cluster.api, cluster.worker());
    drop(UnixListener::bind(node.host.path("/var/lib/kubelet/plugins_registry/stale.sock")).unwrap());
    let entry = || {
        let object = api.get(&format!("{STORAGE}/csinodes/{}", node.name()))?;
        Ok(items(&object["spec"]["drivers"]).iter().find(|entry| entry["name"] == name).cloned())
    };
    let node_id = || {
        let object = api.get(&node.path())?;
        let ids = text(&object["metadata"]["annotations"]["csi.volume.kubernetes.io/nodeid"]);
        Ok(serde_json::from_str::<Value>(ids).unwrap_or_default()[name].clone())
    };
    let in_rack = |rack: &str, node_id: &str| Identity {
        node_id: node_id.to_owned(),
        max_volumes: 7,
        topology: [("csi.test/rack".to_owned(), rack.to_owned())].into(),
        ..Identity::default()
    };

    for each in items(&api.get("/api/v1/nodes").unwrap()["items"]) {
        let path = format!("{STORAGE}/csinodes/{}", text(&each["metadata"]["name"]));
        let object = eventually("a node without drivers has a CSINode too", || api.get(&path));
        assert_eq!(object["metadata"]["ownerReferences"][0]["uid"], each["metadata"]["uid"]);
    }

    let driver = Driver::start(&node.host, name, &[]);
    for id in ["first", "second"] {
        driver.register(in_rack("r1", id)).unwrap();
        let expected = json!({"name": name, "nodeID": id, "topologyKeys": ["csi.test/rack"], "allocatable": {"count": 7}});
        assert_eq!((entry(), node_id()), (Ok::<_, String>(Some(expected)), Ok::<_, String>(json!(id))));
    }
    driver.deregister();
    eventually("the driver is gone", || expect_eq((entry()?, node_id()?), (None, Value::Null)));

    let refusal = driver.register(in_rack("r2", "third")).unwrap_err();
    assert!(refusal.contains("reports csi.test/rack=r2, but the Node's label is r1"), "{refusal}");
    let old = Driver::start(&node.host, "old.csi.test", &[]);
    let refusal = old.register(Identity { version: "0.3.0", ..Identity::default() }).unwrap_err();
    assert!(refusal.contains("1.x is required"), "{refusal}");
    assert!(!node.log().contains("stale.sock"));
}
