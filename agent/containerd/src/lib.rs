//! Runs containerd as a child: its configuration, registries, the sandbox image and image archives.
