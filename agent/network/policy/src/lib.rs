//! NetworkPolicy on nftables.
