//! `skiff token`: manages join tokens on a running server. K3s: `pkg/cli/token`.

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use hyper::Method;
use skiff_console::table::{Column, row};
use skiff_control_plane::supervisor::TokenRotationRequest;
use skiff_control_plane::token::bootstrap::TokenSpec;
use skiff_control_plane::token::{BootstrapToken, random};

use crate::cli::upkeep::TOKEN;
use crate::cli::{Settings, help};
use crate::etcd_snapshot::output;
use crate::remote::{self, ask};

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    remote::main(&TOKEN, help::token, arguments, run)
}

async fn run(settings: &Settings, words: &[String]) -> Result<String, String> {
    match (words[0].as_str(), &words[1..]) {
        ("generate", []) => Ok(format!("{}\n", random::bootstrap_token()?)),
        ("create", []) => create(settings, None).await,
        ("create", [token]) => create(settings, Some(token.clone())).await,
        ("list", []) => list(settings).await,
        ("delete", ids @ [_, ..]) => delete(settings, ids).await,
        ("rotate", []) => rotate(settings).await,
        ("delete", []) => Err("specify the IDs of the tokens to delete; see skiff token list".to_owned()),
        (word, _) => Err(format!(
            "unknown subcommand or too many arguments: {word:?}; expected create, list, delete, generate or rotate; \
             see skiff token --help"
        )),
    }
}

async fn create(settings: &Settings, token: Option<String>) -> Result<String, String> {
    let wanted = TokenSpec {
        token,
        ttl_seconds: settings.duration("ttl").as_secs(),
        usages: settings.list("usages"),
        groups: settings.list("groups"),
        description: settings.text("description").to_owned(),
    };
    let body = serde_json::to_vec(&wanted).map_err(|e| e.to_string())?;
    let token = ask(settings, Method::POST, "/tokens", Some(body)).await?;
    Ok(format!("{token}\n"))
}

async fn list(settings: &Settings) -> Result<String, String> {
    let text = ask(settings, Method::GET, "/tokens", None).await?;
    let invalid = |e| format!("invalid response from the server: {e}");
    match settings.text("output") {
        "json" => return Ok(format!("{text}\n")),
        "yaml" => return Ok(output::yaml(&serde_json::from_str(&text).map_err(invalid)?)),
        _ => {}
    }
    let tokens: Vec<BootstrapToken> = serde_json::from_str(&text).map_err(invalid)?;
    let columns = [8, 10, 24].map(Column::left);
    let mut page = row(&columns, &[&"TOKEN", &"TTL", &"USAGES", &"DESCRIPTION"]);
    for token in tokens {
        page.push_str(&row(
            &columns,
            &[&token.id, &left(token.expires), &token.usages.join(","), &token.description],
        ));
    }
    Ok(page)
}

/// The time a token has left, in words.
fn left(expires: Option<u64>) -> String {
    let Some(end) = expires else { return "forever".to_owned() };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
    let seconds = end.saturating_sub(now);
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        _ => format!("{}h{}m", seconds / 3600, seconds % 3600 / 60),
    }
}

async fn delete(settings: &Settings, ids: &[String]) -> Result<String, String> {
    let mut done = String::new();
    for text in ids {
        // A full token is accepted too; its secret is not sent.
        let id = text.split('.').next().unwrap_or(text);
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(format!("invalid token ID {id:?}"));
        }
        ask(settings, Method::DELETE, &format!("/tokens/{id}"), None).await?;
        done.push_str(&format!("token {id} deleted\n"));
    }
    Ok(done)
}

async fn rotate(settings: &Settings) -> Result<String, String> {
    let new_token = Some(settings.text("new-token").to_owned()).filter(|text| !text.is_empty());
    let body = serde_json::to_vec(&TokenRotationRequest { new_token }).map_err(|e| e.to_string())?;
    let token = ask(settings, Method::PUT, "/token", Some(body)).await?;
    Ok(format!(
        "{token}\nThe other servers switch to the new token within seconds. Update --token wherever it is set; \
         agents that join from now on need the new token.\nKeep the old token as long as the snapshots taken before \
         now: they need it for a restore. Copy the new one off the cluster too, and take a snapshot: skiff \
         etcd-snapshot save\n"
    ))
}
