//! The mount points of volumes that a container mounts below a projected volume. That one is read-only in the
//! container, so the runtime cannot create them. Upstream: pkg/volume/util/nested_volumes.go.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use skiff_kube::core::{Pod, VolumeMount};
use skiff_kube::pod;

use crate::error::{Context, PathError};

/// By the name of the outer volume.
pub(crate) type MountPoints<'a> = BTreeMap<&'a str, Vec<PathBuf>>;

pub(crate) fn has_sub_path(mount: &VolumeMount) -> bool {
    [&mount.sub_path, &mount.sub_path_expr].into_iter().flatten().any(|path| !path.is_empty())
}

/// Where other mounts lie directly within each volume, relative to it.
pub(crate) fn mount_points(pod: &Pod) -> MountPoints<'_> {
    // Names that begin with two dots are the atomic writer's.
    let is_plain = |part: Component<'_>| matches!(part, Component::Normal(name) if !name.as_encoded_bytes().starts_with(b".."));
    let mut points = MountPoints::new();
    for mounts in pod::containers(pod).filter_map(|container| container.volume_mounts.as_ref()) {
        // Sorted by components, so that a mount is followed by all that lie within it.
        let sorted: BTreeMap<_, _> =
            mounts.iter().map(|mount| (Path::new("/").join(&mount.mount_path), mount)).collect();
        let mut enclosing: Vec<(PathBuf, &VolumeMount)> = Vec::new();
        for (path, mount) in sorted {
            while enclosing.pop_if(|(root, _)| !path.starts_with(root)).is_some() {}
            if let Some((root, outer)) = enclosing.last().filter(|(_, outer)| !has_sub_path(outer))
                && let Ok(below) = path.strip_prefix(root)
                && below.components().all(is_plain)
            {
                points.entry(outer.name.as_str()).or_default().push(below.to_owned());
            }
            enclosing.push((path, mount));
        }
    }
    points
}

/// Creates those that are missing. It follows no link, and so leaves the volume's own files alone.
pub(crate) fn create(dir: &Path, mount_points: &[PathBuf]) -> Result<(), PathError> {
    for mount_point in mount_points {
        let mut path = dir.to_owned();
        for name in mount_point {
            path.push(name);
            match path.symlink_metadata() {
                Ok(found) if found.is_dir() => {}
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir(&path)
                    .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o755)))
                    .context("create", &path)?,
                Err(error) => return Err(error).context("inspect", &path),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use skiff_kube::core::{Container, PodSpec};

    use super::*;

    #[test]
    fn mount_points_are_created_below_the_volume_and_never_through_a_link() {
        let mount = |(name, path): (&str, &str)| VolumeMount {
            name: name.into(),
            mount_path: path.into(),
            ..VolumeMount::default()
        };
        let inner = [
            "/etc/app/a/b",
            "/etc/app/a/b/deeper",
            "etc/app/c/",
            "/etc/app/key/d",
            "/etc/app/../e",
            "/etc/app/..data/f",
            "/etc/apple",
        ];
        let mounts = inner.map(|path| ("inner", path)).into_iter().chain([("outer", "/etc/app/")]).map(mount);
        let container = Container { volume_mounts: Some(mounts.collect()), ..Container::default() };
        let pod = Pod {
            spec: Some(PodSpec { containers: vec![container], ..PodSpec::default() }),
            ..Pod::default()
        };
        let points = mount_points(&pod).remove("outer").unwrap();
        assert_eq!(points, ["a/b", "c", "key/d"].map(PathBuf::from));

        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(elsewhere.path(), dir.path().join("key")).unwrap();
        for _ in 0..2 {
            create(dir.path(), &points).unwrap();
        }
        assert!(dir.path().join("a/b").is_dir() && dir.path().join("c").is_dir());
        assert!(!elsewhere.path().join("d").exists());
    }
}
