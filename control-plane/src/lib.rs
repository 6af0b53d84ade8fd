//! Cluster management for servers. K3s: `pkg/cluster`, `pkg/etcd`, `pkg/server` and
//! `pkg/daemons/control/deps`.
//!
//! * [`layout`], [`files`], [`records`]: a server's files, and its own keys in the datastore.
//! * [`pki`], [`token`], [`kubeconfig`]: CAs and certificates, join tokens, the admin kubeconfig.
//! * [`bootstrap`]: the CA keys, stored in the datastore and encrypted with the token; CA and token rotation.
//! * [`node_address`], [`fallback_address`], [`node_roles`]: the node name, IP and role labels.
//! * [`join`], [`etcd`], [`startup`]: joining a cluster, the etcd member or client, and the steps of a start.
//! * [`supervisor`], [`tunnels`]: the HTTPS API for servers, agents and the CLI, and the agent tunnels.
//! * [`maintenance`], [`snapshots`]: background tasks, and scheduled and on-demand snapshots.
//! * [`identity`]: the cluster's ID and epoch, and the checks of them.
//! * [`reset`], [`replacement`], [`cluster_history`]: cluster reset and restore, and how the other servers
//!   detect it.
//! * [`k3s_datastore`]: refuses a database of K3s.
//! * [`vip`]: the election of the server that holds the virtual address.
//!
//! Errors are mostly messages for the user that name the cause and the remedy.
//!
//! Flags, listeners and the process belong to the binary. This crate imports neither the API server nor the
//! controllers, so that they compile in parallel.

pub mod bootstrap;
pub mod cluster_history;
mod compat;
pub mod crash_loop;
pub mod etcd;
pub mod fallback_address;
#[cfg(test)]
mod faulty;
pub mod files;
pub mod identity;
pub mod join;
pub mod k3s_datastore;
pub mod kubeconfig;
pub mod layout;
pub mod maintenance;
pub mod node_address;
pub mod node_roles;
pub mod pki;
pub mod records;
pub mod replacement;
pub mod reset;
pub mod snapshots;
pub mod startup;
pub mod supervisor;
pub mod token;
pub mod tunnels;
pub mod vip;

use skiff_files::try_blocking as blocking;

// Former names.
#[doc(hidden)]
pub use self::cluster_history as lineage;
