//! `skiff etcd-snapshot ls`

use serde_json::{Value, json};
use skiff_control_plane::snapshots::{FileList, Operation, SnapshotFile, look};

use super::ask::Failed;
use super::{Asked, Subcommand, output};
use crate::server::snapshots::places;

pub(super) const LS: Subcommand = Subcommand {
    names: &["ls", "list", "l"],
    usage: "[-o json|yaml]",
    summary: "Tell of the snapshots of all servers; of those here if none runs.",
    run: |asked| Box::pin(ls(asked)),
};

async fn ls(asked: &Asked) -> Result<String, String> {
    asked.no_words()?;
    let token = asked.layout().token();
    let names_a_server = ["etcd-server", "etcd-token"].iter().any(|flag| asked.settings.given(flag));
    let answer = match token.try_exists() {
        // A new machine, before a restore.
        Ok(false) if !names_a_server => {
            Err(Failed::Unreachable(format!("no server is asked: {} is not there", token.display())))
        }
        _ => asked.ask::<Value>(Operation::List, Vec::new(), None).await,
    };
    let (listed, list) = match answer {
        Ok(value) => {
            let list = serde_json::from_value(value.clone());
            (value, list.map_err(|e| format!("the answer is not understood: {e}"))?)
        }
        // The list is needed most when nothing runs any more.
        Err(Failed::Unreachable(problem)) => {
            eprintln!("{problem}\nThese are the snapshots in this server's own places:");
            let list: FileList = look(&places(&asked.settings, &asked.layout())?).await?;
            (json!(list), list)
        }
        Err(failed) => return Err(failed.into()),
    };
    for problem in &list.problems {
        eprintln!("not asked: {problem}");
    }
    Ok(match asked.settings.text("output") {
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
    let mut page = output::columns(&rows);
    for file in failed {
        let why = file.status.error.as_ref().map_or("", |error| error.message.as_str());
        page.push_str(&format!(
            "\nFAILED on {} at {}: {why}\n",
            file.spec.node_name, file.status.creation_time
        ));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_stand_below_what_can_be_restored() {
        let file = |ready: bool| {
            json!({
                "metadata": {"name": "x"},
                "spec": {"snapshotName": "a-s1-7", "nodeName": "s1", "location": "file:///a-s1-7"},
                "status": {"size": "5", "creationTime": "2026-01-01T00:00:00Z", "readyToUse": ready, "revision": 9,
                           "kind": "scheduled", "error": (!ready).then(|| json!({"time": "", "message": "full"}))},
            })
        };
        let files: Vec<SnapshotFile> = serde_json::from_value(json!([file(false), file(true)])).unwrap();
        let page = table(&files);
        let lines: Vec<&str> = page.lines().collect();
        assert_eq!(
            lines[1].split_whitespace().collect::<Vec<_>>(),
            ["a-s1-7", "file:///a-s1-7", "5", "2026-01-01T00:00:00Z", "9"]
        );
        assert_eq!(lines[3], "FAILED on s1 at 2026-01-01T00:00:00Z: full");
    }
}
