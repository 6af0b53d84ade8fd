//! Ways from the test to a port on a host of the lab: a relay on the host leads from a Unix
//! socket, which every namespace sees, to the port.

use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use skiff_test_support::needs::{Need, require};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::hosts::{Host, eventually};

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long socat lets the one way of a connection go on after the other has ended.
const HALF_CLOSED: &str = "60";
/// Bytes it moves at once. A pipe that takes any takes as many: socat waits for each write, and
/// would wait for itself.
const PIECE: &str = "4096";

/// A connection to a server's port.
pub(crate) type Stream = TlsStream<UnixStream>;

/// A running socat, with all that it forks.
pub(crate) struct Relay(Child);

impl Relay {
    pub(crate) fn start(host: &Host, from: &str, to: &str) -> Relay {
        use std::os::unix::process::CommandExt;
        require(Need::Socat);
        let mut command = host.command("socat");
        command.args(["-t", HALF_CLOSED, "-b", PIECE, from, to]).stderr(Stdio::null()).process_group(0);
        Relay(command.spawn().expect("socat starts"))
    }

    /// Sends back whatever comes to the port of a kubelet.
    pub(crate) fn echo(host: &Host) -> Relay {
        Relay::start(host, "TCP-LISTEN:10250,bind=127.0.0.1,fork,reuseaddr,backlog=128", "PIPE")
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// TLS as an administrator speaks it, with the certificates of a server.
pub(crate) fn administrator(server: &Host) -> Arc<ClientConfig> {
    let file = |name: &str| std::fs::read(server.server_dir().join("tls").join(name)).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&file("server-ca.crt")).expect("PEM")).expect("an authority");
    let shown = CertificateDer::pem_slice_iter(&file("client-admin.crt")).map(|c| c.expect("PEM")).collect();
    let key = PrivateKeyDer::from_pem_slice(&file("client-admin.key")).expect("PEM");
    let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(shown, key);
    Arc::new(tls.expect("a client's certificate"))
}

/// A way to a server's port, for an administrator.
pub(crate) struct Door {
    socket: PathBuf,
    tls: TlsConnector,
    name: ServerName<'static>,
    _relay: Relay,
}

impl Door {
    /// From this host to an address and port, with the certificates of a server.
    pub(crate) fn new(host: &Host, address: &str, port: u16, server: &Host) -> Door {
        let socket = host.dir.join(format!("door-{port}"));
        // An older one's file says nothing of this one.
        let _ = std::fs::remove_file(&socket);
        let relay = Relay::start(
            host,
            &format!("UNIX-LISTEN:{},fork,unlink-early,backlog=128", socket.display()),
            &format!("TCP:{address}:{port}"),
        );
        eventually("the relay listens", || {
            std::os::unix::net::UnixStream::connect(&socket).map(drop).map_err(|error| error.to_string())
        });
        let name = ServerName::try_from(address.to_owned()).expect("an address");
        Door { socket, tls: TlsConnector::from(administrator(server)), name, _relay: relay }
    }

    /// To the port of the server on this host.
    pub(crate) fn of_server(host: &Host) -> Door {
        Door::new(host, &format!("10.77.0.{}", &host.name[1..]), 6443, host)
    }

    /// Sends the head of a request; the connection, the answer's head, and how its body begins.
    async fn ask(&self, head: &str) -> Result<(Stream, String), String> {
        self.ask_with(head, "").await
    }

    /// The same with more header lines.
    pub(crate) async fn ask_with(&self, head: &str, headers: &str) -> Result<(Stream, String), String> {
        let exchange = async {
            let unix = UnixStream::connect(&self.socket).await?;
            let mut stream = self.tls.connect(self.name.clone(), unix).await?;
            stream.write_all(format!("{head} HTTP/1.1\r\nHost: test\r\n{headers}\r\n").as_bytes()).await?;
            let mut answer = Vec::new();
            while !answer.ends_with(b"\r\n\r\n") {
                answer.push(stream.read_u8().await?);
            }
            Ok::<_, std::io::Error>((stream, String::from_utf8_lossy(&answer).into_owned()))
        };
        match timeout(PATIENCE, exchange).await {
            Ok(done) => done.map_err(|error| format!("{head}: {error}")),
            Err(_) => Err(format!("{head}: no answer in time")),
        }
    }

    /// The body of an answer of status 200; else status and body.
    pub(crate) async fn get(&self, path: &str) -> Result<String, String> {
        let (stream, head) = self.ask(&format!("GET {path}")).await?;
        answer(stream, &head).await
    }

    /// A connection to a port of a node, through the server.
    pub(crate) async fn connect(&self, target: &str) -> Result<Stream, String> {
        let (stream, head) = self.ask(&format!("CONNECT {target}")).await?;
        match head.starts_with("HTTP/1.1 200 ") {
            true => Ok(stream),
            false => Err(answer(stream, &head).await.unwrap_err()),
        }
    }

    /// Says something to the echo at a node's port, ends its own way, and hears it to its end.
    pub(crate) async fn reach(&self, target: &str) -> Result<(), String> {
        let mut stream = self.connect(target).await?;
        let exchange = async {
            stream.write_all(target.as_bytes()).await?;
            stream.shutdown().await?;
            let mut heard = String::new();
            stream.read_to_string(&mut heard).await.map(|_| heard)
        };
        match timeout(PATIENCE, exchange).await {
            Ok(Ok(heard)) if heard == target => Ok(()),
            other => Err(format!("{target}: {other:?}")),
        }
    }
}

async fn answer(mut stream: Stream, head: &str) -> Result<String, String> {
    let length = head
        .lines()
        .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await.map_err(|error| error.to_string())?;
    let body = String::from_utf8_lossy(&body).into_owned();
    let status = head.split(' ').nth(1).unwrap_or_default();
    if status == "200" { Ok(body) } else { Err(format!("{status} {body}")) }
}
