//! The owner, who keeps the tokens as the manual says, and does what a refusal advises.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use skiff_test_support::wait::Poll;
use tokio::runtime::Runtime;

use super::check::Violation;
use super::model::Model;
use super::remedy::{Refusals, Remedy, named};
use super::server::{Answer, DEADLINE};
use super::site::{Site, VIP};

/// For attempts that run a command.
pub(super) const SELDOM: Poll = Poll::new(DEADLINE.timeout, Duration::from_secs(2));
pub(super) const RESTORE: &str = "etcd-snapshot restore newest";
const TOKEN_FILE: &str = "/run/token";

/// The last good backup.
pub(super) struct Backup {
    pub(super) name: String,
    /// The cluster's token at that time.
    pub(super) token: String,
}

pub(super) struct Owner<'a> {
    pub(super) site: Site<'a>,
    pub(super) runtime: Runtime,
    /// The state that the current step must lead to.
    pub(super) model: Model,
    pub(super) cluster_id: String,
    pub(super) token: String,
    pub(super) backup: Option<Backup>,
    /// What the bucket held when the backup was last restored on the spare host.
    pub(super) verified: BTreeSet<String>,
}

pub(super) fn vip_url() -> String {
    format!("https://{VIP}:6443")
}

impl Owner<'_> {
    /// Starts a server, which must become ready.
    pub(super) fn start(&mut self, host: u8) -> Result<(), Violation> {
        self.site[host].launch();
        self.await_ready(host)
    }

    /// Waits for a server, and starts it again after the remedy of each refusal.
    pub(super) fn await_ready(&mut self, host: u8) -> Result<(), Violation> {
        let mut refusals = Refusals::default();
        while let Err(refusal) = self.site[host].outcome()? {
            let (server, endpoint) = (&self.site[host], self.site.endpoint(self.model.database));
            let remedy = refusals.choose(&refusal, |remedy| match remedy {
                Remedy::Endpoint => server.setting("datastore-endpoint") != endpoint.as_deref(),
                Remedy::Join(None) => server.setting("server").is_none(),
                Remedy::Join(url) => server.setting("server") != url.as_deref(),
                Remedy::Token => server.setting("token") != Some(&self.token),
                Remedy::DeleteNode(node) => *node == host,
                _ => false,
            })?;
            match remedy {
                Remedy::Endpoint => self.site[host].configure(json!({"datastore-endpoint": endpoint})),
                Remedy::Join(url) => {
                    self.site[host].configure(json!({"server": url.unwrap_or_else(vip_url)}))
                }
                Remedy::Token => self.site[host].configure(json!({"token": self.token})),
                _ => self.delete_node(host)?,
            }
            self.site[host].launch();
        }
        Ok(())
    }

    /// Runs a command until it succeeds, after the remedy of each refusal. Returns its output, and those refusals.
    pub(super) fn command(&mut self, host: u8, line: &str) -> Result<(String, Refusals), Violation> {
        let (mut line, mut refusals) = (line.to_owned(), Refusals::default());
        let is_restore = line.starts_with(RESTORE);
        loop {
            let refusal = match self.attempt(host, &line, refusals.followed(&Remedy::StartServers))? {
                Ok(output) => return Ok((output, refusals)),
                Err(refusal) => refusal,
            };
            let remedy = refusals.choose(&refusal, |remedy| match remedy {
                Remedy::Mount => !self.site[host].has_share(),
                Remedy::Select(selector) => format!("newest:{}", self.cluster_id).starts_with(selector),
                Remedy::StartServers => !is_restore,
                Remedy::DropOldCas => !line.contains("--drop-old"),
                Remedy::Token | Remedy::Accept(_) => is_restore,
                _ => false,
            })?;
            match remedy {
                Remedy::Mount => self.site.mount_share(host),
                Remedy::Select(selector) => line = line.replace("newest", &selector),
                Remedy::StartServers => self.start_stopped()?,
                Remedy::DropOldCas => drop(self.command(host, "certificate rotate-ca --drop-old")?),
                Remedy::Accept(flag) => line = format!("{line} {flag}"),
                _ => line = format!("{line} {}", self.backup_token(host)),
            }
        }
    }

    /// With `waits`, repeats the command while it advises to wait for other servers.
    fn attempt(&self, host: u8, line: &str, waits: bool) -> Result<Answer, Violation> {
        let answer = SELDOM.try_until(|| match self.site[host].run(line) {
            Ok(Err(refusal)) if waits && named(&refusal).contains(&Remedy::StartServers) => Err(refusal),
            answer => Ok(answer),
        });
        answer.unwrap_or_else(|refusal| Ok(Err(refusal)))
    }

    /// Copies the backup's token to a host, and returns the flag that names it.
    pub(super) fn backup_token(&self, host: u8) -> String {
        self.site[host].machine.write(TOKEN_FILE, &self.backup.as_ref().expect("a backup").token);
        format!("--token-file {TOKEN_FILE}")
    }

    /// Starts the servers that should run, one at a time.
    pub(super) fn start_stopped(&mut self) -> Result<(), Violation> {
        for host in self.model.up.clone() {
            if self.site[host].machine.is_idle() {
                self.start(host)?;
            }
        }
        Ok(())
    }

    pub(super) fn delete_node(&mut self, host: u8) -> Result<(), Violation> {
        let other = self.model.others(host).into_iter().find(|other| !self.site[*other].machine.is_idle());
        let other =
            other.ok_or_else(|| Violation::NoRemedy(format!("no server runs that could delete n{host}")))?;
        self.command(other, &format!("node delete n{host}")).map(drop)
    }
}
