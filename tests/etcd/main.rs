//! `skiff etcd` as its clients and operators see it: real processes, compared with a real etcd.

use skiff_test_support::databases;

mod auth;
mod clients;
mod cluster;
mod compatibility;
mod connections;
mod corrupt_checks;
mod corruption;
mod crash;
mod differential;
mod disk_errors;
mod etcdctl;
mod failing_disk;
mod force_new_cluster;
mod full_disk;
mod gateway;
mod kubernetes_load;
mod lock;
mod metrics;
mod monitoring;
mod observing;
mod profiling;
mod remote;
mod starting;
mod tracing;
