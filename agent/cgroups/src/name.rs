//! A cgroup's name, and its spelling under each driver. Upstream: `CgroupName` in pkg/kubelet/cm.

use std::path::PathBuf;

use crate::{Driver, Error};

const POD_PREFIX: &str = "pod";
const SLICE_SUFFIX: &str = ".slice";

/// The parts of a name, such as `kubepods`, `burstable`, `podUID`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct CgroupName(Vec<String>);

impl CgroupName {
    /// Parses `--cgroup-root`. For systemd, `/a/b` and `/a.slice/a-b.slice` are the same.
    pub(crate) fn parse_root(root: &str) -> Result<Self, Error> {
        let parts: Vec<_> = root.split('/').filter(|part| !part.is_empty()).collect();
        let is_valid = |part: &&str| {
            !part.starts_with(['.', '-'])
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if !(root.is_empty() || root.starts_with('/')) || !parts.iter().all(is_valid) {
            return Err(Error::InvalidRoot(root.to_owned()));
        }
        Ok(Self(parts.into_iter().map(str::to_owned).collect()))
    }

    pub(crate) fn child(&self, part: &str) -> Self {
        Self(self.0.iter().cloned().chain([part.to_owned()]).collect())
    }

    /// The child for a pod. Bytes that no UUID has become `.xx`, so that any UID is one plain name.
    pub(crate) fn pod(&self, uid: &str) -> Self {
        let mut part = POD_PREFIX.to_owned();
        for byte in uid.bytes() {
            if byte.is_ascii_alphanumeric() || byte == b'-' {
                part.push(byte.into());
            } else {
                part.push_str(&format!(".{byte:02x}"));
            }
        }
        self.child(&part)
    }

    /// The UID for which [`Self::pod`] gives the directory `child`.
    pub(crate) fn pod_uid(&self, child: &str, driver: Driver) -> Option<String> {
        let part = match driver {
            Driver::Cgroupfs => child.to_owned(),
            Driver::Systemd => child.strip_suffix(SLICE_SUFFIX)?.rsplit('-').next()?.replace('_', "-"),
        };
        let mut pieces = part.strip_prefix(POD_PREFIX)?.split('.');
        let mut uid = pieces.next()?.as_bytes().to_vec();
        for piece in pieces {
            let (hex, rest) = piece.split_at_checked(2)?;
            uid.push(u8::from_str_radix(hex, 16).ok()?);
            uid.extend(rest.bytes());
        }
        String::from_utf8(uid).ok().filter(|uid| self.pod(uid).path(driver).ends_with(child))
    }

    /// The directory, relative to a hierarchy's mount point.
    pub(crate) fn path(&self, driver: Driver) -> PathBuf {
        match driver {
            Driver::Cgroupfs => self.0.iter().collect(),
            Driver::Systemd => self.slices().into_iter().collect(),
        }
    }

    /// The name of the systemd unit.
    pub(crate) fn slice(&self) -> String {
        self.slices().pop().unwrap_or_else(|| format!("-{SLICE_SUFFIX}"))
    }

    /// The slices from the top down. A dash in a slice's name means nesting.
    fn slices(&self) -> Vec<String> {
        let mut levels = Vec::new();
        for part in &self.0 {
            match part.strip_suffix(SLICE_SUFFIX) {
                Some(stem) => levels = stem.split('-').map(str::to_owned).collect(),
                None => levels.push(part.replace('-', "_")),
            }
        }
        (1..=levels.len()).map(|depth| levels[..depth].join("-") + SLICE_SUFFIX).collect()
    }
}
