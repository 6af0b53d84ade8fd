//! Free ports for processes that are killed and started again on the same port.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::sync::Mutex;

use tokio::net::TcpSocket;

/// Below the range the kernel takes ports for outgoing connections from: such a connection must not
/// sit on the port of a process that is down for a moment.
const FIRST: u64 = 11_000;
const LAST: u64 = 31_000;

/// The ports of this process. Each has a file that is locked for as long as the process runs: what listens
/// there may be down for a moment, when another test looks for a port.
static TAKEN: Mutex<Option<HashMap<u16, File>>> = Mutex::new(None);

/// A port of the loopback address that nobody listens on and that no running test was given before.
///
/// # Panics
/// When no free port turns up.
pub fn free_port() -> u16 {
    let mut guard = TAKEN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let taken = guard.get_or_insert_with(HashMap::new);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let mut rng = crate::Rng::new(now.as_nanos() as u64 ^ (u64::from(std::process::id()) << 32));
    for _ in 0..1000 {
        let port = (FIRST + rng.below(LAST - FIRST)) as u16;
        if taken.contains_key(&port) {
            continue;
        }
        if let Some(lock) = reserve(port)
            && probe(port).is_ok()
        {
            taken.insert(port, lock);
            return port;
        }
    }
    panic!("no free port between {FIRST} and {LAST}");
}

/// Binds `port` without listening. A process that another thread is starting holds a copy of the socket until
/// its exec: a listener would go on accepting connections there, and keep the real server from binding.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// All users' tests share the directory. A lock needs no more than the right to read its file.
fn reserve(port: u16) -> Option<File> {
    let dir = std::env::temp_dir().join("skiff-test-ports");
    if fs::create_dir(&dir).is_ok() {
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o1777)).ok()?;
    }
    let path = dir.join(port.to_string());
    let file = File::open(&path).or_else(|_| File::create_new(&path)).ok()?;
    file.try_lock().ok().map(|()| file)
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_probe_that_is_still_open_is_not_taken_for_the_server_and_does_not_block_it() {
        let port = free_port();
        let _inherited = probe(port).unwrap();
        let early = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap_err();
        assert_eq!(early.kind(), ErrorKind::ConnectionRefused);
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(probe(port).unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
