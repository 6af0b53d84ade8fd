//! The parameters that steer the client and have no field in [`PostgresEndpoint`]. They travel in its `settings`
//! under libpq's names, and are taken out before the rest is sent to the server.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

use crate::endpoint::PostgresEndpoint;

/// The versions that libpq knows by name, oldest first.
const TLS_VERSIONS: [&str; 4] = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];

/// A value that a parameter cannot have; the text follows the parameter's name.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InvalidValue(pub(crate) &'static str);

/// `channel_binding`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ChannelBinding {
    #[default]
    Disable,
    Prefer,
    Require,
}

/// A method that `require_auth` can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthMethod {
    None,
    Password,
    Md5,
    Gss,
    Sspi,
    Scram,
    Oauth,
}

impl AuthMethod {
    const ALL: [Self; 7] =
        [Self::None, Self::Password, Self::Md5, Self::Gss, Self::Sspi, Self::Scram, Self::Oauth];

    /// As `require_auth` spells it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Password => "password",
            Self::Md5 => "md5",
            Self::Gss => "gss",
            Self::Sspi => "sspi",
            Self::Scram => "scram-sha-256",
            Self::Oauth => "oauth",
        }
    }

    /// The methods that a value of `require_auth` allows.
    fn allowed_by(list: &str) -> Option<Vec<Self>> {
        let negated = list.starts_with('!');
        let method = |word: &str| {
            let name = if negated { word.strip_prefix('!')? } else { word };
            Self::ALL.into_iter().find(|method| method.name() == name)
        };
        let named: Vec<Self> = list.split(',').map(method).collect::<Option<_>>()?;
        Some(Self::ALL.into_iter().filter(|method| named.contains(method) != negated).collect())
    }
}

/// TCP keepalive; what is `None` stays the system's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Keepalive {
    pub(crate) enabled: Option<bool>,
    pub(crate) idle: Option<Duration>,
    pub(crate) interval: Option<Duration>,
    pub(crate) count: Option<u32>,
    pub(crate) user_timeout_ms: Option<u32>,
}

/// The parameters, typed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClientOptions {
    /// `hostaddr`: none, or one entry for each host.
    pub(crate) addresses: Vec<Option<IpAddr>>,
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) crl: Option<PathBuf>,
    pub(crate) crl_directory: Option<PathBuf>,
    /// `sslsni=0`.
    pub(crate) no_sni: bool,
    /// `sslcertmode=disable`.
    pub(crate) no_certificate: bool,
    /// `sslnegotiation=direct`.
    pub(crate) direct_tls: bool,
    /// Indexes into [`TLS_VERSIONS`].
    min_tls: Option<usize>,
    max_tls: Option<usize>,
    pub(crate) channel_binding: ChannelBinding,
    /// `require_auth`.
    pub(crate) auth_methods: Option<Vec<AuthMethod>>,
    pub(crate) keepalive: Keepalive,
}

impl ClientOptions {
    /// Splits an endpoint's settings into these, and those for the server.
    pub(crate) fn split(endpoint: &PostgresEndpoint) -> Result<(Self, Vec<(String, String)>), InvalidValue> {
        let (mut options, mut settings) = (Self::default(), Vec::new());
        for (name, value) in &endpoint.settings {
            if !options.set(name, value)? {
                settings.push((name.clone(), value.clone()));
            }
        }
        Ok((options, settings))
    }

    /// Takes a parameter; false if it is none of these. An empty value is the default.
    pub(in crate::endpoint) fn set(&mut self, name: &str, value: &str) -> Result<bool, InvalidValue> {
        let given = Some(value).filter(|value| !value.is_empty());
        let number =
            || given.map(str::parse::<u32>).transpose().map_err(|_| InvalidValue("must be a number"));
        let positive = || number().map(|number| number.filter(|number| *number > 0));
        let seconds = || positive().map(|number| number.map(|number| Duration::from_secs(number.into())));
        let version = || {
            let at = |value: &str| TLS_VERSIONS.iter().position(|known| known.eq_ignore_ascii_case(value));
            given
                .map(|value| at(value).ok_or(InvalidValue("must be TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3")))
                .transpose()
        };
        match (name, value) {
            ("hostaddr", _) => {
                let address = |text: &str| (!text.is_empty()).then(|| text.parse::<IpAddr>()).transpose();
                let addresses = value.split_terminator(',').map(address).collect::<Result<_, _>>();
                self.addresses = addresses.map_err(|_| InvalidValue("must be IP addresses"))?;
                self.addresses.extend(value.ends_with(',').then_some(None));
            }
            ("passfile", _) => self.passfile = given.map(PathBuf::from),
            ("sslcrl", _) => self.crl = given.map(PathBuf::from),
            ("sslcrldir", _) => self.crl_directory = given.map(PathBuf::from),
            ("sslsni", _) => self.no_sni = number()? == Some(0),
            ("sslcertmode", "" | "allow" | "disable") => self.no_certificate = value == "disable",
            ("sslcertmode", _) => {
                return Err(InvalidValue("must be allow or disable; require is not supported"));
            }
            ("sslnegotiation", "" | "postgres" | "direct") => self.direct_tls = value == "direct",
            ("sslnegotiation", _) => return Err(InvalidValue("must be postgres or direct")),
            ("ssl_min_protocol_version", _) => self.min_tls = version()?,
            ("ssl_max_protocol_version", _) => self.max_tls = version()?,
            ("channel_binding", "" | "disable") => self.channel_binding = ChannelBinding::Disable,
            ("channel_binding", "prefer") => self.channel_binding = ChannelBinding::Prefer,
            ("channel_binding", "require") => self.channel_binding = ChannelBinding::Require,
            ("channel_binding", _) => return Err(InvalidValue("must be disable, prefer or require")),
            ("require_auth", _) => {
                let invalid = || {
                    InvalidValue(
                        "must list password, md5, scram-sha-256, gss, sspi, oauth or none, all with ! or none",
                    )
                };
                self.auth_methods =
                    given.map(|list| AuthMethod::allowed_by(list).ok_or_else(invalid)).transpose()?;
            }
            ("keepalives", _) => self.keepalive.enabled = number()?.map(|number| number != 0),
            ("keepalives_idle", _) => self.keepalive.idle = seconds()?,
            ("keepalives_interval", _) => self.keepalive.interval = seconds()?,
            ("keepalives_count", _) => self.keepalive.count = positive()?,
            ("tcp_user_timeout", _) => self.keepalive.user_timeout_ms = positive()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The TLS versions between `ssl_min_protocol_version` and `ssl_max_protocol_version` that rustls has.
    pub(crate) fn tls_versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let range = self.min_tls.unwrap_or(0)..=self.max_tls.unwrap_or(TLS_VERSIONS.len());
        [(3, &TLS13), (2, &TLS12)]
            .into_iter()
            .filter(|(at, _)| range.contains(at))
            .map(|(_, it)| it)
            .collect()
    }

    /// Whether anything is asked for that the driver cannot do by itself.
    pub(crate) fn exceed_driver(&self) -> bool {
        *self != Self { passfile: self.passfile.clone(), ..Self::default() }
    }
}
