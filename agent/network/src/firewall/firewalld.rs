//! Puts the cluster's CIDRs into firewalld's zone `trusted`, as the manual of K3s asks its users to.
//!
//! A rule in its table would not do: a zone's own chain rejects first, and newer versions lock the table. Only the
//! runtime configuration is changed, again after each reload.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use ipnet::IpNet;
use skiff_nftables::command::{self, CommandError, run};
use tracing::{info, warn};

use crate::blocking;

/// Its nftables table.
pub(super) const TABLE: &str = "firewalld";
/// The sources that were added, one a line. The killall script reads it too.
const RECORD: &str = "/run/skiff/firewalld-sources";

#[derive(Clone, Debug)]
pub(super) struct Firewalld {
    /// `firewall-cmd`.
    pub(super) program: PathBuf,
    pub(super) record: PathBuf,
}

impl Firewalld {
    /// Blocks.
    pub(super) fn find() -> Option<Firewalld> {
        Some(Firewalld { program: command::find("firewall-cmd")?, record: RECORD.into() })
    }

    pub(super) async fn trust(&self, cidr: IpNet) -> Result<(), CommandError> {
        run(&self.program, &["--zone=trusted", &format!("--add-source={cidr}")], "").await?;
        info!(%cidr, "added the pod network to firewalld's zone trusted");
        let mut sources = self.added().await;
        sources.insert(cidr);
        let (path, text) =
            (self.record.clone(), String::from_iter(sources.iter().map(|cidr| format!("{cidr}\n"))));
        if let Err(error) = blocking(move || crate::replace_file(&path, &text)).await {
            warn!(%error, "cannot write {}", self.record.display());
        }
        Ok(())
    }

    /// Removes the sources that we have added.
    pub(super) async fn withdraw(&self) {
        for cidr in self.added().await {
            // It fails where firewalld has stopped, which has removed them too.
            let _ = run(&self.program, &["--zone=trusted", &format!("--remove-source={cidr}")], "").await;
        }
        let _ = tokio::fs::remove_file(&self.record).await;
    }

    async fn added(&self) -> BTreeSet<IpNet> {
        let path = self.record.clone();
        let text = blocking(move || fs::read_to_string(path)).await.unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }
}
