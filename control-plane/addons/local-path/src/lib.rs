//! The server's part of local-path: provisions and deletes PersistentVolumes.
