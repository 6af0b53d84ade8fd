//! The TLS flags of `skiff etcd` and `skiff kine`.

use rustls::SupportedProtocolVersion;
use skiff_net::tls::{KeyFiles, TlsOptions};

use crate::cli::Settings;

/// The flags of the client port.
pub(crate) fn for_clients(settings: &Settings) -> Result<TlsOptions, String> {
    let mut options = read(settings, "", "client-cert-auth")?;
    options.crl = settings.path("client-crl-file");
    options.allowed_hosts = settings.list("client-cert-allowed-hostname");
    check(options, "")
}

/// The flags of the traffic between peers.
pub(crate) fn for_peers(settings: &Settings) -> Result<TlsOptions, String> {
    let mut options = read(settings, "peer-", "peer-client-cert-auth")?;
    options.crl = settings.path("peer-crl-file");
    options.client = key_files(settings, "peer-client-cert-file", "peer-client-key-file")?;
    options.allowed_names = settings.list("peer-cert-allowed-cn");
    options.allowed_hosts = settings.list("peer-cert-allowed-hostname");
    options.check_address = !settings.bool("peer-skip-client-san-verification");
    check(options, "peer-")
}

/// The flags of `skiff kine`; it has few.
pub(crate) fn for_kine(settings: &Settings) -> Result<TlsOptions, String> {
    let options = TlsOptions {
        server: key_files(settings, "server-cert-file", "server-key-file")?,
        ca: settings.path("trusted-ca-file"),
        ..TlsOptions::none()
    };
    if options.ca.is_some() && options.server.is_none() {
        return Err(
            "--trusted-ca-file needs --server-cert-file and --server-key-file: without TLS no client \
                        presents a certificate"
                .to_owned(),
        );
    }
    Ok(options)
}

fn read(settings: &Settings, prefix: &str, auth: &str) -> Result<TlsOptions, String> {
    let flag = |name: &str| format!("{prefix}{name}");
    let ca = settings.path(&flag("trusted-ca-file"));
    if settings.bool(auth) && ca.is_none() {
        return Err(format!("--{auth} needs --{prefix}trusted-ca-file: the CA bundle to trust"));
    }
    Ok(TlsOptions {
        server: key_files(settings, &flag("cert-file"), &flag("key-file"))?,
        client: None,
        ca,
        ca_optional: false,
        crl: None,
        allowed_names: Vec::new(),
        allowed_hosts: Vec::new(),
        check_address: false,
        auto: settings.bool(&flag("auto-tls")),
        auto_years: u32::try_from(settings.int("self-signed-cert-validity"))
            .ok()
            .filter(|years| (1..=1000).contains(years))
            .ok_or("--self-signed-cert-validity must be 1 to 1000 years")?,
        versions: versions(settings)?,
        suites: TlsOptions::suites_named(&settings.list("cipher-suites"), "--cipher-suites")?,
    })
}

fn check(mut options: TlsOptions, prefix: &str) -> Result<TlsOptions, String> {
    let restricted =
        !options.allowed_names.is_empty() || !options.allowed_hosts.is_empty() || options.crl.is_some();
    if restricted && options.ca.is_none() {
        return Err(format!("certificates can only be restricted together with --{prefix}trusted-ca-file"));
    }
    if !options.allowed_names.is_empty() && !options.allowed_hosts.is_empty() {
        return Err(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={:?}, hostnames={:?}): give only \
                 one of --{prefix}cert-allowed-cn and --{prefix}cert-allowed-hostname",
            options.allowed_names, options.allowed_hosts
        ));
    }
    // As with etcd: given files win over --auto-tls.
    options.auto &= options.server.is_none();
    Ok(options)
}

fn key_files(settings: &Settings, cert_flag: &str, key_flag: &str) -> Result<Option<KeyFiles>, String> {
    match (settings.path(cert_flag), settings.path(key_flag)) {
        (Some(cert), Some(key)) => Ok(Some(KeyFiles { cert, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(format!("--{cert_flag} needs --{key_flag}")),
        (None, Some(_)) => Err(format!("--{key_flag} needs --{cert_flag}")),
    }
}

fn versions(settings: &Settings) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let order = ["TLS1.2", "TLS1.3"];
    let index = |flag: &str, otherwise: usize| {
        order.iter().position(|version| *version == settings.text(flag)).unwrap_or(otherwise)
    };
    let (low, high) = (index("tls-min-version", 0), index("tls-max-version", 1));
    if low > high {
        return Err(format!(
            "min version ({}) is greater than max version ({}): --tls-min-version is above --tls-max-version",
            order[low], order[high]
        ));
    }
    if low == 1 && settings.given("cipher-suites") && !settings.list("cipher-suites").is_empty() {
        return Err(
            "cipher suites cannot be configured when only TLS1.3 is enabled (--cipher-suites)".to_owned()
        );
    }
    let all = [&rustls::version::TLS12, &rustls::version::TLS13];
    Ok(all[low..=high].to_vec())
}

#[cfg(test)]
mod tests;
