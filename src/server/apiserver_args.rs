//! `--kube-apiserver-arg`, typed.
//!
//! Upstream: `cmd/kube-apiserver/app/options`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_apiserver::ApiServer;
use skiff_apiserver::admission::AdmissionConfig;
use skiff_apiserver::auth::{AuthenticationConfig, AuthorizationConfig};
use skiff_apiserver::resource::RuntimeConfig;
use skiff_apiserver::storage::EncryptionConfig;
use skiff_control_plane::pki::ServiceKeys;

use super::audit::{AuditArgs, AuditLog};
use crate::cli::{Settings, value};
use crate::component_args::{APISERVER, Arg, ArgError, TlsArgs, values_with_default};
use skiff_health::{Area, Check};
use skiff_net::serve::Stop;
use skiff_net::tls::SniCertificate;
use skiff_tracing::TracingConfiguration;

const FLAG: &str = "kube-apiserver-arg";
const ISSUER: &str = "service-account-issuer";
const MODE: &str = "authorization-mode";
const KEY_FILE: &str = "service-account-key-file";
const AUDIENCES: &str = "api-audiences";
/// Upstream's default; `max-requests-inflight` has the other seats.
const MAX_MUTATING_REQUESTS_INFLIGHT: usize = 200;
/// How often `encryption-provider-config-automatic-reload` reads the file.
const RELOAD_PERIOD: Duration = Duration::from_secs(5);

/// The flags of the API server that are honoured.
#[derive(Default)]
pub(super) struct ApiServerArgs {
    pub(super) audit: Option<AuditLog>,
    /// Of the supervisor's port, which the API shares.
    pub(super) tls: TlsArgs,
    enable_admission_plugins: Vec<String>,
    disable_admission_plugins: Vec<String>,
    admission_config: Option<PathBuf>,
    not_ready_toleration_seconds: Option<i64>,
    unreachable_toleration_seconds: Option<i64>,
    /// Names and values.
    authentication: Vec<(String, String)>,
    authorization: Vec<(String, String)>,
    pub(super) service_keys: ServiceKeyFiles,
    pub(super) sni: Vec<SniCertificate>,
    /// The names and values of all that caused no warning.
    accepted: Vec<(String, String)>,
    encryption_config: Option<PathBuf>,
    reloads_encryption_config: bool,
    request_timeout: Option<Duration>,
    prefers_external_ip: bool,
    max_requests_inflight: Option<u32>,
    max_mutating_requests_inflight: Option<u32>,
    runtime_config: RuntimeConfig,
    peer_ca_file: Option<PathBuf>,
    strict_transport_security: Vec<String>,
    pub(super) tracing: Option<TracingConfiguration>,
}

/// `service-account-signing-key-file` and `service-account-key-file`.
#[derive(Clone, Default)]
pub(super) struct ServiceKeyFiles {
    signing: Option<PathBuf>,
    checking: Vec<PathBuf>,
    replaces_cluster_keys: bool,
}

impl ServiceKeyFiles {
    pub(super) fn apply(&self, cluster: ServiceKeys) -> Result<ServiceKeys, String> {
        let keys = cluster.with_files(self.signing.as_deref(), &self.checking, !self.replaces_cluster_keys);
        keys.map_err(|why| format!("--{FLAG}: service account key {why}"))
    }
}

fn hsts_directives(arg: &Arg) -> Result<Vec<String>, ArgError> {
    let directives = value::list(&arg.value);
    let is_valid = |directive: &String| match directive.strip_prefix("max-age=") {
        Some(seconds) => seconds.parse::<u64>().is_ok(),
        None => matches!(directive.as_str(), "includeSubDomains" | "preload"),
    };
    match directives.iter().all(is_valid) {
        true => Ok(directives),
        false => Err(arg.invalid("expected max-age=SECONDS, includeSubDomains or preload")),
    }
}

impl ApiServerArgs {
    /// Reads them, and of their files only that of tracing; those without effect are added to `warnings`.
    ///
    /// # Errors
    /// The first that is refused or has a bad value.
    pub(super) fn read(settings: &Settings, warnings: &mut Vec<String>) -> Result<ApiServerArgs, ArgError> {
        let (mut args, mut audit) = (ApiServerArgs::default(), AuditArgs::default());
        let given = APISERVER.args(settings);
        args.authentication = issuers_and_audiences(&given, settings.text("cluster-domain"));
        args.prefers_external_ip = settings.bool("flannel-external-ip");
        if given.iter().any(|arg| arg.name == MODE) {
            args.authorization.push((MODE.to_owned(), authorization_modes(&given)));
        }
        let has_webhook = given.iter().any(|arg| arg.name == "authorization-webhook-config-file");
        args.service_keys.replaces_cluster_keys =
            !values_with_default(&given, KEY_FILE, "").iter().any(String::is_empty);
        for arg in given {
            let (flag, warned) = ((arg.name.clone(), arg.value.clone()), warnings.len());
            let path = || (!arg.value.is_empty()).then(|| PathBuf::from(&arg.value));
            match arg.name.as_str() {
                "enable-admission-plugins" => args.enable_admission_plugins.push(arg.value),
                "disable-admission-plugins" => args.disable_admission_plugins.push(arg.value),
                "admission-control-config-file" => args.admission_config = path(),
                "default-not-ready-toleration-seconds" => {
                    args.not_ready_toleration_seconds = Some(arg.number()?)
                }
                "default-unreachable-toleration-seconds" => {
                    args.unreachable_toleration_seconds = Some(arg.number()?)
                }
                "encryption-provider-config" => args.encryption_config = path(),
                "encryption-provider-config-automatic-reload" => {
                    args.reloads_encryption_config = arg.bool()?
                }
                "tracing-config-file" => {
                    args.tracing = path().and_then(|path| tracing_config(&path, warnings))
                }
                "service-account-signing-key-file" => args.service_keys.signing = path(),
                KEY_FILE => args.service_keys.checking.extend(path()),
                "tls-sni-cert-key" if arg.value.is_empty() => {}
                "tls-sni-cert-key" => {
                    let certificate = SniCertificate::parse(&arg.value);
                    args.sni.push(certificate.ok_or_else(|| arg.invalid("expected CERT,KEY[:NAME,...]"))?);
                }
                "request-timeout" => match value::duration(&arg.value) {
                    Ok(Duration::ZERO) => return Err(arg.invalid("must be greater than zero")),
                    timeout => args.request_timeout = Some(timeout.map_err(|why| arg.invalid(why))?),
                },
                "peer-ca-file" => args.peer_ca_file = path(),
                "runtime-config" => args.take_runtime_config(arg, warnings)?,
                "strict-transport-security-directives" => {
                    args.strict_transport_security.extend(hsts_directives(&arg)?)
                }
                // Any other value has no effect, as in earlier releases.
                "max-requests-inflight" if is_seat_count(&arg.value) => {
                    args.max_requests_inflight = Some(arg.number()?)
                }
                "max-mutating-requests-inflight" if is_seat_count(&arg.value) => {
                    args.max_mutating_requests_inflight = Some(arg.number()?)
                }
                "kubelet-preferred-address-types" => {
                    match value::list(&arg.value).iter().find(|kind| kind.ends_with("IP")) {
                        Some(first) => args.prefers_external_ip = first == "ExternalIP",
                        None => APISERVER.ignore(&arg, warnings)?,
                    }
                }
                // Read above, and with the network's flags.
                ISSUER | AUDIENCES | MODE | "service-node-port-range" => {}
                // K3s's default, for a port behind its supervisor's.
                "bind-address" if arg.value == "127.0.0.1" && settings.text("bind-address") != arg.value => {
                    warnings.push(format!(
                        "--{FLAG} bind-address has no effect: the API listens on --bind-address"
                    ));
                }
                "bind-address" if arg.value == settings.text("bind-address") => {}
                name if AuthenticationConfig::knows(name) => args.authentication.push((arg.name, arg.value)),
                name if name.starts_with("authorization-webhook-") && !has_webhook => {
                    warnings.push(format!("--{FLAG} {name} has no effect without a webhook"));
                }
                name if AuthorizationConfig::knows(name) => args.authorization.push((arg.name, arg.value)),
                _ if args.tls.take(&arg)? || audit.take(&arg)? => {}
                _ => APISERVER.ignore(&arg, warnings)?,
            }
            if warnings.len() == warned {
                args.accepted.push(flag);
            }
        }
        audit.validate()?;
        args.audit = audit.log(warnings);
        Ok(args)
    }

    /// Takes the entries that can be honoured. The others cause a warning or a refusal.
    fn take_runtime_config(&mut self, mut arg: Arg, warnings: &mut Vec<String>) -> Result<(), ArgError> {
        let mut others = value::list(&arg.value);
        others.retain(|entry| {
            let (key, is_on) = entry.split_once('=').unwrap_or((entry, "true"));
            !value::bool(is_on.trim()).is_ok_and(|is_on| self.runtime_config.set(key.trim(), is_on))
        });
        arg.value = others.join(",");
        if others.is_empty() { Ok(()) } else { APISERVER.ignore(&arg, warnings) }
    }

    /// Reads `peer-ca-file`, which is usually the cluster's and so missing before the first start. Earlier releases
    /// start with any value.
    pub(super) fn peer_ca_bundle(&self) -> Option<Vec<u8>> {
        let path = self.peer_ca_file.as_ref()?;
        let bundle = std::fs::read(path).ok().filter(|bundle| !bundle.is_empty());
        if bundle.is_none() {
            tracing::warn!("--{FLAG} peer-ca-file has no effect: {} is unreadable or empty", path.display());
        }
        bundle
    }

    /// The concurrency limit of API Priority and Fairness.
    pub(super) fn seats(&self) -> usize {
        let or = |given: Option<u32>, default| given.map_or(default, |seats| seats as usize);
        or(self.max_requests_inflight, skiff_apiserver::SEATS - MAX_MUTATING_REQUESTS_INFLIGHT)
            + or(self.max_mutating_requests_inflight, MAX_MUTATING_REQUESTS_INFLIGHT)
    }

    /// Reads the files that they name.
    ///
    /// # Errors
    /// A flag is invalid; the message names it.
    pub(super) fn load(&self) -> Result<skiff_apiserver::Config, String> {
        let mut config = skiff_apiserver::Config::default();
        config.request_timeout = self.request_timeout;
        config.prefers_external_ip = self.prefers_external_ip;
        config.runtime_config = self.runtime_config.clone();
        config.strict_transport_security.clone_from(&self.strict_transport_security);
        config.log_blocked_for = Some(skiff_telemetry::logging::blocked_for);
        let (enable, disable) = (&self.enable_admission_plugins, &self.disable_admission_plugins);
        config.admission = AdmissionConfig::from_flags(enable, disable, self.admission_config.as_deref())
            .map_err(|error| format!("--{FLAG}: {error}"))?;
        config.admission.set_default_toleration_seconds(
            self.not_ready_toleration_seconds,
            self.unreachable_toleration_seconds,
        );
        config.authentication = AuthenticationConfig::from_flags(&self.authentication)
            .map_err(|error| format!("--{FLAG}: {error}"))?;
        config.authorization = AuthorizationConfig::from_flags(&self.authorization)
            .map_err(|error| format!("--{FLAG}: {error}"))?;
        config.flags.clone_from(&self.accepted);
        // These are used later, but must stop a start before it has created anything.
        self.audit.as_ref().map(AuditLog::webhook).transpose()?;
        self.service_keys.apply(ServiceKeys { signing: String::new(), checking: Vec::new() })?;
        self.sni
            .iter()
            .try_for_each(SniCertificate::check)
            .map_err(|why| format!("--{FLAG} tls-sni-cert-key: {why}"))?;
        if let Some(path) = &self.encryption_config {
            config.encryption =
                parse_encryption_config(path, std::fs::read(path)).map_err(|e| e.to_string())?;
        }
        Ok(config)
    }

    /// The task that applies changes of the EncryptionConfiguration, if enabled.
    pub(super) fn reloader(
        &self,
        api: Arc<ApiServer>,
        mut stop: Stop,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let path = self.encryption_config.clone().filter(|_| self.reloads_encryption_config)?;
        Some(async move {
            tokio::select! {
                () = stop.wait() => {}
                () = reload_encryption_config(&api, &path) => {}
            }
        })
    }
}

fn is_seat_count(value: &str) -> bool {
    matches!(value.parse::<u32>(), Ok(1..=100_000))
}

/// An invalid file is only a warning, because releases without tracing start with any.
fn tracing_config(path: &Path, warnings: &mut Vec<String>) -> Option<TracingConfiguration> {
    let config = TracingConfiguration::read(path);
    if let Err(error) = &config {
        warnings.push(format!("--{FLAG} tracing-config-file has no effect: {}: {error}", path.display()));
    }
    config.ok()
}

/// With K3s's default. A mode that the flags repeat counts once.
fn authorization_modes(args: &[Arg]) -> String {
    let mut modes = value::list(&values_with_default(args, MODE, "Node,RBAC").join(","));
    let mut seen = std::collections::HashSet::new();
    modes.retain(|mode| seen.insert(mode.clone()));
    modes.join(",")
}

/// Those two flags with K3s's defaults. Other issuers are audiences too, unless audiences are given: the tokens of
/// earlier releases have no others.
fn issuers_and_audiences(args: &[Arg], cluster_domain: &str) -> Vec<(String, String)> {
    let default = format!("https://kubernetes.default.svc.{cluster_domain}");
    let mut issuers = values_with_default(args, ISSUER, &default);
    issuers.dedup();
    let mut audiences = values_with_default(args, AUDIENCES, &format!("{default},k3s"));
    if args.iter().all(|arg| arg.name != AUDIENCES) {
        audiences.extend(issuers.iter().filter(|issuer| **issuer != default).cloned());
    }
    let issuers = issuers.into_iter().map(|issuer| (ISSUER.to_owned(), issuer));
    issuers.chain([(AUDIENCES.to_owned(), audiences.join(","))]).collect()
}

fn parse_encryption_config(
    path: &Path,
    read: std::io::Result<Vec<u8>>,
) -> Result<EncryptionConfig, ArgError> {
    let parsed = read.map_err(|error| error.to_string());
    let parsed = parsed.and_then(|text| EncryptionConfig::parse(&text).map_err(|error| error.to_string()));
    parsed.map_err(|problem| ArgError::Invalid {
        flag: FLAG,
        name: "encryption-provider-config".to_owned(),
        problem: format!("{}: {problem}", path.display()),
    })
}

async fn reload_encryption_config(api: &ApiServer, path: &Path) {
    // The file may have changed since the start, so the first reading counts as a change.
    let mut seen = None;
    let check = Check::new(Area::Server);
    loop {
        let read = tokio::fs::read(path).await;
        let now = Some(read.as_ref().ok().cloned());
        if now != seen {
            seen = now;
            let mut parsed = parse_encryption_config(path, read).map_err(|error| error.to_string());
            if let Ok(config) = &parsed
                && let Err(error) = config.check_kms().await
            {
                // The same file is tried again, since the plugin may come up.
                (parsed, seen) = (Err(error.to_string()), None);
            }
            match parsed {
                Ok(config) => {
                    api.set_encryption_config(config);
                    check.pass();
                    tracing::info!(file = %path.display(), "loaded the encryption configuration");
                }
                Err(error) => {
                    check.fail(format!("failed to reload the encryption configuration: {error}"));
                    tracing::error!(%error, "failed to reload the encryption configuration; keeping the previous one")
                }
            }
        }
        tokio::time::sleep(RELOAD_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Request;
    use crate::cli::server::SERVER;

    fn read(flags: &str) -> ApiServerArgs {
        let flags: Vec<String> =
            flags.split(' ').map(|flag| flag.replace("ARG", "--kube-apiserver-arg")).collect();
        let Ok(Request::Run(settings)) = Settings::parse_layers(&SERVER, flags, []) else { panic!() };
        ApiServerArgs::read(&settings, &mut Vec::new()).unwrap()
    }

    #[test]
    fn the_seats_are_the_sum_of_both_limits() {
        assert_eq!(read("ARG=max-requests-inflight=0").seats(), 600);
        assert_eq!(read("ARG=max-requests-inflight=10").seats(), 210);
        assert_eq!(read("ARG=max-requests-inflight=1 ARG=max-mutating-requests-inflight=2").seats(), 3);
    }

    #[test]
    fn an_explicit_flag_wins_over_the_default_of_k3s() {
        for (flags, expected) in [
            ("ARG=v=1", "OWN OWN,k3s"),
            ("ARG=service-account-issuer=a", "a OWN,k3s,a"),
            ("ARG=service-account-issuer-=a ARG=api-audiences+=b", "a OWN OWN,k3s,b"),
            ("ARG=api-audiences=b", "OWN b"),
        ] {
            let values = read(&format!("--cluster-domain=d {flags}")).authentication;
            let values: Vec<_> = values.into_iter().map(|(_, value)| value).collect();
            assert_eq!(values.join(" ").replace("https://kubernetes.default.svc.d", "OWN"), expected);
        }
        assert_eq!(read("ARG=authorization-mode+=Webhook").authorization[0].1, "Node,RBAC,Webhook");
        let internal =
            "--flannel-external-ip ARG=kubelet-preferred-address-types=Hostname,InternalIP,ExternalIP";
        assert!(read("--flannel-external-ip").prefers_external_ip && !read(internal).prefers_external_ip);
    }
}
