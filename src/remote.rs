//! Commands that call a running server over HTTPS, with the server token.

use std::path::Path;
use std::process::ExitCode;

use hyper::Method;
use skiff_control_plane::files;
use skiff_control_plane::join::{Client, JoinError, ServerUrl, trusted};
use skiff_control_plane::layout::Layout;
use skiff_token::Token;

use crate::USAGE;
use crate::cli::flag::Table;
use crate::cli::{self, Reader, Settings};

/// Runs such a command with these arguments: flags and subcommands.
pub(crate) fn main(
    table: &'static Table,
    help: fn() -> String,
    arguments: impl Iterator<Item = String>,
    run: impl AsyncFnOnce(&Settings, &[String]) -> Result<String, String>,
) -> ExitCode {
    let command = table.command;
    let (settings, words) = match cli::client::parse(Reader::DataDirOnly, table, help, arguments) {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    if words.is_empty() {
        eprint!("{}", help());
        return ExitCode::from(USAGE);
    }
    match wait_for(run(&settings, &words)) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("{command}: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Blocks on a server request.
pub(crate) fn wait_for<T>(asked: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| format!("failed to start the async runtime: {e}"))?.block_on(asked)
}

/// Calls a supervisor path on the configured server; a rejection is an error.
pub(crate) async fn ask(
    settings: &Settings,
    method: Method,
    path: &str,
    body: Option<Vec<u8>>,
) -> Result<String, String> {
    let client = client(settings, "server", "token").await.map_err(|problem| problem.to_string())?;
    let path = format!("{}{path}", skiff_token::wire::PREFIX);
    let reply = client.call(method, &path, body).await.map_err(|e| e.to_string())?;
    match reply.status.is_success() {
        true => Ok(String::from_utf8_lossy(&reply.body).into_owned()),
        false => Err(reply.message()),
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    /// An argument is invalid.
    #[error("{0}")]
    Given(String),
    /// It is unreachable or untrusted.
    #[error(transparent)]
    Call(#[from] JoinError),
}

impl From<String> for Failed {
    fn from(problem: String) -> Failed {
        Failed::Given(problem)
    }
}

/// A client of the server that one flag names, with the token of another.
pub(crate) async fn client(
    settings: &Settings,
    server_flag: &str,
    token_flag: &str,
) -> Result<Client, Failed> {
    let server = ServerUrl::parse(settings.text(server_flag))
        .map_err(|problem| format!("--{server_flag}: {problem}"))?;
    let layout = Layout::new(Path::new(settings.text("data-dir")));
    let text = match settings.text(token_flag) {
        "" => files::read_line(&layout.token())?.ok_or_else(|| {
            format!(
                "{} not found: set --data-dir to a server's data directory, or pass --{token_flag}",
                layout.token().display()
            )
        })?,
        text => text.to_owned(),
    };
    let token: Token = text.parse().map_err(|e| format!("--{token_flag}: {e}"))?;
    Ok(trusted(&server, &token).await?)
}
