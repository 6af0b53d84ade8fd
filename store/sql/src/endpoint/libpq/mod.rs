//! Connection parameters as libpq and pgx collect them: from the connection string, then a service file, then
//! the environment (libpq's `conninfo_add_defaults`).

mod conninfo;
mod options;
mod passfile;
mod service;

pub(super) use conninfo::{from_keywords, from_url, is_keywords, split_options};
pub(crate) use options::{AuthMethod, ChannelBinding, ClientOptions, Keepalive};
pub(crate) use passfile::password_from_file;

use super::{EndpointError, Environment, PostgresHost};

/// The parameters that an environment variable can give.
///
/// The driver itself reads `PGOPTIONS`. `PGDATABASE` does not count, as with kine.
const VARIABLES: [(&str, &str); 37] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("client_encoding", "PGCLIENTENCODING"),
    ("application_name", "PGAPPNAME"),
    ("sslmode", "PGSSLMODE"),
    ("requiressl", "PGREQUIRESSL"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslcompression", "PGSSLCOMPRESSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslpassword", "PGSSLPASSWORD"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslsni", "PGSSLSNI"),
    ("requirepeer", "PGREQUIREPEER"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION"),
    ("gssencmode", "PGGSSENCMODE"),
    ("krbsrvname", "PGKRBSRVNAME"),
    ("gsslib", "PGGSSLIB"),
    ("gssdelegation", "PGGSSDELEGATION"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("timezone", "PGTZ"),
    ("datestyle", "PGDATESTYLE"),
    ("geqo", "PGGEQO"),
];

/// Where a parameter comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Endpoint,
    Service,
    Variable(&'static str),
}

/// One connection parameter.
pub(super) struct Parameter {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) source: Source,
}

impl Parameter {
    /// Its name and source, for messages. Never its value.
    pub(super) fn label(&self) -> String {
        match self.source {
            Source::Endpoint => format!("the Postgres parameter {}", self.name),
            Source::Service => format!("the Postgres parameter {} (from the service file)", self.name),
            Source::Variable(variable) => format!("the Postgres parameter {} (from {variable})", self.name),
        }
    }

    /// The error that it `problem`.
    pub(super) fn refused(&self, problem: &str) -> EndpointError {
        EndpointError::new(format!("{} {problem}", self.label()))
    }
}

/// A connection string taken apart. Each name occurs once.
#[derive(Default)]
pub(super) struct Conninfo {
    /// The hosts in a URL's authority.
    pub(super) hosts: Vec<PostgresHost>,
    pub(super) parameters: Vec<Parameter>,
}

impl Conninfo {
    /// Sets a parameter of the connection string; the last of a name counts.
    fn set(&mut self, name: &str, value: String) -> Result<(), EndpointError> {
        // What is no name may be a piece of a password: it is not repeated.
        if !is_name(name) {
            return Err(EndpointError::new("a Postgres parameter has an invalid name"));
        }
        let name = if name == "database" { "dbname" } else { name };
        self.take(name);
        self.parameters.push(Parameter { name: name.to_owned(), value, source: Source::Endpoint });
        Ok(())
    }

    fn set_default(&mut self, name: &str, value: &str, source: Source) {
        let is_given = self.parameters.iter().any(|parameter| parameter.name == name)
            || (name == "host" && !self.hosts.is_empty());
        if !is_given {
            self.parameters.push(Parameter { name: name.to_owned(), value: value.to_owned(), source });
        }
    }

    /// Removes a parameter and returns it, unless its value is empty.
    pub(super) fn take(&mut self, name: &str) -> Option<Parameter> {
        let at = self.parameters.iter().position(|parameter| parameter.name == name)?;
        Some(self.parameters.remove(at)).filter(|parameter| !parameter.value.is_empty())
    }

    /// Adds what the service file and the environment say, where the connection string does not.
    pub(super) fn add_defaults(&mut self, environment: &Environment) -> Result<(), EndpointError> {
        let mut given = |name, variable| {
            self.take(name).map(|parameter| parameter.value).or(environment.get(variable).map(str::to_owned))
        };
        let (service, file) = (given("service", "PGSERVICE"), given("servicefile", "PGSERVICEFILE"));
        if let Some(service) = service {
            for (name, value) in service::read(&service, file.as_deref(), environment)? {
                self.set_default(&name, &value, Source::Service);
            }
        }
        for (name, variable) in VARIABLES {
            if let Some(value) = environment.get(variable) {
                self.set_default(name, value, Source::Variable(variable));
            }
        }
        match self.parameters.iter().find(|parameter| parameter.value.contains('\0')) {
            Some(parameter) => Err(parameter.refused("contains a NUL byte")),
            None => Ok(()),
        }
    }
}

/// Whether `name` may be that of a parameter or a server setting (`search_path`, `my.setting`).
fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'.')
}
