//! Observes servers and backups for [`super::check`].
//!
//! What takes time is awaited: a write, the virtual address, health. Wrong data, false health and a missing backup
//! count the first time that they are seen.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::json;
use skiff_test_support::Fault;

use super::check::{self, Seen, Violation};
use super::owner::{Owner, RESTORE, SELDOM};
use super::remedy::{Remedy, named};
use super::server::DEADLINE;
use crate::drive::cluster::client::{Client, Error, name_of};

/// The host on which backups are tried.
const SPARE: u8 = 9;
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const PROBES: &str = "/api/v1/namespaces/default/configmaps";

impl Owner<'_> {
    pub(super) fn inspect(&mut self) -> Result<(), Violation> {
        self.check_one_side()?;
        for host in &self.model.up {
            check::data(*host, self.list(*host, SECRETS, "secret-")?, &self.model.content.secrets)?;
        }
        self.await_holder()?;
        let host = *self.model.up.iter().cycle().nth(self.model.steps).expect("a server runs");
        self.check_status(host)?;
        self.token = self.site[host].read("token")?;
        self.check_backup_exists()?;
        self.check_backup_restores().map_err(|violation| Violation::BackupUnusable(violation.into()))?;
        for (host, server) in &self.site.servers {
            if let Some(line) = server.machine.output().lines().find(|line| line.contains("panicked at")) {
                return Err(Violation::Crash(*host, line.to_owned()));
            }
        }
        Ok(())
    }

    /// Creates the Secret of this step.
    pub(super) fn write(&self, host: u8) -> Result<(), Violation> {
        self.create(host, SECRETS, &format!("secret-{}", self.model.steps))
    }

    /// Writes through every server, and then reads through each.
    pub(super) fn check_one_side(&self) -> Result<(), Violation> {
        let prefix = format!("probe-{}-", self.model.steps);
        for host in &self.model.up {
            self.create(*host, PROBES, &format!("{prefix}{host}"))?;
        }
        let seen = self.model.up.iter().map(|host| Ok((*host, self.list(*host, PROBES, &prefix)?)));
        check::one_side(&seen.collect::<Result<Seen, Violation>>()?)
    }

    pub(super) fn await_holder(&self) -> Result<(), Violation> {
        DEADLINE.try_until(|| {
            let holders = self.site.servers.iter().filter(|(_, server)| server.holds_vip());
            check::holders(&self.model, holders.map(|(host, _)| *host).collect())
        })
    }

    /// Where nothing is wrong, the status must become healthy once the servers that it names as lost are deleted.
    fn check_status(&mut self, host: u8) -> Result<(), Violation> {
        let unmounted = self.model.up.iter().copied().filter(|host| !self.site[*host].has_share()).collect();
        let mut deleted = BTreeSet::new();
        let mut attempt = || {
            let status = self.site[host].run("status")?;
            check::health(&self.model, &unmounted, status.is_ok())?;
            let Err(page) = status else { return Ok(None) };
            for remedy in named(&page) {
                if let Remedy::DeleteNode(lost) = remedy
                    && self.model.former.contains(&lost)
                    && deleted.insert(lost)
                {
                    self.delete_node(lost)?;
                }
            }
            Ok((unmounted.is_empty() && self.model.down.is_empty()).then_some(page))
        };
        SELDOM.try_until(|| match attempt() {
            Ok(Some(page)) => Err(Violation::NoRemedy(page)),
            verdict => Ok(verdict.map(drop)),
        })?
    }

    pub(super) fn check_backup_exists(&self) -> Result<(), Violation> {
        let Some(backup) = &self.backup else { return Ok(()) };
        check::backup(&backup.name, "bucket", &self.site.bucket.keys())?;
        check::backup(&backup.name, "share", &self.site.share_files())
    }

    /// Restores it with nothing but the bucket and its token, so only a change in the bucket calls for it again.
    fn check_backup_restores(&mut self) -> Result<(), Violation> {
        let Some(expected) = self.model.backup.clone() else { return Ok(()) };
        let keys = self.site.bucket.keys();
        if keys == self.verified {
            return Ok(());
        }
        self.site.install(SPARE);
        self.command(SPARE, &format!("{RESTORE} --cluster-reset-new-id {}", self.backup_token(SPARE)))?;
        self.site[SPARE].launch();
        self.site[SPARE]
            .outcome()?
            .map_err(|refusal| Violation::NoEffect(format!("the start fails: {refusal}")))?;
        check::data(SPARE, self.list(SPARE, SECRETS, "secret-")?, &expected.secrets)?;
        self.site[SPARE].power_off();
        self.verified = keys;
        Ok(())
    }

    fn create(&self, host: u8, path: &str, name: &str) -> Result<(), Violation> {
        let object = json!({"metadata": {"name": name}, "data": {"key": "c2tpZmY="}});
        self.request(host, async |client| match client.send(Method::POST, path, &object).await {
            // An earlier attempt has timed out, and succeeded.
            Ok(_) | Err(Error::Status(409, _)) => Ok(()),
            Err(error) => Err(error),
        })
    }

    /// The numbers in the names with this prefix.
    fn list<N: std::str::FromStr + Ord>(
        &self,
        host: u8,
        path: &str,
        prefix: &str,
    ) -> Result<BTreeSet<N>, Violation> {
        let list = self.request(host, async |client| client.get(path).await)?;
        let items = list["items"].as_array().into_iter().flatten();
        Ok(items.filter_map(|item| name_of(item).strip_prefix(prefix)?.parse().ok()).collect())
    }

    /// Repeats a request until it succeeds, or the server has exited.
    fn request<T>(&self, host: u8, send: impl AsyncFn(Client) -> Result<T, Error>) -> Result<T, Violation> {
        let server = &self.site[host];
        let answer = DEADLINE.try_until(|| match server.exit() {
            Some((_, words)) => Ok::<_, Fault>(Err(words)),
            None => Ok(Ok(self.runtime.block_on(send(server.client()?))?)),
        });
        answer
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(|cause| Violation::Unavailable(host, cause))
    }
}
