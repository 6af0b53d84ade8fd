//! `skiff etcd-snapshot drill`

use serde_json::Value;

use super::arguments::{COMMAND, Split};
use super::restore::reset_flags;
use super::{Invocation, Subcommand, output};
use crate::server::drill::drill;
use crate::server::reset::NEWEST;
use crate::server::service::{Purpose, inherit};

pub(super) const DRILL: Subcommand = Subcommand {
    names: &["drill"],
    usage: "[<name>] [flags of restore]",
    summary: "Test a restore: check a snapshot (default: the newest) as restore does, and start a temporary member.",
    run: |invocation| Box::pin(run(invocation)),
};

async fn run(invocation: &Invocation) -> Result<String, String> {
    let name = match &invocation.args[..] {
        [] => NEWEST,
        [name] => name,
        _ => return Err("specify one snapshot, or none for the newest".to_owned()),
    };
    let flags = [reset_flags(name), Split::of(&invocation.original).server].concat();
    let restore = inherit(Purpose::Reset, &flags, (COMMAND, &invocation.original));
    let report = drill(restore.map_err(|error| error.to_string())?).await?;
    Ok(match invocation.settings.text("output") {
        "json" => format!("{report:#}\n"),
        "yaml" => output::yaml(&report),
        _ => text(&report),
    })
}

fn text(report: &Value) -> String {
    let mut text = format!(
        "{} can be restored: revision {}, {} keys, in {:.1} s; the running cluster: {}\n",
        report["snapshot"].as_str().unwrap_or_default(),
        report["revision"],
        report["keys"],
        report["seconds"].as_f64().unwrap_or_default(),
        report["cluster"].as_str().unwrap_or_default(),
    );
    text.extend(report["clusterID"].as_str().map(|id| format!("Cluster {id}, epoch {}.\n", report["epoch"])));
    text.extend(report["reached"].as_str().map(|time| format!("The data is as of {time}.\n")));
    let warnings = report["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    text.extend(warnings.map(|warning| format!("WARNING: {warning}\n")));
    text
}
