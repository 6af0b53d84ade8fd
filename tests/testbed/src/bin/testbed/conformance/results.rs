//! The results of a run: one log and one record for each spec, so that an interrupted run can resume.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Error;
use super::e2e::Spec;

/// How a spec ended; the texts are Ginkgo's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

/// The last attempt at a spec.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) spec: String,
    pub(super) outcome: Outcome,
    pub(super) seconds: f64,
    /// 1 unless earlier attempts did not pass.
    pub(super) attempt: u32,
    /// The binary and the cluster that it ran against.
    pub(super) setup: String,
}

/// The folder of a run.
pub(super) struct Results {
    folder: PathBuf,
}

impl Results {
    pub(super) fn open(folder: &Path) -> Result<Results, Error> {
        std::fs::create_dir_all(folder.join("specs")).map_err(Error::at(folder))?;
        Ok(Results { folder: folder.to_owned() })
    }

    /// The log of an attempt, relative to the folder.
    pub(super) fn log_name(spec: &Spec, attempt: u32) -> String {
        format!("{}.{attempt}.log", stem(spec))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    pub(super) fn record(&self, spec: &Spec) -> Result<Option<Record>, Error> {
        let path = self.path(&format!("{}.json", stem(spec)));
        match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| Error::Json(path, error)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::Io(path, error)),
        }
    }

    pub(super) fn save(&self, spec: &Spec, record: &Record) -> Result<(), Error> {
        let name = format!("{}.json", stem(spec));
        let text = serde_json::to_vec_pretty(record).map_err(|error| Error::Json(self.path(&name), error))?;
        self.write(&name, &text)
    }

    /// Puts a file in place as a whole.
    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let (path, draft) = (self.path(name), self.path(&format!("{name}.draft")));
        std::fs::write(&draft, content)
            .and_then(|()| std::fs::rename(&draft, &path))
            .map_err(Error::at(&path))
    }
}

/// The first 12 hex digits of a SHA-256.
pub(super) fn short_digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes)[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn stem(spec: &Spec) -> String {
    format!("specs/{}", short_digest(spec.0.as_bytes()))
}
