//! The driver's storage. Each call is idempotent, and fails where the node has broken the order of calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use skiff_test_support::hosts::done;

use super::pb::volume_capability::AccessType;
use super::{Call, Method, pb};
use crate::lab::SYSTEM_PATH;
use crate::{Host, require};

/// The size of a new volume.
const BYTES: u64 = 8 << 20;

pub(super) struct Volumes {
    host: Shell,
    dir: String,
    volumes: BTreeMap<String, Volume>,
}

struct Shell {
    init: u32,
    root: PathBuf,
}

#[derive(Default)]
struct Volume {
    /// A tmpfs or a device.
    source: String,
    /// The kernel frees the loop device once this is closed, however the test ends.
    device: Option<File>,
    staging: Option<String>,
    targets: BTreeSet<String>,
}

impl Shell {
    fn run(&self, script: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command
            .args(["-t", &self.init.to_string(), "-m", "-p", "--", "sh", "-ec", script, "sh"])
            .args(arguments);
        done(command.env("PATH", SYSTEM_PATH)).map_err(|error| error.to_string())
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.root.join(inside.trim_start_matches('/'))
    }
}

impl Volumes {
    pub(super) fn new(host: &Host, driver: &str) -> Volumes {
        let host = Shell { init: host.init(), root: host.path("/") };
        Volumes { host, dir: format!("/var/lib/{driver}"), volumes: BTreeMap::new() }
    }

    pub(super) fn paths(&self, volume: &str) -> Vec<String> {
        let found = self.volumes.get(volume).into_iter();
        found.flat_map(|volume| volume.staging.iter().chain(&volume.targets)).cloned().collect()
    }

    pub(super) fn apply(&mut self, call: &Call) -> Result<(), String> {
        let (host, volume) = (&self.host, self.volumes.entry(call.volume.clone()).or_default());
        if volume.source.is_empty() && matches!(call.method, Method::Stage | Method::Publish) {
            volume.create(host, &self.dir, call)?;
        }
        let (is_block, staging) =
            (volume.device.is_some(), Some(&call.staging).filter(|path| !path.is_empty()));
        match call.method {
            Method::Stage if volume.staging.is_some() => {
                require(volume.staging.as_ref() == staging, "staged elsewhere")?
            }
            Method::Stage => {
                let script = if is_block { r#"test -d "$2""# } else { r#"mount --bind "$1" "$2""# };
                host.run(script, &[&volume.source, &call.staging])?;
                volume.staging = staging.cloned();
            }
            Method::Publish => {
                require(volume.staging.as_ref() == staging, "it is not staged there")?;
                if !volume.targets.contains(&call.target) {
                    let from = staging.filter(|_| !is_block).unwrap_or(&volume.source);
                    let (create, mode) =
                        (if is_block { "touch" } else { "mkdir" }, if call.read_only { "ro" } else { "rw" });
                    host.run(
                        r#""$1" "$3"; mount -o "bind,$4" "$2" "$3""#,
                        &[create, from, &call.target, mode],
                    )?;
                    volume.targets.insert(call.target.clone());
                }
            }
            Method::Expand => {
                require(volume.targets.contains(&call.target), "it is not published there")?;
                host.run(r#"mount -o "remount,size=$2" "$1""#, &[&volume.source, &call.bytes.to_string()])?;
            }
            Method::Unpublish if volume.targets.remove(&call.target) => {
                host.run(r#"umount -l "$1"; rm -d "$1""#, &[&call.target])?;
            }
            Method::Unpublish => {}
            Method::Unstage => {
                require(volume.targets.is_empty(), "it is still published")?;
                if volume.staging.take_if(|path| *path == call.staging).is_some() && !is_block {
                    host.run(r#"umount -l "$1""#, &[&call.staging])?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn usage(&self, path: &str) -> Result<pb::VolumeUsage, String> {
        let stat = rustix::fs::statvfs(self.host.path(path)).map_err(|error| error.to_string())?;
        let [total, available] = [stat.f_blocks, stat.f_bavail].map(|blocks| (blocks * stat.f_frsize) as i64);
        Ok(pb::VolumeUsage {
            total,
            available,
            used: total - available,
            unit: pb::volume_usage::Unit::Bytes.into(),
        })
    }
}

impl Volume {
    fn create(&mut self, host: &Shell, dir: &str, call: &Call) -> Result<(), String> {
        let (path, bytes) = (format!("{dir}/{}", call.volume), BYTES.to_string());
        if matches!(call.capability.access_type, Some(AccessType::Block(_))) {
            let script = r#"mkdir -p "$1"; truncate -s "$3" "$2"; losetup --find --show "$2""#;
            host.run(script, &[dir, &path, &bytes])?.trim().clone_into(&mut self.source);
            self.device = Some(File::open(host.path(&self.source)).map_err(|error| error.to_string())?);
            host.run(r#"losetup --detach "$1""#, &[&self.source])?;
        } else {
            host.run(r#"mkdir -p "$1"; mount -t tmpfs -o "size=$2,mode=755" tmpfs "$1""#, &[&path, &bytes])?;
            self.source = path;
        }
        Ok(())
    }
}
