//! The kubelet's server over real TLS on loopback, with real files and stand-ins for the API server, the
//! kubelet and the runtime.

mod auth;
mod local_path;
mod logs;
mod node;
mod routes;
mod runtime;
mod stats;
mod streams;
