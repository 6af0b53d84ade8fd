//! The audit log and webhook of the API server, by the flags that K3s's users pass on to theirs:
//! `--kube-apiserver-arg=audit-log-path=...`.

use std::io::{Write, stdout};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_apiserver::audit::{Audit, AuditWebhook, WebhookMode, WebhookOptions};
use skiff_control_plane::files;

use crate::cli::value;
use crate::component_args::{Arg, ArgError};
use skiff_telemetry::logging::{Rotated, Rotation};

/// The audit log's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AuditLog {
    /// The file; `-` for standard output, empty for none.
    path: PathBuf,
    policy: PathBuf,
    rotation: Rotation,
    /// With its kubeconfig.
    webhook: Option<(PathBuf, WebhookOptions)>,
}

/// The audit flags, while they are read.
#[derive(Default)]
pub(super) struct AuditArgs {
    path: String,
    policy: String,
    days: u32,
    backups: u32,
    megabytes: u32,
    webhook_config: String,
    webhook: WebhookOptions,
    /// The names of those that set `webhook`, each with the error of its value.
    webhook_flags: Vec<(String, Option<ArgError>)>,
}

impl AuditArgs {
    /// Consumes an audit flag; returns whether it was one.
    ///
    /// # Errors
    /// A number is invalid.
    pub(super) fn take(&mut self, arg: &Arg) -> Result<bool, ArgError> {
        match arg.name.as_str() {
            "audit-log-path" => self.path.clone_from(&arg.value),
            "audit-policy-file" => self.policy.clone_from(&arg.value),
            "audit-log-maxage" => self.days = arg.number()?,
            "audit-log-maxbackup" => self.backups = arg.number()?,
            "audit-log-maxsize" => self.megabytes = arg.number()?,
            "audit-webhook-config-file" => self.webhook_config.clone_from(&arg.value),
            _ => match self.take_webhook_option(arg) {
                Ok(false) => return Ok(false),
                taken => self.webhook_flags.push((arg.name.clone(), taken.err())),
            },
        }
        Ok(true)
    }

    fn take_webhook_option(&mut self, arg: &Arg) -> Result<bool, ArgError> {
        let options = &mut self.webhook;
        let duration = || value::duration(&arg.value).map_err(|why| arg.invalid(why));
        let not_positive = || arg.invalid("expected a number greater than zero");
        let count = || arg.value.parse().map(NonZeroUsize::get).map_err(|_| not_positive());
        match (arg.name.strip_prefix("audit-webhook-").unwrap_or_default(), arg.value.as_str()) {
            ("mode", "batch") => options.mode = WebhookMode::Batch,
            ("mode", "blocking") => options.mode = WebhookMode::Blocking,
            ("mode", "blocking-strict") => options.mode = WebhookMode::BlockingStrict,
            ("mode", _) => return Err(arg.invalid("expected batch, blocking or blocking-strict")),
            ("version", "audit.k8s.io/v1") => {}
            ("initial-backoff" | "batch-initial-backoff", _) => options.initial_backoff = duration()?,
            ("batch-buffer-size", _) => options.buffer_size = count()?,
            ("batch-max-size", _) => options.max_size = count()?,
            ("batch-max-wait", _) => options.max_wait = duration()?,
            ("batch-throttle-enable", _) => options.throttle = arg.bool()?,
            ("batch-throttle-burst", text) => {
                options.throttle_burst = text.parse().map(NonZeroU32::get).map_err(|_| not_positive())?
            }
            ("batch-throttle-qps", _) => {
                let interval = Duration::try_from_secs_f64(arg.number::<f64>()?.recip());
                options.throttle_interval = interval.map_err(|_| not_positive())?;
            }
            ("truncate-enabled", _) => options.truncate = arg.bool()?,
            ("truncate-max-event-size", _) => options.max_event_bytes = count()?,
            ("truncate-max-batch-size", _) => options.max_batch_bytes = count()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// As upstream, only the webhook's flags that are in effect must be valid.
    pub(super) fn validate(&self) -> Result<(), ArgError> {
        let applies = |name: &str| {
            !self.webhook_config.is_empty()
                && (self.webhook.mode == WebhookMode::Batch || !name.starts_with("audit-webhook-batch-"))
                && (self.webhook.throttle || !name.starts_with("audit-webhook-batch-throttle-"))
        };
        let mut flags = self.webhook_flags.iter().filter(|(name, _)| applies(name));
        flags.find_map(|(_, error)| error.clone()).map_or(Ok(()), Err)
    }

    /// The configured log; warns of the flags that have no effect without it.
    pub(super) fn log(self, warnings: &mut Vec<String>) -> Option<AuditLog> {
        let webhook =
            (!self.webhook_config.is_empty()).then(|| (PathBuf::from(&self.webhook_config), self.webhook));
        let has_backend = !self.path.is_empty() || webhook.is_some();
        if has_backend == self.policy.is_empty() {
            let backend = if webhook.is_some() { "audit-webhook-config-file" } else { "audit-log-path" };
            warnings
                .push(format!("audit logging is disabled: it requires both {backend} and audit-policy-file"));
        }
        for (name, _) in self.webhook_flags.iter().filter(|_| webhook.is_none()) {
            warnings
                .push(format!("--kube-apiserver-arg {name} has no effect without audit-webhook-config-file"));
        }
        for (name, value) in [("maxage", self.days), ("maxbackup", self.backups), ("maxsize", self.megabytes)]
        {
            if value != 0 && self.path.is_empty() {
                warnings.push(format!(
                    "--kube-apiserver-arg audit-log-{name} has no effect without audit-log-path"
                ));
            }
        }
        let rotation = Rotation::new(self.megabytes, self.days, self.backups);
        (has_backend && !self.policy.is_empty()).then(|| AuditLog {
            path: self.path.into(),
            policy: self.policy.into(),
            rotation,
            webhook,
        })
    }
}

impl AuditLog {
    /// Reads the webhook's kubeconfig.
    pub(super) fn webhook(&self) -> Result<Option<AuditWebhook>, String> {
        let webhook = self.webhook.as_ref().map(|(path, options)| AuditWebhook::load(path, options.clone()));
        webhook
            .transpose()
            .map_err(|error| format!("--kube-apiserver-arg audit-webhook-config-file: {error}"))
    }

    /// Opens the log.
    ///
    /// # Errors
    /// The policy is invalid, or the file cannot be written.
    pub(super) fn open(&self) -> Result<Audit, String> {
        let failed = |path: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let policy = std::fs::read(&self.policy).map_err(|e| failed(&self.policy, &e))?;
        let out: Box<dyn Write + Send> = match self.path.to_str() {
            Some("") => Box::new(std::io::sink()),
            Some("-") => Box::new(stdout()),
            _ => {
                files::make_dir(files::folder_of(&self.path))?;
                let file = Rotated::open(&self.path, self.rotation.clone());
                Box::new(file.map_err(|e| failed(&self.path, &e))?)
            }
        };
        let audit = Audit::new(&policy, out).map_err(|e| failed(&self.policy, &e))?;
        Ok(match self.webhook()? {
            Some(webhook) => audit.with_webhook(webhook),
            None => audit,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::server::SERVER;
    use crate::cli::{Request, Settings};
    use crate::server::apiserver_args::ApiServerArgs;

    fn read(arguments: &[&str]) -> (Result<Option<AuditLog>, String>, Vec<String>) {
        let mut warnings = Vec::new();
        let line = arguments.iter().map(|argument| format!("--kube-apiserver-arg={argument}"));
        let Ok(Request::Run(settings)) = Settings::parse_layers(&SERVER, line, []) else {
            panic!("{arguments:?}")
        };
        let args = ApiServerArgs::read(&settings, &mut warnings);
        (args.map(|args| args.audit).map_err(|error| error.to_string()), warnings)
    }

    #[test]
    fn a_webhook_needs_no_log_file() {
        let (log, warnings) = read(&[
            "audit-webhook-config-file=/k",
            "audit-policy-file=/p",
            "audit-webhook-batch-throttle-qps=0.5",
        ]);
        assert_eq!(log.unwrap().unwrap().webhook.unwrap().1.throttle_interval, Duration::from_secs(2));
        assert!(warnings.is_empty(), "{warnings:?}");
        assert!(read(&["audit-webhook-mode=batch"]).1[0].contains("without audit-webhook-config-file"));
        for wrong in ["mode=async", "batch-max-size=0", "batch-throttle-qps=0"] {
            let (flag, file) = (format!("audit-webhook-{wrong}"), "audit-webhook-config-file=/k");
            assert!(read(&[&flag]).0.is_ok() && read(&[&flag, file]).0.is_err(), "{wrong}");
            let blocking = read(&[&flag, file, "audit-webhook-mode=blocking"]).0;
            assert_eq!(blocking.is_ok(), wrong.starts_with("batch-"), "{wrong}");
        }
    }

    #[test]
    fn flags_of_the_api_server_are_read() {
        let (log, warnings) = read(&[
            "audit-log-path=/l",
            "audit-policy-file=/p",
            "audit-log-maxage=3",
            "anonymous-auth=false",
        ]);
        let rotation = Rotation::new(0, 3, 0);
        assert_eq!(
            log.unwrap(),
            Some(AuditLog { path: "/l".into(), policy: "/p".into(), rotation, webhook: None })
        );
        assert!(warnings.is_empty(), "{warnings:?}");
        let (log, warnings) = read(&["audit-log-path=/l", "event-ttl=2h"]);
        assert_eq!(log.unwrap(), None);
        assert!(
            warnings[0].contains("event-ttl") && warnings[1].contains("audit-policy-file"),
            "{warnings:?}"
        );
        assert_eq!(
            read(&["audit-log-maxsize=100"]).1,
            ["--kube-apiserver-arg audit-log-maxsize has no effect without audit-log-path"]
        );
        assert!(
            read(&["audit-log-maxage=x"]).0.unwrap_err().contains("audit-log-maxage: \"x\" is not a number")
        );
    }
}
