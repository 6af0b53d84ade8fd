//! Pods from files on the node. Upstream: `pkg/kubelet/config/file.go`.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::{Digest, Sha256};
use skiff_apimachinery::yaml;
use skiff_fswatch::DirWatch;
use skiff_health::{Area, Check};
use skiff_kube::core::{Container, Pod, Toleration};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::pod::{containers, spec};
use skiff_kube::{Object, quantity};

use crate::context::Context;
use crate::job::blocking;
use crate::names::{is_dns_label, is_dns_subdomain};
use crate::state::{REMEMBERED, SOURCE};

const HASH: &str = "kubernetes.io/config.hash";
/// The file that a pod was read from.
const PATH: &str = "skiff.io/manifest-path";
/// The largest file.
const MAX_BYTES: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
enum ManifestError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    #[error("it must hold one v1 Pod, and holds {0} documents")]
    Documents(usize),
    #[error("not a v1 Pod: {0}")]
    Decode(#[from] serde_json::Error),
    #[error("{0} is invalid: {1:?}")]
    Invalid(&'static str, String),
    #[error("static pods may not reference {0}")]
    Reference(&'static str),
}

/// The static pods that have a directory.
pub(super) async fn remembered(root_dir: &Path) -> Vec<Arc<Pod>> {
    let dir = root_dir.join("pods");
    blocking(move || {
        let folders = fs::read_dir(dir).into_iter().flatten().flatten();
        folders
            .filter_map(|folder| {
                Pod::decode(&fs::read(folder.path().join(REMEMBERED)).ok()?).ok().map(Arc::new)
            })
            .collect()
    })
    .await
}

/// Keeps `Pods::from_files` current.
pub(super) async fn follow(context: Arc<Context>) {
    let publish = |pods| {
        context.pods.from_files.send_replace(Some(pods));
        context.pods.changed.notify_one();
    };
    let Some(path) = context.config.static_pod_path.clone() else { return publish(Vec::new()) };
    let (mut watch, mut files) = (DirWatch::new(&path), Files::default());
    let check = Check::new(Area::Node);
    let known = remembered(&context.config.root_dir).await.into_iter();
    files.pods.extend(known.filter_map(|pod| Some((pod.annotation(PATH)?.into(), pod))));
    loop {
        let (path, node) = (path.clone(), context.config.node_name.clone());
        files = blocking(move || {
            files.read(&path, &node);
            files
        })
        .await;
        check.set(
            files.problems.iter().map(|problem| format!("cannot use a static pod's manifest: {problem}")),
        );
        let pods = files.pods();
        if context.pods.from_files.borrow().as_ref() != Some(&pods) {
            publish(pods);
        }
        watch.changed().await;
    }
}

#[derive(Default)]
struct Files {
    pods: BTreeMap<PathBuf, Arc<Pod>>,
    /// What was reported at the last reading.
    problems: HashSet<String>,
}

impl Files {
    /// A file that cannot be read keeps the pod that it had: a typing error stops nothing.
    fn read(&mut self, path: &Path, node: &str) {
        let mut problems = HashSet::new();
        match list(path) {
            Err(error) => drop(problems.insert(format!("{}: {error}", path.display()))),
            Ok(files) => {
                self.pods.retain(|file, _| files.contains(file));
                for file in files {
                    match read(&file, node) {
                        Ok(pod) if self.pods.get(&file).is_some_and(|known| known.uid() == pod.uid()) => {}
                        Ok(pod) => drop(self.pods.insert(file, Arc::new(pod))),
                        Err(error) => drop(problems.insert(format!("{}: {error}", file.display()))),
                    }
                }
            }
        }
        let mut names = HashSet::new();
        for (file, pod) in self.pods.iter().filter(|(_, pod)| !names.insert(pod.key())) {
            problems.insert(format!("{}: an earlier file has the pod {}", file.display(), pod.key()));
        }
        for problem in problems.difference(&self.problems) {
            tracing::warn!(problem, "cannot use a static pod's manifest");
        }
        self.problems = problems;
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        let mut names = HashSet::new();
        self.pods.values().filter(|pod| names.insert(pod.key())).cloned().collect()
    }
}

fn list(path: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(vec![path.to_owned()]),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let visible = entries.into_iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    Ok(visible.map(|entry| entry.path()).filter(|file| file.is_file()).collect())
}

fn read(file: &Path, node: &str) -> Result<Pod, ManifestError> {
    let text = skiff_apimachinery::text::read(file, MAX_BYTES)?;
    let mut pod = parse(&text, node)?;
    pod.metadata
        .annotations
        .get_or_insert_default()
        .insert(PATH.to_owned(), file.to_string_lossy().into_owned());
    Ok(pod)
}

fn parse(text: &str, node: &str) -> Result<Pod, ManifestError> {
    let documents = yaml::parse_all(text)?.into_iter().map(|(document, _)| document.into_value());
    let documents: Vec<_> = documents.filter(|document| !document.is_null()).collect();
    let [document] = documents.as_slice() else { return Err(ManifestError::Documents(documents.len())) };
    let written = Pod::decode(document.to_string().as_bytes())?;

    // From what the file says and not from how the pod is completed, so that it is the same in every release.
    let mut content = document.clone();
    content.sort_all_objects();
    let digest = Sha256::digest(format!("{node}\n{content}"));
    let uid: String = digest[..16].iter().map(|byte| format!("{byte:02x}")).collect();

    let mut annotations = written.metadata.annotations.clone().unwrap_or_default();
    annotations.extend([(SOURCE.to_owned(), "file".to_owned()), (HASH.to_owned(), uid.clone())]);
    let metadata = ObjectMeta {
        name: Some(format!("{}-{node}", written.name())),
        namespace: Some(
            Some(written.namespace()).filter(|name| !name.is_empty()).unwrap_or("default").to_owned(),
        ),
        uid: Some(uid),
        labels: written.metadata.labels.clone(),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    let mut spec = written.spec.unwrap_or_default();
    spec.node_name = Some(node.to_owned());
    let any_taint = Toleration {
        operator: Some("Exists".into()),
        effect: Some("NoExecute".into()),
        ..Default::default()
    };
    spec.tolerations.get_or_insert_default().push(any_taint);
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(request_limits);
    let pod = Pod { metadata, spec: Some(spec), status: None };
    validate(&pod).map(|()| pod)
}

/// The API server's default: what has a limit and no request requests its limit.
fn request_limits(container: &mut Container) {
    if let Some(resources) = &mut container.resources {
        for (name, limit) in resources.limits.iter().flatten() {
            resources.requests.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
        }
    }
}

/// What the kubelet relies on. The API server checks the rest when the mirror pod is created.
fn validate(pod: &Pod) -> Result<(), ManifestError> {
    let check = |good: bool, field, value: &str| {
        if good { Ok(()) } else { Err(ManifestError::Invalid(field, value.into())) }
    };
    check(is_dns_subdomain(pod.name()), "metadata.name", pod.name())?;
    check(is_dns_label(pod.namespace()), "metadata.namespace", pod.namespace())?;
    let spec = spec(pod);
    check(!spec.containers.is_empty(), "spec.containers", "")?;
    check(spec.ephemeral_containers.is_none(), "spec.ephemeralContainers", "")?;
    let policy = spec.restart_policy.as_deref().unwrap_or("Always");
    check(matches!(policy, "Always" | "OnFailure" | "Never"), "spec.restartPolicy", policy)?;
    let mut names = HashSet::new();
    let mut references = vec![
        ("serviceaccounts", spec.service_account_name.as_ref().is_some_and(|name| !name.is_empty())),
        ("secrets", spec.image_pull_secrets.as_ref().is_some_and(|secrets| !secrets.is_empty())),
    ];
    for container in containers(pod) {
        check(
            is_dns_label(&container.name) && names.insert(&container.name),
            "a container's name",
            &container.name,
        )?;
        for amount in container
            .resources
            .iter()
            .flat_map(|r| r.limits.iter().chain(&r.requests))
            .flat_map(BTreeMap::values)
        {
            check(
                quantity::is_valid(amount) && quantity::nanos(amount) >= 0,
                "a container's resource",
                &amount.0,
            )?;
        }
        for from in container.env_from.iter().flatten() {
            references.extend([
                ("configmaps", from.config_map_ref.is_some()),
                ("secrets", from.secret_ref.is_some()),
            ]);
        }
        for from in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
            references.extend([
                ("configmaps", from.config_map_key_ref.is_some()),
                ("secrets", from.secret_key_ref.is_some()),
            ]);
        }
    }
    for volume in spec.volumes.iter().flatten() {
        references
            .extend([("configmaps", volume.config_map.is_some()), ("secrets", volume.secret.is_some())]);
        let mut projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        references.push((
            "API objects in projected volumes",
            projected.any(|source| source.downward_api.is_none()),
        ));
    }
    references
        .into_iter()
        .find(|(_, used)| *used)
        .map_or(Ok(()), |(what, _)| Err(ManifestError::Reference(what)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::is_static;

    const WEB: &str = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\nspec:\n  containers:\n  - name: c\n    image: nginx\n";

    #[test]
    fn the_uid_follows_from_content_and_node_however_the_file_was_saved() {
        let pod = parse(WEB, "n1").unwrap();
        assert_eq!((pod.key().to_string().as_str(), is_static(&pod)), ("default/web-n1", true));
        let json = r#"{"spec":{"containers":[{"image":"nginx","name":"c"}]},"metadata":{"name":"web"},"kind":"Pod","apiVersion":"v1"}"#;
        for same in [
            &format!("\u{feff}{}", WEB.replace('\n', "\r\n")),
            &format!("# a comment\n---\n{WEB}---\n"),
            json,
        ] {
            assert_eq!(parse(same, "n1").unwrap().uid(), pod.uid(), "{same}");
        }
        assert_ne!(parse(WEB, "n2").unwrap().uid(), pod.uid());
        assert_ne!(parse(&WEB.replace("nginx", "httpd"), "n1").unwrap().uid(), pod.uid());
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, named) in [
            (WEB.replace("name: c", "name: ../c"), "../c"),
            (WEB.replace("Pod", "Deployment"), "Deployment"),
            (format!("{WEB}---\n{WEB}"), "2 documents"),
            (format!("{WEB}    envFrom:\n    - secretRef: {{name: s}}\n"), "secrets"),
            (format!("{WEB}    resources: {{limits: {{memory: 1GB}}}}\n"), "1GB"),
        ] {
            let error = parse(&text, "n").unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn a_file_that_breaks_keeps_its_pod_and_one_that_goes_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let (file, mut files) = (dir.path().join("web.yaml"), Files::default());
        for text in [WEB, "spec: [unclosed"] {
            fs::write(&file, text).unwrap();
            files.read(dir.path(), "n");
            assert_eq!(files.pods().len(), 1);
        }
        assert_eq!(files.problems.len(), 1);
        fs::remove_file(&file).unwrap();
        files.read(dir.path(), "n");
        assert!(files.pods().is_empty());
    }
}
