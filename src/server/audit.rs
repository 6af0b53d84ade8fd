//! The audit log of the API server, by the flags that K3s's users pass on to theirs:
//! `--kube-apiserver-arg=audit-log-path=...`.

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};

use skiff_apiserver::audit::Audit;
use skiff_control_plane::files;

use crate::logging::{Rotated, Rotation};

/// Where to write what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AuditLog {
    /// The file; `-` for standard output.
    path: PathBuf,
    policy: PathBuf,
    rotation: Rotation,
}

impl AuditLog {
    /// Reads the API server's own flags; tells of those that have no effect.
    ///
    /// # Errors
    /// A sentence, naming the flag.
    pub(super) fn read(arguments: &[String], warnings: &mut Vec<String>) -> Result<Option<AuditLog>, String> {
        let (mut path, mut policy) = ("", "");
        let (mut days, mut backups, mut megabytes) = (0, 0, 0);
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
            let number = || {
                let problem = |_| format!("--kube-apiserver-arg={argument}: {value:?} is no number");
                value.parse::<u32>().map_err(problem)
            };
            match name.trim_start_matches('-') {
                "audit-log-path" => path = value,
                "audit-policy-file" => policy = value,
                "audit-log-maxage" => days = number()?,
                "audit-log-maxbackup" => backups = number()?,
                "audit-log-maxsize" => megabytes = number()?,
                "anonymous-auth" if value == "false" => {}
                _ => warnings.push(format!(
                    "--kube-apiserver-arg={argument} has no effect: of the API server's own flags those for the audit \
                     log are known"
                )),
            }
        }
        match (path, policy) {
            ("", "") => Ok(None),
            ("", _) | (_, "") => {
                warnings.push(
                    "no audit log is written: it needs audit-log-path and audit-policy-file".to_owned(),
                );
                Ok(None)
            }
            (path, policy) => {
                let rotation = Rotation::new(megabytes, days, backups);
                Ok(Some(AuditLog { path: path.into(), policy: policy.into(), rotation }))
            }
        }
    }

    /// Opens it.
    ///
    /// # Errors
    /// A sentence: the policy is none, or the file cannot be written.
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

    fn read(arguments: &[&str]) -> (Result<Option<AuditLog>, String>, Vec<String>) {
        let mut warnings = Vec::new();
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        (AuditLog::read(&arguments, &mut warnings), warnings)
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
        let (log, warnings) = read(&["audit-log-path=/l", "profiling=false"]);
        assert_eq!(log.unwrap(), None);
        assert!(
            warnings[0].contains("profiling=false") && warnings[1].contains("audit-policy-file"),
            "{warnings:?}"
        );
        assert!(read(&["audit-log-maxage=x"]).0.unwrap_err().contains("audit-log-maxage=x"));
    }
}
