//! Runs one credential provider, and caches its responses. Upstream: `pkg/credentialprovider/plugin/plugin.go`.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::config::{CacheType, GoDuration, Spec};
use crate::registry::credentials::Entry;

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE: u64 = 1 << 20;
const MAX_STDERR: u64 = 1 << 10;
const MAX_CACHED: usize = 1024;

/// Credentials, by the pattern of the images that they are for.
type Auth = BTreeMap<String, Entry>;

#[derive(Debug, thiserror::Error)]
pub(super) enum PluginError {
    #[error("cannot run it: {0}")]
    Run(#[from] io::Error),
    #[error("it did not finish within {TIMEOUT:?}")]
    Timeout,
    #[error("it failed ({0}); the node's log has its message")]
    Failed(ExitStatus),
    #[error("its output is not a CredentialProviderResponse of the request's apiVersion")]
    Response,
    #[error("it returned the pod's token as a password, which needs cacheType Token")]
    SharedToken,
    #[error("cannot get the pod's service account or its token: {0}")]
    Api(#[from] skiff_kube::Error),
}

/// The service account that a plugin acts for.
pub(super) struct Identity {
    /// Who may share the response.
    pub(super) scope: String,
    pub(super) token: String,
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
enum CacheKeyType {
    Image,
    Registry,
    Global,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    cache_key_type: CacheKeyType,
    cache_duration: Option<GoDuration>,
    auth: Option<Auth>,
}

/// The scope, and the repository, its registry or nothing.
type CacheKey = (String, String);

pub(super) struct Plugin {
    pub(super) spec: Spec,
    program: PathBuf,
    cache: Mutex<HashMap<CacheKey, (Instant, Auth)>>,
    /// Held while it runs: those who wait mostly find its response in the cache.
    running: tokio::sync::Mutex<()>,
}

impl Plugin {
    pub(super) fn new(spec: Spec, bin_dir: &Path) -> Plugin {
        Plugin {
            program: bin_dir.join(&spec.name),
            spec,
            cache: Mutex::default(),
            running: Default::default(),
        }
    }

    pub(super) fn caches_by_account(&self) -> bool {
        self.spec
            .token_attributes
            .as_ref()
            .is_some_and(|token| token.cache_type == Some(CacheType::ServiceAccount))
    }

    pub(super) async fn provide(
        &self,
        repository: &str,
        identity: Option<&Identity>,
    ) -> Result<Auth, PluginError> {
        let key = |kind: CacheKeyType| {
            let images = match kind {
                CacheKeyType::Image => repository,
                CacheKeyType::Registry => repository.split('/').next().unwrap_or_default(),
                CacheKeyType::Global => "",
            };
            (identity.map(|identity| identity.scope.clone()).unwrap_or_default(), images.to_owned())
        };
        let cached = || {
            let mut cache = self.cache.lock();
            cache.retain(|_, (expiry, _)| *expiry > Instant::now());
            let kinds = [CacheKeyType::Image, CacheKeyType::Registry, CacheKeyType::Global];
            kinds.into_iter().find_map(|kind| Some(cache.get(&key(kind))?.1.clone()))
        };
        if let Some(auth) = cached() {
            return Ok(auth);
        }
        let _running = self.running.lock().await;
        if let Some(auth) = cached() {
            return Ok(auth);
        }
        let response =
            timeout(TIMEOUT, self.exec(repository, identity)).await.map_err(|_| PluginError::Timeout)??;
        let auth = response.auth.unwrap_or_default();
        let has_token =
            identity.is_some_and(|identity| auth.values().any(|entry| entry.password == identity.token));
        if has_token && self.caches_by_account() {
            return Err(PluginError::SharedToken);
        }
        let life = response
            .cache_duration
            .or(self.spec.default_cache_duration)
            .map_or(Duration::ZERO, |life| life.0);
        let mut cache = self.cache.lock();
        if !life.is_zero() && !has_token && cache.len() < MAX_CACHED {
            cache.insert(key(response.cache_key_type), (Instant::now() + life, auth.clone()));
        }
        Ok(auth)
    }

    async fn exec(&self, repository: &str, identity: Option<&Identity>) -> Result<Response, PluginError> {
        let Spec { name, api_version, args, env, .. } = &self.spec;
        let mut request =
            json!({"apiVersion": api_version, "kind": "CredentialProviderRequest", "image": repository});
        if let Some(identity) = identity {
            request["serviceAccountToken"] = json!(identity.token);
            request["serviceAccountAnnotations"] = json!(identity.annotations);
        }
        let mut command = Command::new(&self.program);
        // Plugins find their cloud's settings in the environment; the cluster's token is not for them.
        for (variable, _) in std::env::vars_os() {
            if ["SKIFF_", "K3S_", "NOTIFY_SOCKET"]
                .iter()
                .any(|own| variable.to_string_lossy().starts_with(own))
            {
                command.env_remove(variable);
            }
        }
        for variable in env.iter().flatten() {
            command.env(&variable.name, variable.value.as_deref().unwrap_or_default());
        }
        command
            .args(args.iter().flatten())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let stdin = child.stdin.take();
        // A plugin need not read its request.
        let send = async { stdin?.write_all(format!("{request}\n").as_bytes()).await.ok() };
        let (_, stdout, stderr) = tokio::join!(
            send,
            read_start(child.stdout.take(), MAX_RESPONSE),
            read_start(child.stderr.take(), MAX_STDERR)
        );
        let status = child.wait().await?;
        if !status.success() {
            let stderr = String::from_utf8_lossy(&stderr?).trim().to_owned();
            tracing::warn!(provider = name, %status, stderr = without_token(stderr, identity), "a credential provider failed");
            return Err(PluginError::Failed(status));
        }
        serde_json::from_slice::<Response>(&stdout?)
            .ok()
            .filter(|response| {
                response.api_version == *api_version && response.kind == "CredentialProviderResponse"
            })
            .ok_or(PluginError::Response)
    }
}

/// Ends the text where the token begins, which may be there only in part.
fn without_token(mut text: String, identity: Option<&Identity>) -> String {
    let start = identity.map(|identity| identity.token.get(..16).unwrap_or(&identity.token));
    text.truncate(start.and_then(|start| text.find(start)).unwrap_or(text.len()));
    text
}

/// Reads to the end, and keeps the first bytes.
async fn read_start(pipe: Option<impl AsyncRead + Unpin>, max_bytes: u64) -> io::Result<Vec<u8>> {
    let (mut pipe, mut kept) = (pipe.ok_or(io::ErrorKind::BrokenPipe)?, Vec::new());
    (&mut pipe).take(max_bytes).read_to_end(&mut kept).await?;
    tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    Ok(kept)
}
