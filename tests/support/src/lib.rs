//! Harness of the black-box tests.
//!
//! * [`member`] and [`cluster`]: real server processes on free ports with temporary data folders.
//! * [`network`]: relays between peers that can be cut, per direction, and healed.
//! * [`hosts`], [`disk`], [`power`] and [`clock`]: machines in namespaces of their own, and what happens to them.
//! * [`rpc`]: raw gRPC calls with etcd's messages, so that no client library hides anything.
//! * [`http`] and [`gateway`]: plain HTTP, and the same calls through the JSON gateway.
//! * [`locks`]: calls of the lock and election services.
//! * [`certificates`]: an authority and certificates for tests with TLS.
//! * [`openssl`][]: certificates and CRLs as the `openssl` program creates them.
//! * [`needs`]: what a test needs of its host, and how it is skipped without.
//! * [`tools`]: the real etcd and etcdctl the tests compare with.
//! * [`s3`], [`databases`]: a real S3 server, and real database servers.
//! * [`docs`]: the commands in the documentation.
//! * [`programs`]: programs on real client libraries.
//! * [`load`] and [`history`]: clients that record what they were told, and the checks of it.
//! * [`damage`]: files that are cut, or whose bits flip.
//! * [`rng`]: the seeded generator behind every random choice.
//! * [`wait`]: polling for a condition.
//! * [`settings`]: how long a test runs, from the environment.
//!
//! The crate links nothing of the product: what it knows of it is a path to the binary.

pub mod certificates;
pub mod clock;
pub mod cluster;
pub mod damage;
pub mod databases;
pub mod disk;
pub mod docs;
pub mod gateway;
mod get;
pub mod history;
pub mod hosts;
pub mod http;
pub mod load;
pub mod locks;
pub mod member;
pub mod needs;
pub mod network;
pub mod openssl;
pub mod ports;
pub mod power;
pub mod programs;
pub mod rng;
pub mod rpc;
pub mod s3;
pub mod scratch;
pub mod settings;
pub mod tools;
pub mod verify;
pub mod wait;

/// Generated messages: `etcdserverpb`, `mvccpb`, `authpb`, `v3lockpb`, `v3electionpb`.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod pb {
    include!(concat!(env!("OUT_DIR"), "/pb.rs"));
}

/// Descriptors of the same messages, and of etcd's services.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

pub use cluster::{Cluster, ClusterOptions};
pub use member::{Member, MemberOptions, Program};
pub use network::{LinkState, Network};
pub use rng::Rng;
pub use rpc::{Client, Duplex};
pub use s3::S3Server;
pub use scratch::Scratch;

/// What a helper of the harness can fail with; a test prints it and fails.
pub type Fault = Box<dyn std::error::Error + Send + Sync>;
