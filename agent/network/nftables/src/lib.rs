//! Runs nft and the host's other network tools.
