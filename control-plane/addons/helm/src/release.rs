//! A release's history in helm's storage, what to do next with it, and its repair.
//!
//! Upstream: `pkg/storage/driver` of Helm; `helm_update` of klipper-helm's `entry`, with helm-set-status.

use std::io::{self, Read, Write};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use skiff_apimachinery::limits::{self, Meter};
use skiff_kube::controller::delete_options;
use skiff_kube::core::{ConfigMap, Secret};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, Client, Error, Object, Patch, Selector};

use crate::config::Config;
use crate::manifest;
use crate::names::{CONFIG_HASH, hash_label};
use crate::types::{Driver, FailurePolicy, HelmChart};

/// The largest revision that is read, after decompression.
const MAX_REVISION_BYTES: u64 = 32 << 20;
/// The description of a revision that was repaired.
const INTERRUPTED: &str = "Interrupted; reset by the Helm controller";
/// In the description of a revision whose helm got SIGTERM, as from a drain or a newer configuration.
const CANCELED: &str = "context canceled";

/// One revision. What the controller does not read is kept as it is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Revision {
    pub(crate) info: Info,
    #[serde(default)]
    pub(crate) manifest: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) apply_method: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Info {
    pub(crate) status: String,
    #[serde(default)]
    pub(crate) description: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Revision {
    /// The version of the chart that it has installed.
    pub(crate) fn chart_version(&self) -> Option<&str> {
        self.rest.get("chart")?.pointer("/metadata/version")?.as_str()
    }

    /// The values that the user has given.
    pub(crate) fn values(&self) -> Option<&Value> {
        self.rest.get("config")
    }

    pub(crate) fn decode(stored: &[u8]) -> io::Result<Revision> {
        let (gzip, mut json) = (BASE64_STANDARD.decode(stored).map_err(io::Error::other)?, Vec::new());
        GzDecoder::new(&gzip[..]).take(MAX_REVISION_BYTES).read_to_end(&mut json)?;
        let meter = Meter::new(limits::ENVELOPE_DEPTH, limits::VALUES, usize::MAX);
        // The parser's message could quote values.
        skiff_apimachinery::json::parse(&json, &meter).and_then(serde_json::from_value).map_err(|_| {
            io::Error::other(format!(
                "it is not a release, or beyond the limit of 32 MiB and {} values",
                limits::VALUES
            ))
        })
    }

    fn encode(&self) -> io::Result<String> {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(&serde_json::to_vec(self)?)?;
        Ok(BASE64_STANDARD.encode(gzip.finish()?))
    }
}

/// What the next Job does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Upgrades, or installs if there is no release.
    Upgrade,
    /// Installs over the objects of a failed install, with the install hooks.
    Replace,
    /// Uninstalls a failed install, and installs.
    Reinstall,
    Uninstall {
        hooks: bool,
    },
}

/// A release that has at least one revision.
#[derive(Debug)]
pub(crate) struct Release {
    /// The objects of its revisions, oldest first.
    pub(crate) history: Vec<ObjectMeta>,
    pub(crate) last: Revision,
}

fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> &'a str {
    metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
}

impl Release {
    /// Whether a revision was deployed, or may have been.
    pub(crate) fn has_run(&self) -> bool {
        self.history.iter().any(|revision| !matches!(label(revision, "status"), "failed" | "pending-install"))
    }

    /// Whether `failurePolicy: abort` leaves it to an operator. An interruption is not a failure of the chart.
    pub(crate) fn is_aborted(&self, config: &Config) -> bool {
        let Info { status, description, .. } = &self.last.info;
        let was_interrupted = description == INTERRUPTED || description.contains(CANCELED);
        config.failure_policy == FailurePolicy::Abort && status == "failed" && !was_interrupted
    }

    /// How to install or upgrade. Only a failed first install is ever uninstalled, and only where that can help
    /// and loses nothing.
    pub(crate) fn action(&self, config: &Config) -> Action {
        let is_same_config =
            self.history.last().is_some_and(|last| label(last, CONFIG_HASH) == hash_label(&config.hash));
        match config.failure_policy {
            _ if self.has_run() => Action::Upgrade,
            FailurePolicy::Retry => Action::Upgrade,
            FailurePolicy::Reinstall if !is_same_config && manifest::is_stateless(&self.last.manifest) => {
                Action::Reinstall
            }
            _ => Action::Replace,
        }
    }

    /// Gives a revision that a killed helm left a status that helm accepts; false if it has one.
    pub(crate) fn repair(&mut self) -> bool {
        let is_deployed = self.history.iter().any(|revision| label(revision, "status") == "deployed");
        let status = match self.last.info.status.as_str() {
            "pending-install" => "failed",
            "pending-upgrade" | "pending-rollback" | "uninstalling" if is_deployed => "failed",
            // Unlike `failed`, it records that the release may have run.
            "pending-upgrade" | "pending-rollback" | "uninstalling" | "unknown" => "superseded",
            _ => return false,
        };
        (self.last.info.status, self.last.info.description) = (status.to_owned(), INTERRUPTED.to_owned());
        true
    }
}

/// The Secrets or ConfigMaps of a chart's release. They are read live, since helm has just written them.
pub(crate) struct Storage {
    secrets: Api<Secret>,
    config_maps: Api<ConfigMap>,
    driver: Driver,
    selector: Selector,
}

impl Storage {
    pub(crate) fn new(client: Arc<dyn Client>, chart: &HelmChart) -> Storage {
        Storage {
            secrets: Api::namespaced(&client, chart.target_namespace()),
            config_maps: Api::namespaced(&client, chart.target_namespace()),
            driver: chart.spec.driver,
            selector: Selector { labels: format!("owner=helm,name={}", chart.name()), fields: String::new() },
        }
    }

    pub(crate) async fn read(&self) -> Result<Option<Release>, Error> {
        let mut stored: Vec<(ObjectMeta, Option<Vec<u8>>)> = match self.driver {
            Driver::Secret => {
                let items = self.secrets.list(&self.selector).await?.items.into_iter();
                items
                    .map(|item| {
                        (item.metadata, item.data.and_then(|mut data| Some(data.remove("release")?.0)))
                    })
                    .collect()
            }
            Driver::ConfigMap => {
                let items = self.config_maps.list(&self.selector).await?.items.into_iter();
                items
                    .map(|item| {
                        (item.metadata, item.data.and_then(|mut data| Some(data.remove("release")?.into())))
                    })
                    .collect()
            }
        };
        stored.sort_by_key(|(metadata, _)| label(metadata, "version").parse::<u64>().ok());
        let Some((metadata, data)) = stored.last_mut() else { return Ok(None) };
        let data = data.take().unwrap_or_default();
        let last = blocking(metadata, move || Revision::decode(&data)).await?;
        Ok(Some(Release { history: stored.into_iter().map(|(metadata, _)| metadata).collect(), last }))
    }

    /// Stores the last revision, unless somebody else has written it since it was read.
    pub(crate) async fn write(&self, release: &Release) -> Result<(), Error> {
        let (Some(metadata), revision) = (release.history.last(), release.last.clone()) else {
            return Ok(());
        };
        let data = blocking(metadata, move || revision.encode()).await?;
        let patch = |data: String| {
            let labels = json!({ "status": release.last.info.status });
            Patch::Merge(json!({
                "metadata": { "resourceVersion": metadata.resource_version, "labels": labels },
                "data": { "release": data },
            }))
        };
        let name = metadata.name.as_deref().unwrap_or_default();
        match self.driver {
            Driver::Secret => self.secrets.patch(name, &patch(BASE64_STANDARD.encode(data))).await.map(drop),
            Driver::ConfigMap => self.config_maps.patch(name, &patch(data)).await.map(drop),
        }
    }

    /// Deletes all revisions but the last: `helm install` has no `--history-max`.
    pub(crate) async fn prune(&self, release: &Release) -> Result<(), Error> {
        for metadata in release.history.iter().rev().skip(1) {
            let name = metadata.name.as_deref().unwrap_or_default();
            let options = delete_options(metadata.uid.as_deref().unwrap_or_default());
            match self.driver {
                Driver::Secret => self.secrets.delete(name, &options).await?,
                Driver::ConfigMap => self.config_maps.delete(name, &options).await?,
            }
        }
        Ok(())
    }
}

async fn blocking<T: Send + 'static>(
    revision: &ObjectMeta,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    // Whoever may write Secrets in the target namespace chooses what is decompressed.
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = ONE_AT_A_TIME.lock().await;
    let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let name = revision.name.as_deref().unwrap_or_default();
    result
        .map_err(|error| Error::bad_request(format!("the release's revision {name} is unreadable: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_of_very_many_values_is_not_built() {
        let decoded = |values| {
            let rest = Map::from_iter([("config".to_owned(), json!(vec![0; values]))]);
            Revision::decode(Revision { rest, ..Revision::default() }.encode().unwrap().as_bytes())
        };
        assert_eq!(decoded(2).unwrap().rest["config"], json!([0, 0]));
        assert!(decoded(limits::VALUES).unwrap_err().to_string().contains("250000 values"));
    }
}
