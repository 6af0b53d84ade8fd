//! The flags of the packaged components.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cli::Settings;
use crate::component_args::HELM_CONTROLLER;

/// Their values.
pub(in crate::server) struct Addons {
    /// False with `--disable-helm-controller`.
    pub(in crate::server) helm_controller: bool,
    /// `--helm-job-image`, if given.
    pub(in crate::server) helm_job_image: Option<String>,
    /// `--default-local-storage-path`, absolute.
    pub(in crate::server) local_storage_path: PathBuf,
    /// `--local-storage-keep-deleted`.
    pub(in crate::server) local_storage_keep_deleted: Duration,
}

impl Addons {
    pub(super) fn from_settings(
        settings: &Settings,
        data_dir: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<Addons, String> {
        let mut helm_job_image = settings.text("helm-job-image").to_owned();
        for arg in HELM_CONTROLLER.args(settings) {
            match arg.name.as_str() {
                "default-job-image" => helm_job_image = arg.value,
                _ => HELM_CONTROLLER.ignore(&arg, warnings).map_err(|error| error.to_string())?,
            }
        }
        let local_storage_path = match settings.text("default-local-storage-path") {
            "" => data_dir.join("storage"),
            path => {
                std::path::absolute(path).map_err(|error| format!("--default-local-storage-path: {error}"))?
            }
        };
        Ok(Addons {
            helm_controller: !settings.bool("disable-helm-controller"),
            helm_job_image: Some(helm_job_image).filter(|image| !image.is_empty()),
            local_storage_path,
            local_storage_keep_deleted: settings.duration("local-storage-keep-deleted"),
        })
    }
}
