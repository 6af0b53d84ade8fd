//! `PodLogOptions`, `PodExecOptions` and the like: parsed from a client's query, encoded into the kubelet's.

use std::ops::Not;

use chrono::{DateTime, SecondsFormat, Utc};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use skiff_streaming::remotecommand::Streams;

use crate::error::{Cause, Error, Result};
use crate::http::path::Parameters;
use crate::resource::Connector;

/// Characters to escape in a path.
const PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'`');

/// A query with its question mark; empty without parameters.
fn query<'a>(pairs: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let pair =
        |(name, value): (&str, String)| format!("{name}={}", utf8_percent_encode(&value, NON_ALPHANUMERIC));
    let pairs: Vec<String> = pairs.into_iter().map(pair).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

/// `PodLogOptions`.
pub(super) struct LogOptions {
    pub(super) container: String,
    pub(super) skips_verification: bool,
    /// The rest, as the kubelet takes it.
    pub(super) query: String,
}

impl LogOptions {
    /// # Errors
    /// 400: a number or a time is malformed. 422: it is out of range.
    pub(super) fn read(pod: &str, parameters: &Parameters) -> Result<LogOptions> {
        let switches = ["follow", "previous", "timestamps"].into_iter().filter(|name| parameters.is_on(name));
        let mut pairs: Vec<(&str, String)> = switches.map(|name| (name, "true".to_owned())).collect();
        let mut causes = Vec::new();
        for (name, least, why) in [
            ("tailLines", 0, "must be greater than or equal to 0"),
            ("limitBytes", 1, "must be greater than 0"),
            ("sinceSeconds", 1, "must be greater than 0"),
        ] {
            if parameters.get(name).is_empty() {
                continue;
            }
            let number = parameters.number(name)?;
            causes.extend((number < least).then(|| Cause::invalid(name, &number.into(), why)));
            pairs.push((name, number.to_string()));
        }
        let since = parameters.get("sinceTime");
        if !since.is_empty() {
            let time = DateTime::parse_from_rfc3339(since);
            let time = time.map_err(|error| Error::bad_request(format!("sinceTime: {since:?}: {error}")))?;
            pairs.push(("sinceTime", time.with_timezone(&Utc).to_rfc3339_opts(SecondsFormat::Secs, true)));
            if !parameters.get("sinceSeconds").is_empty() {
                causes.push(Cause::forbidden(
                    "[]",
                    "at most one of `sinceTime` or `sinceSeconds` may be specified",
                ));
            }
        }
        if !parameters.get("stream").is_empty() {
            causes.push(Cause::forbidden("stream", "may not be specified"));
        }
        if !causes.is_empty() {
            return Err(Error::invalid_kind("", "PodLogOptions", pod, &causes));
        }
        Ok(LogOptions {
            container: parameters.get("container").to_owned(),
            skips_verification: parameters.is_on("insecureSkipTLSVerifyBackend"),
            query: query(pairs),
        })
    }
}

/// `PodExecOptions`, and without a command `PodAttachOptions`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RemoteCommandOptions {
    #[serde(skip_serializing_if = "<&bool>::not")]
    stdin: bool,
    #[serde(skip_serializing_if = "<&bool>::not")]
    stdout: bool,
    #[serde(skip_serializing_if = "<&bool>::not")]
    stderr: bool,
    #[serde(skip_serializing_if = "<&bool>::not")]
    tty: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) container: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Vec<String>>,
}

impl RemoteCommandOptions {
    pub(super) fn read(connector: Connector, parameters: &Parameters) -> RemoteCommandOptions {
        let command = || parameters.all("command").map(str::to_owned).collect();
        RemoteCommandOptions {
            stdin: parameters.is_on("stdin"),
            stdout: parameters.is_on("stdout"),
            stderr: parameters.is_on("stderr"),
            tty: parameters.is_on("tty"),
            container: parameters.get("container").to_owned(),
            command: (connector == Connector::Exec).then(command),
        }
    }

    pub(super) fn streams(&self) -> Streams {
        Streams { stdin: self.stdin, stdout: self.stdout, stderr: self.stderr, tty: self.tty }
    }

    pub(super) fn query(&self) -> String {
        let command = self.command.iter().flatten().map(|word| ("command", word.clone()));
        let switches =
            [("error", self.stderr), ("input", self.stdin), ("output", self.stdout), ("tty", self.tty)];
        query(
            command.chain(switches.into_iter().filter(|(_, on)| *on).map(|(name, _)| (name, "1".to_owned()))),
        )
    }
}

/// `PodPortForwardOptions`. Only clients of plain WebSockets name their ports here.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PortForwardOptions {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<u16>,
}

impl PortForwardOptions {
    /// # Errors
    /// 400: a port is malformed.
    pub(super) fn read(parameters: &Parameters) -> Result<PortForwardOptions> {
        let port = |text: &str| {
            text.parse().map_err(|_| Error::bad_request(format!("ports: {text:?} is not a port")))
        };
        let ports = parameters.all("ports").flat_map(|list| list.split(',')).map(port);
        Ok(PortForwardOptions { ports: ports.collect::<Result<_>>()? })
    }

    pub(super) fn query(&self) -> String {
        let ports: Vec<String> = self.ports.iter().map(u16::to_string).collect();
        query((!ports.is_empty()).then(|| ("port", ports.join(","))))
    }
}

/// `PodProxyOptions`, `ServiceProxyOptions`, `NodeProxyOptions`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ProxyOptions {
    #[serde(skip_serializing_if = "String::is_empty")]
    path: String,
}

impl ProxyOptions {
    pub(super) fn read(raw_path: &str) -> ProxyOptions {
        ProxyOptions { path: percent_decode_str(raw_path).decode_utf8_lossy().into_owned() }
    }

    /// The path to request: with the client's own escapes, unless admission has changed it.
    pub(super) fn path(&self, raw_path: &str) -> String {
        match self.path == ProxyOptions::read(raw_path).path {
            true => raw_path.to_owned(),
            false => format!("/{}", utf8_percent_encode(self.path.trim_start_matches('/'), PATH)),
        }
    }
}
