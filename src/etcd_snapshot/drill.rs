//! `skiff etcd-snapshot drill`

use super::{Invocation, Subcommand, output};
use crate::server::drill::drill;
use crate::server::reset::{NEWEST, Restore, Until};

pub(super) const DRILL: Subcommand = Subcommand {
    names: &["drill"],
    usage: "[<name>]",
    summary: "Test a restore: start a temporary member from a snapshot (default: the newest) and verify it.",
    run: |invocation| Box::pin(run(invocation)),
};

async fn run(invocation: &Invocation) -> Result<String, String> {
    let name = match &invocation.args[..] {
        [] => NEWEST,
        [name] => name,
        _ => return Err("specify one snapshot, or none for the newest".to_owned()),
    };
    let wanted = Restore { path: name.to_owned(), until: Until::End };
    let report = drill(&invocation.repository_of(name)?, &invocation.layout(), &wanted).await?;
    Ok(match invocation.settings.text("output") {
        "json" => format!("{report:#}\n"),
        "yaml" => output::yaml(&report),
        _ => format!(
            "{} can be restored: revision {}, {} keys, in {:.1} s; the running cluster: {}\n",
            report["snapshot"].as_str().unwrap_or_default(),
            report["revision"],
            report["keys"],
            report["seconds"].as_f64().unwrap_or_default(),
            report["cluster"].as_str().unwrap_or_default(),
        ),
    })
}
