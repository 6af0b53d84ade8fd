//! The names of sysctls. Upstream: `k8s.io/component-helpers/node/util/sysctl`.

/// The name with dots between its parts. Written with slashes, its dots belong to the name of an interface.
pub(crate) fn normalize(name: &str) -> String {
    let swap = |c| match c {
        '/' => '.',
        '.' => '/',
        c => c,
    };
    if name.chars().find(|c| matches!(c, '.' | '/')) == Some('/') {
        name.chars().map(swap).collect()
    } else {
        name.into()
    }
}

pub(crate) fn is_of_ipc(name: &str) -> bool {
    ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a name or pattern lies within a namespace of the pod.
pub(crate) fn is_namespaced(pattern: &str) -> bool {
    let pattern = normalize(pattern);
    pattern.starts_with("net.") || is_of_ipc(&pattern) || pattern == "kernel.domainname"
}
