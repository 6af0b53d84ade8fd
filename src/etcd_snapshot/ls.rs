//! `skiff etcd-snapshot ls`

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_console::table;
use skiff_control_plane::snapshots::{FileList, Operation, SnapshotFile, list_repository};

use super::client::CallError;
use super::{Invocation, Subcommand, output, warn};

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
            let repository = invocation.repository()?;
            warn(repository.warnings());
            let list: FileList = list_repository(&repository).await;
            (json!(list), list)
        }
        Err(failed) => return Err(failed.into()),
    };
    for error in &list.problems {
        eprintln!("failed to list: {error}");
    }
    warn(&other_clusters(&list.items));
    Ok(match invocation.settings.text("output") {
        "json" => format!("{listed:#}\n"),
        "yaml" => output::yaml(&listed),
        _ => table(&list.items),
    })
}

/// A warning for each cluster other than this server's; on a new machine, one if there are several.
fn other_clusters(files: &[SnapshotFile]) -> Vec<String> {
    let clusters = |is_foreign: bool| -> BTreeSet<String> {
        files
            .iter()
            .filter(|file| file.is_foreign() == is_foreign)
            .filter_map(|file| Some(file.origin()?.cluster))
            .collect()
    };
    let several = (clusters(false).len() > 1)
        .then(|| "there are snapshots of several clusters; newest:CLUSTER selects one".to_owned());
    let foreign = clusters(true).into_iter().map(|id| {
        format!(
            "there are snapshots of another cluster, which are never pruned; newest:{id} selects its newest"
        )
    });
    foreign.chain(several).collect()
}

fn table(files: &[SnapshotFile]) -> String {
    // K3s's columns first: scripts count them.
    let mut rows = vec![
        ["Name", "Location", "Size", "Created", "Revision", "Cluster", "Epoch", "Token", "From", "To"]
            .map(str::to_owned),
    ];
    let (good, failed): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.status.ready_to_use);
    rows.extend(good.iter().map(|file| {
        let (cluster, epoch) = file.origin().map(|origin| (origin.cluster, origin.epoch.to_string())).unzip();
        let (from, to) = file.restorable().unwrap_or(("-", "-"));
        [
            file.spec.snapshot_name.clone(),
            file.spec.location.clone(),
            file.status.size.clone(),
            file.status.creation_time.clone(),
            if file.status.revision > 0 { file.status.revision.to_string() } else { "-".to_owned() },
            cluster.unwrap_or_else(|| "-".to_owned()),
            epoch.unwrap_or_else(|| "-".to_owned()),
            file.token().unwrap_or("-").to_owned(),
            from.to_owned(),
            to.to_owned(),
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
                "metadata": {"name": "x", "annotations": {"skiff/cluster-id": "c", "skiff/cluster-epoch": "2"}},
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
            ["a-s1-7", "file:///a-s1-7", "5", "2026-01-01T00:00:00Z", "9", "c", "2", "-", "-", "-"]
        );
        assert_eq!(lines[3], "FAILED on s1 at 2026-01-01T00:00:00Z: full");
    }
}
