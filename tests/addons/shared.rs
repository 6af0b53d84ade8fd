//! The cluster that tests share: one server and one agent, without Traefik. Tests never stop its nodes.

use skiff_test_support::needs::Fixture;
use skiff_testbed::{Cluster, Options};

/// Never dropped: the hosts end with the test program.
static CLUSTER: Fixture<Cluster> = Fixture::new(|| start(Options { agents: 1, ..Options::default() }));

/// A cluster of the binary under test.
pub(crate) fn start(options: Options<'_>) -> Cluster {
    Cluster::start(crate::SKIFF.as_ref(), options)
}

/// The shared cluster. Where Skiff has crashed, the remaining tests fail at once.
pub(crate) fn cluster() -> &'static Cluster {
    for node in CLUSTER.nodes() {
        node.pid();
    }
    &CLUSTER
}
