//! Opening a connection to one Postgres server (libpq's `PQconnectPoll`, up to `AuthenticationOk`).

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, try_join};
use rustix::net::sockopt;
use rustls::pki_types::CertificateDer;
use skiff_tls::HostCheck;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Error};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::{TcpStream, UnixStream};

use super::tls::TlsSettings;
use super::{
    Relay, Stream, connect_tcp, insecure, is_tls_failure, read_body, refuse_unknown_login, refused, scram,
    send, splice,
};
use crate::endpoint::{
    AuthMethod, ChannelBinding, ClientOptions, Keepalive, PostgresEndpoint, PostgresHost, PostgresTls,
    Secret, password_from_file,
};

/// The message `SSLRequest`.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// The protocol's name in ALPN.
const ALPN: &[u8] = b"postgresql";

/// The codes of `Authentication` messages.
const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// The way to one server.
pub(in crate::db) struct PostgresDialer {
    host: PostgresHost,
    /// `hostaddr`.
    address: Option<IpAddr>,
    options: PgConnectOptions,
    password: Option<Secret>,
    client: ClientOptions,
    tls: TlsSettings,
    /// Whether connections go through a relay. Once sqlx's own handshake has failed they all do.
    relayed: AtomicBool,
}

impl PostgresDialer {
    /// The dialers of an endpoint's hosts, in their order.
    pub(in crate::db) fn all(endpoint: &PostgresEndpoint) -> Result<Vec<Self>, Error> {
        let (client, settings) =
            ClientOptions::split(endpoint).map_err(|error| Error::Configuration(error.into()))?;
        let mut options = PgConnectOptions::new_without_pgpass()
            .username(&endpoint.user)
            .database(&endpoint.database)
            .application_name(&endpoint.application_name)
            // Poolers refuse start-up parameters that they do not know.
            .extra_float_digits(None)
            .disable_statement_logging();
        if !settings.is_empty() {
            options = options.options(settings);
        }
        let verify = match endpoint.ssl_mode {
            PostgresTls::VerifyFull => Some(HostCheck::SubjectAltNameOrCommonName),
            PostgresTls::VerifyCa => Some(HostCheck::Skip),
            _ => None,
        };
        let tls = TlsSettings {
            crl: client.crl.clone(),
            crl_directory: client.crl_directory.clone(),
            versions: client.tls_versions(),
            sni: !client.no_sni,
            alpn: client.direct_tls.then_some(ALPN),
            ..TlsSettings::new(&endpoint.tls, verify)
        };
        let has_certificate = endpoint.tls.cert_file.is_some() && endpoint.ssl_mode != PostgresTls::Disable;
        let dialer = |(at, host): (usize, &PostgresHost)| Self {
            host: host.clone(),
            address: client.addresses.get(at).copied().flatten(),
            options: match host.is_socket() {
                true => options.clone().socket(socket_directory(host)).port(host.port),
                false => options.clone().host(&host.host).port(host.port),
            },
            password: endpoint.password.clone(),
            client: client.clone(),
            tls: tls.clone(),
            relayed: AtomicBool::new(
                client.exceed_driver() || (!host.is_socket() && (verify.is_some() || has_certificate)),
            ),
        };
        Ok(endpoint.hosts.iter().enumerate().map(dialer).collect())
    }

    /// The host and port, for messages.
    pub(in crate::db) fn name(&self) -> String {
        format!("{}:{}", self.host.host, self.host.port)
    }

    /// The ways to connect for `mode`, the next where one is denied. As with libpq, a Unix socket has no TLS.
    pub(in crate::db) fn ways(&self, mode: PostgresTls) -> &'static [PgSslMode] {
        match mode {
            _ if self.host.is_socket() && self.address.is_none() => &[PgSslMode::Disable],
            PostgresTls::Disable => &[PgSslMode::Disable],
            PostgresTls::Allow => &[PgSslMode::Disable, PgSslMode::Require],
            PostgresTls::Prefer => &[PgSslMode::Prefer],
            // Verification is the relay's.
            PostgresTls::Require | PostgresTls::VerifyCa | PostgresTls::VerifyFull => &[PgSslMode::Require],
        }
    }

    /// Has `open` make one connection with the options that it is given.
    pub(in crate::db) async fn connect<'a, C: Send>(
        &self,
        way: PgSslMode,
        open: &(dyn Fn(PgConnectOptions) -> BoxFuture<'a, Result<C, Error>> + Sync),
    ) -> Result<(C, Option<Relay>), Error> {
        let password = self.password().await?;
        let mut options = self.options.clone();
        if let Some(password) = &password {
            options = options.password(password.reveal());
        }
        if !self.relayed.load(Ordering::Relaxed) && !self.needs_own_scram(password.as_ref()) {
            match open(options.clone().ssl_mode(way)).await {
                Err(error) if is_tls_failure(&error) => self.relayed.store(true, Ordering::Relaxed),
                opened => return opened.map(|connection| (connection, None)).map_err(refuse_unknown_login),
            }
        }
        let relay = Relay::bind(&format!("/.s.PGSQL.{}", self.host.port))?;
        let serve = async {
            let mut local = relay.accept().await?;
            let (mut remote, certificate) = self.dial(way).await?;
            self.log_in(&mut local, &mut remote, certificate, password).await?;
            splice(local, remote);
            Ok::<_, Error>(())
        };
        let ((), connection) =
            try_join(serve, open(options.socket(&relay.name).ssl_mode(PgSslMode::Disable)))
                .await
                .map_err(refuse_unknown_login)?;
        Ok((connection, Some(relay)))
    }

    fn needs_own_scram(&self, password: Option<&Secret>) -> bool {
        scram::exceeds_driver(self.options.get_username(), password.map_or("", Secret::reveal))
    }

    /// The endpoint's password, or that which the password file has now.
    async fn password(&self) -> Result<Option<Secret>, Error> {
        let (None, Some(file)) = (&self.password, self.client.passfile.clone()) else {
            return Ok(self.password.clone());
        };
        let (host, options) = (self.host.clone(), self.options.clone());
        let read = move || {
            let database = options.get_database().unwrap_or_default();
            match password_from_file(&file, &host, database, options.get_username()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                read => read.map_err(|error| {
                    Error::Configuration(format!("passfile {}: {error}", file.display()).into())
                }),
            }
        };
        tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?
    }

    /// Connects, with TLS as `way` says; returns the server's certificate too.
    async fn dial(&self, way: PgSslMode) -> Result<(Stream, Option<CertificateDer<'static>>), Error> {
        let host = match self.address {
            Some(address) => address.to_string(),
            None if self.host.is_socket() => {
                let path = format!("{}/.s.PGSQL.{}", socket_directory(&self.host), self.host.port);
                return Ok((Box::new(UnixStream::connect(path).await?), None));
            }
            None => self.host.host.clone(),
        };
        let mut stream = connect_tcp(&host, self.host.port).await?;
        keep_alive(&stream, self.client.keepalive)?;
        if matches!(way, PgSslMode::Disable) {
            return Ok((Box::new(stream), None));
        }
        if !self.client.direct_tls {
            send(&mut stream, &SSL_REQUEST).await?;
            match stream.read_u8().await? {
                b'S' => {}
                b'N' if matches!(way, PgSslMode::Prefer) => return Ok((Box::new(stream), None)),
                b'N' => return Err(insecure("server does not support TLS")),
                other => {
                    return Err(Error::Protocol(format!("unexpected response 0x{other:02x} to SSLRequest")));
                }
            }
        }
        let stream = self.tls.handshake(&self.host.host, Box::new(stream)).await?;
        let session = stream.get_ref().1;
        if self.client.direct_tls && session.alpn_protocol() != Some(ALPN) {
            return Err(insecure(
                "sslnegotiation=direct, but the server did not select the ALPN protocol postgresql",
            ));
        }
        let certificate = session.peer_certificates().and_then(|chain| chain.first()).cloned();
        Ok((Box::new(stream), certificate))
    }

    /// Passes on the login, as far as `require_auth` and `channel_binding` allow it.
    async fn log_in(
        &self,
        local: &mut UnixStream,
        remote: &mut Stream,
        certificate: Option<CertificateDer<'static>>,
        password: Option<Secret>,
    ) -> Result<(), Error> {
        let length = local.read_u32().await?;
        let startup = read_body(local, length.saturating_sub(4) as usize).await?;
        send(remote, &[&length.to_be_bytes()[..], &startup].concat()).await?;
        let binding = self.client.channel_binding;
        let (mut method, mut bound) = (AuthMethod::None, false);
        loop {
            let message = Message::read(remote).await?;
            if message.tag == b'E' {
                return Ok(send(local, &message.encode()).await?);
            }
            let (code, data) = message.authentication()?;
            method = match code {
                OK | SASL_CONTINUE | SASL_FINAL => method,
                CLEARTEXT => AuthMethod::Password,
                MD5 => AuthMethod::Md5,
                SASL => AuthMethod::Scram,
                other => {
                    return Err(refused(format!(
                        "the server's authentication method {other} is not supported"
                    )));
                }
            };
            if self.client.auth_methods.as_ref().is_some_and(|allowed| !allowed.contains(&method)) {
                let name = method.name();
                return Err(insecure(format!(
                    "require_auth does not allow the server's authentication method, {name}"
                )));
            }
            let offers = |mechanism: &str| {
                code == SASL && data.split(|b| *b == 0).any(|name| name == mechanism.as_bytes())
            };
            let can_bind = offers(scram::BOUND);
            if let Some(certificate) =
                certificate.as_ref().filter(|_| can_bind && binding != ChannelBinding::Disable)
            {
                let exchange = scram::Exchange::bound(certificate)?;
                if let Some(refusal) = authenticate(remote, exchange, password.clone()).await? {
                    return Ok(send(local, &refusal.encode()).await?);
                }
                bound = true;
                continue;
            }
            if binding == ChannelBinding::Require && !(bound && code == OK) {
                return Err(insecure("channel_binding is require, but the server authenticates without it"));
            }
            if offers(scram::UNBOUND) && self.needs_own_scram(password.as_ref()) {
                if let Some(refusal) =
                    authenticate(remote, scram::Exchange::unbound(), password.clone()).await?
                {
                    return Ok(send(local, &refusal.encode()).await?);
                }
                continue;
            }
            send(local, &message.encode()).await?;
            match code {
                OK => return Ok(()),
                SASL_FINAL => {}
                _ => send(remote, &Message::read(local).await?.encode()).await?,
            }
        }
    }
}

/// Logs in by SCRAM in sqlx's place. Returns the server's error message, if it sends one.
async fn authenticate(
    remote: &mut Stream,
    exchange: scram::Exchange,
    password: Option<Secret>,
) -> Result<Option<Message>, Error> {
    let first = exchange.client_first();
    let length = u32::try_from(first.len()).unwrap_or(u32::MAX).to_be_bytes();
    let body = [exchange.mechanism().as_bytes(), &[0], &length, first.as_bytes()].concat();
    let answer = ask(remote, body).await?;
    if answer.tag == b'E' {
        return Ok(Some(answer));
    }
    let server_first = answer.sasl(SASL_CONTINUE)?;
    let prove = move || exchange.client_final(&server_first, password.as_ref().map_or("", Secret::reveal));
    let proof = tokio::task::spawn_blocking(prove).await.map_err(io::Error::other)??;
    let answer = ask(remote, proof.message.clone().into_bytes()).await?;
    if answer.tag == b'E' {
        return Ok(Some(answer));
    }
    proof.verify_server(&answer.sasl(SASL_FINAL)?).map(|()| None)
}

async fn ask(remote: &mut Stream, body: Vec<u8>) -> Result<Message, Error> {
    send(remote, &Message { tag: b'p', body }.encode()).await?;
    Message::read(remote).await
}

/// A message of the protocol.
struct Message {
    tag: u8,
    body: Vec<u8>,
}

impl Message {
    /// Reads the next message that is no notice.
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> Result<Self, Error> {
        loop {
            let (tag, length) = (from.read_u8().await?, from.read_u32().await?);
            let body = read_body(from, length.saturating_sub(4) as usize).await?;
            if tag != b'N' {
                return Ok(Self { tag, body });
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let length = u32::try_from(self.body.len() + 4).unwrap_or(u32::MAX);
        [&[self.tag][..], &length.to_be_bytes(), &self.body].concat()
    }

    /// The code and the data of an `Authentication` message.
    fn authentication(&self) -> Result<(u32, &[u8]), Error> {
        match self.body.split_first_chunk() {
            Some((code, data)) if self.tag == b'R' => Ok((u32::from_be_bytes(*code), data)),
            _ => Err(Error::Protocol(format!("unexpected message 0x{:02x} during authentication", self.tag))),
        }
    }

    fn sasl(&self, expected: u32) -> Result<String, Error> {
        match self.authentication()? {
            (code, data) if code == expected => Ok(String::from_utf8_lossy(data).into_owned()),
            _ => Err(insecure("the server aborted the SCRAM exchange")),
        }
    }
}

/// The directory of a socket; `@` begins an abstract name.
fn socket_directory(host: &PostgresHost) -> String {
    host.host.strip_prefix('@').map_or_else(|| host.host.clone(), |name| format!("\0{name}"))
}

fn keep_alive(stream: &TcpStream, keepalive: Keepalive) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, keepalive.enabled.unwrap_or(true))?;
    keepalive.idle.map(|time| sockopt::set_tcp_keepidle(stream, time)).transpose()?;
    keepalive.interval.map(|time| sockopt::set_tcp_keepintvl(stream, time)).transpose()?;
    keepalive.count.map(|count| sockopt::set_tcp_keepcnt(stream, count)).transpose()?;
    keepalive.user_timeout_ms.map(|millis| sockopt::set_tcp_user_timeout(stream, millis)).transpose()?;
    Ok(())
}
