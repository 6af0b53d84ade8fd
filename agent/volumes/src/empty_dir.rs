//! The directory of an emptyDir, and of the volumes that are written into one. Upstream: pkg/volume/emptydir.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use rustix::io::Errno;
use rustix::mount::MountFlags;
use skiff_kube::core::{EmptyDirVolumeSource, Pod, ResourceRequirements};
use skiff_kube::{Quantity, ResourceList, pod, quantity};

use crate::error::{Context, PathError, VolumeError};
use crate::{layout, mounts, tree};

const SETGID: u32 = 0o2000;
const STICKY: u32 = 0o1000;

/// What stores a volume.
#[derive(Clone, Copy)]
pub(crate) enum Medium {
    Disk,
    /// A tmpfs, of the kernel's default size where none is known.
    Memory {
        size: Option<i64>,
    },
    HugePages {
        page_size: i64,
    },
}

impl Medium {
    pub(crate) fn of(
        source: &EmptyDirVolumeSource,
        pod: &Pod,
        allocatable: &ResourceList,
    ) -> Result<Self, VolumeError> {
        match source.medium.as_deref().unwrap_or_default() {
            "" => Ok(Self::Disk),
            "Memory" => Ok(Self::memory(source.size_limit.as_ref(), pod, allocatable)),
            medium if medium == "HugePages" || medium.starts_with("HugePages-") => huge_pages(medium, pod),
            medium => Err(VolumeError::UnknownMedium(medium.to_owned())),
        }
    }

    /// As large as the least of sizeLimit, the pod's memory limit and the node's allocatable.
    pub(crate) fn memory(size_limit: Option<&Quantity>, pod: &Pod, allocatable: &ResourceList) -> Self {
        let is_limited = |resources: &Option<ResourceRequirements>| {
            let limit = resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
            limit.is_some_and(|limit| quantity::value(limit) > 0)
        };
        let has_limit = is_limited(&pod::spec(pod).resources)
            || pod::containers(pod).all(|container| is_limited(&container.resources));
        let pod_limit = has_limit.then(|| pod::limits(pod).remove("memory")).flatten();
        let bounds = [size_limit, pod_limit.as_ref(), allocatable.get("memory")];
        Self::Memory {
            size: bounds.into_iter().flatten().map(quantity::value).filter(|size| *size > 0).min(),
        }
    }
}

fn huge_pages(medium: &str, pod: &Pod) -> Result<Medium, VolumeError> {
    let bytes = |size: &str| quantity::value(&Quantity(size.to_owned()));
    let wanted = medium.strip_prefix("HugePages-").map(bytes);
    let (requests, limits) = (pod::requests(pod), pod::limits(pod));
    let mut sizes: BTreeSet<_> = (requests.keys().chain(limits.keys()))
        .filter_map(|resource| resource.strip_prefix("hugepages-").map(bytes))
        .filter(|size| *size > 0 && wanted.is_none_or(|wanted| wanted == *size))
        .collect();
    match sizes.pop_first() {
        None => Err(VolumeError::NoHugePages(medium.to_owned())),
        Some(page_size) if sizes.is_empty() => Ok(Medium::HugePages { page_size }),
        Some(_) => Err(VolumeError::AmbiguousHugePages),
    }
}

/// Creates the directory and mounts its medium. What is there already stays as the pod left it.
pub(crate) fn set_up(dir: &Path, medium: Medium, fs_group: Option<u32>) -> Result<(), PathError> {
    let mode = if fs_group.is_some() { 0o777 | SETGID } else { 0o777 };
    if !dir.is_dir() {
        create(dir, mode, fs_group)?;
    }
    let group = fs_group.map(|group| format!(",gid={group}")).unwrap_or_default();
    let mount = |fs_type: &str, options: &str| {
        let options = CString::new(options).map_err(|_| Errno::INVAL)?;
        rustix::mount::mount(fs_type, dir, fs_type, MountFlags::empty(), options.as_c_str())
    };
    match medium {
        Medium::Disk => Ok(()),
        _ if mounts::is_mount_point(dir).context("inspect", dir)? => Ok(()),
        Medium::Memory { size } => {
            let size = size.map(|size| format!(",size={size}")).unwrap_or_default();
            let options = format!("mode={:o}{group}{size}", mode | STICKY);
            // Secrets stay out of swap where the kernel can do that: since 6.4, outside user namespaces.
            mount("tmpfs", &format!("{options},noswap"))
                .or_else(|_| mount("tmpfs", &options))
                .context("mount a tmpfs at", dir)
        }
        Medium::HugePages { page_size } => {
            mount("hugetlbfs", &format!("mode=777{group},pagesize={page_size}"))
                .context("mount a hugetlbfs at", dir)?;
            // Its mode option drops setgid.
            fs::set_permissions(dir, Permissions::from_mode(mode)).context("set the mode of", dir)
        }
    }
}

/// Under another name first, so that a crash leaves no volume with the wrong mode.
fn create(dir: &Path, mode: u32, group: Option<u32>) -> Result<(), PathError> {
    layout::create_parents(dir)?;
    let staged = dir.with_extension("new");
    tree::remove(&staged)
        .and_then(|()| fs::create_dir(&staged))
        .and_then(|()| chown(&staged, None, group))
        .and_then(|()| fs::set_permissions(&staged, Permissions::from_mode(mode)))
        .and_then(|()| fs::rename(&staged, dir))
        .context("create", dir)
}
