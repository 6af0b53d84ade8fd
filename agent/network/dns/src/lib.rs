//! The cluster's DNS, served by every node.
