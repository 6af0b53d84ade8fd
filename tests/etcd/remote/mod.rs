//! The store behind the API of other servers, as this project itself is a client of it:
//! in front of a real etcd and of `skiff etcd`.

mod conformance;
mod faults;
mod users;

use std::sync::Arc;

use skiff_kine_api::pass_through::Endpoint;
use skiff_remote::{Options, RemoteStore};
use skiff_test_support::{Fault, Program};
use tokio::sync::watch;

/// `skiff etcd`.
fn skiff() -> Program {
    Program::Skiff(env!("CARGO_BIN_EXE_skiff").into())
}

/// The store behind these addresses, `host:port,host:port`.
fn connect(addresses: &str, options: Options) -> Arc<RemoteStore> {
    let endpoints = Endpoint::parse_list(&format!("http://{addresses}")).expect("endpoints");
    RemoteStore::connect(watch::channel(endpoints).1, options).expect("a store")
}

/// What a helper of the harness said.
fn good<T>(result: Result<T, Fault>) -> T {
    result.unwrap_or_else(|fault| panic!("{fault}"))
}
