//! How consumers recognize what a node with `--node-autonomy` serves from its checkpoint, and not from an API server.

/// The resourceVersion of such a list, and the prefix of its objects' resourceVersions.
pub const RESOURCE_VERSION: &str = "checkpoint";

/// An annotation of a pod in such a list: it gets no volumes and no sandbox until an API server lists it.
pub const AWAITS_SERVER: &str = "skiff.io/awaits-server";
