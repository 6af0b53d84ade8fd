//! Clusters that run pods, on hosts made of namespaces. Nothing leads out of their network, and nothing of
//! the machine is changed. Needs [`Need::Pods`].
//!
//! * [`Lab`] and [`Host`]: a bridge, and hosts with their own processes, files and cgroup parent.
//! * [`Image`] and [`Registry`]: OCI images made from busybox, as archives and to pull; [`Layout`]: others' images.
//! * [`Cluster`] and [`Node`]: `skiff server` and `skiff agent` on such hosts.
//! * [`Namespace`], [`Pod`] and [`Api`]: one scenario's objects; [`Kubectl`] and [`Session`]: the real kubectl.
//! * [`Netns`] and [`Echo`]: the test's own TCP and UDP sockets in a pod, on a host or in the lab.
//! * [`csi::Driver`]: a CSI driver that makes real mounts on a host, and hangs or fails where a test says.
//! * [`nested::HostCluster`]: a cluster with the chart `skiff-clusters`, and the clusters within it.
//!
//! What goes wrong panics, and a failing test prints pods, events and the ends of the logs.
//!
//! | variable | effect |
//! |---|---|
//! | `SKIFF_TEST_DIR` | where the hosts' disks are; overlayfs must work there |
//! | `SKIFF_KEEP` | keeps those disks, with the logs |
//! | `SKIFF_TEST_IMAGE` | the `skiff-image-ARCH.tar.zst` of a release, for nested clusters to run |
//! | `SKIFF_TEST_TIMEOUT` | seconds that any one wait may take (180) |

mod api;
mod cluster;
pub mod csi;
mod disk;
mod echo;
pub mod flood;
pub mod helm;
mod host;
mod image;
mod kubectl;
mod lab;
mod layout;
pub mod measure;
mod namespace;
pub mod nested;
mod netns;
mod node;
mod pod;
mod registry;
mod resolver;
mod session;
pub mod tour;
mod wait;

use std::path::PathBuf;

use skiff_test_support::needs::{self, Need};

pub use api::{Api, Change, Watch};
pub use cluster::{Cluster, Options};
pub use disk::SavedDisk;
pub use echo::{Answer, Connection, Echo, Protocol};
pub use host::{Host, Process};
pub use image::{BUSYBOX, Image};
pub use kubectl::{Kubectl, Transport};
pub use lab::{Families, Lab};
pub use layout::{Layout, LayoutError};
pub use namespace::Namespace;
pub use netns::Netns;
pub use node::Node;
pub use pod::{Pod, condition, items, pod_spec, text, yaml};
pub use registry::Registry;
pub use resolver::mock_resolver;
pub use session::Session;
pub use wait::{eventually, expect_eq, require};

/// The folder with containerd, runc, the CNI plugins and kubectl.
pub fn runtime_bin() -> PathBuf {
    needs::require(Need::Pods);
    skiff_test_support::tools::build_dir().join("runtime/bin")
}
