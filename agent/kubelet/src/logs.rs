//! Where containers' logs lie, and their rotation and removal. Upstream: `pkg/kubelet/logs`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use skiff_files::ignore_not_found;
use skiff_kube::core::Pod;
use skiff_kube::{Object, jiff};
use tokio::time::sleep;

use crate::Config;
use crate::context::Context;
use crate::job::blocking;

/// The longest name of a file.
const NAME_MAX: usize = 255;

/// The directory of a pod's logs.
pub(crate) fn pod_dir(config: &Config, pod: &Pod) -> PathBuf {
    let (namespace, uid) = (pod.namespace(), pod.uid());
    let room = NAME_MAX.saturating_sub(namespace.len() + uid.len() + 2);
    config
        .pod_logs_dir
        .join(format!("{namespace}_{}_{uid}", &pod.name()[..pod.name().floor_char_boundary(room)]))
}

/// The link to a container's log that collectors follow.
pub(crate) fn link(config: &Config, pod: &Pod, container: &str, id: &str) -> PathBuf {
    let name = format!("{}_{}_{container}-{id}", pod.name(), pod.namespace());
    config.container_logs_dir.join(format!("{}.log", &name[..name.floor_char_boundary(NAME_MAX - 4)]))
}

/// The rotated files of a log, oldest first.
fn rotated(log: &Path) -> Vec<PathBuf> {
    let (Some(dir), Some(name)) = (log.parent(), log.file_name()) else { return Vec::new() };
    let prefix = format!("{}.", name.display());
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
    let mut files: Vec<_> = files.map(|file| file.path()).collect();
    files.sort();
    files
}

/// Removes one log with its rotated files and its link. It blocks.
pub(crate) fn remove(log: &Path, link: &Path) -> io::Result<()> {
    let files = rotated(log);
    files
        .iter()
        .map(PathBuf::as_path)
        .chain([link, log])
        .try_for_each(|file| ignore_not_found(fs::remove_file(file)))
}

/// Removes all logs of a pod with their links. It blocks.
pub(crate) fn remove_pod(config: &Config, uid: &str) -> io::Result<()> {
    let suffix = format!("_{uid}");
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    for dir in entries(&config.pod_logs_dir).filter(|dir| dir.to_string_lossy().ends_with(&suffix)) {
        for link in entries(&config.container_logs_dir) {
            if fs::read_link(&link).is_ok_and(|log| log.starts_with(&dir)) {
                ignore_not_found(fs::remove_file(link))?;
            }
        }
        ignore_not_found(fs::remove_dir_all(dir))?;
    }
    Ok(())
}

/// Rotates the logs of running containers when they have grown too large.
pub(crate) async fn rotate(context: Arc<Context>) {
    loop {
        sleep(context.config.container_log_monitor_interval).await;
        let mut logs: Vec<_> =
            context.pods.all().iter().flat_map(|handle| handle.state().running.clone()).collect();
        if logs.is_empty() {
            continue;
        }
        let config = context.config.clone();
        let due = blocking(move || {
            // A log that is missing was renamed by a kubelet that then ended, or deleted by hand.
            logs.retain(|running| {
                fs::metadata(&running.log).map_or(true, |file| file.len() >= config.container_log_max_size)
            });
            logs
        });
        for running in due.await {
            let (log, files) = (running.log.clone(), context.config.container_log_max_files);
            let renamed = blocking(move || set_aside(&log, files)).await.inspect_err(|error| {
                tracing::warn!(log = %running.log.display(), %error, "cannot rotate a container's log");
            });
            // Where the container has just ended, its log must stay where readers look.
            if let (Err(_), Ok(Some(aside))) = (context.cri.reopen_log(&running.id).await, renamed) {
                let _ = tokio::fs::rename(aside, &running.log).await;
            }
        }
    }
}

/// Renames a log and removes the oldest, so that there are `files` with the new one; gives the new name.
fn set_aside(log: &Path, files: usize) -> io::Result<Option<PathBuf>> {
    if !log.exists() {
        return log.parent().map_or(Ok(()), fs::create_dir_all).map(|()| None);
    }
    let old = rotated(log);
    for file in &old[..old.len().saturating_sub(files.saturating_sub(2))] {
        ignore_not_found(fs::remove_file(file))?;
    }
    let aside =
        PathBuf::from(format!("{}.{}", log.display(), jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S")));
    fs::rename(log, &aside).map(|()| Some(aside))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files_of_this_log_alone() {
        let dir = tempfile::tempdir().unwrap();
        let names =
            ["1.log", "1.log.20200101-000001", "1.log.20200101-000002", "10.log", "10.log.20200101-000000"];
        names.iter().for_each(|name| fs::write(dir.path().join(name), name).unwrap());
        let log = dir.path().join("1.log");
        let aside = set_aside(&log, 3).unwrap().unwrap();
        assert_eq!(rotated(&log), [dir.path().join(names[2]), aside]);
        remove(&log, &dir.path().join("link")).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
