//! Connects `skiff_devices` to the Node's status and to the pod workers. Upstream: `pkg/kubelet/cm`.

use std::path::Path;
use std::sync::Arc;

use skiff_devices::Devices;
use skiff_kube::{Client, Quantity, ResourceList};

use crate::context::Context;
use crate::job::blocking;
use crate::{Config, check_root};

/// Device plugins have this path compiled in, whatever the kubelet's root directory is.
const DEFAULT_ROOT: &str = "/var/lib/kubelet";

pub(crate) async fn load(config: &Config, boot_id: &str, client: Arc<dyn Client>) -> Devices {
    let (root_dir, node_name, boot_id) =
        (config.root_dir.clone(), config.node_name.clone(), boot_id.to_owned());
    blocking(move || {
        let default = Path::new(DEFAULT_ROOT);
        let plugin_dir = check_root(default).map_or(root_dir.as_path(), |()| default).join("device-plugins");
        Devices::load(skiff_devices::Config { root_dir, plugin_dir, node_name, boot_id, client })
    })
    .await
}

pub(crate) async fn run(context: Arc<Context>) {
    let (mut changes, pods) = (context.devices.subscribe(), context.pods.clone());
    let active: skiff_devices::ActivePods =
        Arc::new(move || pods.active().iter().map(|handle| handle.pod()).collect());
    let propagate = async {
        while changes.changed().await.is_ok() {
            context.node_changed.notify_one();
            for handle in context.pods.all() {
                if context.devices.are_held_by(&handle.uid) {
                    handle.wake();
                }
            }
        }
    };
    tokio::join!(context.devices.clone().run(active), propagate);
}

/// The capacity and the allocatable amount of the device plugins' resources.
pub(crate) fn amounts(context: &Context) -> (ResourceList, ResourceList) {
    let amounts = context.devices.capacity().into_iter().map(|devices| {
        let amount = |count: usize| (devices.resource.clone(), Quantity(count.to_string()));
        (amount(devices.capacity), amount(devices.allocatable))
    });
    amounts.unzip()
}
