//! Readiness notification and the watchdog: systemd's `sd_notify` protocol.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

/// Sends a state to the service manager (systemd's `Type=notify`), if there is one.
pub fn notify(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_notification(Path::new(&path), state) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Feeds the watchdog of a unit with `WatchdogSec=` for as long as the runtime runs its tasks.
pub(super) async fn feed_watchdog() {
    let [microseconds, pid] = ["WATCHDOG_USEC", "WATCHDOG_PID"].map(|name| std::env::var(name).ok());
    let Some(interval) = watchdog_interval(microseconds.as_deref(), pid.as_deref()) else { return };
    loop {
        notify("WATCHDOG=1");
        tokio::time::sleep(interval).await;
    }
}

/// Half the timeout; `None` without one, or if it is another process's.
fn watchdog_interval(microseconds: Option<&str>, pid: Option<&str>) -> Option<Duration> {
    let interval = Duration::from_micros(microseconds?.parse().ok()?) / 2;
    (!interval.is_zero() && pid.is_none_or(|pid| pid.parse::<u32>() == Ok(std::process::id())))
        .then_some(interval)
}

fn send_notification(path: &Path, state: &str) -> io::Result<()> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::ffi::OsStrExt;

    let socket = UnixDatagram::unbound()?;
    let address = match path.as_os_str().as_bytes().strip_prefix(b"@") {
        Some(name) => std::os::unix::net::SocketAddr::from_abstract_name(name)?,
        None => std::os::unix::net::SocketAddr::from_pathname(path)?,
    };
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_watchdog_is_fed() {
        let own = std::process::id().to_string();
        assert_eq!(watchdog_interval(Some("30000000"), Some(&own)), Some(Duration::from_secs(15)));
        assert_eq!(watchdog_interval(Some("30000000"), Some("0")), None);
        assert_eq!(watchdog_interval(Some("0"), None), None);
    }

    #[test]
    fn the_state_is_sent_to_the_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        send_notification(&path, "READY=1").unwrap();
        let mut buffer = [0; 16];
        let length = receiver.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1");
    }
}
