//! `--kubelet-arg` settings outside the kubelet's own `Config`: its port's settings, and those to reject.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_apimachinery::document::Node;
use skiff_apimachinery::{limits, text, yaml};
use skiff_kubelet::FlagEffect;
use skiff_kubelet_server::Transport;

use super::tables::KUBELET;
use super::{Arg, ArgError, TlsArgs};
use crate::cli::{Settings, value};

/// The fields of a KubeletConfiguration that protect a node. The file is not applied, so it must have none.
const SAFETY_FIELDS: [&str; 15] = [
    "clientCAFile",
    "enableDebuggingHandlers",
    "enableServer",
    "enableSystemLogHandler",
    "imagePullCredentialsVerificationPolicy",
    "podPidsLimit",
    "protectKernelDefaults",
    "seccompDefault",
    "streamingConnectionIdleTimeout",
    "tlsCertFile",
    "tlsCipherSuites",
    "tlsCurvePreferences",
    "tlsMinVersion",
    "tlsPrivateKeyFile",
    "userNamespaces",
];
/// The longest timeout; upstream's `0` for none is this too.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3600);

/// The arguments of a kubelet.
#[derive(Debug, Clone, Default)]
pub(crate) struct KubeletArgs {
    tls: TlsArgs,
    streaming_idle_timeout: Option<Duration>,
}

impl KubeletArgs {
    /// Reads them; those without effect are added to `warnings`.
    ///
    /// # Errors
    /// The first that is refused or has a bad value.
    pub(crate) fn read(settings: &Settings, warnings: &mut Vec<String>) -> Result<KubeletArgs, ArgError> {
        let mut args = KubeletArgs::default();
        let mut config = skiff_kubelet::Config::new(String::new(), Vec::new());
        for text in settings.strings("kubelet-arg") {
            if !matches!(config.set_flag(&text), Ok(FlagEffect::Ignored(_))) {
                continue;
            }
            let arg = Arg::parse("kubelet-arg", &text);
            match arg.name.as_str() {
                "protect-kernel-defaults" if text.contains(&arg.name) => {}
                "streaming-connection-idle-timeout" => {
                    let timeout = value::duration(&arg.value).map_err(|problem| arg.invalid(problem))?;
                    let timeout =
                        if timeout.is_zero() { MAX_IDLE_TIMEOUT } else { timeout.min(MAX_IDLE_TIMEOUT) };
                    args.streaming_idle_timeout = Some(timeout);
                }
                _ if args.tls.take(&arg)? => {}
                name => {
                    if name == "config" || name == "config-dir" {
                        check_config_files(&arg)?;
                    }
                    KUBELET.ignore(&arg, warnings)?;
                }
            }
        }
        Ok(args)
    }

    /// The settings of the kubelet's port.
    pub(crate) fn transport(&self) -> Transport {
        let mut transport = Transport::default();
        transport.tls_versions = self.tls.versions();
        transport.tls12_cipher_suites.clone_from(&self.tls.suites);
        if let Some(timeout) = self.streaming_idle_timeout {
            transport.streaming_idle_timeout = timeout;
        }
        transport
    }
}

/// The first key at any depth that is a safety setting.
fn safety_field(node: &Node) -> Option<&str> {
    match node {
        Node::Object(fields) => fields.iter().find_map(|(key, value)| {
            if SAFETY_FIELDS.contains(&key.as_str()) { Some(key.as_str()) } else { safety_field(value) }
        }),
        Node::List(items) => items.iter().find_map(safety_field),
        _ => None,
    }
}

/// Refuses a KubeletConfiguration, or a directory of drop-ins, that holds a safety setting.
fn check_config_files(arg: &Arg) -> Result<(), ArgError> {
    let unreadable =
        |path: &Path, error: &dyn std::fmt::Display| arg.invalid(format!("{}: {error}", path.display()));
    let path = Path::new(&arg.value);
    let files: Vec<PathBuf> = match std::fs::read_dir(path) {
        Ok(entries) => {
            let paths = entries.flatten().map(|entry| entry.path());
            paths.filter(|path| path.extension().is_some_and(|ending| ending == "conf")).collect()
        }
        Err(_) => vec![path.to_owned()],
    };
    for file in files {
        let text = match text::read(&file, limits::BYTES) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            read => read.map_err(|error| unreadable(&file, &error))?,
        };
        let documents = yaml::parse_all(&text).map_err(|error| unreadable(&file, &error))?;
        if let Some(field) = documents.iter().find_map(|(document, _)| safety_field(document)) {
            let file = file.display();
            return Err(arg.refused(format!(
                "{file} sets {field}, but the file is not applied; use the kubelet flag instead"
            )));
        }
    }
    Ok(())
}
