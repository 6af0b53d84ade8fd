//! A cluster of one node, as `make run` starts it, serves an application.

use skiff_testbed::{BUSYBOX, Cluster, Options, eventually};

#[test]
fn a_pod_answers_behind_its_service() {
    let cluster = Cluster::start(env!("CARGO_BIN_EXE_skiff").as_ref(), Options::default());
    let ns = cluster.namespace("web");
    let kubectl = ns.kubectl();
    kubectl.ok(&format!("create deployment web --image={BUSYBOX} -- httpd -f -p 8080 -h /www"));
    kubectl.ok("rollout status deployment/web");
    kubectl.ok("expose deployment web --port=80 --target-port=8080");
    ns.create_pod("client", "{}");
    ns.wait_ready("client");
    let page = eventually("another pod reaches the Service by its name", || {
        let fetched = kubectl.run("exec client -- timeout 5 wget -q -O - http://web/");
        if fetched.code == 0 { Ok(fetched.stdout) } else { Err(fetched.stderr) }
    });
    assert_eq!(page, "hello\n");
}
