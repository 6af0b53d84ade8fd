//! `skiff node`: lists the cluster's nodes, and releases their names.

use std::process::ExitCode;

use hyper::Method;
use skiff_console::table::{Column, row};
use skiff_control_plane::join::check_node_name;
use skiff_control_plane::supervisor::NodeEntry;

use crate::cli::upkeep::NODE;
use crate::cli::{Settings, help};
use crate::remote::{self, ask};

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    remote::main(&NODE, help::node, arguments, run)
}

async fn run(settings: &Settings, words: &[String]) -> Result<String, String> {
    match (words[0].as_str(), &words[1..]) {
        ("list", []) => list(settings).await,
        ("delete", names @ [_, ..]) => delete(settings, names).await,
        ("delete", []) => Err("specify the nodes to delete; see skiff node list".to_owned()),
        (word, _) => Err(format!(
            "unknown subcommand or too many arguments: {word:?}; expected list or delete; see skiff node --help"
        )),
    }
}

async fn list(settings: &Settings) -> Result<String, String> {
    let text = ask(settings, Method::GET, "/nodes", None).await?;
    if settings.text("output") == "json" {
        return Ok(format!("{text}\n"));
    }
    let nodes: Vec<NodeEntry> =
        serde_json::from_str(&text).map_err(|e| format!("invalid response from the server: {e}"))?;
    let columns = [32, 12].map(Column::left);
    let mut page = row(&columns, &[&"NAME", &"CONNECTED", &"ADDRESSES"]);
    for node in nodes {
        let connected =
            node.connected_seconds.map_or_else(|| "no".to_owned(), |seconds| format!("{seconds}s"));
        let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
        page.push_str(&row(&columns, &[&node.name, &connected, &addresses.join(",")]));
    }
    Ok(page)
}

async fn delete(settings: &Settings, names: &[String]) -> Result<String, String> {
    let mut done = String::new();
    for name in names {
        // It becomes a part of a path.
        check_node_name(name)?;
        ask(settings, Method::DELETE, &format!("/nodes/{name}"), None).await?;
        done.push_str(&format!("node {name} deleted\n"));
    }
    Ok(done)
}
