//! The service proxy on nftables.
