//! Endpoints, TLS and credentials: etcdctl's flags and its `ETCDCTL_*` variables.
//!
//! Values stay text until they are used, because a flag at its default yields to its variable.

use std::time::Duration;

use clap::Args;
use skiff_benches::{Access, Address, Login};
use skiff_sql::endpoint::{EtcdEndpoint, TlsFiles};

use crate::cli::value;
use crate::kine::upstream;
use crate::util::Exit;

const ENDPOINTS: &str = "127.0.0.1:2379";
const DIAL_TIMEOUT: &str = "5s";
const COMMAND_TIMEOUT: &str = "10s";

#[derive(Debug, Args)]
pub(super) struct ServerArgs {
    /// Server endpoints; connections are distributed round-robin
    #[arg(long, value_name = "LIST", default_value = ENDPOINTS)]
    endpoints: String,
    /// CA bundle (PEM) for the servers; required for https://
    #[arg(long, value_name = "FILE")]
    cacert: Option<String>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    cert: Option<String>,
    /// Private key of --cert
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// Do not verify the servers' certificates
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<String>,
    /// Timeout for connecting
    #[arg(long, value_name = "DURATION", default_value = DIAL_TIMEOUT)]
    dial_timeout: String,
}

#[derive(Debug, Args)]
pub(super) struct ClientArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// User, as name or name:password
    #[arg(long)]
    user: Option<String>,
    /// Password; prefer ETCDCTL_PASSWORD, which other users cannot see
    #[arg(long)]
    password: Option<String>,
    /// Timeout for a request
    #[arg(long, value_name = "DURATION", default_value = COMMAND_TIMEOUT)]
    command_timeout: String,
}

/// The value of a flag or, if the flag is at its default, of etcdctl's variable.
struct Setting {
    /// The flag or variable, for errors.
    origin: String,
    text: String,
}

impl Setting {
    fn new(flag: &str, given: &str, default: &str) -> Self {
        let variable = format!("ETCDCTL_{}", flag.to_ascii_uppercase().replace('-', "_"));
        match std::env::var(&variable) {
            Ok(text) if given == default => Self { origin: format!("variable {variable}"), text },
            _ => Self { origin: format!("--{flag}"), text: given.to_owned() },
        }
    }

    /// For a flag without a default.
    fn text(flag: &str, given: &Option<String>) -> String {
        Self::new(flag, given.as_deref().unwrap_or_default(), "").text
    }

    fn parse<T>(&self, parse: fn(&str) -> Result<T, String>) -> Result<T, Exit> {
        parse(&self.text).map_err(|error| Exit::Usage(format!("{}: {error}", self.origin)))
    }
}

fn timeout(flag: &str, given: &str, default: &str) -> Result<Duration, Exit> {
    Setting::new(flag, given, default).parse(value::duration)
}

impl ServerArgs {
    pub(super) fn connect_timeout(&self) -> Result<Duration, Exit> {
        timeout("dial-timeout", &self.dial_timeout, DIAL_TIMEOUT)
    }

    pub(super) fn access(&self) -> Result<Access, Exit> {
        let connect_timeout = self.connect_timeout()?;
        let file =
            |flag, given| Some(Setting::text(flag, given)).filter(|text| !text.is_empty()).map(Into::into);
        let skip_verify = self.insecure_skip_tls_verify.as_deref().unwrap_or("false");
        let tls = TlsFiles {
            ca_file: file("cacert", &self.cacert),
            cert_file: file("cert", &self.cert),
            key_file: file("key", &self.key),
            skip_verify: Setting::new("insecure-skip-tls-verify", skip_verify, "false").parse(value::bool)?,
        };
        let has_tls = tls.ca_file.is_some() || tls.skip_verify;
        let addresses = addresses(&Setting::new("endpoints", &self.endpoints, ENDPOINTS).text, has_tls)?;
        if addresses.is_empty() {
            return Err(Exit::Usage("--endpoints is empty".to_owned()));
        }
        let urls: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        if urls.iter().any(|url| url.starts_with("https://")) && !has_tls {
            return Err(Exit::Usage("https:// requires --cacert, the CA bundle to trust".to_owned()));
        }
        let (_, tls) = upstream::endpoints(&EtcdEndpoint { addresses: urls, tls })?;
        Ok(Access { tls: tls.map(|source| source()), connect_timeout, ..Access::plain(addresses) })
    }
}

impl ClientArgs {
    pub(super) fn access(&self) -> Result<Access, Exit> {
        let call_timeout = timeout("command-timeout", &self.command_timeout, COMMAND_TIMEOUT)?;
        let (user, password) = (Setting::text("user", &self.user), Setting::text("password", &self.password));
        let (name, password) = match user.split_once(':') {
            Some((name, inline)) if password.is_empty() => (name.to_owned(), inline.to_owned()),
            _ => (user, password),
        };
        let login = (!name.is_empty()).then_some(Login { name, password });
        Ok(Access { login, call_timeout, ..self.server.access()? })
    }
}

/// Parses a list of endpoints. Those without a scheme use https:// if TLS is configured.
pub(super) fn addresses(list: &str, has_tls: bool) -> Result<Vec<Address>, Exit> {
    let url = |endpoint: String| match has_tls && !endpoint.contains("://") {
        true => format!("https://{endpoint}"),
        false => endpoint,
    };
    let parsed = value::list(list).into_iter().map(|endpoint| url(endpoint).parse());
    parsed.collect::<Result<_, String>>().map_err(Exit::Usage)
}
