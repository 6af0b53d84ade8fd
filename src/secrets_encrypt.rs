//! `skiff secrets-encrypt`: manages encryption of Secrets at rest in a running cluster. K3s:
//! `pkg/cli/secretsencrypt`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use skiff_console::table::{Column, row};
use skiff_control_plane::join::Client;
use skiff_control_plane::supervisor::{EncryptionChange, EncryptionStatus};
use skiff_control_plane::token::encryption::{Stage, Step};
use skiff_token::wire;

use crate::cli::upkeep::SECRETS_ENCRYPT;
use crate::cli::{Settings, help};
use crate::remote;

/// How long all servers have to apply a change; they sync every few seconds.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between requests.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    remote::main(&SECRETS_ENCRYPT, help::secrets_encrypt, arguments, run)
}

async fn run(settings: &Settings, words: &[String]) -> Result<String, String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let client = remote::client(settings, "server", "token").await.map_err(|problem| problem.to_string())?;
    let cluster = Cluster { client, force: settings.bool("force"), skip: settings.bool("skip") };
    match words.as_slice() {
        ["status"] => return shown(&cluster.status().await?, settings.text("output") == "json"),
        ["enable"] => {
            // Twice where there is no key yet: all servers have to know it first.
            while !cluster.step(Step::Enable).await?.enable {}
            cluster.reencrypt().await?;
        }
        ["disable"] => {
            cluster.step(Step::Disable).await?;
            cluster.reencrypt().await?;
        }
        ["rotate-keys"] => cluster.rotate_keys().await?,
        ["prepare"] => drop(cluster.step(Step::Prepare).await?),
        ["rotate"] => drop(cluster.step(Step::Rotate).await?),
        ["reencrypt"] => cluster.reencrypt().await?,
        _ => {
            return Err(format!(
                "unknown subcommand {:?}; expected status, enable, disable, rotate-keys, prepare, rotate or \
                 reencrypt; see skiff secrets-encrypt --help",
                words.join(" ")
            ));
        }
    }
    shown(&cluster.status().await?, false)
}

/// The server that handles the requests.
struct Cluster {
    client: Client,
    force: bool,
    skip: bool,
}

impl Cluster {
    async fn status(&self) -> Result<EncryptionStatus, String> {
        let (status, text) = self.ask(Method::GET, "/encrypt/status", None).await?;
        if status.is_success() { read(&text) } else { Err(text) }
    }

    /// Runs a step, once all servers have applied the previous one.
    async fn step(&self, stage: Step) -> Result<EncryptionStatus, String> {
        let change = EncryptionChange { stage, force: self.force, skip: self.skip };
        let body = serde_json::to_vec(&change).map_err(|e| e.to_string())?;
        let started = Instant::now();
        loop {
            let (status, text) = self.ask(Method::PUT, "/encrypt/config", Some(body.clone())).await?;
            match status {
                status if status.is_success() => return read(&text),
                StatusCode::SERVICE_UNAVAILABLE if started.elapsed() < SYNC_TIMEOUT => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                _ => return Err(text),
            }
        }
    }

    /// Re-encrypts all Secrets, and waits for completion.
    async fn reencrypt(&self) -> Result<(), String> {
        let mut now = self.step(Step::Reencrypt).await?;
        while now.stage == Stage::ReencryptActive {
            tokio::time::sleep(POLL_INTERVAL).await;
            now = self.status().await?;
        }
        match now.stage {
            Stage::ReencryptFinished => Ok(()),
            _ => Err("failed to re-encrypt some Secrets; no data was lost. See the server log for the cause, and retry \
                 with skiff secrets-encrypt reencrypt"
                .to_owned()),
        }
    }

    /// Runs all stages of a key rotation, resuming an interrupted one.
    async fn rotate_keys(&self) -> Result<(), String> {
        let stage = self.status().await?.stage;
        if matches!(stage, Stage::Start | Stage::ReencryptFinished) {
            self.step(Step::Prepare).await?;
        }
        if !matches!(stage, Stage::Rotate | Stage::ReencryptActive) {
            self.step(Step::Rotate).await?;
        }
        self.reencrypt().await
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<(StatusCode, String), String> {
        let path = format!("{}{path}", wire::PREFIX);
        let reply = self.client.call(method, &path, body).await.map_err(|e| e.to_string())?;
        let text = match reply.status.is_success() {
            true => String::from_utf8_lossy(&reply.body).into_owned(),
            false => reply.message(),
        };
        Ok((reply.status, text))
    }
}

fn read(text: &str) -> Result<EncryptionStatus, String> {
    serde_json::from_str(text).map_err(|e| format!("invalid response from the server: {e}"))
}

/// As K3s shows it.
fn shown(status: &EncryptionStatus, json: bool) -> Result<String, String> {
    if json {
        return serde_json::to_string_pretty(status).map(|text| text + "\n").map_err(|e| e.to_string());
    }
    let stage = serde_json::to_value(status.stage).map_err(|e| e.to_string())?;
    let mut page = format!(
        "Encryption Status: {}\nCurrent Rotation Stage: {}\nServer Encryption Hashes: {}\n",
        if status.enable { "Enabled" } else { "Disabled" },
        stage.as_str().unwrap_or_default(),
        if status.hash_match { "All hashes match" } else { &status.hash_error },
    );
    let active = Some(&status.active_key).filter(|name| !name.is_empty());
    let keys = active.map(|name| ("*", name)).into_iter();
    let keys: Vec<_> = keys.chain(status.inactive_keys.iter().map(|name| ("", name))).collect();
    if !keys.is_empty() {
        page.push_str("\nActive  Key Type  Name\n------  --------  ----\n");
    }
    for (active, name) in keys {
        page.push_str(&row(&[Column::left(7), Column::left(9)], &[&format!(" {active}"), &"AES-GCM", name]));
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_listed_as_k3s_does() {
        let mut status = EncryptionStatus {
            enable: true,
            stage: Stage::ReencryptFinished,
            active_key: "key2".into(),
            inactive_keys: vec!["key1".into()],
            hash_match: true,
            hash_error: String::new(),
        };
        let page = "Encryption Status: Enabled\nCurrent Rotation Stage: reencrypt_finished\n\
                    Server Encryption Hashes: All hashes match\n\n\
                    Active  Key Type  Name\n------  --------  ----\n *      AES-GCM   key2\n        AES-GCM   key1\n";
        assert_eq!(shown(&status, false).unwrap(), page);
        status.inactive_keys.clear();
        status.active_key.clear();
        status.enable = false;
        assert!(shown(&status, false).unwrap().ends_with("match\n"));
    }
}
