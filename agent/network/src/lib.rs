//! The network of the pods of a node: CNI configuration and masquerade.
