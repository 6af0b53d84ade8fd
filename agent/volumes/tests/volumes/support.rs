//! A pod, its sources and its folder.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use skiff_kube::api::authentication::v1::{TokenRequestSpec, TokenRequestStatus};
use skiff_kube::core::{ConfigMap, Pod, Secret};
use skiff_kube::{ByteString, Error, Quantity};
use skiff_test_support::needs::{Need, require};
use skiff_volumes::{PodVolumes, SetUp, Sources, Volume};

const SCRATCH: &str = "SKIFF_VOLUMES_TEST_DIR";

/// Runs the calling test again under `unshare`, with a paused clock and a strict umask.
pub(crate) fn in_mount_namespace(test: impl AsyncFnOnce(&mut Node)) {
    if let Some(scratch) = std::env::var_os(SCRATCH) {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        return runtime.unwrap().block_on(test(&mut Node::new(scratch.into())));
    }
    require(Need::Root);
    let scratch = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["-m", "--propagation", "private"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(SCRATCH, scratch.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// The API server. Each object is there as a ConfigMap and as a Secret.
#[derive(Default)]
pub(crate) struct Api {
    pub(crate) objects: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) is_away: bool,
    pub(crate) token_requests: Mutex<Vec<TokenRequestSpec>>,
    /// The seconds that a token lives at most.
    pub(crate) max_expiration: Option<i64>,
}

impl Api {
    pub(crate) fn put(&mut self, name: &str, data: Value) {
        self.objects.insert(name.to_owned(), serde_json::from_value(data).unwrap());
    }

    fn reach(&self) -> Result<(), Error> {
        if self.is_away { Err(Error::Transport("refused".to_owned())) } else { Ok(()) }
    }
}

#[async_trait::async_trait]
impl Sources for Api {
    async fn config_map(&self, name: &str) -> Result<Option<Arc<ConfigMap>>, Error> {
        self.reach()?;
        Ok(self.objects.get(name).map(|data| {
            let (binary, text) = data.clone().into_iter().partition(|(key, _)| key.ends_with(".bin"));
            Arc::new(ConfigMap { data: Some(text), binary_data: Some(bytes(&binary)), ..Default::default() })
        }))
    }

    async fn secret(&self, name: &str) -> Result<Option<Arc<Secret>>, Error> {
        self.reach()?;
        Ok(self
            .objects
            .get(name)
            .map(|data| Arc::new(Secret { data: Some(bytes(data)), ..Default::default() })))
    }

    async fn token(&self, spec: TokenRequestSpec) -> Result<TokenRequestStatus, Error> {
        let life = self.max_expiration.or(spec.expiration_seconds).unwrap();
        let mut requests = self.token_requests.lock().unwrap();
        requests.push(spec);
        self.reach()?;
        let expiry = skiff_kube::time(skiff_kube::now().0.as_second() + life);
        Ok(TokenRequestStatus {
            token: Some(format!("t{}", requests.len())),
            expiration_timestamp: Some(expiry),
        })
    }
}

fn bytes(data: &BTreeMap<String, String>) -> BTreeMap<String, ByteString> {
    data.iter().map(|(key, value)| (key.clone(), ByteString(value.clone().into()))).collect()
}

pub(crate) struct Node {
    pub(crate) scratch: PathBuf,
    /// Behind a link, and with a space in its real path, which mountinfo escapes.
    pub(crate) pod_dir: PathBuf,
    pub(crate) api: Api,
    pub(crate) pod: Value,
    pub(crate) volumes: PodVolumes,
}

impl Node {
    fn new(scratch: PathBuf) -> Self {
        let scratch = scratch.canonicalize().unwrap();
        fs::create_dir(scratch.join("real root")).unwrap();
        symlink("real root", scratch.join("root")).unwrap();
        let pod_dir = scratch.join("root/pods/uid");
        let pod = json!({"metadata": {"name": "p", "uid": "uid"}, "spec": {"containers": [{"name": "c"}]}});
        Self { volumes: PodVolumes::new(pod_dir.clone()), scratch, pod_dir, api: Api::default(), pod }
    }

    /// Gives the pod these volumes, all mounted.
    pub(crate) fn mount(&mut self, volumes: Value) {
        let mounts =
            volumes.as_array().unwrap().iter().map(|v| json!({"name": v["name"], "mountPath": "/v"}));
        self.pod["spec"]["containers"][0]["volumeMounts"] = mounts.collect();
        self.pod["spec"]["volumes"] = volumes;
    }

    pub(crate) fn restart_agent(&mut self) {
        self.volumes = PodVolumes::new(self.pod_dir.clone());
    }

    pub(crate) async fn set_up(&mut self) -> SetUp {
        fn is_send<T: Send>(future: T) -> T {
            future
        }
        let pod: Pod = serde_json::from_value(self.pod.clone()).unwrap();
        let allocatable = [("memory".to_owned(), Quantity("1Gi".to_owned()))].into();
        is_send(self.volumes.set_up(&pod, &allocatable, &self.api)).await
    }

    pub(crate) async fn succeed(&mut self) -> SetUp {
        let outcome = self.set_up().await;
        assert!(outcome.failures.is_empty(), "{:?}", outcome.failures);
        outcome
    }

    /// The message of the one failure.
    pub(crate) async fn fail(&mut self) -> String {
        let failures = self.set_up().await.failures;
        assert_eq!(failures.len(), 1, "{failures:?}");
        failures[0].to_string()
    }

    pub(crate) fn path(&self, volume: &str) -> PathBuf {
        match self.volumes.volume(volume) {
            Some(Volume::Path { path, .. }) => path.clone(),
            other => panic!("{volume} is {other:?}"),
        }
    }

    pub(crate) fn read(&self, volume: &str, file: &str) -> String {
        fs::read_to_string(self.path(volume).join(file)).unwrap()
    }

    /// A folder beside the root folder, with a file `keep`.
    pub(crate) fn outside(&self) -> PathBuf {
        let outside = self.scratch.join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("keep"), "outside").unwrap();
        outside
    }

    pub(crate) fn mount_count(&self) -> usize {
        let mounts = skiff_cgroups::mountinfo::read().unwrap();
        mounts.iter().filter(|mount| mount.mount_point.starts_with(self.scratch.join("real root"))).count()
    }
}

pub(crate) fn mount_tmpfs(dir: &Path, options: &std::ffi::CStr) {
    fs::create_dir_all(dir).unwrap();
    rustix::mount::mount("tmpfs", dir, "tmpfs", rustix::mount::MountFlags::empty(), options).unwrap();
}

/// Mode, owner and group.
pub(crate) fn access(path: impl AsRef<Path>) -> (u32, u32, u32) {
    let found = fs::metadata(path).unwrap();
    (found.mode() & 0o7777, found.uid(), found.gid())
}

/// The sorted names in a folder, with `..DATED` for a dated folder.
pub(crate) fn names(dir: impl AsRef<Path>) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> =
        names.map(|name| if name.starts_with("..2") { "..DATED".into() } else { name }).collect();
    names.sort();
    names
}
