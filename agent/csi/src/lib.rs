//! CSI on the node: plugin registration, and the client of a driver's Node service.
