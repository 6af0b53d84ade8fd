//! Whether the programs of the container runtime are installed. Nothing is made or started.

use std::path::{Path, PathBuf};

use skiff_containerd::find_program;

/// Where distributions put the CNI plugins; containerd's default is the first.
pub(super) const CNI_DIRS: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// What the CNI plugins are called in a list of programs.
pub(super) const CNI: &str = "the CNI plugins";

/// The folder of the CNI plugins. Blocks.
pub(super) fn cni_dir() -> Option<PathBuf> {
    let plugin = "host-local";
    let found = find_program(plugin).and_then(|path| path.parent().map(Path::to_owned));
    found.or_else(|| CNI_DIRS.iter().map(PathBuf::from).find(|dir| dir.join(plugin).is_file()))
}

/// Each program that a node needs, and where it is. Blocks.
pub(crate) fn runtime() -> [(&'static str, Option<PathBuf>); 5] {
    let named = |name| (name, find_program(name));
    [
        named("containerd"),
        named("containerd-shim-runc-v2"),
        named("ctr"),
        ("runc", find_program("runc").or_else(|| find_program("crun"))),
        (CNI, cni_dir()),
    ]
}
