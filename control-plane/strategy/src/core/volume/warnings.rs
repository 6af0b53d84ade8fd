//! The warnings about the volumes of a pod. Upstream: `pkg/api/pod/warnings.go`.

use skiff_apimachinery::limits::{self, quoted};
use skiff_kube::core::{DownwardAPIVolumeFile, KeyToPath, Volume, VolumeProjection};

use super::claim_spec::claim_spec_warnings;
use crate::prelude::*;

/// The warnings about those of the named in-tree plugins that are in use.
pub(super) fn removed_plugin_warnings(plugins: &[(&str, bool)], path: &Path) -> Vec<String> {
    let history = |plugin| match plugin {
        "gitRepo" => "v1.11, and disabled by default in v1.33+",
        "photonPersistentDisk" => "v1.11, non-functional in v1.16+",
        "scaleIO" => "v1.16, non-functional in v1.22+",
        "flocker" | "storageOS" | "quobyte" => "v1.22, non-functional in v1.25+",
        "glusterfs" => "v1.25, non-functional in v1.26+",
        _ => "v1.28, non-functional in v1.31+",
    };
    let used = plugins.iter().filter(|(_, is_used)| *is_used);
    used.map(|&(plugin, _)| format!("{}: deprecated in {}", path.child(plugin), history(plugin))).collect()
}

/// The warnings about the volumes of the pod spec at `path`: removed plugins, ephemeral claims, overlapping paths.
pub(crate) fn volume_warnings(volumes: &[Volume], path: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for (path, volume) in path.each("volumes", volumes) {
        let plugins = [
            ("photonPersistentDisk", volume.photon_persistent_disk.is_some()),
            ("gitRepo", volume.git_repo.is_some()),
            ("scaleIO", volume.scale_io.is_some()),
            ("flocker", volume.flocker.is_some()),
            ("storageOS", volume.storageos.is_some()),
            ("quobyte", volume.quobyte.is_some()),
            ("glusterfs", volume.glusterfs.is_some()),
            ("cephfs", volume.cephfs.is_some()),
            ("rbd", volume.rbd.is_some()),
        ];
        warnings.extend(removed_plugin_warnings(&plugins, &path));
        for template in volume.ephemeral.iter().flat_map(|source| &source.volume_claim_template) {
            warnings.extend(claim_spec_warnings(
                &template.spec,
                &path.child("ephemeral.volumeClaimTemplate.spec"),
            ));
        }
    }
    warnings.extend(volumes.iter().flat_map(file_warnings).take(limits::CAUSES));
    warnings
}

/// A file of a volume.
struct File<'a> {
    path: &'a str,
    /// The projection that it comes from.
    origin: Option<Origin<'a>>,
}

/// The kind of a source, and the name of its object.
#[derive(Clone, Copy)]
struct Origin<'a>(&'a str, Option<&'a str>);

impl std::fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)?;
        self.1.map_or(Ok(()), |name| write!(f, " {:?}", quoted(name)))
    }
}

impl std::fmt::Display for File<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", quoted(self.path))?;
        self.origin.map_or(Ok(()), |origin| write!(f, " ({origin})"))
    }
}

fn files<'a>(paths: Vec<&'a str>, origin: Option<Origin<'a>>) -> Vec<File<'a>> {
    let paths = paths.into_iter().map(|path| path.trim_end_matches('/')).filter(|path| !path.is_empty());
    paths.map(|path| File { path, origin }).collect()
}

fn key_paths(items: &Option<Vec<KeyToPath>>) -> Vec<&str> {
    items.items().iter().map(|item| item.path.as_str()).collect()
}

fn downward_api_paths(items: &Option<Vec<DownwardAPIVolumeFile>>) -> Vec<&str> {
    items.items().iter().map(|item| item.path.as_str()).collect()
}

fn projected_files(source: &VolumeProjection) -> Vec<File<'_>> {
    let (paths, origin) = match source {
        VolumeProjection { config_map: Some(map), .. } => {
            (key_paths(&map.items), Origin("ConfigMap", Some(&map.name)))
        }
        VolumeProjection { secret: Some(secret), .. } => {
            (key_paths(&secret.items), Origin("Secret", Some(&secret.name)))
        }
        VolumeProjection { downward_api: Some(downward), .. } => {
            (downward_api_paths(&downward.items), Origin("DownwardAPI", None))
        }
        VolumeProjection { service_account_token: Some(token), .. } => {
            (vec![token.path.as_str()], Origin("ServiceAccountToken", None))
        }
        _ => return Vec::new(),
    };
    files(paths, Some(origin))
}

fn file_warnings(volume: &Volume) -> Vec<String> {
    let (name, mut warnings) = (&volume.name, Vec::new());
    let (origin, files) = match volume {
        Volume { config_map: Some(map), .. } => {
            (Origin("ConfigMap", Some(&map.name)), files(key_paths(&map.items), None))
        }
        Volume { secret: Some(secret), .. } => {
            (Origin("Secret", Some(secret.secret_name.text())), files(key_paths(&secret.items), None))
        }
        Volume { downward_api: Some(downward), .. } => {
            (Origin("DownwardAPI", None), files(downward_api_paths(&downward.items), None))
        }
        Volume { projected: Some(projected), .. } => {
            if projected.sources.items().contains(&VolumeProjection::default()) {
                warnings.push(format!("volume {name:?} (Projected) has no sources provided"));
            }
            (Origin("Projected", None), projected.sources.items().iter().flat_map(projected_files).collect())
        }
        _ => return warnings,
    };
    for (later, earlier) in overlaps(&files) {
        warnings.push(format!(
            "volume {name:?} ({origin}): overlapping paths: {} with {}",
            files[later], files[earlier]
        ));
    }
    warnings
}

/// The indices of at most [`limits::CAUSES`] pairs of files where one is, or lies below, the other.
fn overlaps(files: &[File]) -> Vec<(usize, usize)> {
    // In this order, all that lies below a path follows it directly.
    let mut sorted: Vec<(usize, &str)> = files.iter().map(|file| file.path).enumerate().collect();
    sorted.sort_by(|(_, a), (_, b)| a.split('/').cmp(b.split('/')));
    let (mut ancestors, mut pairs) = (Vec::<(usize, &str)>::new(), Vec::new());
    for (index, path) in sorted {
        let holds = |ancestor: &str| {
            path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        while ancestors.pop_if(|(_, ancestor)| !holds(ancestor)).is_some() {}
        let room = limits::CAUSES - pairs.len();
        pairs.extend(ancestors.iter().take(room).map(|&(other, _)| (index.max(other), index.min(other))));
        ancestors.push((index, path));
    }
    pairs.sort_unstable();
    pairs
}
