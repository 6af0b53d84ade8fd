//! Sends a request to a running server, and shows its progress.

use serde::de::DeserializeOwned;
use skiff_control_plane::join::JoinError;
use skiff_control_plane::snapshots::{Done, Operation, Request, S3};
use skiff_control_plane::supervisor::Line;
use skiff_token::wire::SNAPSHOT;

use super::Invocation;
use super::progress::Bar;
use crate::cli::Origin;
use crate::remote;
use crate::server::snapshots::{absolute, compression, ignored_config_secret, is_s3_turned_off, s3};

/// Why a request failed.
pub(super) enum CallError {
    /// No server is reachable.
    Unreachable(String),
    /// The server refused the request, or the operation failed.
    Other(String),
}

impl From<CallError> for String {
    fn from(failed: CallError) -> String {
        match failed {
            CallError::Unreachable(error) => format!(
                "{error}; this needs a running server: start it, or specify another one with --etcd-server"
            ),
            CallError::Other(error) => error,
        }
    }
}

impl Invocation {
    /// Sends a request. Settings that are not given keep the server's values.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        operation: Operation,
        name: Vec<String>,
        retention: Option<i64>,
    ) -> Result<T, CallError> {
        let request = self.request(operation, name, retention).map_err(CallError::Other)?;
        let body = serde_json::to_vec(&request).map_err(|e| CallError::Other(e.to_string()))?;
        let client = remote::client(&self.settings, "etcd-server", "etcd-token").await.map_err(failed)?;
        let bar = Bar::new();
        let mut last = None;
        let mut on_line = |line: &[u8]| match serde_json::from_slice(line) {
            Ok(Line::Progress(step, done, total)) => bar.step(&step, done, total),
            Ok(line) => last = Some(line),
            // Empty lines are keepalives; unknown lines come from a newer server.
            Err(_) => {}
        };
        let refused = client
            .lines(SNAPSHOT, body, &mut on_line)
            .await
            .map_err(|e| failed(JoinError::from(e).into()))?;
        drop(bar);
        match (refused, last) {
            (Some(reply), _) => Err(CallError::Other(reply.message())),
            (None, Some(Line::Done(value))) => serde_json::from_value(value)
                .map_err(|e| CallError::Other(format!("invalid response from the server: {e}"))),
            (None, Some(Line::Failed(error))) => Err(CallError::Other(error)),
            (None, _) => Err(CallError::Other(
                "the server closed the connection before finishing; check its log and skiff etcd-snapshot ls"
                    .to_owned(),
            )),
        }
    }

    fn request(
        &self,
        operation: Operation,
        name: Vec<String>,
        retention: Option<i64>,
    ) -> Result<Request, String> {
        let dir = self.settings.text("etcd-snapshot-dir");
        let mut bucket = s3(&self.settings)?;
        if let Some(warning) = ignored_config_secret(&self.settings) {
            eprintln!("skiff etcd-snapshot: {warning}");
        }
        if bucket.is_none() && !is_s3_turned_off(&self.settings) {
            // The server would use its own bucket, and its own value of these.
            let is_off =
                |flag: &&str| !self.settings.bool(flag) && self.settings.origin(flag) > Some(Origin::File);
            for flag in ["etcd-s3-insecure", "etcd-s3-skip-ssl-verify"].into_iter().filter(is_off) {
                eprintln!("skiff etcd-snapshot: --{flag}=false has no effect without --s3 and --s3-bucket");
            }
        }
        if let Some(bucket) = bucket.as_mut().filter(|_| operation == Operation::Prune) {
            // In a request 0 means unset, so "keep all" is sent as the largest number.
            bucket.retention = match (self.settings.given("etcd-s3-retention"), bucket.retention) {
                (false, _) => 0,
                (true, 0) => usize::MAX,
                (true, keep) => keep,
            };
        }
        Ok(Request {
            operation,
            name,
            dir: (!dir.is_empty()).then(|| absolute(dir, "etcd-snapshot-dir")).transpose()?,
            compress: None,
            compression: compression(&self.settings)?,
            retention,
            s3: bucket.or_else(|| is_s3_turned_off(&self.settings).then(S3::disabled)),
        })
    }
}

fn failed(failed: remote::Failed) -> CallError {
    match failed {
        remote::Failed::Call(JoinError::Later(error)) => CallError::Unreachable(error),
        other => CallError::Other(other.to_string()),
    }
}

/// One line for each saved or deleted snapshot. After a partial failure, prints those and returns the errors.
pub(super) fn summarize(done: Done) -> Result<String, String> {
    let mut text = String::new();
    match done.locations.is_empty() {
        true => done.created.iter().for_each(|name| text.push_str(&format!("{name} saved\n"))),
        false => done.locations.iter().for_each(|location| text.push_str(&format!("saved {location}\n"))),
    }
    done.deleted.iter().for_each(|name| text.push_str(&format!("{name} deleted\n")));
    match done.problems.is_empty() {
        true => Ok(text),
        false => {
            print!("{text}");
            Err(done.problems.join("\n"))
        }
    }
}
