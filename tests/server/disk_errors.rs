//! A server whose store cannot write its log says so in its probes.

#[path = "../etcd/failing_disk.rs"]
mod failing_disk;

use rustix::io::Errno;
use skiff_test_support::Scratch;

use super::hosts::{Lab, eventually};
use failing_disk::FailingDisk;

#[test]
fn livez_and_readyz_fail_while_the_log_does() {
    let scratch = Scratch::new("server-eio");
    let (lab, disk) = (Lab::new(scratch.path()), FailingDisk::new(scratch.path()));
    let mut host = lab.host(1);
    for (name, value) in disk.environment() {
        host.set(name, value);
    }
    host.start(&[]);
    host.ready();
    let probes = |expected: &str| {
        for probe in ["livez", "readyz"] {
            eventually(probe, || {
                let said = host.curl(&format!("-w ' %{{http_code}}' https://127.0.0.1:6443/{probe}"));
                if said.contains(expected) { Ok(()) } else { Err(said) }
            });
        }
    };
    disk.fail(("sync", "/member/wal"), Errno::IO, false);
    assert!(host.etcdctl("put --command-timeout=1s k v").is_err());
    probes("[-]etcd failed");
    let log = host.log();
    assert!(
        log.lines().any(|line| line.contains("etcd check failed") && line.contains("Input/output")),
        "{log}"
    );
    disk.mend();
    probes("ok 200");
}
