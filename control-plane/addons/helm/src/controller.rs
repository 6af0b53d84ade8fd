//! Watches HelmCharts and what they depend on, and keeps their finalizer.
//!
//! Upstream: `Register`, `shouldManage` and `OnRemove` of `pkg/controllers/chart`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_kube::api::batch::v1::Job;
use skiff_kube::api::rbac::v1::ClusterRoleBinding;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::{ConfigMap, Namespace, Pod, Secret, Service, ServiceAccount};
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey, WatchEvent};

use crate::attempt::{Attempts, Outcome};
use crate::config::{Data, Inputs};
use crate::names::{self, FINALIZER, MANAGED_BY, Names, UNMANAGED};
use crate::types::{HelmChart, HelmChartConfig};
use crate::{NAME, Options};

pub(crate) struct ChartController {
    pub(crate) options: Options,
    pub(crate) charts: Lister<HelmChart>,
    pub(crate) configs: Lister<HelmChartConfig>,
    pub(crate) jobs: Lister<Job>,
    pub(crate) pods: Lister<Pod>,
    pub(crate) secrets: Lister<Secret>,
    pub(crate) config_maps: Lister<ConfigMap>,
    pub(crate) accounts: Lister<ServiceAccount>,
    pub(crate) bindings: Lister<ClusterRoleBinding>,
    pub(crate) namespaces: Lister<Namespace>,
    pub(crate) services: Lister<Service>,
    pub(crate) crds: Lister<Value>,
    /// The names of the Secrets and ConfigMaps that each chart has asked for.
    references: Mutex<HashMap<ObjectKey, BTreeSet<String>>>,
}

/// Reads for one chart, which is then reconciled when what it read changes.
pub(crate) struct CachedInputs<'a>(pub(crate) &'a ChartController, pub(crate) ObjectKey);

impl CachedInputs<'_> {
    fn read<K: Object>(&self, lister: &Lister<K>, name: &str) -> Option<K> {
        self.0.references.lock().entry(self.1.clone()).or_default().insert(name.to_owned());
        lister.get_decoded(&ObjectKey::new(&self.1.namespace, name)).ok()?
    }
}

impl Inputs for CachedInputs<'_> {
    fn secret(&self, name: &str) -> Option<Data> {
        let data = self.read(&self.0.secrets, name)?.data.into_iter().flatten();
        Some(data.map(|(key, value)| (key, value.0)).collect())
    }

    fn config_map(&self, name: &str) -> Option<Data> {
        let map = self.read(&self.0.config_maps, name)?;
        let text = map.data.into_iter().flatten().map(|(key, value)| (key, value.into_bytes()));
        Some(text.chain(map.binary_data.into_iter().flatten().map(|(key, value)| (key, value.0))).collect())
    }
}

impl ChartController {
    pub(crate) fn new(client: &Arc<dyn Loopback>, options: Options) -> Result<ChartController, Error> {
        let crds = client.resource("apiextensions.k8s.io", "customresourcedefinitions");
        Ok(ChartController {
            options,
            charts: Lister::new(client)?,
            configs: Lister::new(client)?,
            jobs: Lister::new(client)?,
            pods: Lister::new(client)?,
            secrets: Lister::new(client)?,
            config_maps: Lister::new(client)?,
            accounts: Lister::new(client)?,
            bindings: Lister::new(client)?,
            namespaces: Lister::new(client)?,
            services: Lister::new(client)?,
            crds: Lister::dynamic(client, crds.ok_or_else(|| Error::not_found("CRDs are not served"))?)?,
            references: Mutex::default(),
        })
    }

    fn keys(&self, is_affected: impl Fn(&Cached<HelmChart>) -> bool) -> Vec<ObjectKey> {
        self.charts.all().iter().filter(|chart| is_affected(chart)).map(Cached::key).collect()
    }

    /// All charts of a name, since they may be for the same release.
    fn named(&self, name: Option<&str>) -> Vec<ObjectKey> {
        name.map_or_else(Vec::new, |name| self.keys(|chart| chart.name() == name))
    }

    fn chart_changed(&self, event: &WatchEvent<HelmChart>) -> Vec<ObjectKey> {
        [event.keys(), self.named(event.objects().next().map(|chart| chart.name()))].concat()
    }

    /// For an input of a chart, or a revision of its release.
    fn data_changed<K>(&self, event: &WatchEvent<K>) -> Vec<ObjectKey> {
        let Some(object) = event.objects().last() else { return Vec::new() };
        let mut keys = self.named(object.label("name").filter(|_| object.label("owner") == Some("helm")));
        let references = self.references.lock();
        let readers = references
            .iter()
            .filter(|(chart, names)| chart.namespace == object.namespace() && names.contains(object.name()));
        keys.extend(readers.map(|(chart, _)| chart.clone()));
        keys
    }

    /// The oldest HelmChart for the same release, if that is another.
    pub(crate) fn other_owner(&self, chart: &HelmChart) -> Result<Option<ObjectKey>, Error> {
        let age = |chart: &HelmChart| (chart.metadata.creation_timestamp.clone(), chart.key());
        let mut owner = age(chart);
        for key in self.named(Some(chart.name())).iter().filter(|key| key.namespace != chart.namespace()) {
            let other = self.charts.get_decoded(key)?.filter(|other| {
                other.target_namespace() == chart.target_namespace() && other.annotation(UNMANAGED).is_none()
            });
            owner = other.iter().map(age).fold(owner, Ord::min);
        }
        Ok(Some(owner.1).filter(|owner| *owner != chart.key()))
    }

    /// The Jobs of a chart, wherever they run. A user's copy of one has its labels, but another name.
    pub(crate) fn jobs_of(&self, chart: &ObjectKey) -> Vec<Cached<Job>> {
        let places = [Names::of(chart), Names::in_system_namespace(chart)];
        let keys = places.iter().flat_map(|names| [names.job(true), names.job(false)]);
        let jobs = keys.filter_map(|key| self.jobs.get(&key));
        jobs.filter(|job| names::chart_of(job).as_ref() == Some(chart)).collect()
    }

    /// Deletes what was made for a chart. The garbage collector would miss the binding and an uninstall's objects.
    async fn clean_up(&self, context: &ReconcileContext, chart: &ObjectKey) -> Result<(), Error> {
        self.references.lock().remove(chart);
        self.protect(context, chart, false).await?;
        for job in self.jobs_of(chart) {
            delete_own(context, &self.jobs, &job.key(), chart).await?;
        }
        for names in [Names::of(chart), Names::in_system_namespace(chart)] {
            delete_own(context, &self.secrets, &names.values(), chart).await?;
            delete_own(context, &self.config_maps, &names.content(), chart).await?;
            delete_own(context, &self.accounts, &names.service_account(), chart).await?;
            delete_own(context, &self.bindings, &names.binding(), chart).await?;
        }
        Ok(())
    }

    async fn finalize(&self, context: &ReconcileContext, chart: &HelmChart) -> ReconcileResult {
        self.clean_up(context, &chart.key()).await?;
        let remove = |chart: &mut HelmChart| {
            chart.metadata.finalizers.iter_mut().for_each(|all| all.retain(|name| name != FINALIZER));
            Ok(())
        };
        context.modify(&self.charts, chart, remove).await.map(|_| None)
    }
}

async fn delete_own<K: 'static>(
    context: &ReconcileContext,
    lister: &Lister<K>,
    key: &ObjectKey,
    chart: &ObjectKey,
) -> Result<(), Error> {
    let is_own = |object: &Cached<K>| {
        object.label(names::CHART_NAMESPACE).is_some() && names::chart_of(object).as_ref() == Some(chart)
    };
    match lister.get(key).filter(is_own) {
        Some(object) => context.delete(lister, key, &delete_options(&object.uid()?)).await,
        None => Ok(()),
    }
}

fn owning_chart<K>(event: &WatchEvent<K>) -> Vec<ObjectKey> {
    event.objects().last().and_then(names::chart_of).into_iter().collect()
}

#[async_trait]
impl Controller for ChartController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.charts.watch(|event| self.chart_changed(event)),
            self.configs.watch(WatchEvent::keys),
            self.jobs.watch(owning_chart),
            self.accounts.watch(owning_chart),
            self.bindings.watch(owning_chart),
            self.pods
                .watch(|event| self.named(event.objects().last().and_then(|pod| pod.label(names::CHART)))),
            self.secrets.watch(|event| self.data_changed(event)),
            self.config_maps.watch(|event| self.data_changed(event)),
            self.crds.watch(|event| if event.old.is_none() { self.keys(|_| true) } else { Vec::new() }),
            self.namespaces.watch(|_| self.keys(|chart| chart.is_deleting())),
            self.services.watch(|_| Vec::new()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(chart) = self.charts.get_decoded(key)? else {
            return self.clean_up(context, key).await.map(|()| None);
        };
        let is_foreign = chart.annotation(MANAGED_BY).is_some_and(|manager| manager != NAME);
        let is_managed =
            !is_foreign && chart.has_finalizer(FINALIZER) && chart.annotation(UNMANAGED).is_none();
        self.protect(context, key, is_managed && chart.target_namespace() == chart.namespace()).await?;
        if is_foreign || (chart.is_deleting() && !chart.has_finalizer(FINALIZER)) {
            return Ok(None);
        }
        if chart.annotation(UNMANAGED).is_some() {
            return if chart.is_deleting() { self.finalize(context, &chart).await } else { Ok(None) };
        }
        let claim = |chart: &mut HelmChart| {
            crate::pin::remove_ended(chart);
            chart
                .metadata
                .annotations
                .get_or_insert_default()
                .entry(MANAGED_BY.into())
                .or_insert(NAME.into());
            if !chart.has_finalizer(FINALIZER) && !chart.is_deleting() {
                chart.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
            }
            Ok(())
        };
        let chart = context.modify(&self.charts, &chart, claim).await?;

        self.references.lock().remove(key);
        match Attempts::reconcile(self, context, &chart).await? {
            Outcome::Wait(requeue_after) => Ok(requeue_after),
            Outcome::Finalize => self.finalize(context, &chart).await,
        }
    }
}
