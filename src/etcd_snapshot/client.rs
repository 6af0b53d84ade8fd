//! Asking a running server, and telling how far it is.

use serde::de::DeserializeOwned;
use skiff_control_plane::join::JoinError;
use skiff_control_plane::snapshots::{Done, Operation, Request, S3};
use skiff_control_plane::supervisor::Line;
use skiff_token::wire::SNAPSHOT;

use super::Asked;
use super::progress::Bar;
use crate::cli::Origin;
use crate::remote;
use crate::server::snapshots::{absolute, compression, is_s3_turned_off, s3};

/// Why there is no answer.
pub(super) enum Failed {
    /// No server answers.
    Unreachable(String),
    /// One refused, or it did not work.
    Told(String),
}

impl From<Failed> for String {
    fn from(failed: Failed) -> String {
        match failed {
            Failed::Unreachable(problem) => format!(
                "{problem}; this needs a running server: start it, or name another one with --etcd-server"
            ),
            Failed::Told(problem) => problem,
        }
    }
}

impl Asked {
    /// Asks the server; what is not given is as it is set there.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        operation: Operation,
        name: Vec<String>,
        retention: Option<i64>,
    ) -> Result<T, Failed> {
        let request = self.request(operation, name, retention).map_err(Failed::Told)?;
        let body = serde_json::to_vec(&request).map_err(|e| Failed::Told(e.to_string()))?;
        let client = remote::client(&self.settings, "etcd-server", "etcd-token").await.map_err(failed)?;
        let bar = Bar::new();
        let mut last = None;
        let mut told = |line: &[u8]| match serde_json::from_slice(line) {
            Ok(Line::Progress(step, done, total)) => bar.step(&step, done, total),
            Ok(line) => last = Some(line),
            // An empty one says that the server lives; one of a newer server nothing to us.
            Err(_) => {}
        };
        let refused =
            client.lines(SNAPSHOT, body, &mut told).await.map_err(|e| failed(JoinError::from(e).into()))?;
        drop(bar);
        match (refused, last) {
            (Some(reply), _) => Err(Failed::Told(reply.message())),
            (None, Some(Line::Done(value))) => {
                serde_json::from_value(value).map_err(|e| Failed::Told(format!("the answer is not understood: {e}")))
            }
            (None, Some(Line::Failed(problem))) => Err(Failed::Told(problem)),
            (None, _) => Err(Failed::Told(
                "the server ended before it was done; its log tells more, and skiff etcd-snapshot ls what there is"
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
        if bucket.is_none() && !is_s3_turned_off(&self.settings) {
            // The server would use its own bucket, and its own value of these.
            let is_off =
                |flag: &&str| !self.settings.bool(flag) && self.settings.origin(flag) > Some(Origin::File);
            for flag in ["etcd-s3-insecure", "etcd-s3-skip-ssl-verify"].into_iter().filter(is_off) {
                eprintln!("skiff etcd-snapshot: --{flag}=false has no effect without --s3 and --s3-bucket");
            }
        }
        if let Some(bucket) = bucket.as_mut().filter(|_| operation == Operation::Prune) {
            // In a request 0 says that none was given, so "all" is the largest number.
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

fn failed(failed: remote::Failed) -> Failed {
    match failed {
        remote::Failed::Call(JoinError::Later(problem)) => Failed::Unreachable(problem),
        other => Failed::Told(other.to_string()),
    }
}

/// What was done, a line each; what did not go is an error beside it.
pub(super) fn told(done: Done) -> Result<String, String> {
    let mut page = String::new();
    match done.locations.is_empty() {
        true => done.created.iter().for_each(|name| page.push_str(&format!("{name} saved\n"))),
        false => done.locations.iter().for_each(|place| page.push_str(&format!("saved {place}\n"))),
    }
    done.deleted.iter().for_each(|name| page.push_str(&format!("{name} deleted\n")));
    match done.problems.is_empty() {
        true => Ok(page),
        false => {
            print!("{page}");
            Err(done.problems.join("\n"))
        }
    }
}
