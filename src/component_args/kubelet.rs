//! `--kubelet-arg` and the kubelet's configuration files: what goes to its `Config`, its port's settings, and
//! what to reject.

use std::path::Path;
use std::time::Duration;

use skiff_kube::zpages::ZPages;
use skiff_kubelet::{Config, ConfigError, ConfigFiles, FileError, FileSetting, FlagEffect};
use skiff_kubelet_server::Transport;

use super::tables::KUBELET;
use super::{Arg, ArgError, TlsArgs};
use crate::cli::Settings;

/// Below the agent's directory.
const DROP_INS: &str = "etc/kubelet.conf.d";
/// The longest timeout; upstream's `0` for none is this too.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3600);

/// A setting of the kubelet that keeps the node from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KubeletArgsError {
    #[error(transparent)]
    Arg(#[from] ArgError),
    #[error("--kubelet-arg: {0}")]
    Value(#[from] ConfigError),
    #[error("the kubelet's configuration {0}")]
    File(#[from] FileError),
    #[error("{place}: {problem}")]
    Field { place: String, problem: String },
}

impl KubeletArgsError {
    /// The same for a field of a file, where the user has written no flag.
    fn at(self, place: String) -> KubeletArgsError {
        let problem = match self {
            Self::Arg(ArgError::Refused { why, .. }) => format!("refused: {why}"),
            Self::Arg(ArgError::Invalid { problem, .. }) => problem,
            Self::Value(ConfigError::Value { value, expected, .. }) => format!("{value:?} is not {expected}"),
            Self::Value(error) => error.to_string(),
            error => return error,
        };
        Self::Field { place, problem }
    }
}

/// Those that are not empty. As in K3s, the path of `config` or `config-dir` may be the next argument.
fn arguments(settings: &Settings) -> Vec<String> {
    let mut all = Vec::<String>::new();
    for text in settings.strings("kubelet-arg").into_iter().filter(|text| !text.trim().is_empty()) {
        match all.last_mut() {
            Some(last) if matches!(last.trim_start_matches('-'), "config" | "config-dir") => {
                *last = format!("{last}={text}")
            }
            _ => all.push(text),
        }
    }
    all
}

/// The arguments of a kubelet.
#[derive(Debug, Clone, Default)]
pub(crate) struct KubeletArgs {
    /// Those that its `Config` takes.
    flags: Vec<String>,
    tls: TlsArgs,
    system_log_query: bool,
    streaming_idle_timeout: Option<Duration>,
    pub(crate) protect_kernel_defaults: Option<bool>,
}

impl KubeletArgs {
    /// Reads the files and then the flags; settings without effect are added to `warnings`. It blocks.
    ///
    /// # Errors
    /// The first that is refused or has a bad value.
    pub(crate) fn read(
        settings: &Settings,
        agent_dir: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<KubeletArgs, KubeletArgsError> {
        let (mut args, texts) = (KubeletArgs::default(), arguments(settings));
        let given: Vec<_> = texts.iter().map(|text| Arg::parse("kubelet-arg", text)).collect();
        let last = |name: &str| given.iter().rfind(|arg| arg.name == name);
        let path = |name| last(name).filter(|arg| !arg.value.is_empty()).map(|arg| Path::new(&arg.value));
        let files = ConfigFiles::read(&agent_dir.join(DROP_INS), path("config"), path("config-dir"))?;
        for file in files.skipped {
            warnings.push(format!("{} has no effect: a drop-in's name must end in .conf", file.display()));
        }
        for FileSetting { file, field, flag, .. } in files.settings {
            let (place, mut ignored) = (format!("{}: {field}", file.display()), Vec::new());
            if let Some(flag) = &flag {
                let name = Arg::parse("kubelet-arg", flag).name;
                // A flag replaces its field, but feature gates add up.
                if last(&name).is_none() || name == "feature-gates" {
                    args.take(flag, &mut ignored).map_err(|error| error.at(place.clone()))?;
                }
            }
            if flag.is_none() || !ignored.is_empty() {
                warnings.push(format!("{place} has no effect: Skiff does not support it"));
            }
        }
        // A bad flag must not hide the warnings about later ones.
        let mut outcome = Ok(());
        for text in texts {
            outcome = outcome.and(args.take(&text, warnings));
        }
        outcome.map(|()| args)
    }

    fn take(&mut self, text: &str, warnings: &mut Vec<String>) -> Result<(), KubeletArgsError> {
        if Config::new(String::new(), Vec::new()).set_flag(text)? == FlagEffect::Applied {
            self.flags.push(text.to_owned());
            return Ok(());
        }
        let arg = Arg::parse("kubelet-arg", text);
        match arg.name.as_str() {
            "config" | "config-dir" => {}
            "enable-system-log-query" => self.system_log_query = arg.bool()?,
            "protect-kernel-defaults" => self.protect_kernel_defaults = Some(arg.bool()?),
            "streaming-connection-idle-timeout" => {
                let timeout = arg.duration()?.min(MAX_IDLE_TIMEOUT);
                self.streaming_idle_timeout =
                    Some(if timeout.is_zero() { MAX_IDLE_TIMEOUT } else { timeout });
            }
            _ if self.tls.take(&arg)? => {}
            _ => KUBELET.ignore(&arg, warnings)?,
        }
        Ok(())
    }

    /// Overrides a configuration, and validates the result.
    pub(crate) fn apply(&self, config: &mut Config) -> Result<(), KubeletArgsError> {
        for flag in &self.flags {
            config.set_flag(flag)?;
        }
        Ok(config.validate()?)
    }

    /// Whether a flag of the kubelet's `Config`, or its field, is given.
    pub(crate) fn sets(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| Arg::parse("kubelet-arg", flag).name == name)
    }

    /// The settings of the kubelet's port.
    pub(crate) fn transport(&self) -> Transport {
        let mut transport = Transport::default();
        let flags = self.flags.iter().map(|flag| Arg::parse("kubelet-arg", flag));
        let flags = flags.map(|arg| (arg.name, arg.value)).collect();
        transport.zpages = Some(ZPages::new("kubelet", skiff_kubelet::VERSION, flags));
        transport.system_log_query = self.system_log_query;
        transport.tls_versions = self.tls.versions();
        transport.tls12_cipher_suites.clone_from(&self.tls.suites);
        if let Some(timeout) = self.streaming_idle_timeout {
            transport.streaming_idle_timeout = timeout;
        }
        transport
    }
}
