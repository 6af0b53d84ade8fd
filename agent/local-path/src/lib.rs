//! The node's part of local-path: creates and deletes the directories of volumes.
