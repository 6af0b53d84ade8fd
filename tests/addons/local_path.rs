//! local_path
