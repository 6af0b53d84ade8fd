//! The spans of the API server and the kubelet, from their configuration files to a collector.

#[path = "../../common/tracing/tests/support/collector.rs"]
mod collector;

use skiff_testbed::{Lab, Options, condition, eventually};
use skiff_tracing::otlp::pb::value::Value;

use self::collector::{Collector, attribute};
use crate::shared::start;

#[test]
fn the_requests_for_a_pod_and_its_calls_to_the_runtime_are_traced() {
    // A missing file does not stop the first start.
    let server_args = &["--kube-apiserver-arg=tracing-config-file=/etc/skiff/tracing.yaml"];
    let cluster = start(Options { server_args, ..Options::default() });
    let (node, ns) = (cluster.server(), cluster.namespace("traces"));
    let (runtime, listener) = (tokio::runtime::Runtime::new().unwrap(), cluster.lab.listen(4317));
    let collector = runtime.block_on(async { Collector::serve(listener) });
    let fields = format!("endpoint: '{}:4317', samplingRatePerMillion: 1000000", Lab::ADDRESS);
    let kind = "apiVersion: apiserver.config.k8s.io/v1, kind: TracingConfiguration";
    node.end("TERM");
    node.host.write("/etc/skiff/tracing.yaml", format!("{{{kind}, {fields}}}\n"));
    node.host
        .write("/var/lib/skiff/agent/etc/kubelet.conf.d/50-own.conf", format!("tracing: {{{fields}}}\n"));
    node.start();
    cluster.wait_node(node, "is Ready", |node| condition(node, "Ready")["status"] == "True");
    ns.run_pod("traced", "{}");
    ns.delete_pod("traced");

    runtime.block_on(collector.wait_for("DELETE /api/v1/namespaces/{:namespace}/pods/{:name}", 1));
    let pod = Value::StringValue("traced".to_owned());
    let calls = "RuntimeService/RunPodSandbox RuntimeService/ListContainers ImageService/ImageStatus RuntimeService/StopContainer";
    for name in calls.split(' ').map(|call| format!("runtime.v1.{call}")) {
        eventually("a sync of the pod has the call as a child", || {
            let spans = collector.spans();
            let mut syncs =
                spans.iter().filter(|span| attribute(&span.attributes, "k8s.pod.name") == Some(&pod));
            let found = syncs.any(|sync| {
                spans.iter().any(|span| span.name == name && span.parent_span_id == sync.span_id)
            });
            if found { Ok(()) } else { Err(format!("no {name}")) }
        });
    }
    runtime.block_on(collector.wait_for("syncPod", 1));
}
