//! Waits for changes in a directory, with inotify.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;
use tokio::time::{sleep, timeout};

/// When the caller looks again without an event: inotify sees neither the target of a link nor a
/// directory that does not exist yet, and its instances can run out.
const RESYNC: Duration = Duration::from_secs(30);
/// Events that follow one another within this time are one change, as when an editor saves.
const COALESCE: Duration = Duration::from_millis(200);

/// A directory, or a file, that is watched.
pub struct DirWatch {
    dir: PathBuf,
    /// It reads like a pipe.
    inotify: Option<Receiver>,
}

impl DirWatch {
    /// Changes count from now on.
    pub fn new(dir: &Path) -> DirWatch {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        let watch = DirWatch {
            dir: dir.to_owned(),
            inotify: inotify.and_then(|fd| Receiver::from_owned_fd_unchecked(fd).ok()),
        };
        watch.arm();
        watch
    }

    /// Watches the directory that has the name now; does nothing if it is watched already.
    fn arm(&self) {
        let entries = WatchFlags::CREATE | WatchFlags::CLOSE_WRITE | WatchFlags::MOVE | WatchFlags::DELETE;
        if let Some(inotify) = &self.inotify {
            let _ = inotify::add_watch(
                inotify,
                &self.dir,
                entries | WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF,
            );
        }
    }

    /// Returns when something may have changed since the last call.
    pub async fn changed(&mut self) {
        let Some(inotify) = &self.inotify else { return sleep(RESYNC).await };
        if timeout(RESYNC, inotify.readable()).await.is_ok() {
            sleep(COALESCE).await;
            // Which events they are does not matter: the caller lists the directory.
            while inotify.try_read(&mut [0; 4096]).is_ok_and(|length| length > 0) {}
        }
        self.arm();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_write_is_seen_long_before_the_resync() {
        let dir = tempfile::tempdir().unwrap();
        let mut watch = DirWatch::new(dir.path());
        for text in ["created", "written again"] {
            std::fs::write(dir.path().join("file"), text).unwrap();
            timeout(RESYNC / 2, watch.changed()).await.expect(text);
        }
    }
}
