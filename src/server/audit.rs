//! The audit log of the API server, by the flags that K3s's users pass on to theirs:
//! `--kube-apiserver-arg=audit-log-path=...`.

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};

use skiff_apiserver::audit::Audit;
use skiff_control_plane::files;

use crate::component_args::{Arg, ArgError};
use skiff_telemetry::logging::{Rotated, Rotation};

/// The audit log's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AuditLog {
    /// The file; `-` for standard output.
    path: PathBuf,
    policy: PathBuf,
    rotation: Rotation,
}

/// The audit flags, while they are read.
#[derive(Default)]
pub(super) struct AuditArgs {
    path: String,
    policy: String,
    days: u32,
    backups: u32,
    megabytes: u32,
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
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The configured log; warns of the flags that have no effect without it.
    pub(super) fn log(self, warnings: &mut Vec<String>) -> Option<AuditLog> {
        if self.path.is_empty() != self.policy.is_empty() {
            warnings.push(
                "audit logging is disabled: it requires both audit-log-path and audit-policy-file".to_owned(),
            );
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
        (!self.path.is_empty() && !self.policy.is_empty()).then(|| AuditLog {
            path: self.path.into(),
            policy: self.policy.into(),
            rotation,
        })
    }
}

impl AuditLog {
    /// Opens the log.
    ///
    /// # Errors
    /// The policy is invalid, or the file cannot be written.
    pub(super) fn open(&self) -> Result<Audit, String> {
        let failed = |path: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let policy = std::fs::read(&self.policy).map_err(|e| failed(&self.policy, &e))?;
        let out: Box<dyn Write + Send> = match self.path.to_str() {
            Some("-") => Box::new(stdout()),
            _ => {
                files::make_dir(files::folder_of(&self.path))?;
                let file = Rotated::open(&self.path, self.rotation.clone());
                Box::new(file.map_err(|e| failed(&self.path, &e))?)
            }
        };
        Audit::new(&policy, out).map_err(|e| failed(&self.policy, &e))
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
    fn flags_of_the_api_server_are_read() {
        let (log, warnings) = read(&[
            "audit-log-path=/l",
            "audit-policy-file=/p",
            "audit-log-maxage=3",
            "anonymous-auth=false",
        ]);
        let rotation = Rotation::new(0, 3, 0);
        assert_eq!(log.unwrap(), Some(AuditLog { path: "/l".into(), policy: "/p".into(), rotation }));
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
