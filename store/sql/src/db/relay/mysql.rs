//! Opening a connection to MySQL or MariaDB: the protocol's connection phase.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join;
use skiff_tls::HostCheck;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlSslMode};
use sqlx::{ConnectOptions, Error};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::UnixStream;

use super::tls::TlsSettings;
use super::{
    Relay, Stream, connect_tcp, ed25519, insecure, is_tls_failure, is_unknown_login, parsec, read_body,
    refuse_unknown_login, refused, send, splice,
};
use crate::endpoint::{MysqlAddress, MysqlEndpoint, MysqlOptions, MysqlTls};

/// `CLIENT_SSL`, in the second byte of the capabilities.
const CLIENT_SSL: u8 = 0x08;
/// `SSLRequest` is this much of the handshake response.
const SSL_REQUEST_BYTES: usize = 32;

/// The first bytes of packets.
const OK: u8 = 0x00;
const MORE_DATA: u8 = 0x01;
const AUTH_SWITCH: u8 = 0xfe;
const ERROR: u8 = 0xff;
/// What `caching_sha2_password` says behind [`MORE_DATA`].
const FAST_AUTH_SUCCESS: u8 = 0x03;
const FULL_AUTH: u8 = 0x04;

/// The way to the server.
pub(in crate::db) struct MysqlDialer {
    endpoint: MysqlEndpoint,
    options: MysqlOptions,
    tls: TlsSettings,
    /// Whether connections go through a relay. Once sqlx's own handshake has failed they all do.
    relayed: AtomicBool,
}

impl MysqlDialer {
    pub(in crate::db) fn new(endpoint: &MysqlEndpoint) -> Self {
        let (options, _) = MysqlOptions::split(endpoint);
        let verify =
            (endpoint.tls_mode == MysqlTls::Verified).then_some(HostCheck::SubjectAltNameOrCommonName);
        let has_certificate = endpoint.tls.cert_file.is_some() && endpoint.tls_mode != MysqlTls::Disabled;
        let relayed = AtomicBool::new(verify.is_some() || has_certificate || !options.native_passwords);
        Self { endpoint: endpoint.clone(), options, tls: TlsSettings::new(&endpoint.tls, verify), relayed }
    }

    /// Connects with `options`, which say nothing of TLS.
    pub(in crate::db) async fn connect(
        &self,
        options: &MySqlConnectOptions,
        mode: MysqlTls,
    ) -> Result<MySqlConnection, Error> {
        let way = match mode {
            MysqlTls::Disabled | MysqlTls::Allowed => MySqlSslMode::Disabled,
            MysqlTls::Preferred => MySqlSslMode::Preferred,
            _ if self.options.fallback_to_plaintext => MySqlSslMode::Preferred,
            // Verification is the relay's.
            MysqlTls::Required | MysqlTls::Verified => MySqlSslMode::Required,
        };
        if !self.relayed.load(Ordering::Relaxed) {
            match options.clone().ssl_mode(way).connect().await {
                Err(error) if is_tls_failure(&error) || is_unknown_login(&error) => {
                    self.relayed.store(true, Ordering::Relaxed)
                }
                opened => return opened,
            }
        }
        let relay = Relay::bind("")?;
        let serve = async {
            let mut local = relay.accept().await?;
            let remote = self.log_in(&mut local, way).await?;
            splice(local, remote);
            Ok::<_, Error>(())
        };
        let options = options.clone().socket(&relay.name).ssl_mode(MySqlSslMode::Disabled);
        try_join(serve, options.connect())
            .await
            .map(|((), connection)| connection)
            .map_err(refuse_unknown_login)
    }

    /// Connects, and puts the TLS handshake between the server's greeting and sqlx's response.
    async fn log_in(&self, local: &mut UnixStream, way: MySqlSslMode) -> Result<Stream, Error> {
        let (mut remote, host): (Stream, &str) = match &self.endpoint.address {
            MysqlAddress::Tcp(host, port) => (Box::new(connect_tcp(host, *port).await?), host),
            MysqlAddress::Unix(path) => (Box::new(UnixStream::connect(path).await?), "localhost"),
        };
        let greeting = Packet::read(&mut remote).await?;
        if greeting.body.first() == Some(&ERROR) {
            send(local, &greeting.encode()).await?;
            return Ok(remote);
        }
        // The last field, behind the scramble's zero byte.
        self.check_plugin(
            greeting.body.rsplit(|b| *b == 0).find(|field| !field.is_empty()).unwrap_or_default(),
        )?;
        let encrypted = match way {
            MySqlSslMode::Disabled => false,
            _ if offers_tls(&greeting.body) => true,
            MySqlSslMode::Preferred => false,
            _ => return Err(insecure("server does not support TLS")),
        };
        send(local, &greeting.encode()).await?;
        let mut response = Packet::read(local).await?;
        if encrypted {
            if response.body.len() < SSL_REQUEST_BYTES {
                return Err(insecure("the server's default authentication plugin is not supported"));
            }
            response.body[1] |= CLIENT_SSL;
            let request =
                Packet { sequence: response.sequence, body: response.body[..SSL_REQUEST_BYTES].to_vec() };
            send(&mut remote, &request.encode()).await?;
            remote = Box::new(self.tls.handshake(host, remote).await?);
            // From here on sqlx follows the server's numbers.
            response.sequence = response.sequence.wrapping_add(1);
        }
        send(&mut remote, &response.encode()).await?;
        self.authenticate(local, &mut remote, encrypted).await?;
        Ok(remote)
    }

    /// Passes on the rest of the login.
    async fn authenticate(
        &self,
        local: &mut UnixStream,
        remote: &mut Stream,
        encrypted: bool,
    ) -> Result<(), Error> {
        let password = self.endpoint.password.as_ref().map_or("", |password| password.reveal()).as_bytes();
        let mut parsec_scramble: Option<Vec<u8>> = None;
        loop {
            let packet = Packet::read(remote).await?;
            if let Some(scramble) = parsec_scramble.take()
                && !matches!(packet.body.first(), Some(&(OK | ERROR | AUTH_SWITCH)))
            {
                // Not every version marks the ext-salt.
                let salt = packet.body.strip_prefix(&[MORE_DATA]).unwrap_or(&packet.body).to_vec();
                let password = password.to_vec();
                let respond =
                    tokio::task::spawn_blocking(move || parsec::respond(&password, &scramble, &salt));
                let response = respond.await.map_err(io::Error::other)??;
                send(remote, &packet.reply(response)).await?;
                continue;
            }
            let wants_password = match packet.body.as_slice() {
                [AUTH_SWITCH, rest @ ..] => {
                    let plugin = rest.split(|b| *b == 0).next().unwrap_or_default();
                    self.check_plugin(plugin)?;
                    let scramble = rest.get(plugin.len() + 1..).unwrap_or_default();
                    match plugin {
                        b"mysql_native_password" | b"caching_sha2_password" | b"mysql_clear_password" => {
                            false
                        }
                        b"sha256_password" => true,
                        b"client_ed25519" => {
                            send(remote, &packet.reply(ed25519::sign(password, scramble))).await?;
                            continue;
                        }
                        b"parsec" => {
                            // An empty packet asks for the ext-salt.
                            parsec_scramble = Some(scramble.to_vec());
                            send(remote, &packet.reply(Vec::new())).await?;
                            continue;
                        }
                        _ => return Err(unsupported(plugin)),
                    }
                }
                body => body == [MORE_DATA, FULL_AUTH],
            };
            // Inside TLS these plugins take the password itself; sqlx, unaware of it, would ask for an RSA key.
            if wants_password && encrypted {
                let body = [password, &[0]].concat();
                send(remote, &packet.reply(body)).await?;
                continue;
            }
            send(local, &packet.encode()).await?;
            match packet.body.as_slice() {
                [OK | ERROR, ..] => return Ok(()),
                [MORE_DATA, FAST_AUTH_SUCCESS] => {}
                _ => send(remote, &Packet::read(local).await?.encode()).await?,
            }
        }
    }

    fn check_plugin(&self, plugin: &[u8]) -> Result<(), Error> {
        let parameter = match plugin {
            b"mysql_native_password" if !self.options.native_passwords => "allowNativePasswords",
            b"mysql_clear_password" if !self.endpoint.cleartext_password => "allowCleartextPasswords",
            _ => return Ok(()),
        };
        Err(refused(format!(
            "the server asks for {}, and {parameter} is false",
            String::from_utf8_lossy(plugin)
        )))
    }
}

fn unsupported(plugin: &[u8]) -> Error {
    let name = plugin.escape_ascii().to_string();
    refused(format!(
        "the authentication plugin {name:.64} is not supported: use an account with caching_sha2_password, \
         mysql_native_password, ed25519 or parsec"
    ))
}

/// The capabilities follow the server's version, the connection's id (4 bytes), a scramble (8) and a filler.
fn offers_tls(greeting: &[u8]) -> bool {
    let end_of_version = greeting.iter().position(|b| *b == 0);
    end_of_version.and_then(|end| greeting.get(end + 15)).is_some_and(|flags| flags & CLIENT_SSL != 0)
}

/// A packet of the protocol.
struct Packet {
    sequence: u8,
    body: Vec<u8>,
}

impl Packet {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> Result<Self, Error> {
        let [a, b, c, sequence] = from.read_u32().await?.to_be_bytes();
        match u32::from_le_bytes([a, b, c, 0]) {
            0 if sequence == 0 => Err(Error::Protocol("empty server greeting".to_owned())),
            length => Ok(Self { sequence, body: read_body(from, length as usize).await? }),
        }
    }

    /// The encoded packet that answers this one.
    fn reply(&self, body: Vec<u8>) -> Vec<u8> {
        Self { sequence: self.sequence.wrapping_add(1), body }.encode()
    }

    fn encode(&self) -> Vec<u8> {
        [&self.body.len().to_le_bytes()[..3], &[self.sequence], &self.body].concat()
    }
}
