//! Delays a shutdown through systemd-logind. Upstream: `pkg/kubelet/nodeshutdown/systemd`.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::sleep;

use super::dbus::Argument::{Int, Text};
use super::dbus::{BUS, Connection, Error, Object};

const LOGIND: Object = Object {
    name: "org.freedesktop.login1",
    path: "/org/freedesktop/login1",
    interface: "org.freedesktop.login1.Manager",
};
const SYSTEMD: Object = Object {
    name: "org.freedesktop.systemd1",
    path: "/org/freedesktop/systemd1",
    interface: "org.freedesktop.systemd1.Manager",
};
const MATCH: &str = "type='signal',sender='org.freedesktop.login1',member='PrepareForShutdown'";
const DROP_INS: &str = "/run/systemd/logind.conf.d";
/// It sorts after the one of unattended-upgrades, which sets 30 s.
const DROP_IN: &str = "zz-skiff-kubelet.conf";
const RELOAD_POLL: Duration = Duration::from_millis(100);
const RELOAD_POLLS: usize = 30;

pub(super) struct Logind(Connection);

impl Logind {
    pub(super) async fn connect() -> Result<Logind, Error> {
        let mut bus = Connection::system().await?;
        bus.call(BUS, "AddMatch", &[Text(MATCH)]).await?;
        Ok(Logind(bus))
    }

    /// Waits until [`Logind::is_shutting_down`] may have changed. The signal itself is not trusted: any local user
    /// can send one.
    pub(super) async fn changed(&mut self) -> Result<(), Error> {
        self.0.signal().await
    }

    pub(super) async fn is_shutting_down(&mut self) -> Result<bool, Error> {
        Ok(self.0.property(LOGIND, "PreparingForShutdown").await? != 0)
    }

    /// A shutdown waits until the lock is dropped, or for `InhibitDelayMaxSec`.
    pub(super) async fn inhibit(&mut self) -> Result<OwnedFd, Error> {
        let arguments = ["shutdown", "kubelet", "Skiff is terminating its pods", "delay"].map(Text);
        self.0.call(LOGIND, "Inhibit", &arguments).await?.descriptor.ok_or(Error::Type("Inhibit"))
    }

    async fn max_delay(&mut self) -> Result<Duration, Error> {
        self.0.property(LOGIND, "InhibitDelayMaxUSec").await.map(Duration::from_micros)
    }

    /// Raises `InhibitDelayMaxSec` until the next boot, if it is lower; returns what it is then.
    pub(super) async fn raise_max_delay(&mut self, wanted: Duration) -> Result<Duration, Error> {
        let current = self.max_delay().await?;
        if current >= wanted {
            return Ok(current);
        }
        let text = format!("[Login]\nInhibitDelayMaxSec={}\n", wanted.as_secs_f64().ceil());
        let written = async {
            tokio::fs::create_dir_all(DROP_INS).await?;
            tokio::fs::write(format!("{DROP_INS}/{DROP_IN}"), text).await
        };
        if let Err(error) = written.await {
            tracing::warn!(%error, "failed to write {DROP_INS}/{DROP_IN}");
            return Ok(current);
        }
        let reload = [Text("systemd-logind.service"), Text("main"), Int(Signal::HUP.as_raw())];
        match self.0.call(SYSTEMD, "KillUnit", &reload).await {
            // With elogind there is no systemd.
            Err(Error::Failed(..)) => return Ok(current),
            reply => drop(reply?),
        }
        for _ in 0..RELOAD_POLLS {
            if self.max_delay().await? >= wanted {
                break;
            }
            sleep(RELOAD_POLL).await;
        }
        self.max_delay().await
    }
}
