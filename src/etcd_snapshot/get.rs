//! `skiff etcd-snapshot get`

use std::io::ErrorKind;
use std::path::Path;

use skiff_apiserver::storage::EncryptionConfig;
use skiff_control_plane::token;
use skiff_history::Error;
use skiff_history::snapshot::{Format, Get};
use skiff_history::text::printable;
use skiff_token::Token;

use super::{Invocation, Subcommand, select};
use crate::history::{namespace_hint, read_progress, selector};

pub(super) const GET: Subcommand = Subcommand {
    names: &["get"],
    usage: "<name> [KIND[/NAME]] [-n NAMESPACE | -A]",
    summary: "Print objects of a snapshot as kubectl would. <name> may be a file, an s3:// URL or \"newest\".",
    run: |invocation| Box::pin(get(invocation)),
};

/// The flags that no other subcommand takes.
pub(super) const FLAGS: [&str; 4] =
    ["namespace", "all-namespaces", "show-secrets", "encryption-provider-config"];

async fn get(invocation: &Invocation) -> Result<String, String> {
    let Some((snapshot, target)) = invocation.args.split_first() else {
        return Err("specify a snapshot; skiff etcd-snapshot ls lists them".to_owned());
    };
    let settings = &invocation.settings;
    let token = match settings.text("etcd-token") {
        // Only objects that are encrypted at rest need it, and their error says so.
        "" => token::saved(&invocation.layout()).unwrap_or_default(),
        text => Some(text.parse::<Token>().map_err(|error| format!("--etcd-token: {error}"))?),
    };
    let encryption = match settings.text("encryption-provider-config") {
        "" => EncryptionConfig::default(),
        path => {
            let text = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
            EncryptionConfig::parse(&text).map_err(|error| format!("{path}: {error}"))?
        }
    };
    let (mut repository, mut snapshot) = (invocation.repository_of(snapshot)?, snapshot.clone());
    if snapshot.starts_with("s3://") || !snapshot.contains('/') && !Path::new(&snapshot).is_file() {
        let name = snapshot.split_off(snapshot.rfind('/').map_or(0, |slash| slash + 1));
        let selection = select(&repository, &name).await.map_err(|error| error.to_string())?;
        snapshot.push_str(&selection.name);
        repository = selection.repository;
    }
    let get = Get {
        repository,
        snapshot,
        selector: selector(settings, target)?,
        format: match settings.text("output") {
            "json" => Format::Json,
            "yaml" => Format::Yaml,
            "wide" => Format::Wide,
            "name" => Format::Name,
            _ => Format::Table,
        },
        show_secrets: settings.bool("show-secrets"),
        password: token.as_ref().map(token::password_of),
        encryption: encryption.into(),
    };
    let hint = namespace_hint(settings, &get.selector);
    match get.print(std::io::stdout(), read_progress()).await {
        Ok(0) => eprintln!("No resources found{hint}."),
        Ok(_) => {}
        Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {}
        Err(error @ Error::NotFound(_)) => return Err(printable(&format!("{error}{hint}"))),
        Err(error @ Error::MissingKey(_)) => {
            return Err(printable(&format!("{error} (--etcd-token, --encryption-provider-config)")));
        }
        Err(error) => return Err(printable(&error.to_string())),
    }
    Ok(String::new())
}
