//! persistent_volumes
