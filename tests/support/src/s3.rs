//! A real S3 server, moto: it keeps its buckets in memory.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;

use crate::needs::{Need, require};
use crate::ports::free_port;

/// How long it may take to start on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Keys in a page of its listings: few, so that there are several.
const PAGE: usize = 10;

/// A server on loopback; it ends when this is dropped.
#[derive(Debug)]
pub struct S3Server {
    process: Child,
    scheme: &'static str,
    /// Its port.
    pub port: u16,
}

impl S3Server {
    /// Installs it where it is not yet, which needs the machine's own network.
    pub fn install() {
        require(Need::Moto);
    }

    /// Starts one; with the certificate `server.pem` and its key `server.key` from a folder, as
    /// [`certificates::write`](crate::certificates::write) leaves them, it speaks TLS.
    ///
    /// # Panics
    /// Where it does not start; the message says why.
    pub async fn start(certificates: Option<&Path>) -> Self {
        let port = free_port();
        let mut command = Command::new(Need::Moto.program("moto_server"));
        command.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
        command.env("MOTO_S3_DEFAULT_MAX_KEYS", PAGE.to_string());
        if let Some(dir) = certificates {
            command.arg("-c").arg(dir.join("server.pem")).arg("-k").arg(dir.join("server.key"));
        }
        let process =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("moto_server starts");
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let mut server = S3Server { process, scheme, port };
        let deadline = Instant::now() + PATIENCE;
        while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            let ended = server.process.try_wait().expect("it can be asked");
            assert!(ended.is_none(), "moto_server has ended: {ended:?}");
            assert!(Instant::now() < deadline, "moto_server does not listen on port {port}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        server
    }

    /// Makes a bucket.
    ///
    /// # Panics
    /// Where it will not.
    pub fn make_bucket(&self, name: &str) {
        self.ask("PUT", &format!("/{name}"), b"");
    }

    /// Asks as some other tool would, without a signature; answers what the server said.
    ///
    /// # Panics
    /// Where it refuses.
    pub fn ask(&self, method: &str, path: &str, content: &[u8]) -> String {
        let url = format!("{}://127.0.0.1:{}{path}", self.scheme, self.port);
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--fail-with-body",
            "--insecure",
            "--noproxy",
            "*",
            "--path-as-is",
        ]);
        curl.args(["--request", method, "--data-binary", "@-", "--header", "Content-Type:", &url]);
        let mut curl = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("curl starts");
        curl.stdin.take().expect("a pipe").write_all(content).expect("curl reads");
        let answer = curl.wait_with_output().expect("curl ends");
        let said = String::from_utf8_lossy(&answer.stdout).into_owned();
        assert!(answer.status.success(), "{method} {url}: {said}");
        said
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
