//! The form of rules that the host's nft understands. Upstream refuses an nft before 1.0.1.

use std::path::Path;

use skiff_nftables::{Family, command};

use crate::items;
use crate::layout::Scope;
use crate::route::Protocol;
use crate::ruleset::TRIAL_TABLE;
use crate::script::Script;

/// The oldest nft known to read back a map with `numgen` in its key, which a check of one script does not show.
const MAPS_SINCE: [u32; 3] = [1, 0, 6];

/// How a connection gets its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// By a lookup of the frontend and a random index.
    Maps,
    /// By a chain with a rule for each endpoint, as in kube-proxy's iptables mode. It works from nft 0.9.8.
    Chains,
}

impl Dialect {
    /// The best that an nft and the kernel accept.
    pub(crate) async fn probe(nft: &Path) -> Dialect {
        let version = command::run(nft, &["--version"], "").await.ok().and_then(|text| version(&text));
        if version.is_some_and(|version| version < MAPS_SINCE) {
            return Dialect::Chains;
        }
        let chain = items::random_chain(Family::V4, Scope::Address, Protocol::Tcp, 2, 0);
        let script =
            Script::new(Family::V4, TRIAL_TABLE).replace(Dialect::Maps, &[chain], &[], None).finish();
        command::run(nft, &["--check", "-f", "-"], &script).await.map_or(Dialect::Chains, |_| Dialect::Maps)
    }
}

/// The numbers of `nftables v1.0.6 (NAME)`.
fn version(text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.strip_prefix("nftables v")?.split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next()?.parse().ok();
    Some([next()?, next()?, next().unwrap_or(0)])
}
