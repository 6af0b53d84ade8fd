//! The life of a pod and of its copy on the host. Upstream: the `PodController` of virtual-kubelet.

use std::convert::Infallible;
use std::time::Duration;

use skiff_kube::core::{ConfigMap, Container, Pod, Secret, Service};
use skiff_kube::informer::Informer;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Object, ObjectKey, Resource, Selector, now_seconds, pod};

use super::pod_spec::{self, Translated};
use super::syncer::Syncer;
use super::translate::{inner_key, is_copy_of, update_metadata};
use super::{Context, PodSecurityCheck, Refusal, pod_status, tokens};
use crate::Error;
use crate::reconciler::{self, Queue, Reconciled, delete, delete_within, modify, synced};

const WORKERS: usize = 8;
/// How often a new pod looks whether its ConfigMaps and Secrets have their copies.
const COPY_POLL: Duration = Duration::from_millis(100);
/// After so long it says what it waits for, and looks less often.
const COPY_SECONDS: i64 = 5;
const SLOW_COPY_POLL: Duration = Duration::from_secs(2);

pub(super) struct Informers {
    pub(super) inner: Informer<Pod>,
    pub(super) host: Informer<Pod>,
    tokens: Informer<Secret>,
    queue: Queue,
}

impl Informers {
    pub(super) fn start(context: &Context) -> Informers {
        let queue = reconciler::queue();
        let scheduled = Selector { fields: "spec.nodeName!=".to_owned(), ..Selector::default() };
        let with_tokens = Selector {
            labels: format!("{},{}", context.copies().labels, tokens::LABEL),
            ..Selector::default()
        };
        Informers {
            inner: reconciler::watch(Api::<Pod>::all(&context.inner), scheduled, &queue, |pod| [pod.key()]),
            host: reconciler::watch(context.on_host(), context.copies(), &queue, inner_key),
            tokens: reconciler::watch(context.on_host(), with_tokens, &queue, tokens::pod_of),
            queue,
        }
    }

    pub(super) async fn synced(&self) {
        tokio::join!(synced(&self.inner), synced(&self.host), synced(&self.tokens));
    }
}

/// What a pod for the host is made from.
pub(super) struct Sources<'a> {
    pub(super) config_maps: &'a Syncer<ConfigMap>,
    pub(super) secrets: &'a Syncer<Secret>,
    pub(super) services: &'a SharedInformer<Service>,
    pub(super) check: PodSecurityCheck,
}

struct Pods<'a> {
    context: &'a Context,
    informers: &'a Informers,
    sources: &'a Sources<'a>,
}

pub(super) async fn run(context: &Context, informers: &Informers, sources: &Sources<'_>) -> Infallible {
    let mut services = sources.services.subscribe();
    tokio::join!(
        informers.synced(),
        sources.config_maps.synced(),
        sources.secrets.synced(),
        services.changes()
    );
    drop(services);
    let pods = &Pods { context, informers, sources };
    reconciler::work(Pod::KIND, &informers.queue, WORKERS, |key| Box::pin(pods.reconcile(key))).await
}

impl Pods<'_> {
    async fn reconcile(&self, key: ObjectKey) -> Reconciled {
        let (context, host_key) = (self.context, self.context.settings.host_key(&key));
        let (inner, copy) = (self.informers.inner.get(&key), self.informers.host.get(&host_key));
        let token_secret = self.informers.tokens.get(&tokens::secret_key(&context.settings, &key));
        match (inner.as_deref(), copy.as_deref()) {
            (Some(inner), Some(copy)) if is_copy_of(copy, inner) => {
                self.sync(inner, copy, token_secret.as_deref()).await
            }
            // Its deletion brings the next reconcile.
            (_, Some(orphan)) => delete(&context.host, orphan).await.map(|()| None),
            (None, None) => match token_secret {
                Some(secret) => delete(&context.host, &*secret).await.map(|()| None),
                None => Ok(None),
            },
            (Some(inner), None) => {
                let has_started = inner.status.as_ref().is_some_and(|status| status.start_time.is_some());
                if !has_started && !inner.is_deleting() && !pod::is_terminal(inner) {
                    return self.create(inner, token_secret.as_deref()).await;
                }
                // The informer may not have seen it yet.
                if context.on_host::<Pod>().get_optional(&host_key.name).await?.is_none() {
                    self.finish(inner).await?;
                }
                Ok(None)
            }
        }
    }

    fn translate(&self, inner: &Pod) -> Result<Translated, Refusal> {
        pod_spec::translate(&self.context.settings, inner, self.sources.services.list(), self.sources.check)
    }

    async fn set_status(&self, inner: &Pod, change: impl FnOnce(&mut Pod)) -> Result<Pod, Error> {
        modify(&self.context.inner, inner, "status", change).await
    }

    /// A pod that is refused stays Pending: a controller would replace a failed one at once, and for ever.
    async fn create(&self, inner: &Pod, token_secret: Option<&Secret>) -> Reconciled {
        let (context, Sources { config_maps, secrets, .. }) = (self.context, self.sources);
        let mut translated = match self.translate(inner) {
            Ok(translated) => translated,
            Err(refusal) => {
                context.refuse(&inner.reference(), &refusal);
                return self
                    .set_status(inner, |pod| pod_status::wait(pod, refusal.reason(), refusal.to_string()))
                    .await
                    .map(|_| None);
            }
        };
        // The host's kubelet would not wait for an optional one, nor for a change.
        let key = |name: &String| ObjectKey::new(inner.namespace(), name);
        let settings = &context.settings;
        let config_map =
            translated.config_maps.iter().find(|name| !config_maps.is_current(settings, &key(name)));
        let secret = translated.secrets.iter().find(|name| !secrets.is_current(settings, &key(name)));
        if let Some((kind, name)) =
            config_map.map(|name| (ConfigMap::KIND, name)).or(secret.map(|name| (Secret::KIND, name)))
        {
            let created = inner.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
            if now_seconds() - created < COPY_SECONDS {
                return Ok(Some(COPY_POLL));
            }
            let message = format!("the {kind} {name} has no copy on the host yet; its events say why");
            self.set_status(inner, |pod| pod_status::wait(pod, "FailedSync", message)).await?;
            return Ok(Some(SLOW_COPY_POLL));
        }
        translated.pod.spec.iter_mut().for_each(|spec| spec.ephemeral_containers = None);
        let created = async {
            tokens::reconcile(context, inner, &translated.tokens, token_secret).await?;
            Ok::<_, Error>(context.on_host().create(&translated.pod).await?)
        };
        match created.await {
            Err(error) if !error.is_race() => {
                context.report_host_error(inner, &error);
                self.set_status(inner, |pod| pod_status::wait(pod, "FailedSync", error.to_string())).await?;
                Err(error)
            }
            created => created.map(|_| None),
        }
    }

    /// A pod that has run is never run again: its own controller decides whether to replace it.
    async fn finish(&self, inner: &Pod) -> Result<(), Error> {
        if pod::is_terminal(inner) && !inner.is_deleting() {
            return Ok(());
        }
        // First, since a Failed pod that is not being deleted would be left alone.
        delete(&self.context.inner, inner).await?;
        if inner.is_deleting() {
            if !pod::is_terminal(inner) {
                self.set_status(inner, pod_status::fail).await?;
            }
            delete_within(&self.context.inner, inner, Some(0)).await?;
        }
        Ok(())
    }

    async fn sync(&self, inner: &Pod, copy: &Pod, token_secret: Option<&Secret>) -> Reconciled {
        let context = self.context;
        let grace = inner.metadata.deletion_grace_period_seconds;
        // With 0 the host would forget the pod while its containers still run.
        let grace = grace.map(|seconds| seconds.max(1));
        if grace.is_some_and(|grace| {
            copy.metadata.deletion_grace_period_seconds.is_none_or(|running| running > grace)
        }) {
            delete_within(&context.host, copy, grace).await?;
        } else if pod::is_terminal(inner) && !pod::is_terminal(copy) {
            delete(&context.host, copy).await?;
        }
        if !pod::is_terminal(inner) {
            self.set_status(inner, |pod| pod_status::copy(pod, copy)).await?;
        }
        if copy.is_deleting() && !pod::is_terminal(inner) {
            // The host has evicted it.
            delete(&context.inner, inner).await?;
        }
        if inner.is_deleting() || copy.is_deleting() || pod::is_terminal(copy) {
            return Ok(None);
        }
        // The tokens are refreshed even if the policy has since come to forbid the pod.
        let unchecked = pod_spec::translate(&context.settings, inner, Vec::new(), |_, _| Ok(()));
        let tokens = unchecked.map(|translated| translated.tokens).unwrap_or_default();
        let refresh = tokens::reconcile(context, inner, &tokens, token_secret).await?;
        match self.translate(inner) {
            Ok(desired) => self
                .update(inner, copy, &desired.pod)
                .await
                .inspect_err(|error| context.report_host_error(inner, error))?,
            Err(refusal) => context.refuse(&inner.reference(), &refusal),
        }
        Ok(refresh)
    }

    /// Passes on what can change in a pod, each through its subresource.
    async fn update(&self, inner: &Pod, copy: &Pod, desired: &Pod) -> Result<(), Error> {
        let (host, wanted) = (&self.context.host, pod::spec(desired));
        let copy = modify(host, copy, "", |copy| {
            update_metadata(&mut copy.metadata, &desired.metadata);
            let deadline = &mut copy.spec.get_or_insert_default().active_deadline_seconds;
            *deadline = wanted.active_deadline_seconds.or(*deadline);
            for_each_container(copy, desired, |container, wanted| container.image.clone_from(&wanted.image));
        })
        .await?;
        let copy = modify(host, &copy, "status", |copy| pod_status::copy_gates(copy, inner)).await?;
        let copy = modify(host, &copy, "ephemeralcontainers", |copy| {
            let running = &mut copy.spec.get_or_insert_default().ephemeral_containers;
            for new in wanted.ephemeral_containers.iter().flatten() {
                if running.iter().flatten().all(|container| container.name != new.name) {
                    running.get_or_insert_default().push(new.clone());
                }
            }
        })
        .await?;
        modify(host, &copy, "resize", |copy| for_each_container(copy, desired, resize)).await.map(drop)
    }
}

fn for_each_container(copy: &mut Pod, desired: &Pod, change: impl Fn(&mut Container, &Container)) {
    let spec = copy.spec.get_or_insert_default();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        if let Some(wanted) = pod::containers(desired).find(|wanted| wanted.name == container.name) {
            change(container, wanted);
        }
    }
}

/// What the host's LimitRange has added stays.
fn resize(container: &mut Container, wanted: &Container) {
    let (Some(resources), Some(wanted)) = (&mut container.resources, &wanted.resources) else { return };
    for (list, wanted) in
        [(&mut resources.requests, &wanted.requests), (&mut resources.limits, &wanted.limits)]
    {
        for (name, quantity) in wanted.iter().flatten() {
            list.get_or_insert_default().insert(name.clone(), quantity.clone());
        }
    }
}
