//! A server's relation to the cluster's etcd: its own member, or a client of the other servers' members.
//!
//! K3s: `pkg/etcd`.

pub mod closing;
pub mod etcdctl;
pub mod member;
pub mod member_health;
pub mod rejoin;
pub mod remote;
