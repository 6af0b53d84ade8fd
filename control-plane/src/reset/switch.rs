//! Puts the new data in place of the old: written down first, then done, and finished by
//! whoever comes next if it was interrupted.

use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::STAGING;
use crate::bootstrap::{Bundle, Recovered};
use crate::files;
use crate::layout::Layout;
use crate::pki::{Names, Pki};
use crate::supervisor::write_files;
use crate::token::Secrets;

/// Version of the file.
const VERSION: u32 = 1;

type Step = fn(&Switch, &Layout) -> Result<(), String>;

/// What is to be done.
#[derive(Serialize, Deserialize)]
pub(super) struct Switch {
    version: u32,
    /// What the old data is called from then on; none where there is none.
    aside: Option<String>,
    /// CAs and secrets that go with the new data, where it holds ours.
    shared: Option<(Bundle, Secrets)>,
    /// The reset, for the flag.
    flag: String,
}

impl Switch {
    pub(super) fn new(aside: Option<String>, recovered: Option<Recovered>, flag: String) -> Switch {
        let shared = recovered.map(|recovered| (recovered.bundle, recovered.secrets));
        Switch { version: VERSION, aside, shared, flag }
    }

    /// Whether CAs and a token came with the data.
    pub(super) fn has_secrets(&self) -> bool {
        self.shared.is_some()
    }

    /// From here on the new data counts.
    ///
    /// # Errors
    /// The old data counts.
    pub(super) fn commit(&self, layout: &Layout) -> Result<(), String> {
        let text = serde_json::to_vec(self).map_err(|e| e.to_string())?;
        files::write(&layout.reset_switch(), &text)
    }

    /// Each step may be done again.
    fn steps(&self) -> [Step; 4] {
        [Switch::move_aside, Switch::move_in, Switch::install_secrets, Switch::write_flag]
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

    fn write_flag(&self, layout: &Layout) -> Result<(), String> {
        files::write(&layout.reset_flag(), self.flag.as_bytes())
    }
}

/// Does what is written down; returns whether there was something.
///
/// # Errors
/// A sentence with the path; done again it goes on.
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

/// Renames a directory of `server/db`, durably.
///
/// # Errors
/// A sentence with both paths.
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
