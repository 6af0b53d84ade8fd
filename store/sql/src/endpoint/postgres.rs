//! `postgres://user:password@host:port/database?parameters`, or `keyword=value ...`: the parameters of libpq and
//! pgx, with kine's defaults.

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::hosts::{self, PostgresHost, PostgresTarget};
use super::libpq::{self, ChannelBinding, ClientOptions, Conninfo, Parameter, Source};
use super::tls::is_this_machine;
use super::{DEFAULT_DATABASE, EndpointError, Environment, Secret, TlsFiles, query};

/// How long opening a connection may take where nothing is said.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The `sslmode` of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PostgresTls {
    /// Never encrypted.
    Disable,
    /// Encrypted where the server insists.
    Allow,
    /// Encrypted where the server can.
    Prefer,
    /// Encrypted, any certificate.
    Require,
    /// Encrypted, a certificate by a known authority.
    VerifyCa,
    /// As `VerifyCa`, and the certificate names the host.
    VerifyFull,
}

/// A Postgres database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresEndpoint {
    /// The servers, tried in their order.
    pub hosts: Vec<PostgresHost>,
    /// Which of them will do.
    pub target: PostgresTarget,
    /// The role.
    pub user: String,
    /// Its password.
    pub password: Option<Secret>,
    /// The database.
    pub database: String,
    /// How the connection is encrypted.
    pub ssl_mode: PostgresTls,
    /// Files for it.
    pub tls: TlsFiles,
    /// How long opening a connection may take.
    pub connect_timeout: Duration,
    /// Whether statements may stay prepared between transactions. Unset: found
    /// out on connecting, for behind PgBouncer in transaction mode they cannot.
    pub prepared_statements: Option<bool>,
    /// The name shown in the server's list of sessions.
    pub application_name: String,
    /// Settings for each session, such as `search_path`; and, under their names, those of libpq's parameters that
    /// have no field here, such as `sslcrl`, which are not sent to the server.
    pub settings: Vec<(String, String)>,
}

impl fmt::Display for PostgresEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.hosts.iter().map(|h| format!("{}:{}", h.host, h.port)).collect();
        write!(f, "postgres://{}@{}/{}", self.user, hosts.join(","), self.database)
    }
}

/// Makes the endpoint of a connection string, completed by the flags' files and the environment.
pub(super) fn resolve(
    mut conninfo: Conninfo,
    tls: TlsFiles,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<PostgresEndpoint, EndpointError> {
    conninfo.add_defaults(environment)?;
    let hosts = hosts_of(&mut conninfo)?;
    let mut text = |name| conninfo.take(name).map(|parameter| parameter.value);
    let database = text("dbname").unwrap_or_else(|| {
        if environment.get("PGDATABASE").is_some_and(|name| name != DEFAULT_DATABASE) {
            warnings.push(format!(
                "PGDATABASE has no effect, as with kine: an endpoint without a database name uses \
                 {DEFAULT_DATABASE}"
            ));
        }
        DEFAULT_DATABASE.to_owned()
    });
    let fallback_name = text("fallback_application_name");
    let mut endpoint = PostgresEndpoint {
        hosts,
        target: PostgresTarget::ReadWrite,
        user: text("user").unwrap_or_else(|| "postgres".to_owned()),
        password: text("password").map(Secret::new),
        database,
        ssl_mode: PostgresTls::Prefer,
        tls,
        connect_timeout: DEFAULT_CONNECT_TIMEOUT,
        prepared_statements: None,
        application_name: text("application_name").or(fallback_name).unwrap_or_else(|| "skiff".to_owned()),
        settings: Vec::new(),
    };
    let given_mode = endpoint.take_tls(&mut conninfo)?;
    let mut client = ClientOptions::default();
    for parameter in conninfo.parameters {
        match client.set(&parameter.name, &parameter.value) {
            Ok(true) => endpoint.settings.push((parameter.name, parameter.value)),
            Ok(false) => endpoint.apply(parameter, warnings)?,
            Err(invalid) => return Err(parameter.refused(invalid.0)),
        }
    }
    if !client.addresses.is_empty() && client.addresses.len() != endpoint.hosts.len() {
        return Err(EndpointError::new(
            "the Postgres parameter hostaddr must have one address for each host",
        ));
    }
    endpoint.add_default_files(given_mode, &client, environment);
    endpoint.tls.check()?;
    endpoint.ssl_mode = endpoint.effective_mode(given_mode.mode, &client);
    endpoint.check_tls(given_mode.mode, &client, warnings)?;
    endpoint.check_passfile(&client, environment, warnings);
    Ok(endpoint)
}

/// The hosts with their ports. `port` in the endpoint counts for all of them, one from elsewhere for those
/// without their own.
fn hosts_of(conninfo: &mut Conninfo) -> Result<Vec<PostgresHost>, EndpointError> {
    let address = conninfo.parameters.iter().find(|parameter| parameter.name == "hostaddr");
    let address = address.map(|parameter| parameter.value.clone()).unwrap_or_default();
    let mut hosts = match conninfo.take("host") {
        Some(host) => hosts::in_parameter(&host.value)?,
        None if conninfo.hosts.is_empty() => hosts::in_parameter(&address)?,
        None => std::mem::take(&mut conninfo.hosts),
    };
    match conninfo.take("port") {
        Some(port) => hosts::set_ports(&mut hosts, &port.value, port.source == Source::Endpoint)
            .map_err(|error| port.refused(&format!("is invalid: {error}")))?,
        None => hosts::set_ports(&mut hosts, "", false)?,
    }
    Ok(hosts)
}

fn mode_of(parameter: &Parameter) -> Result<PostgresTls, EndpointError> {
    Ok(match parameter.value.as_str() {
        "disable" => PostgresTls::Disable,
        "allow" => PostgresTls::Allow,
        "prefer" => PostgresTls::Prefer,
        "require" => PostgresTls::Require,
        "verify-ca" => PostgresTls::VerifyCa,
        "verify-full" => PostgresTls::VerifyFull,
        _ => {
            return Err(
                parameter.refused("must be disable, allow, prefer, require, verify-ca or verify-full")
            );
        }
    })
}

/// What the parameters ask of TLS.
#[derive(Clone, Copy)]
struct GivenTls {
    mode: Option<PostgresTls>,
    /// `sslrootcert=system`.
    system_roots: bool,
}

impl PostgresEndpoint {
    fn apply(&mut self, parameter: Parameter, warnings: &mut Vec<String>) -> Result<(), EndpointError> {
        let mut no_effect = |why: &str| warnings.push(format!("{} has no effect: {why}", parameter.label()));
        let (name, value) = (parameter.name.as_str(), parameter.value.as_str());
        match (name, value) {
            ("target_session_attrs", _) => self.target = PostgresTarget::parse(value)?,
            ("connect_timeout", _) => {
                let seconds: i32 =
                    value.parse().map_err(|_| parameter.refused("must be a number of seconds"))?;
                if seconds > 0 {
                    self.connect_timeout = Duration::from_secs(seconds.unsigned_abs().into());
                }
            }
            ("options", _) => {
                libpq::split_options(&parameter)?
                    .into_iter()
                    .try_for_each(|setting| self.add_setting(setting))?;
            }
            ("prepared_statements", _) => self.prepared_statements = Some(query::boolean(name, value)?),
            ("default_query_exec_mode", "cache_statement") => self.prepared_statements = Some(true),
            ("default_query_exec_mode", "exec" | "simple_protocol" | "cache_describe" | "describe_exec")
            | ("statement_cache_capacity", "0")
            | ("statement_cache_mode", "describe")
            | ("prefer_simple_protocol", "true" | "1") => self.prepared_statements = Some(false),
            ("default_query_exec_mode", _) => return Err(parameter.refused("is not a valid pgx mode")),
            // What these ask for holds in any case.
            ("gssencmode", "" | "disable" | "prefer")
            | ("sslcompression" | "gssdelegation", "" | "0")
            | ("replication", "" | "0" | "false" | "off" | "no")
            | ("min_protocol_version", "" | "3.0")
            | ("max_protocol_version", "" | "3.0" | "3.2" | "latest")
            | ("client_encoding", "" | "UTF8" | "utf8" | "UTF-8" | "utf-8")
            | ("load_balance_hosts", "" | "disable")
            | ("sslpassword" | "requirepeer" | "sslkeylogfile", "") => {}
            ("gssencmode", _) => {
                return Err(parameter.refused("must be disable or prefer: GSSAPI is not supported"));
            }
            ("krbsrvname" | "krbspn" | "gsslib" | "gssdelegation", _) => no_effect("GSSAPI is not supported"),
            ("sslcompression", _) => no_effect("TLS is never compressed"),
            ("client_encoding", _) => no_effect("text is always sent as UTF-8"),
            ("load_balance_hosts", _) => no_effect("connections only go to the primary"),
            ("timezone" | "datestyle" | "geqo", _) if matches!(parameter.source, Source::Variable(_)) => {
                no_effect("no statement depends on it");
            }
            (
                "statement_cache_capacity"
                | "description_cache_capacity"
                | "statement_cache_mode"
                | "prefer_simple_protocol"
                | "min_read_buffer_size"
                | "binary_parameters"
                | "disable_prepared_binary_result",
                _,
            ) => no_effect("it only applies to the Go driver"),
            _ if name.starts_with("pool_") => no_effect("the connection pool is configured by flags"),
            ("sslpassword", _) => {
                return Err(parameter.refused("is not supported: decrypt the key with `openssl pkey`"));
            }
            ("min_protocol_version" | "max_protocol_version", _) => {
                return Err(parameter.refused("must allow 3.0, the only supported protocol version"));
            }
            ("replication" | "requirepeer", _) => return Err(parameter.refused("is not supported")),
            _ => self.add_setting(parameter)?,
        }
        Ok(())
    }

    /// Adds a setting for the server, which is what pgx makes of any parameter that it does not know.
    fn add_setting(&mut self, setting: Parameter) -> Result<(), EndpointError> {
        // The server has a setting of this name too; its names ignore case.
        let name = if setting.name == "tcp_user_timeout" {
            setting.name.to_uppercase()
        } else {
            setting.name.clone()
        };
        if query::is_about_security(&name) || !matches!(ClientOptions::default().set(&name, ""), Ok(false)) {
            return Err(setting.refused("is not supported, and is not sent to the server as a setting"));
        }
        self.settings.push((name, setting.value));
        Ok(())
    }

    /// Takes the mode and the files. The endpoint's own come before the flags', and these before all others.
    fn take_tls(&mut self, conninfo: &mut Conninfo) -> Result<GivenTls, EndpointError> {
        let files = &mut self.tls;
        // As with kine, the flags ask for verification, and only the endpoint itself can say otherwise.
        let by_flags = files.ca_file.is_some() || files.cert_file.is_some();
        let mut verify = by_flags;
        for (name, file) in [
            ("sslrootcert", &mut files.ca_file),
            ("sslcert", &mut files.cert_file),
            ("sslkey", &mut files.key_file),
        ] {
            if let Some(given) =
                conninfo.take(name).filter(|it| it.source == Source::Endpoint || file.is_none())
            {
                verify |= given.source == Source::Endpoint;
                *file = Some(PathBuf::from(given.value));
            }
        }
        let system_roots = files.ca_file.take_if(|file| file == Path::new("system")).is_some();
        let required = match conninfo.take("requiressl") {
            Some(old) => query::boolean(&old.name, &old.value)?.then_some(old.source),
            None => None,
        };
        let mode = match conninfo.take("sslmode") {
            Some(mode)
                if mode.source == Source::Endpoint || !(by_flags || required == Some(Source::Endpoint)) =>
            {
                Some(mode_of(&mode)?)
            }
            _ if verify || system_roots => Some(PostgresTls::VerifyFull),
            _ => required.map(|_| PostgresTls::Require),
        };
        if system_roots && mode != Some(PostgresTls::VerifyFull) {
            return Err(EndpointError::new(
                "the Postgres parameter sslrootcert=system needs sslmode=verify-full",
            ));
        }
        if required == Some(Source::Endpoint) && !mode.is_some_and(PostgresTls::is_required) {
            return Err(EndpointError::new("the Postgres parameter requiressl contradicts sslmode"));
        }
        Ok(GivenTls { mode, system_roots })
    }

    /// The files in `~/.postgresql`, where no others are named.
    fn add_default_files(&mut self, given: GivenTls, client: &ClientOptions, environment: &Environment) {
        let default = |name: &str| environment.home_file(&format!(".postgresql/{name}"));
        if client.no_certificate {
            (self.tls.cert_file, self.tls.key_file) = (None, None);
        } else if given.mode != Some(PostgresTls::Disable) {
            self.tls.cert_file = self.tls.cert_file.take().or_else(|| default("postgresql.crt"));
            if self.tls.cert_file.is_some() && self.tls.key_file.is_none() {
                self.tls.key_file = default("postgresql.key");
            }
        }
        if given.mode.is_some_and(PostgresTls::is_required) && !given.system_roots && !self.tls.skip_verify {
            self.tls.ca_file = self.tls.ca_file.take().or_else(|| default("root.crt"));
            if self.tls.ca_file.is_some() && client.crl.is_none() && client.crl_directory.is_none() {
                self.settings.extend(
                    default("root.crl").map(|file| ("sslcrl".to_owned(), file.display().to_string())),
                );
            }
        }
    }

    /// `require` with a CA file verifies against it, as libpq does.
    fn effective_mode(&self, given: Option<PostgresTls>, client: &ClientOptions) -> PostgresTls {
        let wants_tls = self.tls.cert_file.is_some() || client.channel_binding != ChannelBinding::Disable;
        match given {
            _ if self.tls.skip_verify && given != Some(PostgresTls::Disable) => PostgresTls::Require,
            None if !wants_tls && self.hosts.iter().all(|host| is_this_machine(&host.host)) => {
                PostgresTls::Allow
            }
            None => PostgresTls::Prefer,
            Some(PostgresTls::Require) if self.tls.ca_file.is_some() => PostgresTls::VerifyCa,
            Some(mode) => mode,
        }
    }

    /// Refuses parameters that the mode would leave without effect.
    fn check_tls(
        &self,
        given: Option<PostgresTls>,
        client: &ClientOptions,
        warnings: &mut Vec<String>,
    ) -> Result<(), EndpointError> {
        let mode = self.ssl_mode;
        if self.tls.skip_verify && given.is_some_and(PostgresTls::verifies) {
            warnings.push(
                "--skip-verify overrides sslmode and the CA file: the database is not verified".to_owned(),
            );
        } else if self.tls.ca_file.is_some() && !mode.verifies() {
            warnings.push(
                "the CA file (sslrootcert, PGSSLROOTCERT) has no effect unless sslmode is require, verify-ca or \
                 verify-full: the database is not verified"
                    .to_owned(),
            );
        }
        let problem = if (client.crl.is_some() || client.crl_directory.is_some()) && !mode.verifies() {
            "sslcrl and sslcrldir need sslmode=verify-ca or verify-full"
        } else if client.channel_binding == ChannelBinding::Require && mode == PostgresTls::Disable {
            "channel_binding=require and sslmode=disable contradict each other"
        } else if client.direct_tls && !mode.is_required() {
            "sslnegotiation=direct needs sslmode=require, verify-ca or verify-full"
        } else if client.tls_versions().is_empty() {
            "ssl_min_protocol_version and ssl_max_protocol_version must allow TLSv1.2 or TLSv1.3"
        } else {
            return Ok(());
        };
        Err(EndpointError::new(format!("invalid Postgres parameters: {problem}")))
    }

    /// Adds `~/.pgpass` where no password is given. Like pgx, and unlike libpq, it takes a file that others may read.
    fn check_passfile(
        &mut self,
        client: &ClientOptions,
        environment: &Environment,
        warnings: &mut Vec<String>,
    ) {
        if self.password.is_some() {
            return;
        }
        let Some(file) = client.passfile.clone().or_else(|| environment.home_file(".pgpass")) else { return };
        match file.metadata() {
            Ok(found) if found.permissions().mode() & 0o077 == 0 => {}
            Ok(_) => warnings.push(format!(
                "the password file {} is accessible to other users: run chmod 600 on it",
                file.display()
            )),
            Err(error) => warnings.push(format!("the password file (passfile) {}: {error}", file.display())),
        }
        if client.passfile.is_none() {
            self.settings.push(("passfile".to_owned(), file.display().to_string()));
        }
    }
}

impl PostgresTls {
    /// Whether a connection without TLS is refused.
    pub(crate) fn is_required(self) -> bool {
        self == Self::Require || self.verifies()
    }

    /// Whether the server's certificate is verified.
    pub(crate) fn verifies(self) -> bool {
        matches!(self, Self::VerifyCa | Self::VerifyFull)
    }
}
