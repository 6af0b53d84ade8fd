//! etcdctl's own load tests against `skiff etcd`. They keep all processors busy, so `scripts/test.sh` runs them alone.

use skiff_test_support::tools::{etcdctl, oracle};
use skiff_test_support::{Member, Program, Scratch};

/// The lightest of them; what it measures is not judged, that it gets through is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_datascale() {
    let scratch = Scratch::new("etcdctl-check");
    let subject = Program::subject(env!("CARGO_BIN_EXE_skiff"));
    let member = Member::single(subject, scratch.path()).await.expect("it starts");
    let args = ["check", "datascale", "--load=s", "--auto-compact", "--auto-defrag"];
    let done = etcdctl(&oracle().etcdctl, &member.address(), &args, None).await.expect("etcdctl runs");
    assert!(done.code == 0 && done.stdout.contains("PASS"), "{}\n{}", done.stdout, done.stderr);
}
