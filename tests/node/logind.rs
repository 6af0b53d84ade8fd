//! A mock of a host's system bus with systemd-logind on it. `make vm-test` has the real ones.

use std::io::{self, BufRead, BufReader, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use skiff_testbed::Host;

const METHOD_RETURN: u8 = 2;
const SIGNAL: u8 = 4;

#[derive(Default)]
struct State {
    client: Option<UnixStream>,
    /// The other end of the inhibitor lock.
    lock: Option<UnixStream>,
    shutting_down: bool,
    max_delay_seconds: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Logind(Arc<Mutex<State>>);

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [[[b'l', kind, 0, 1], (body.len() as u32).to_le_bytes(), [1, 0, 0, 0], [0; 4]].as_flattened(), body]
        .concat()
}

impl Logind {
    pub(crate) fn start(host: &Host) -> Logind {
        host.script("mkdir /run/dbus");
        let listener = UnixListener::bind(host.path("/run/dbus/system_bus_socket")).unwrap();
        let (logind, drop_in) =
            (Logind::default(), host.path("/run/systemd/logind.conf.d/zz-skiff-kubelet.conf"));
        let served = logind.clone();
        std::thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let _ = served.serve(&client, &drop_in);
            }
        });
        logind
    }

    fn serve(&self, mut client: &UnixStream, drop_in: &Path) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        for reply in ["OK 0\r\n", "AGREE_UNIX_FD\r\n", ""] {
            reader.skip_until(b'\n')?;
            client.write_all(reply.as_bytes())?;
        }
        self.0.lock().client = Some(client.try_clone()?);
        loop {
            let mut header = [[0; 4]; 4];
            reader.read_exact(header.as_flattened_mut())?;
            let [_, body, _, fields] = header.map(|word| u32::from_le_bytes(word) as usize);
            let mut call = vec![0; fields.next_multiple_of(8) + body];
            reader.read_exact(&mut call)?;
            let has = |word: &str| call.split(|byte| *byte == 0).any(|part| part == word.as_bytes());
            let (mut state, mut body, mut passed) = (self.0.lock(), Vec::new(), None);
            if has("PreparingForShutdown") {
                body = [*b"\x01b\0\0", u32::from(state.shutting_down).to_le_bytes()].concat();
            } else if has("InhibitDelayMaxUSec") {
                body = [*b"\x01t\0\0\0\0\0\0", (state.max_delay_seconds * 1_000_000).to_le_bytes()].concat();
            } else if has("KillUnit") && has("systemd-logind.service") {
                let text = std::fs::read_to_string(drop_in)?;
                state.max_delay_seconds =
                    text.trim().trim_start_matches("[Login]\nInhibitDelayMaxSec=").parse().unwrap();
            } else if has("Inhibit") && has("shutdown") && has("delay") {
                let (own, other) = UnixStream::pair()?;
                own.set_nonblocking(true)?;
                (state.lock, passed) = (Some(own), Some(other));
            }
            let descriptors: Vec<_> = passed.iter().map(AsFd::as_fd).collect();
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            sendmsg(
                client,
                &[IoSlice::new(&message(METHOD_RETURN, &body))],
                &mut control,
                SendFlags::NOSIGNAL,
            )?;
        }
    }

    /// For how many seconds a shutdown would be delayed now.
    pub(crate) fn delay(&self) -> u64 {
        let state = self.0.lock();
        let is_held = state.lock.as_ref().is_some_and(|mut lock| lock.read(&mut [0]).is_err());
        if is_held { state.max_delay_seconds } else { 0 }
    }

    /// Begins or cancels a shutdown.
    pub(crate) fn prepare_for_shutdown(&self, active: bool) {
        let mut state = self.0.lock();
        state.shutting_down = active;
        state.client.as_ref().unwrap().write_all(&message(SIGNAL, &u32::from(active).to_le_bytes())).unwrap();
    }
}
