//! The README's uses as a user types them, on hosts made of namespaces. `make consistency` is typed by
//! `jepsen-tests/tests/consistency.rs`.

mod disaster;
#[allow(dead_code, reason = "the tests of `server` use the rest")]
#[path = "../server/hosts.rs"]
mod hosts;
mod machine;
mod pages;
mod pod;
