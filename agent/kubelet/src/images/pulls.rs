//! Gets the images of one pod. Upstream: `pkg/kubelet/images/image_manager.go`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_cri::pb;
use skiff_kube::core::{ObjectReference, Pod};
use skiff_kube::pod::spec;
use skiff_kube::{Backoff, Object};
use skiff_volumes::Sources;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::intents::{self, Intent};
use super::records::Record;
use crate::blocked::Blocked;
use crate::context::Context;
use crate::job::{Job, blocking};
use crate::registry::credentials::{self, Credential};
use crate::registry::provider::Requester;
use crate::registry::reference::Reference;
use crate::spec::sources::PodSources;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// A failed pull shows as ErrImagePull for this long, and then as ImagePullBackOff.
const ERROR_SHOWN: Duration = Duration::from_secs(5);
/// How often a missing image is looked for, since it may be imported.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// How much of a pod's pull secrets is parsed, and how many of their credentials are tried for an image.
const MAX_SECRET_BYTES: usize = 256 << 10;
const MAX_SECRETS: usize = 64;
const MAX_CREDENTIALS: usize = 32;
/// How much of a runtime's error, which quotes the registry, is kept.
const MAX_ERROR: usize = 4096;

/// An image that a container needs.
pub(crate) struct Wanted<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a str,
    pub(crate) image: &'a str,
    pub(crate) policy: Option<&'a str>,
    /// What events refer to.
    pub(crate) reference: &'a ObjectReference,
    pub(crate) sandbox: &'a pb::PodSandboxConfig,
    pub(crate) handler: &'a str,
    pub(crate) sources: &'a PodSources,
}

#[derive(Debug, thiserror::Error)]
enum PullError {
    #[error(transparent)]
    Runtime(#[from] skiff_cri::Error),
    #[error("the runtime does not have the image that it has pulled")]
    Vanished,
    #[error("cannot record the pull: {0}")]
    Record(#[from] std::io::Error),
}

enum State {
    Pulling(Job<Result<pb::Image, PullError>>),
    /// Until the container is created.
    Present(pb::Image),
    Failed {
        error: String,
        at: Instant,
        retry: Instant,
    },
}

struct Pull {
    state: State,
    backoff: Backoff,
    /// The digests of the credentials that it was tried with; others are tried at once.
    tried: Vec<String>,
}

/// The pulls of one pod, by container and image.
pub(crate) struct Pulls {
    context: Arc<Context>,
    wake: Arc<Notify>,
    pulls: HashMap<(String, String), Pull>,
}

impl Pulls {
    pub(crate) fn new(context: Arc<Context>, wake: Arc<Notify>) -> Pulls {
        Pulls { context, wake, pulls: HashMap::new() }
    }

    /// Cancels and forgets the pulls for which this does not hold of container and image.
    pub(crate) fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        self.pulls.retain(|(container, image), _| keep(container, image));
    }

    pub(crate) fn is_pulling(&self, container: &str) -> bool {
        self.pulls
            .iter()
            .any(|((name, _), pull)| name == container && matches!(pull.state, State::Pulling(_)))
    }

    /// Begins to get the image of a container whose turn has not come. `ensure` reports how that went.
    pub(crate) async fn prefetch(&mut self, wanted: &Wanted<'_>) {
        let key = (wanted.container.to_owned(), wanted.image.to_owned());
        if !self.pulls.contains_key(&key)
            && let Ok(image) = self.ensure(wanted).await
        {
            self.pulls
                .insert(key, Pull { state: State::Present(image), backoff: BACKOFF, tried: Vec::new() });
        }
    }

    /// The image, or why the container has to wait for it. It never waits for a pull: that wakes the worker.
    pub(crate) async fn ensure(&mut self, wanted: &Wanted<'_>) -> Result<pb::Image, Blocked> {
        let (context, name) = (self.context.clone(), wanted.image);
        let warn = |reason, message: &str| context.recorder.warning(wanted.reference, reason, message);
        let reference = Reference::parse(name).map_err(|error| {
            let message = format!(
                "Failed to apply default image tag {name:?}: couldn't parse image name {name:?}: {error}"
            );
            warn("InspectFailed", &message);
            Blocked::waiting("InvalidImageName", message)
        })?;
        let key = (wanted.container.to_owned(), name.to_owned());
        if let Some(pull) = self.pulls.get_mut(&key) {
            if let State::Pulling(job) = &pull.state {
                let (now, result) = (Instant::now(), job.take().ok_or_else(Blocked::default)?);
                pull.state = match result {
                    Ok(image) => State::Present(image),
                    Err(error) => {
                        warn("Failed", &format!("Failed to pull image {name:?}: {error}"));
                        warn("Failed", "Error: ErrImagePull");
                        let error = if let PullError::Runtime(error) = &error {
                            error.message().to_owned()
                        } else {
                            error.to_string()
                        };
                        State::Failed {
                            error: error.chars().take(MAX_ERROR).collect(),
                            at: now,
                            retry: now + pull.backoff.delay(),
                        }
                    }
                };
            }
            // It may have been collected while the container waited for something else.
            if let State::Present(image) = &pull.state
                && context.cri.image_status(&image.id).await?.is_some()
            {
                context.images.touch(&image.id);
                return Ok(image.clone());
            }
        }

        context
            .images
            .recovered
            .get_or_try_init(|| intents::recover(&context.config.root_dir, &context.cri))
            .await?;
        let requester = Requester::of(wanted.pod);
        let policy = wanted.policy.unwrap_or(if reference.is_latest { "Always" } else { "IfNotPresent" });
        let present = context.cri.image_status(&reference.tagged).await?;
        let mut credentials = pull_secrets(&context, wanted, &reference.repository).await;
        if let Some(image) = present.as_ref().filter(|_| policy != "Always") {
            let (record, own) = (Record::of(&context.config.root_dir, &image.id), credentials.clone());
            let account = requester.record_entry();
            if blocking(move || record.allows(&own, account.as_deref())).await {
                context.recorder.normal(
                    wanted.reference,
                    "Pulled",
                    format!("Container image {name:?} already present on machine"),
                );
                context.images.touch(&image.id);
                return Ok(image.clone());
            }
        }
        if policy == "Never" {
            let message = format!("Container image {name:?} is not present with pull policy of Never");
            warn("ErrImageNeverPull", &message);
            return Err(Blocked::waiting("ErrImageNeverPull", message).retry_in(LOOK_AGAIN));
        }
        let (root_dir, repository) = (context.config.root_dir.clone(), reference.repository.clone());
        credentials.extend(blocking(move || credentials::of_node(&root_dir, &repository)).await);

        let tried: Vec<String> = credentials.iter().map(Credential::digest).collect();
        let earlier = self.pulls.get(&key).filter(|pull| pull.tried == tried);
        if let Some(Pull { state: State::Failed { error, at, retry }, .. }) = earlier
            && Instant::now() < *retry
        {
            if at.elapsed() < ERROR_SHOWN {
                return Err(Blocked::waiting("ErrImagePull", error)
                    .retry_in(ERROR_SHOWN.saturating_sub(at.elapsed())));
            }
            let message = format!("Back-off pulling image {name:?}");
            context.recorder.normal(wanted.reference, "BackOff", &message);
            let left = (*retry - Instant::now()).min(LOOK_AGAIN);
            return Err(Blocked::waiting("ImagePullBackOff", format!("{message}: ErrImagePull: {error}"))
                .retry_in(left));
        }
        let backoff = earlier.map_or(BACKOFF, |pull| pull.backoff.clone());
        let image = pb::ImageSpec {
            image: reference.tagged,
            user_specified_image: name.to_owned(),
            runtime_handler: wanted.handler.to_owned(),
        };
        // A runtime chooses its snapshotter and its pull cgroup by these. The rest may be large.
        let sandbox = pb::PodSandboxConfig {
            metadata: wanted.sandbox.metadata.clone(),
            annotations: wanted.sandbox.annotations.clone(),
            linux: wanted.sandbox.linux.as_ref().map(|linux| pb::LinuxPodSandboxConfig {
                cgroup_parent: linux.cgroup_parent.clone(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let request = pb::PullImageRequest { image: Some(image), auth: None, sandbox_config: Some(sandbox) };
        let (container, present) = (wanted.reference.clone(), present.map(|image| image.id));
        let permits = context.images.permits_of(wanted.pod.namespace(), &context.config);
        context.recorder.normal(wanted.reference, "Pulling", format!("Pulling image {name:?}"));
        let queued = Instant::now();
        let work = async move {
            let _turn = permits.acquire().await;
            let (provided, failures) = context
                .images
                .providers
                .credentials(&context.client, &requester, &reference.repository)
                .await;
            for message in failures {
                context.recorder.warning(&container, "FailedToRetrieveImageCredentials", message);
            }
            credentials.extend(provided);
            pull(context, container, request, credentials, present, queued).await
        };
        let work = skiff_tracing::in_current_span(work);
        self.pulls.insert(key, Pull { state: State::Pulling(Job::spawn(&self.wake, work)), backoff, tried });
        Err(Blocked::default())
    }
}

async fn pull_secrets(context: &Context, wanted: &Wanted<'_>, repository: &str) -> Vec<Credential> {
    let (mut credentials, mut unusable) = (Vec::new(), Vec::new());
    let (mut bytes, mut is_cut) = (0, false);
    for (index, secret) in spec(wanted.pod).image_pull_secrets.iter().flatten().enumerate() {
        is_cut = index >= MAX_SECRETS;
        if is_cut {
            break;
        } else if secret.name.is_empty() {
            continue;
        }
        let found = wanted.sources.secret(&secret.name).await.ok().flatten();
        bytes += found
            .iter()
            .flat_map(|found| found.data.iter().flatten())
            .map(|(_, value)| value.0.len())
            .sum::<usize>();
        is_cut = bytes > MAX_SECRET_BYTES;
        if is_cut {
            break;
        }
        match found.and_then(|found| credentials::of_secret(&found, repository)) {
            Some(more) => credentials.extend(more),
            None => unusable.push(secret.name.as_str()),
        }
    }
    if is_cut || credentials.len() > MAX_CREDENTIALS {
        credentials.truncate(MAX_CREDENTIALS);
        let message = format!(
            "Some image pull secrets are ignored: the limits are {MAX_SECRETS} secrets, {MAX_SECRET_BYTES} bytes, \
             and {MAX_CREDENTIALS} credentials for an image."
        );
        context.recorder.warning(&wanted.pod.reference(), "FailedToRetrieveImagePullSecret", message);
    }
    if !unusable.is_empty() {
        let names = unusable.join(", ");
        let message = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        context.recorder.warning(&wanted.pod.reference(), "FailedToRetrieveImagePullSecret", message);
    }
    credentials
}

/// Tries each credential in turn, or none where there is none. `present` is the id that the name had before.
async fn pull(
    context: Arc<Context>,
    reference: ObjectReference,
    request: pb::PullImageRequest,
    credentials: Vec<Credential>,
    present: Option<String>,
    queued: Instant,
) -> Result<pb::Image, PullError> {
    let name = request.image.as_ref().map(|image| image.user_specified_image.clone()).unwrap_or_default();
    let _turn = context.images.pulls.acquire().await;
    let began = Instant::now();
    // With a present image, recovery could not tell a preloaded one from one that this pull has brought.
    let is_private = present.is_none() && credentials.iter().any(|credential| credential.owner.is_some());
    let (root_dir, intended) = (context.config.root_dir.clone(), name.clone());
    let _intent =
        blocking(move || is_private.then(|| Intent::record(&root_dir, &intended)).transpose()).await?;
    let mut credentials = credentials.into_iter();
    let mut credential = credentials.next();
    let id = loop {
        let auth = credential.as_ref().map(|credential| credential.auth.clone());
        match (
            context.cri.pull_image(pb::PullImageRequest { auth, ..request.clone() }).await,
            credentials.next(),
        ) {
            (Err(_), Some(next)) => credential = Some(next),
            (pulled, _) => break pulled?,
        }
    };
    let image = context.cri.image_status(&id).await?.ok_or(PullError::Vanished)?;
    context.images.touch(&image.id);
    let (record, was_present) =
        (Record::of(&context.config.root_dir, &image.id), present.as_ref() == Some(&image.id));
    blocking(move || record.add(credential.as_ref(), was_present)).await?;
    context.node_changed.notify_one();
    let (took, waited, size) = (began.elapsed(), queued.elapsed(), image.size);
    let message = format!(
        "Successfully pulled image {name:?} in {took:.3?} ({waited:.3?} including waiting). Image size: {size} bytes."
    );
    context.recorder.normal(&reference, "Pulled", message);
    Ok(image)
}
