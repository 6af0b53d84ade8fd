//! The server that `skiff takeover` prepares: the check of its settings, and the restore of its data.

use std::path::Path;

use skiff_apiserver::storage::EncryptionConfig;
use skiff_sql::endpoint::Endpoint;

use super::config::Config;
use super::reset::{self, Reset, Restore, Until};
use crate::cli::Settings;

/// A server that has not run yet.
pub(crate) struct NewServer(Config);

impl NewServer {
    /// Validates settings as a start does.
    pub(crate) fn new(settings: &Settings) -> Result<NewServer, String> {
        let config = Config::from_settings(settings)?;
        config.apiserver.load()?;
        Ok(NewServer(config))
    }

    /// What a start will warn of.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Its external datastore, if any.
    pub(crate) fn datastore(&self) -> Option<&Endpoint> {
        self.0.datastore.as_ref()
    }

    /// The keys of its `encryption-provider-config`.
    pub(crate) fn encryption_config(&self) -> Result<EncryptionConfig, String> {
        let config = self.0.apiserver.load()?.encryption;
        if config.uses_kms() {
            return Err("encryption-provider-config: a takeover cannot use the provider kms".to_owned());
        }
        Ok(config)
    }

    /// Restores a snapshot that the token in its data directory decrypts.
    pub(crate) async fn restore(&self, snapshot: &Path) -> Result<(), String> {
        let restore = Restore { path: snapshot.display().to_string(), until: Until::End };
        reset::reset(&self.0, &Reset { restore: Some(restore), bump: Some(0) }).await.map(drop)
    }
}
