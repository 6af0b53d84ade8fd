use std::io;
use std::path::Path;

use parking_lot::Mutex;

use crate::watch;

/// Whether the log can take writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Health {
    /// Writes are being made durable.
    #[default]
    Ok,
    /// There is no room for another segment. Up to a segment's worth of writes
    /// may still succeed, enough to replicate an alarm; after that they wait
    /// until there is room again.
    DiskFull,
    /// Writes fail and are being tried again on other parts of the disk.
    Failing,
}

/// Who reports on the disk.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reporter {
    Writer,
    Spares,
}

/// Collects what the log's threads see and publishes the worst of it.
pub(super) struct HealthBoard {
    /// By reporter; with the error, unless all is well.
    reports: Mutex<[(Health, String); 2]>,
    publish: watch::Sender<Health>,
}

impl HealthBoard {
    pub(super) fn new() -> Self {
        Self { reports: Mutex::default(), publish: watch::Sender::new(Health::Ok) }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Health> {
        self.publish.subscribe()
    }

    /// The error that makes the log fail, other than for want of room.
    pub(super) fn failure(&self) -> Option<String> {
        let reports = self.reports.lock();
        reports.iter().find(|(health, _)| *health == Health::Failing).map(|(_, error)| error.clone())
    }

    /// Notes how an attempt ended: with an error in `dir`, or well.
    pub(super) fn report(&self, reporter: Reporter, failed: Option<(&Path, &io::Error)>) {
        let mut reports = self.reports.lock();
        reports[reporter as usize] = failed.map_or_else(Default::default, |(dir, error)| {
            (health_of(error), format!("{}: {error}", dir.display()))
        });
        let is_reported = |wanted: &Health| reports.iter().any(|(health, _)| health == wanted);
        let worst = [Health::DiskFull, Health::Failing].into_iter().find(is_reported).unwrap_or_default();
        self.publish.send_if_modified(|current| std::mem::replace(current, worst) != worst);
    }
}

/// The health an error stands for.
pub(crate) fn health_of(error: &io::Error) -> Health {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Health::DiskFull,
        _ => Health::Failing,
    }
}
