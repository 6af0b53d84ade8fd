//! The node's part of the service load balancer.
