//! What a takeover announces of charts, packaged components and pods.

use std::path::Path;

use skiff_addons::images;
use skiff_helm::pin;

use crate::manifests::UserFiles;
use crate::survey::Survey;

/// The notes on a host's files and, on the first server, on the cluster's objects.
pub fn notes(k3s_dir: &Path, files: &UserFiles, survey: Option<&Survey>) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(chart) = files.kept_traefik() {
        notes.push(format!(
            "Traefik stays at K3s's chart {chart}, since Skiff's has Traefik 3, which serves no routes of \
             traefik.containo.us: migrate those, then delete server/manifests/traefik.yaml.skip on every server"
        ));
    }
    let Some(survey) = survey else { return notes };
    if let Some(chart) = survey.charts.packaged_traefik().filter(|_| !files.skipped().contains("traefik")) {
        notes.push(format!(
            "Traefik changes from K3s's chart {chart} to Skiff's, with {}; it serves no routes of traefik.containo.us. \
             To keep K3s's, create server/manifests/traefik.yaml.skip on every server before Skiff starts",
            images::TRAEFIK
        ));
    }
    notes.extend(survey.charts.floating().map(|(chart, version)| match version {
        Some(version) => format!(
            "HelmChart {chart} names no exact version, and stays at {version} until you set one or remove its \
             annotation {}",
            pin::ANNOTATION
        ),
        None => format!("HelmChart {chart} names no exact version and has no readable release: it gets the newest"),
    }));
    if survey.keeps_provisioner {
        notes.push(
            "the Deployment kube-system/local-path-provisioner stays in charge of its claims; delete it to switch to \
             the built-in provisioner"
                .to_owned(),
        );
    }
    notes.extend(survey.local_images.iter().map(|image| {
        format!(
            "the image {image} is never pulled, and K3s's image store is not copied: put it into agent/images"
        )
    }));
    let replaced = [k3s_dir.join("agent"), k3s_dir.join("data"), k3s_dir.join("server"), "/run/k3s".into()];
    for (path, pod) in &survey.host_paths {
        if replaced.iter().any(|dir| Path::new(path).starts_with(dir)) {
            notes.push(format!("pod {pod} mounts {path}, which stays K3s's: point it at Skiff's directory"));
        }
    }
    notes
}
