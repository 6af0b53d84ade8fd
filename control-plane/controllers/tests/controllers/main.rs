//! Controllers on a real API over a store in memory, with a node that only says what it does.

mod addons;
mod admission_policies;
mod autoscaling;
mod bounds;
mod cluster;
mod daemons;
mod deployments;
mod disruption;
mod garbage;
mod idle;
mod jobs;
mod listed;
mod loopback;
mod node;
mod packaged;
mod quotas;
mod ranges;
mod replicas;
mod revisions;
mod scheduling;
mod servicelb;
mod services;
mod stateful;
mod storage_protection;
mod tokens;
mod upgrade;
