//! The Node object: its registration, status and lease. Upstream: `pkg/kubelet/kubelet_node_status.go`.

mod cloud_provider;
mod lease;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_kube::core::{Node, NodeSpec};
use skiff_kube::informer::{Change, Informer};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, Backoff, Error, Patch, Selector};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use lease::renew_lease;

use crate::context::Context;

/// Images that something else has added or removed are noticed within this time.
const IMAGES_INTERVAL: Duration = Duration::from_secs(60);
/// A runtime that hangs must not hold up the status that says so.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(7));

/// Registers the node and keeps its status current. Like upstream's, a node that is deleted is registered again
/// only by a restart.
pub(crate) async fn report(context: Arc<Context>) {
    let api = Api::<Node>::all(&context.client);
    let (mut backoff, mut reported) = (RETRY, None);
    cloud_provider::warn_of_unused_flags(&context.config);
    let check = Check::new(Area::Node);
    while let Err(error) = register(&context, &api).await {
        check.fail(format!("the kubelet cannot register its Node: {error}"));
        if !error.is_conflict() && reported.as_ref() != Some(&error) {
            tracing::warn!(%error, "cannot register the node yet; trying again");
        }
        reported = Some(error);
        sleep(backoff.jittered()).await;
    }
    drop(check);
    tracing::info!(node = context.config.node_name, "the node is registered");

    let (node, changed, pods) = (context.node.clone(), context.node_changed.clone(), context.pods.clone());
    let _informer = Informer::start(api.clone(), Selector::name(&context.config.node_name), move |change| {
        match change {
            Change::Applied(new) => {
                let pod_cidrs = |node: &Node| node.spec.as_ref().and_then(|spec| spec.pod_cidrs.clone());
                if node.send_replace(Some(new.clone())).as_deref().and_then(pod_cidrs) != pod_cidrs(new) {
                    pods.all().iter().for_each(|handle| handle.wake());
                }
            }
            Change::Deleted(_) => drop(node.send_replace(None)),
            Change::Synced => {}
        }
        changed.notify_one();
        pods.changed.notify_one();
    });

    let mut heartbeat = Instant::now();
    loop {
        let node = context.node.borrow().clone();
        let due = heartbeat <= Instant::now();
        let written = match node {
            Some(node) => update(&context, &api, &node, due).await,
            None => Ok(false),
        };
        let pause = match written {
            Ok(written) => {
                if written && due {
                    heartbeat = Instant::now() + context.config.node_status_report_frequency;
                }
                backoff.reset();
                IMAGES_INTERVAL.min(context.config.node_status_report_frequency)
            }
            Err(error) => {
                tracing::debug!(%error, "cannot update the node's status; trying again");
                backoff.jittered()
            }
        };
        let _ = timeout(pause, context.node_changed.notified()).await;
    }
}

fn labels(context: &Context) -> BTreeMap<String, String> {
    let (name, architecture) = (&context.config.node_name, &context.machine.info.architecture);
    let hostname = name[..name.floor_char_boundary(63)].trim_end_matches(['-', '.']);
    let own = [
        ("kubernetes.io/hostname", hostname),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", architecture),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", architecture),
    ];
    let own = own.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    own.chain(context.config.labels.clone()).collect()
}

async fn register(context: &Context, api: &Api<Node>) -> Result<(), Error> {
    let config = &context.config;
    let describe = |node: &mut Node| {
        node.metadata.labels.get_or_insert_default().extend(labels(context));
        let attach_detach = "volumes.kubernetes.io/controller-managed-attach-detach".to_owned();
        node.metadata.annotations.get_or_insert_default().insert(attach_detach, "true".to_owned());
        cloud_provider::apply(config, node);
    };
    let taints = Some(cloud_provider::initial_taints(config)).filter(|taints| !taints.is_empty());
    let mut node = Node {
        metadata: ObjectMeta { name: Some(config.node_name.clone()), ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints, ..NodeSpec::default() }),
        status: None,
    };
    describe(&mut node);
    status::fill(context, node.status.get_or_insert_default(), None, true);
    match api.create(&node).await {
        Err(error) if error.is_already_exists() => {
            let old = api.get(&config.node_name).await?;
            let mut new = old.clone();
            describe(&mut new);
            let Some(patch) = Patch::between(&old, &new) else { return Ok(()) };
            api.patch(&config.node_name, &patch).await.map(drop)
        }
        created => created.map(drop),
    }
}

/// Writes the status where it differs; says whether it did.
async fn update(context: &Context, api: &Api<Node>, old: &Node, heartbeat: bool) -> Result<bool, Error> {
    let mut new = old.clone();
    let images = timeout(IMAGES_TIMEOUT, context.cri.list_images()).await.ok().and_then(Result::ok);
    images.iter().for_each(|images| context.images.observe(images));
    status::fill(context, new.status.get_or_insert_default(), images, heartbeat);
    let Some(patch) = Patch::between(old, &new) else { return Ok(false) };
    api.patch_status(&context.config.node_name, &patch).await?;
    status::record_changes(context, old, &new);
    Ok(true)
}
