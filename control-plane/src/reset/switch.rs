//! Replaces the old data with the new through a journal file, which the next start or reset replays after an
//! interruption.

use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::STAGING;
use super::settings::{self, Flags};
use crate::bootstrap::{Bundle, Recovered};
use crate::files;
use crate::identity::NextEpoch;
use crate::layout::Layout;
use crate::pki::{Names, Pki};
use crate::supervisor::write_files;
use crate::token::Secrets;

/// The journal's format version.
const VERSION: u32 = 1;

type Step = fn(&Switch, &Layout) -> Result<(), String>;

/// The journal.
#[derive(Serialize, Deserialize)]
pub(super) struct Switch {
    version: u32,
    /// The new name of the old data directory, if there is one.
    aside: Option<String>,
    /// The CAs and secrets to install, if the new data contains Skiff's.
    shared: Option<(Bundle, Secrets)>,
    /// The contents of the reset flag.
    flag: String,
    /// The epoch that begins. Earlier releases wrote none.
    epoch: Option<NextEpoch>,
    /// What replaces the settings that an earlier restore kept.
    settings: Option<Flags>,
}

impl Switch {
    pub(super) fn new(aside: Option<String>, recovered: Option<Recovered>, flag: String) -> Switch {
        let shared = recovered.map(|recovered| (recovered.bundle, recovered.secrets));
        Switch { version: VERSION, aside, shared, flag, epoch: None, settings: None }
    }

    /// Adds the epoch and the settings to install.
    pub(super) fn with_cluster(self, epoch: NextEpoch, settings: Option<Flags>) -> Switch {
        Switch { epoch: Some(epoch), settings, ..self }
    }

    /// Writes the journal: the commit point of the reset.
    ///
    /// # Errors
    /// The write failed, and the old data stays in effect.
    pub(super) fn commit(&self, layout: &Layout) -> Result<(), String> {
        let text = serde_json::to_vec(self).map_err(|e| e.to_string())?;
        files::write(&layout.reset_switch(), &text)
    }

    /// Each step is idempotent.
    fn steps(&self) -> [Step; 6] {
        [
            Switch::keep_settings,
            Switch::move_aside,
            Switch::move_in,
            Switch::install_secrets,
            Switch::install_epoch,
            Switch::write_flag,
        ]
    }

    fn move_aside(&self, layout: &Layout) -> Result<(), String> {
        let Some(aside) = self.aside.as_ref().map(|name| layout.db().join(name)) else { return Ok(()) };
        match aside.exists() || !layout.db().join(STAGING).exists() {
            true => Ok(()),
            false => rename(&layout.etcd(), &aside),
        }
    }

    fn move_in(&self, layout: &Layout) -> Result<(), String> {
        let staging = layout.db().join(STAGING);
        match staging.exists() {
            true => rename(&staging, &layout.etcd()),
            false if layout.etcd().exists() || self.aside.is_none() => Ok(()),
            false => Err(format!(
                "{}, created by a cluster reset, is missing: to continue with the previous data, rename the newest \
                 {}* next to it to etcd and delete {}",
                staging.display(),
                super::OLD_DATA_PREFIX,
                layout.reset_switch().display()
            )),
        }
    }

    fn install_secrets(&self, layout: &Layout) -> Result<(), String> {
        let Some((bundle, secrets)) = &self.shared else { return Ok(()) };
        let pki = Pki::new(layout.tls(), Names::default());
        bundle.write(&pki)?;
        write_files(layout, &pki, secrets)
    }

    fn install_epoch(&self, layout: &Layout) -> Result<(), String> {
        self.epoch.as_ref().map_or(Ok(()), |epoch| epoch.install(layout))
    }

    fn keep_settings(&self, layout: &Layout) -> Result<(), String> {
        let Some(flags) = &self.settings else { return Ok(()) };
        settings::keep(layout, flags).map_err(|error| error.to_string())
    }

    fn write_flag(&self, layout: &Layout) -> Result<(), String> {
        files::write(&layout.reset_flag(), self.flag.as_bytes())
    }
}

/// The settings in the journal of an interrupted reset. [`finish`] reports a journal that cannot be read.
pub(super) fn pending_settings(layout: &Layout) -> Option<Flags> {
    serde_json::from_slice::<Switch>(&files::read(&layout.reset_switch()).ok()??).ok()?.settings
}

/// Replays the journal; returns whether there was one.
///
/// # Errors
/// A file operation failed; calling this again resumes.
pub(super) fn finish(layout: &Layout) -> Result<bool, String> {
    let path = layout.reset_switch();
    let Some(text) = files::read(&path)? else { return Ok(false) };
    let damaged = |e: &dyn std::fmt::Display| format!("{}: {e}", path.display());
    let switch: Switch = serde_json::from_slice(&text).map_err(|e| damaged(&e))?;
    if switch.version != VERSION {
        return Err(damaged(&format_args!(
            "a different version of skiff started a cluster reset (format {}): run that version to finish it",
            switch.version
        )));
    }
    for step in switch.steps() {
        step(&switch, layout)?;
    }
    fs::remove_file(&path).and_then(|()| File::open(layout.db())?.sync_all()).map_err(|e| damaged(&e))?;
    Ok(true)
}

/// Durably renames a directory in `server/db`.
///
/// # Errors
/// The rename or the sync failed.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), String> {
    let parent = to.parent().unwrap_or(Path::new("/"));
    let renamed = fs::rename(from, to).and_then(|()| File::open(parent)?.sync_all());
    renamed.map_err(|e| format!("failed to rename {} to {}: {e}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(dir: &Path) -> Layout {
        let layout = Layout::new(dir);
        for (path, text) in [(layout.etcd(), "old"), (layout.db().join(STAGING), "new")] {
            files::write(&path.join("data"), text.as_bytes()).unwrap();
        }
        layout
    }

    fn contents(layout: &Layout) -> [Option<String>; 3] {
        let paths = [layout.etcd(), layout.db().join(STAGING), layout.db().join("etcd-old-1")];
        paths.map(|path| files::read_line(&path.join("data")).unwrap())
    }

    #[test]
    fn a_switch_is_finished_wherever_it_was_interrupted() {
        let switch = Switch::new(Some("etcd-old-1".into()), None, "reset\n".into());
        for done in 0..=switch.steps().len() {
            let dir = tempfile::tempdir().unwrap();
            let layout = layout(dir.path());
            assert!(!finish(&layout).unwrap(), "nothing is written down");
            assert_eq!(contents(&layout), [Some("old".into()), Some("new".into()), None]);
            switch.commit(&layout).unwrap();
            for step in &switch.steps()[..done] {
                step(&switch, &layout).unwrap();
            }
            assert!(finish(&layout).unwrap());
            assert_eq!(
                contents(&layout),
                [Some("new".into()), None, Some("old".into())],
                "after {done} steps"
            );
            assert!(layout.reset_flag().exists() && !finish(&layout).unwrap());
        }
    }
}
