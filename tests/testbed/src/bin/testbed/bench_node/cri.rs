//! What the runtime alone takes for a pod: the floor for any kubelet.

use std::time::{Duration, Instant};

use skiff_cri::{Cri, pb};
use skiff_testbed::measure::Latency;
use skiff_testbed::{BUSYBOX, Node, eventually, require};

/// Starts sandboxes with one container each, one at a time. The first is not counted.
pub(super) fn start_latency(node: &Node, count: u16) -> Latency {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let cri = runtime.block_on(async { Cri::new(&node.host.path(Node::CONTAINERD), None) });
    eventually("the runtime and its network are ready", || {
        let status = runtime.block_on(cri.status()).map_err(|error| error.to_string())?;
        let conditions = status.status.unwrap_or_default().conditions;
        let holds = |kind| conditions.iter().any(|condition| condition.r#type == kind && condition.status);
        require(holds("RuntimeReady") && holds("NetworkReady"), format_args!("{conditions:?}"))
    });
    let sample = |number| runtime.block_on(start(&cri, node, number)).expect("a pod by CRI");
    Latency::of(&(0..=count).map(sample).collect::<Vec<_>>()[1..])
}

async fn start(cri: &Cri, node: &Node, number: u16) -> skiff_cri::Result<Duration> {
    let name = format!("cri-{number}");
    let namespaces = pb::NamespaceOption { pid: pb::NamespaceMode::Container.into(), ..Default::default() };
    let log_directory = format!("/var/log/cri-alone/{name}");
    std::fs::create_dir_all(node.host.path(&log_directory)).expect("a folder for the log");
    let sandbox_config = pb::PodSandboxConfig {
        metadata: Some(pb::PodSandboxMetadata {
            name: name.clone(),
            uid: name.clone(),
            namespace: "bench".to_owned(),
            attempt: 0,
        }),
        hostname: name.clone(),
        log_directory,
        linux: Some(pb::LinuxPodSandboxConfig {
            cgroup_parent: format!("{}/cri-alone/{name}", node.host.cgroup_root()),
            security_context: Some(pb::LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces.clone()),
                // As kubelets ask for every sandbox.
                seccomp: Some(pb::SecurityProfile::default()),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let config = pb::ContainerConfig {
        metadata: Some(pb::ContainerMetadata { name: "main".to_owned(), attempt: 0 }),
        image: Some(pb::ImageSpec { image: BUSYBOX.to_owned(), ..Default::default() }),
        log_path: "0.log".to_owned(),
        linux: Some(pb::LinuxContainerConfig {
            resources: Some(pb::LinuxContainerResources { cpu_shares: 2, ..Default::default() }),
            security_context: Some(pb::LinuxContainerSecurityContext {
                namespace_options: Some(namespaces),
                ..Default::default()
            }),
        }),
        ..Default::default()
    };

    let begin = Instant::now();
    let sandbox = cri.run_sandbox(sandbox_config.clone(), "").await?;
    let request = pb::CreateContainerRequest {
        pod_sandbox_id: sandbox.clone(),
        config: Some(config),
        sandbox_config: Some(sandbox_config),
    };
    cri.start_container(&cri.create_container(request).await?).await?;
    let took = begin.elapsed();

    cri.stop_sandbox(&sandbox).await?;
    cri.remove_sandbox(&sandbox).await?;
    Ok(took)
}
