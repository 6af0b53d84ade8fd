//! `/logs/?query=`: the journal of systemd units, or a file below the node's log directory.
//!
//! Upstream: `pkg/kubelet/kubelet_server_journal.go`.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http::{StatusCode, Uri};
use skiff_kube::jiff::Timestamp;
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use crate::node_logs;
use crate::request::Query;
use crate::response::{HttpError, Result, TEXT, streamed};

const MAX_UNITS: usize = 4;
const MAX_NAME_BYTES: usize = 256;
const MAX_TAIL_LINES: u32 = 100_000;
const TIMEOUT: Duration = Duration::from_secs(30);
static RUNNING: Semaphore = Semaphore::const_new(8);

pub(crate) async fn get(root: &Path, uri: &Uri, query: &Query) -> Result {
    let (names, filters) = (query.all("query").collect::<Vec<_>>(), filters(query)?);
    let unfiltered = || match filters.is_empty() {
        true => Ok(()),
        false => Err(HttpError::bad_request("only the journal can be filtered, and this is a file")),
    };
    if let [path] = names[..]
        && path.contains('/')
    {
        unfiltered()?;
        return node_logs::get(root, &[path.trim_start_matches('/')], uri).await;
    }
    if names.len() > MAX_UNITS || !names.iter().all(|name| is_unit(name)) {
        return Err(HttpError::bad_request(format!("query must name one file or up to {MAX_UNITS} units")));
    }
    let busy = |_| HttpError::new(StatusCode::TOO_MANY_REQUESTS, "too many log queries");
    let permit = RUNNING.try_acquire().map_err(busy)?;
    if let [name] = names[..]
        && !is_in_journal(name).await
    {
        for file in [name.to_owned(), format!("{name}.log"), format!("{name}/{name}.log")] {
            if tokio::fs::metadata(root.join(&file)).await.is_ok_and(|found| found.is_file()) {
                unfiltered()?;
                return node_logs::get(root, &[file.as_str()], uri).await;
            }
        }
    }
    let mut command = journalctl();
    command
        .args(["--utc", "--output=short-precise"])
        .args(&filters)
        .args(names.iter().map(|name| format!("--unit={name}")));
    let mut child = command
        .spawn()
        .map_err(|error| HttpError::not_found(format!("log not found: journalctl: {error}")))?;
    let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(HttpError::internal("journalctl has no output"));
    };
    let deadline = Instant::now() + TIMEOUT;
    let chunks =
        stream::try_unfold((stdout.chain(stderr), (child, permit)), move |(mut output, held)| async move {
            let mut chunk = Vec::with_capacity(node_logs::CHUNK);
            let read = timeout_at(deadline, output.read_buf(&mut chunk)).await??;
            io::Result::Ok((read > 0).then(|| (Bytes::from(chunk), (output, held))))
        });
    Ok(streamed(TEXT, chunks))
}

fn journalctl() -> Command {
    let mut command = Command::new("journalctl");
    command.arg("--no-pager").env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

async fn is_in_journal(unit: &str) -> bool {
    let mut command = journalctl();
    command.args(["--quiet", "--lines=1"]).arg(format!("--unit={unit}"));
    matches!(timeout(TIMEOUT, command.output()).await, Ok(Ok(output)) if !output.stdout.is_empty())
}

fn is_unit(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && !name.contains("..")
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c))
}

/// The arguments of journalctl that select entries.
fn filters(query: &Query) -> Result<Vec<String>> {
    let mut arguments = Vec::new();
    let mut add = |name: &'static str, expected: &str, argument: fn(&str) -> Option<String>| -> Result<()> {
        if let Some(value) = query.get(name).filter(|value| !value.is_empty()) {
            arguments.push(
                argument(value)
                    .ok_or_else(|| HttpError::bad_request(format!("{name} must be {expected}")))?,
            );
        }
        Ok(())
    };
    add("sinceTime", "an RFC 3339 time", |text| Some(format!("--since=@{}", seconds(text)?)))?;
    add("untilTime", "an RFC 3339 time", |text| Some(format!("--until=@{}", seconds(text)?)))?;
    add("tailLines", "from 0 to 100000", |text| {
        text.parse::<u32>()
            .ok()
            .filter(|lines| *lines <= MAX_TAIL_LINES)
            .map(|lines| format!("--lines={lines}"))
    })?;
    add("boot", "0 or less", |text| {
        text.parse::<i32>().ok().filter(|boot| *boot <= 0).map(|boot| format!("--boot={boot}"))
    })?;
    add("pattern", "free of NUL", |text| (!text.contains('\0')).then(|| format!("--grep={text}")))?;
    Ok(arguments)
}

fn seconds(text: &str) -> Option<i64> {
    text.parse::<Timestamp>().ok().map(|time| time.as_second().max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> (Uri, Query) {
        let uri: Uri = format!("/logs/?{query}").parse().unwrap();
        (uri.clone(), Query::parse(&uri).unwrap())
    }

    #[test]
    fn each_filter_is_one_argument() {
        let (_, query) = parse("sinceTime=1970-01-01T00:01:00Z&tailLines=3&boot=-1&pattern=a+--b");
        assert_eq!(filters(&query).unwrap(), ["--since=@60", "--lines=3", "--boot=-1", "--grep=a --b"]);
    }

    #[tokio::test]
    async fn a_query_stays_within_the_log_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("log");
        std::fs::create_dir(&root).unwrap();
        for file in ["log/a.log", "outside"] {
            std::fs::write(dir.path().join(file), "text").unwrap();
        }
        for (text, expected) in [
            ("/a.log", 200_u16),
            ("/../outside", 403),
            ("/a.log&tailLines=1", 400),
            ("*", 400),
            ("", 400),
            ("a&boot=1", 400),
        ] {
            let (uri, query) = parse(&format!("query={text}"));
            let response = get(&root, &uri, &query).await.unwrap_or_else(HttpError::into_response);
            assert_eq!(response.status().as_u16(), expected, "{text}");
        }
    }
}
