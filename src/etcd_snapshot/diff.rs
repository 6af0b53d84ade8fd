//! `skiff etcd-snapshot diff`

use std::io::Write;

use serde_json::json;
use skiff_backup::{Change, Error};

use super::progress::Bar;
use super::{Invocation, Subcommand, select};

pub(super) const DIFF: Subcommand = Subcommand {
    names: &["diff"],
    usage: "<older> <newer>",
    summary: "List the keys that differ between two snapshots, without their values.",
    run: |invocation| Box::pin(diff(invocation)),
};

async fn diff(invocation: &Invocation) -> Result<String, String> {
    let [older, newer] = &invocation.args[..] else {
        return Err("specify two snapshots; skiff etcd-snapshot ls lists them".to_owned());
    };
    let repository = invocation.repository()?;
    let older = select(&repository, older).await.map_err(|error| error.to_string())?.name;
    let newer = select(&repository, newer).await.map_err(|error| error.to_string())?.name;
    let as_json = invocation.settings.text("output") == "json";
    let (mut added, mut changed, mut removed) = (0_u64, 0_u64, 0_u64);
    // There may be millions of changes, so they are streamed.
    let mut out = std::io::BufWriter::new(std::io::stdout());
    let mut visit = |change: Change| {
        let (sign, word, pair, count) = match &change {
            Change::Added(pair) => ('+', "added", pair, &mut added),
            Change::Changed { after, .. } => ('~', "changed", after, &mut changed),
            Change::Removed(pair) => ('-', "removed", pair, &mut removed),
        };
        *count += 1;
        let key = String::from_utf8_lossy(&pair.key);
        let written = match as_json {
            true => {
                writeln!(out, "{}", json!({"change": word, "key": key, "modRevision": pair.mod_revision}))
            }
            false => writeln!(out, "{sign} {}", key.escape_debug()),
        };
        written.map_err(|error| Error::Refused(format!("failed to write output: {error}")))
    };
    let compared = repository.diff(&older, &newer, &Bar::new(), &mut visit).await;
    compared.map_err(|error| error.to_string())?;
    out.flush().map_err(|error| format!("failed to write output: {error}"))?;
    eprintln!("{added} added, {changed} changed, {removed} removed");
    Ok(String::new())
}
