//! Restores a Helm release as a whole: its records, and the objects of its manifest in any namespace.
//!
//! A record is the Secret or ConfigMap of one revision of a release. Upstream: `pkg/storage/driver` of Helm. An upgrade
//! is left to `helm rollback`, which runs hooks and deletes what the upgrade has added.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_helm::rendered::{CHART_JOB_LABEL, CHART_REVISION_LABEL, Rendered};
use skiff_kube::core::{ConfigMap, Namespace, Secret};
use skiff_kube::{ObjectKey, Request, escape};

use crate::cluster::Cluster;
use crate::fields::{self, items};
use crate::rules::Policy;
use crate::{Error, Lookup, Query, Saved, Selection, Step, select};

/// How many writes of one uninstall to its record are stepped over. Each hook makes one.
const MAX_UNINSTALL_WRITES: usize = 32;

fn label<'a>(saved: &'a Saved, name: &str) -> &'a str {
    saved.value["metadata"]["labels"][name].as_str().unwrap_or_default()
}

fn annotation<'a>(saved: &'a Saved, name: &str) -> &'a str {
    saved.value["metadata"]["annotations"][name].as_str().unwrap_or_default()
}

fn version(record: &Saved) -> u64 {
    label(record, "version").parse().unwrap_or_default()
}

/// The release, if this is one of its records.
pub(crate) fn release_of(saved: &Saved) -> Option<ObjectKey> {
    let is_record = (saved.is::<Secret>() || saved.is::<ConfigMap>()) && label(saved, "owner") == "helm";
    is_record.then(|| ObjectKey::new(&saved.key.namespace, label(saved, "name")))
}

/// The release, if this is a HelmChart.
pub(crate) fn release_of_chart(saved: &Saved) -> Option<ObjectKey> {
    let target = saved.value["spec"]["targetNamespace"].as_str().filter(|name| !name.is_empty());
    (saved.group_kind() == ("helm.cattle.io", "HelmChart"))
        .then(|| ObjectKey::new(target.unwrap_or(&saved.key.namespace), &saved.key.name))
}

/// Whether it exists only for one run of helm, which it would repeat or block.
pub(crate) fn is_transient(saved: &Saved) -> bool {
    let runs = matches!(saved.group_kind(), ("", "Pod") | ("batch", "Job"));
    !label(saved, CHART_JOB_LABEL).is_empty()
        || runs && annotation(saved, "helm.sh/hook").contains("delete")
        || release_of(saved).is_some() && label(saved, "status").starts_with("pending-")
}

fn rendered(record: &Saved) -> Option<Rendered> {
    match record.typed::<Secret>() {
        Some(secret) => Rendered::decode(&secret.data?.get("release")?.0),
        None => Rendered::decode(record.value["data"]["release"].as_str()?.as_bytes()),
    }
}

/// The last record of a release that helm had finished.
fn current<'a>(release: &ObjectKey, objects: impl IntoIterator<Item = &'a Saved>) -> Option<&'a Saved> {
    let records = objects.into_iter().filter(|saved| release_of(saved).as_ref() == Some(release));
    records.filter(|record| !is_transient(record)).max_by_key(|record| version(record))
}

fn records_in(namespace: &str) -> Vec<Lookup> {
    vec![Lookup { kind: "secrets,configmaps".to_owned(), namespace: Some(namespace.to_owned()), name: None }]
}

/// For an object of a manifest.
fn lookup(object: &Value, release: &ObjectKey) -> Option<Lookup> {
    let (kind, metadata) = (object["kind"].as_str()?, &object["metadata"]);
    let group = object["apiVersion"].as_str()?.split_once('/').map(|(group, _)| group);
    let namespace = metadata["namespace"].as_str().filter(|name| !name.is_empty());
    Some(Lookup {
        kind: group.map_or_else(|| kind.to_owned(), |group| format!("{kind}.{group}")),
        namespace: Some(namespace.unwrap_or(&release.namespace).to_owned()),
        name: Some(metadata["name"].as_str()?.to_owned()),
    })
}

/// The last revision before an uninstall began, with the records of then. `None` if the history lacks it.
async fn before_uninstall<E>(
    release: &ObjectKey,
    mut record: Saved,
    read: &impl AsyncFn(Vec<Lookup>, Option<i64>) -> Result<Vec<Saved>, E>,
) -> Option<(i64, Vec<Saved>)> {
    for _ in 0..MAX_UNINSTALL_WRITES {
        let revision = record.metadata.resource_version.as_ref()?.parse::<i64>().ok()?.checked_sub(1)?;
        let records = read(records_in(&release.namespace), Some(revision)).await.ok()?;
        record = current(release, &records)?.clone();
        if label(&record, "status") != "uninstalling" {
            return Some((revision, records));
        }
    }
    None
}

impl Selection {
    /// Completes the releases of its HelmCharts and Helm records. One that was being uninstalled is taken from before
    /// that began. `read` gets a revision, or `None` for the selection's own point.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn add_releases<E>(
        &mut self,
        read: impl AsyncFn(Vec<Lookup>, Option<i64>) -> Result<Vec<Saved>, E>,
    ) -> Result<(), E> {
        let mut namespaces = BTreeMap::<String, BTreeSet<ObjectKey>>::new();
        for release in self.wanted().filter_map(|saved| release_of(saved).or_else(|| release_of_chart(saved)))
        {
            namespaces.entry(release.namespace.clone()).or_default().insert(release);
        }
        for (namespace, releases) in namespaces {
            let records = read(records_in(&namespace), None).await?;
            for release in releases {
                let Some(record) = current(&release, &records) else { continue };
                if label(record, "status") != "uninstalling" {
                    self.add_release(&release, &records, None, &read).await?;
                } else if let Some((revision, records)) =
                    before_uninstall(&release, record.clone(), &read).await
                {
                    self.0.retain(|(saved, _)| release_of(saved).as_ref() != Some(&release));
                    self.add_release(&release, &records, Some(revision), &read).await?;
                } else {
                    // The plan reports it.
                    self.require(vec![record.clone()]);
                }
            }
        }
        Ok(())
    }

    async fn add_release<E>(
        &mut self,
        release: &ObjectKey,
        records: &[Saved],
        revision: Option<i64>,
        read: &impl AsyncFn(Vec<Lookup>, Option<i64>) -> Result<Vec<Saved>, E>,
    ) -> Result<(), E> {
        let manifest = current(release, records).and_then(rendered).map(|rendered| rendered.objects());
        let lookups = manifest.iter().flatten().filter_map(|object| lookup(object, release)).collect();
        let mut objects = read(lookups, revision).await?;
        // Whoever writes a Secret can name any object in a manifest.
        objects.retain(|saved| {
            annotation(saved, "meta.helm.sh/release-name") == release.name
                && annotation(saved, "meta.helm.sh/release-namespace") == release.namespace
        });
        objects.extend(records.iter().filter(|saved| release_of(saved).as_ref() == Some(release)).cloned());
        let read_more =
            async |queries: Vec<Query>| read(queries.into_iter().map(Lookup::from).collect(), revision).await;
        // To `select`, a Namespace means that all of its objects are there.
        let (mut whole, objects): (Vec<Saved>, Vec<Saved>) =
            objects.into_iter().partition(Saved::is::<Namespace>);
        whole.extend(select(objects, false, read_more).await?.wanted().cloned());
        // The uninstall may have begun to delete them.
        let uids: BTreeSet<&str> = whole.iter().map(|saved| saved.metadata.uid.as_str()).collect();
        self.0.retain(|(saved, policy)| {
            !matches!(policy, Policy::Skip(_)) || !uids.contains(saved.metadata.uid.as_str())
        });
        self.require(whole);
        Ok(())
    }
}

/// The releases of a restore.
pub(crate) struct Releases {
    /// The UID of each one's current record.
    current: BTreeSet<String>,
    /// Those whose HelmChart is restored too, so that its controller runs helm.
    charted: BTreeSet<ObjectKey>,
}

impl Releases {
    pub(crate) fn new(steps: &[Step]) -> Releases {
        let wanted = || steps.iter().filter(|step| step.writes()).map(|step| &step.saved);
        let all: BTreeSet<ObjectKey> = wanted().filter_map(release_of).collect();
        let records = all.iter().filter_map(|release| current(release, wanted()));
        Releases {
            current: records.map(|record| record.metadata.uid.clone()).collect(),
            charted: wanted().filter_map(release_of_chart).collect(),
        }
    }

    /// Compares a release's current record with what Helm has now.
    pub(crate) async fn plan(&self, cluster: &Cluster, step: &mut Step) -> Result<(), Error> {
        let saved = &step.saved;
        let Some(release) = release_of(saved).filter(|_| self.current.contains(&saved.metadata.uid)) else {
            return Ok(());
        };
        match label(saved, "status") {
            "uninstalling" => return Err(Error::Uninstalling(release)),
            "uninstalled" => {
                step.notes.push("the release was already uninstalled at this point".to_owned());
                return Ok(());
            }
            _ => {}
        }
        let live = live_records(cluster, saved, &release).await?;
        let Some(last) = live.iter().max_by_key(|record| version(record)) else { return Ok(()) };
        let (wanted, status) = (rendered(saved), label(last, "status"));
        if last.key == saved.key && status.starts_with("uninstall") {
            step.desired = fields::for_create(saved);
            return Ok(());
        }
        let is_settled = status == "deployed" || status == label(saved, "status");
        if version(last) < version(saved)
            || is_settled && rendered(last) == wanted
            || self.charted.contains(&release)
        {
            return Ok(());
        }
        let is_replaced = live.iter().any(|record| record.key == saved.key && rendered(record) != wanted);
        let ObjectKey { namespace, name } = &release;
        let remedy = if !label(last, CHART_REVISION_LABEL).is_empty() {
            format!("restore its HelmChart {name}, and any HelmChartConfig, with {}", saved.point)
        } else if is_replaced {
            format!(
                "it was installed again. Run `helm uninstall {name} -n {namespace}`, which deletes its present \
                 objects, and repeat the command with {}",
                saved.point
            )
        } else {
            format!("run `helm rollback {name} {} -n {namespace}`", version(saved))
        };
        step.shortfall = Some(Error::NewerRelease { version: version(last), remedy });
        Ok(())
    }
}

async fn live_records(cluster: &Cluster, record: &Saved, release: &ObjectKey) -> Result<Vec<Saved>, Error> {
    let (plural, labels) = (&record.resource.plural, escape(&format!("owner=helm,name={}", release.name)));
    let path = format!("/api/v1/namespaces/{}/{plural}?labelSelector={labels}", escape(&release.namespace));
    let list = cluster.optional(Request::get(path)).await?.unwrap_or_default();
    let typed = |mut item: Value| {
        fields::copy(&mut item, &record.value, &["apiVersion"]);
        fields::copy(&mut item, &record.value, &["kind"]);
        Saved::new(plural, item)
    };
    items(&list["items"]).iter().cloned().map(typed).collect()
}
