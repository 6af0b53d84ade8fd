//! `skiff certificate rotate-ca`: asks a running server to replace the cluster's CAs.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use skiff_control_plane::files;
use skiff_control_plane::pki::shared_files;
use skiff_control_plane::supervisor::CaRotationRequest;

use crate::cli::upkeep::ROTATE_CA;
use crate::cli::{Settings, client, help};
use crate::remote::{ask, wait_for};

/// Runs the command with these arguments.
pub(super) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let settings = match client::parse_flags(&ROTATE_CA, help::rotate_ca, arguments) {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    match wait_for(run(&settings)) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("skiff certificate rotate-ca: {problem}");
            ExitCode::FAILURE
        }
    }
}

async fn run(settings: &Settings) -> Result<String, String> {
    let (path, drop_old) = (settings.text("path"), settings.bool("drop-old"));
    let files = match path {
        "" => BTreeMap::new(),
        _ if drop_old => {
            return Err(
                "--path and --drop-old cannot be used together: rotate first, then drop the old CAs".into()
            );
        }
        path => read_cas(Path::new(path))?,
    };
    let request = CaRotationRequest { files, force: settings.bool("force"), drop_old };
    let body = serde_json::to_vec(&request).map_err(|e| e.to_string())?;
    let token = ask(settings, Method::PUT, "/cert/cacerts", Some(body)).await?;
    let done = match drop_old {
        true => "The old CAs are no longer trusted, and old tokens can no longer be used to join. The current tokens are \
             in server/token and server/agent-token.\n"
            .to_owned(),
        false => format!(
            "{token}\nServers switch to the new CAs within seconds and agents within minutes, without a restart; \
             offline nodes switch when they reconnect. The token above matches the new CAs; the old token stays \
             valid until the old CAs are dropped. Once all nodes have switched, drop them:\n    skiff certificate \
             rotate-ca --drop-old\n"
        ),
    };
    Ok(format!(
        "{done}Take a snapshot now (skiff etcd-snapshot save): earlier ones bring back the old CAs, and need the token \
         of their time.\n"
    ))
}

/// The files of a directory that hold CAs, in base64.
fn read_cas(dir: &Path) -> Result<BTreeMap<String, String>, String> {
    let tls = Some(dir.join("tls")).filter(|tls| tls.is_dir()).unwrap_or_else(|| dir.to_owned());
    let mut found = BTreeMap::new();
    for name in shared_files() {
        if let Some(bytes) = files::read(&tls.join(&name))? {
            found.insert(name, STANDARD.encode(bytes));
        }
    }
    match found.is_empty() {
        true => Err(format!(
            "--path: no CA found in {}: expected server-ca.crt with server-ca.key, and so on, as in server/tls",
            tls.display()
        )),
        false => Ok(found),
    }
}
