//! The commands of each step, as the manual has them.

use serde_json::{Value, json};
use skiff_testbed::text;

use super::check::{self, Violation};
use super::model::{Hosts, Model};
use super::owner::{Backup, Owner, RESTORE, SELDOM, vip_url};
use super::remedy::{Refusals, Remedy, named};
use super::server::{DEADLINE, SERVER_DIR, SHARE};
use super::site::{Site, VIP};
use super::step::{Kind, Step};

const SAVE: &str = "etcd-snapshot save --name daily";
const PRUNE: &str = "etcd-snapshot prune --name daily --snapshot-retention 1";
/// The number of a database that no cluster moves to.
const UNUSED_DATABASE: usize = 999;

impl<'a> Owner<'a> {
    /// Founds the cluster of a new model.
    pub(super) fn found(site: Site<'a>, model: Model) -> Result<Owner<'a>, Violation> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (cluster_id, backup, verified) = Default::default();
        let mut owner =
            Owner { site, runtime, model, cluster_id, token: "first-token".into(), backup, verified };
        owner.install(1, None);
        owner.start(1)?;
        let held: Value = serde_json::from_str(&owner.site[1].read("cluster.json")?).unwrap_or_default();
        owner.cluster_id = text(&held["identity"]["id"]).to_owned();
        owner.write(1)?;
        owner.inspect()?;
        Ok(owner)
    }

    /// Does a step that the model allows, and checks what has come of it.
    pub(super) fn step(&mut self, step: Step) -> Result<(), Violation> {
        let before = self.model.clone();
        self.model = before.after(step);
        self.site.transcript.note(&format!("==== step {}: {step}", self.model.steps));
        self.perform(step, &before)?;
        self.inspect()
    }

    fn perform(&mut self, Step { kind, host }: Step, before: &Model) -> Result<(), Violation> {
        match kind {
            Kind::Write => self.write(host)?,
            Kind::Save => self.save(host)?,
            Kind::RotateToken => self.rotate(host, "token rotate", "token", before)?,
            Kind::RotateCa => self.rotate(host, "certificate rotate-ca", "tls/server-ca.key", before)?,
            Kind::RotateKey => self.rotate_key(host, before)?,
            Kind::Add => self.add(host)?,
            Kind::Remove => {
                // A member is removed while it runs, or two would lose their quorum. On a database it is stopped first.
                if !before.is_raft() {
                    self.site[host].stop()?;
                }
                self.delete_node(host)?;
                self.site[host].stop()?;
            }
            Kind::PowerOff => self.site[host].power_off(),
            Kind::Wipe => self.wipe(host, before)?,
            Kind::LoseDisk => self.lose_disk(host, before)?,
            Kind::LoseShare => {
                self.site[host].script(&format!("! mountpoint -q {SHARE} || umount -l {SHARE}"))
            }
            Kind::ChangeEndpoint if before.is_raft() => {
                self.try_endpoint(host, Some("sqlite:///var/lib/skiff/other.db".into()))?;
            }
            Kind::ChangeEndpoint => self.try_endpoint(host, self.site.endpoint(UNUSED_DATABASE))?,
            Kind::RevertEndpoint => self.try_endpoint(host, self.site.endpoint(before.database - 1))?,
            Kind::Migrate => self.migrate(host, before)?,
            Kind::Reset => {
                self.power_off(&before.others(host));
                self.reset(host)?;
            }
            Kind::Restore => {
                let drill = self.site[host].run("etcd-snapshot drill")?;
                self.stop_all()?;
                check::drill(drill.as_ref().err(), self.restore(host)?.first())?;
            }
            Kind::RestoreNew => {
                self.power_off(&before.up);
                self.install(host, None);
                self.restore(host)?;
            }
            Kind::RestoreEarly => {
                self.install(host, None);
                let (output, _) = self.command(host, RESTORE)?;
                let mut warnings = output.lines().filter(|line| line.starts_with("WARNING"));
                if !warnings.any(|warning| named(warning).contains(&Remedy::StopServers)) {
                    return Err(Violation::RestoredBeside(host));
                }
                before.up.iter().try_for_each(|old| self.site[*old].stop())?;
                self.resume(host)?;
            }
            Kind::Return => self.start(host)?,
            Kind::Split => self.split(before)?,
        }
        Ok(())
    }

    fn install(&mut self, host: u8, server: Option<String>) {
        self.site.install(host);
        self.site.mount_share(host);
        let endpoint = self.site.endpoint(self.model.database);
        self.site[host].configure(json!({
            "token": self.token,
            "server": server,
            "datastore-endpoint": endpoint,
            "control-plane-vip": VIP,
            "etcd-snapshot-dir": SHARE,
        }));
    }

    fn add(&mut self, host: u8) -> Result<(), Violation> {
        self.install(host, self.model.is_raft().then(vip_url));
        self.start(host)
    }

    fn power_off(&self, hosts: &Hosts) {
        hosts.iter().for_each(|host| self.site[*host].power_off());
    }

    fn stop_all(&self) -> Result<(), Violation> {
        self.model.up.iter().try_for_each(|host| self.site[*host].stop())
    }

    fn save(&mut self, host: u8) -> Result<(), Violation> {
        let (output, _) = self.command(host, SAVE)?;
        let name = output.split(['/', ' ', '\n']).find(|word| word.starts_with("daily-"));
        let name = name.ok_or_else(|| Violation::NoEffect(format!("it names no snapshot: {output}")))?;
        self.backup = Some(Backup { name: name.to_owned(), token: self.token.clone() });
        self.command(host, PRUNE).map(drop)
    }

    /// Runs a command after which every server must have another `file`, and all the same.
    fn rotate(&mut self, host: u8, command: &str, file: &str, before: &Model) -> Result<(), Violation> {
        let old = self.site[host].read(file)?;
        self.command(host, command)?;
        if self.model.up != before.up {
            self.start_stopped()?;
        }
        for other in &self.model.up {
            DEADLINE.try_until(|| match self.site[*other].read(file)? {
                new if new != old && new == self.site[host].read(file)? => Ok(()),
                _ => Err(Violation::NoEffect(format!("n{other} lacks the new {file}"))),
            })?;
        }
        Ok(())
    }

    fn rotate_key(&mut self, host: u8, before: &Model) -> Result<(), Violation> {
        let active =
            |(status, _): (String, _)| status.lines().find(|line| line.contains('*')).map(str::to_owned);
        let old = active(self.command(host, "secrets-encrypt status")?);
        if active(self.command(host, "secrets-encrypt rotate-keys")?) == old {
            return Err(Violation::NoEffect("the same key is active".into()));
        }
        if self.model.up == before.up { Ok(()) } else { self.start_stopped() }
    }

    fn wipe(&mut self, host: u8, before: &Model) -> Result<(), Violation> {
        self.site[host].wipe();
        self.site.mount_share(host);
        if before.tolerates_loss() {
            return self.rejoin(host);
        }
        if !before.is_raft() {
            return self.start(host);
        }
        // With `server`, it would wait for a quorum. Without, nothing shows it that there has been a cluster.
        if self.site[host].setting("server").is_none() {
            self.site[host].launch();
            if self.site[host].outcome()?.is_ok() {
                // The daily job runs before the owner notices. Nobody reads its output.
                for command in [SAVE, PRUNE] {
                    let _ = self.site[host].run(command)?;
                }
                self.check_backup_exists()?;
                self.site[host].stop()?;
            }
        }
        match before.others(host).first() {
            Some(survivor) => self.reset(*survivor).and_then(|()| self.add(host)),
            None => self.restore(host).map(drop),
        }
    }

    fn lose_disk(&mut self, host: u8, before: &Model) -> Result<(), Violation> {
        if before.is_raft() {
            self.site[host].power_off();
            self.site[host].script(&format!("rm -r {SERVER_DIR}/db"));
        } else {
            self.power_off(&before.up);
            self.site.drop_database(before.database);
        }
        if before.loses_data(Kind::LoseDisk) {
            // With `server`, it would wait for that one.
            self.site[host].configure(json!({"server": null}));
            self.expect_refusal(host, &Remedy::Restore)?;
            return self.restore(host).map(drop);
        }
        if let Some(survivor) = before.others(host).first().filter(|_| !before.tolerates_loss()) {
            self.reset(*survivor)?;
        }
        self.rejoin(host)
    }

    /// Starts a server that has lost its data. Its repair has taken longer than the failover of the virtual address.
    fn rejoin(&mut self, host: u8) -> Result<(), Violation> {
        self.await_holder()?;
        // A remedy may have named a server that has left since.
        if self.site[host].setting("server").is_some() {
            self.site[host].configure(json!({"server": vip_url()}));
        }
        self.start(host)
    }

    /// Starts a server whose datastore is not the cluster's.
    fn expect_refusal(&mut self, host: u8, remedy: &Remedy) -> Result<(), Violation> {
        self.site[host].launch();
        let refusal = self.site[host].outcome()?.err().ok_or(Violation::WrongDatastore(host))?;
        Refusals::default().choose(&refusal, |named| named == remedy).map(drop)
    }

    fn set_endpoint(&mut self, host: u8, endpoint: Option<String>) {
        self.site[host].configure(json!({"datastore-endpoint": endpoint, "server": null}));
    }

    fn try_endpoint(&mut self, host: u8, endpoint: Option<String>) -> Result<(), Violation> {
        let server = &self.site[host];
        let old = json!({"datastore-endpoint": server.setting("datastore-endpoint"), "server": server.setting("server")});
        server.stop()?;
        self.set_endpoint(host, endpoint);
        self.expect_refusal(host, &Remedy::Endpoint)?;
        self.site[host].configure(old);
        self.start(host)
    }

    fn migrate(&mut self, host: u8, before: &Model) -> Result<(), Violation> {
        self.stop_all()?;
        let [from, to] = [before.database, self.model.database]
            .map(|database| self.site.endpoint(database).unwrap_or(format!("{SERVER_DIR}/db/etcd")));
        self.command(host, &format!("datastore migrate --from {from} --to {to}"))?;
        for server in &before.up {
            self.set_endpoint(*server, Some(to.clone()));
        }
        self.resume(host)
    }

    fn reset(&mut self, host: u8) -> Result<(), Violation> {
        self.site[host].stop()?;
        self.command(host, "server --cluster-reset")?;
        self.start(host)
    }

    fn restore(&mut self, host: u8) -> Result<Refusals, Violation> {
        let (_, refusals) = self.command(host, RESTORE)?;
        self.resume(host).map(|()| refusals)
    }

    /// Starts the server that has the data, and then the others.
    fn resume(&mut self, host: u8) -> Result<(), Violation> {
        self.token = self.site[host].read("token")?;
        self.start(host)?;
        self.start_stopped()
    }

    /// The limit in `docs/cluster-identity.md`: unless the old side finds the new one, it keeps running, and the status
    /// must advise to stop and join its servers.
    fn is_split_reported(&self, before: &Model) -> Result<bool, Violation> {
        let new = &self.site[*before.up.first().expect("a server runs")];
        let reported = SELDOM.try_until(|| match new.run("status")? {
            _ if before.old_side.iter().all(|host| self.site[*host].has_outcome()) => Ok(false),
            Err(page) if named(&page).contains(&Remedy::StopServers) => Ok(true),
            Ok(page) | Err(page) => Err(Violation::NoRemedy(page)),
        });
        reported.or_else(|violation| self.check_one_side().and(Err(violation)))
    }

    fn split(&mut self, before: &Model) -> Result<(), Violation> {
        let old = &before.old_side;
        self.site.partition(old, &before.up);
        old.iter().for_each(|host| self.site[*host].launch());
        for host in old {
            if self.site[*host].outcome()?.is_ok() {
                self.site[*host].forget_outcome();
            }
        }
        self.site.heal();
        if before.predates_old_side && self.is_split_reported(before)? {
            old.iter().try_for_each(|host| self.site[*host].stop())?;
            let (server, endpoint) = (before.is_raft().then(vip_url), self.site.endpoint(before.database));
            for host in old {
                self.site[*host].configure(json!({"server": server, "datastore-endpoint": endpoint}));
            }
            return self.start_stopped();
        }
        // Each must now rejoin, or exit.
        for host in old {
            if let Err(violation) = self.site[*host].outcome() {
                return self.check_one_side().and(Err(violation));
            }
        }
        old.iter().try_for_each(|host| self.await_ready(*host))
    }
}
