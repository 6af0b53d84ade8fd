//! Virtual mode: whole nodes as pods.

use skiff_testbed::{Image, Registry, eventually, expect_eq};

use crate::{HOST, delete, output, run_web};

/// Thresholds that the state of the machine's own disk and memory does not reach.
const NO_EVICTION: &str =
    "--kubelet-arg=eviction-hard=memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi";

#[test]
fn a_virtual_cluster_runs_workloads_on_nodes_of_its_own() {
    let registry = Registry::start(&HOST.cluster.lab, 5000);
    let image = format!("{}/busybox:1", registry.host());
    registry.push(&Image::busybox(&image));
    let guest = HOST.guest("virtual", "whole");
    guest.on_host().ok("create namespace virtual");
    let (host, user, password) = (registry.host(), Registry::USER, Registry::PASSWORD);
    guest.on_host().apply(&format!(
        r#"
apiVersion: v1
kind: Secret
metadata: {{name: registries}}
stringData:
  registries.yaml: |
    mirrors: {{"{host}": {{endpoint: ["http://{host}"]}}}}
    configs: {{"{host}": {{auth: {{username: {user}, password: {password}}}}}}}
---
apiVersion: k3k.io/v1beta1
kind: Cluster
metadata: {{name: whole}}
spec:
  mode: virtual
  agents: 1
  serverArgs: [--disable traefik, "{NO_EVICTION}"]
  agentArgs: ["{NO_EVICTION}"]
  expose: {{nodePort: {{}}}}
  secretMounts:
    - {{secretName: registries, mountPath: /etc/rancher/k3s/registries.yaml, subPath: registries.yaml, role: all}}
"#
    ));
    guest.wait_phase("Ready");
    guest.cli("kubeconfig", "").ok();
    let kubectl = guest.kubectl();
    let nodes = || Ok::<_, String>(output(kubectl, "get nodes -o name")?.lines().count());
    assert_eq!(nodes(), Ok(2));

    // The client runs on the agent, so that its requests cross the inner overlay.
    kubectl.ok("cordon k3k-whole-server-0");
    crate::wait_for_service_account(kubectl);
    kubectl.apply(&crate::pod("client", "", "").replace(skiff_testbed::BUSYBOX, &image));
    let agent = crate::wait_ready(kubectl, "client")["spec"]["nodeName"].take();
    kubectl.ok(&format!("cordon {}", skiff_testbed::text(&agent)));
    kubectl.ok("uncordon k3k-whole-server-0");
    run_web(kubectl, &image, "virtual", "");
    assert_eq!(kubectl.ok("logs deployment/web"), "serving virtual\n");
    assert_eq!(guest.host_pods("workload").unwrap().len(), 0);

    guest.cli("update", "--agents 0 --no-confirm").ok();
    eventually("the agent's Node is deleted", || expect_eq(nodes()?, 1));
    delete(&guest);
}
