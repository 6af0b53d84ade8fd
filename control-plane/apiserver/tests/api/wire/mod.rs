//! The wire protocol: options, encodings, headers and health checks.
