//! A command that the test talks to while it runs.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use skiff_test_support::tools::Finished;

use crate::eventually;

/// What a pipe has brought so far.
#[derive(Debug)]
struct Capture {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Capture {
    fn new(mut pipe: impl Read + Send + 'static) -> Capture {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let sink = bytes.clone();
        let reader = std::thread::spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = pipe.read(&mut buffer) {
                sink.lock().extend_from_slice(&buffer[..count]);
            }
        });
        Capture { bytes, reader }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock()).into_owned()
    }
}

/// A running command with its output captured; killed when dropped.
#[derive(Debug)]
pub struct Session {
    child: Child,
    line: String,
    stdout: Capture,
    stderr: Capture,
}

impl Session {
    /// Starts a command.
    pub fn start(command: &mut Command) -> Session {
        let line = format!("{:?}", command.get_args().collect::<Vec<_>>());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{line}: {error}"));
        let stdout = Capture::new(child.stdout.take().expect("it is piped"));
        let stderr = Capture::new(child.stderr.take().expect("it is piped"));
        Session { child, line, stdout, stderr }
    }

    fn state(&self) -> String {
        let stdout = self.stdout.text();
        let end = &stdout[stdout.floor_char_boundary(stdout.len().saturating_sub(2000))..];
        format!("{}\nstdout: {end}\nstderr: {}", self.line, self.stderr.text())
    }

    /// Writes a little to its input.
    #[track_caller]
    pub fn send(&mut self, text: &str) {
        let written = self.child.stdin.as_mut().expect("its input is open").write_all(text.as_bytes());
        assert!(written.is_ok(), "{written:?}: {}", self.state());
    }

    /// Writes any amount to its input in the background, and then closes that.
    pub fn feed(&mut self, bytes: Vec<u8>) {
        let mut stdin = self.child.stdin.take().expect("its input is open");
        // A command that stops reading shows in what it prints.
        std::thread::spawn(move || stdin.write_all(&bytes));
    }

    /// Waits until it has printed `text`; gives all that it has printed.
    #[track_caller]
    pub fn expect(&self, text: &str) -> String {
        let found = eventually(&format!("the command prints {text:?}"), || {
            let ended = self.stdout.reader.is_finished();
            let output = self.stdout.text();
            let found = output.contains(text);
            if found || ended { Ok(found.then_some(output)) } else { Err(self.state()) }
        });
        assert!(found.is_some(), "the command ended without printing {text:?}: {}", self.state());
        found.unwrap_or_default()
    }

    /// What it has printed so far.
    pub fn output(&self) -> Vec<u8> {
        self.stdout.bytes.lock().clone()
    }

    /// Kills it; gives what it has printed.
    #[track_caller]
    pub fn kill(&mut self) -> Finished {
        self.child.kill().expect("it is killed");
        self.finish()
    }

    /// Waits for its end, with its input left open.
    #[track_caller]
    pub fn finish(&mut self) -> Finished {
        let status = eventually("the command has ended", || {
            let status = self.child.try_wait().expect("its status");
            let drained = self.stdout.reader.is_finished() && self.stderr.reader.is_finished();
            status.filter(|_| drained).ok_or_else(|| self.state())
        });
        Finished { code: status.code().unwrap_or(-1), stdout: self.stdout.text(), stderr: self.stderr.text() }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
