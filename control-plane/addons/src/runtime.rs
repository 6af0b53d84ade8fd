//! The packaged manifests that go with the nodes' container runtime.
//!
//! Upstream: K3s's `manifests/runtimes.yaml` and `pkg/spegel`.

use crate::Packaged;

/// The component of `--embedded-registry`. Without the flag its file is deleted, so the name must be no user's.
pub const EMBEDDED_REGISTRY: &str = "skiff-embedded-registry";

/// As in K3s, each has a RuntimeClass whether or not a node has the runtime.
const HANDLERS: [&str; 10] = [
    "crun",
    "lunatic",
    "nvidia",
    "nvidia-experimental",
    "slight",
    "spin",
    "wasmedge",
    "wasmer",
    "wasmtime",
    "wws",
];

/// The RuntimeClasses, and what the nodes' Spegel pods need of the cluster.
pub fn manifests() -> [Packaged; 2] {
    let class = |name| {
        format!(
            "---\napiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata:\n  name: {name}\nhandler: {name}\n"
        )
    };
    [
        Packaged::new("runtimes.yaml", &HANDLERS.map(class).concat(), &[]),
        Packaged::new(
            "skiff-embedded-registry.yaml",
            include_str!("../manifests/embedded-registry.yaml"),
            &[],
        ),
    ]
}
