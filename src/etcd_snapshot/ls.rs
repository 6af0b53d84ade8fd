//! `skiff etcd-snapshot ls`

use serde_json::{Value, json};
use skiff_console::table;
use skiff_control_plane::snapshots::{FileList, Operation, SnapshotFile, look};

use super::client::CallError;
use super::{Invocation, Subcommand, output};
use crate::server::snapshots::places;

pub(super) const LS: Subcommand = Subcommand {
    names: &["ls", "list", "l"],
    usage: "[-o json|yaml]",
    summary: "List the snapshots of all servers, or of this one if no server is running.",
    run: |invocation| Box::pin(ls(invocation)),
};

async fn ls(invocation: &Invocation) -> Result<String, String> {
    invocation.no_args()?;
    let token = invocation.layout().token();
    let names_a_server = ["etcd-server", "etcd-token"].iter().any(|flag| invocation.settings.given(flag));
    let response = match token.try_exists() {
        // A new machine, before a restore.
        Ok(false) if !names_a_server => {
            Err(CallError::Unreachable(format!("no server was contacted: {} not found", token.display())))
        }
        _ => invocation.call::<Value>(Operation::List, Vec::new(), None).await,
    };
    let (listed, list) = match response {
        Ok(value) => {
            let list = serde_json::from_value(value.clone());
            (value, list.map_err(|e| format!("invalid response from the server: {e}"))?)
        }
        // The list is needed most when no server is running.
        Err(CallError::Unreachable(error)) => {
            eprintln!("{error}\nListing this server's snapshot directory and bucket instead:");
            let list: FileList = look(&places(&invocation.settings, &invocation.layout())?).await?;
            (json!(list), list)
        }
        Err(failed) => return Err(failed.into()),
    };
    for error in &list.problems {
        eprintln!("failed to list: {error}");
    }
    Ok(match invocation.settings.text("output") {
        "json" => format!("{listed:#}\n"),
        "yaml" => output::yaml(&listed),
        _ => table(&list.items),
    })
}

fn table(files: &[SnapshotFile]) -> String {
    // K3s's columns first: scripts count them.
    let mut rows = vec![["Name", "Location", "Size", "Created", "Revision"].map(str::to_owned)];
    let (good, failed): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.status.ready_to_use);
    rows.extend(good.iter().map(|file| {
        [
            file.spec.snapshot_name.clone(),
            file.spec.location.clone(),
            file.status.size.clone(),
            file.status.creation_time.clone(),
            if file.status.revision > 0 { file.status.revision.to_string() } else { "-".to_owned() },
        ]
    }));
    // Servers of earlier releases each list all files of a share.
    let mut seen = std::collections::HashSet::new();
    rows.retain(|row| seen.insert(row.clone()));
    let mut text = table::aligned(&rows);
    for file in failed {
        let reason = file.status.error.as_ref().map_or("", |error| error.message.as_str());
        text.push_str(&format!(
            "\nFAILED on {} at {}: {reason}\n",
            file.spec.node_name, file.status.creation_time
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_listed_below_the_table() {
        let file = |ready: bool| {
            json!({
                "metadata": {"name": "x"},
                "spec": {"snapshotName": "a-s1-7", "nodeName": "s1", "location": "file:///a-s1-7"},
                "status": {"size": "5", "creationTime": "2026-01-01T00:00:00Z", "readyToUse": ready, "revision": 9,
                           "kind": "scheduled", "error": (!ready).then(|| json!({"time": "", "message": "full"}))},
            })
        };
        let files: Vec<SnapshotFile> =
            serde_json::from_value(json!([file(false), file(true), file(true)])).unwrap();
        let text = table(&files);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1].split_whitespace().collect::<Vec<_>>(),
            ["a-s1-7", "file:///a-s1-7", "5", "2026-01-01T00:00:00Z", "9"]
        );
        assert_eq!(lines[3], "FAILED on s1 at 2026-01-01T00:00:00Z: full");
    }
}
