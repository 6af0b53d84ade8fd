//! `skiff etcd-snapshot drill`

use super::{Asked, Subcommand, output};
use crate::server::drill::drill;
use crate::server::reset::{NEWEST, Restore, Until};

pub(super) const DRILL: Subcommand = Subcommand {
    names: &["drill"],
    usage: "[<name>]",
    summary: "Restore the newest snapshot, or this one, on trial, start it and compare what it holds.",
    run: |asked| Box::pin(run(asked)),
};

async fn run(asked: &Asked) -> Result<String, String> {
    let name = match &asked.words[..] {
        [] => NEWEST,
        [name] => name,
        _ => return Err("name one snapshot, or none for the newest".to_owned()),
    };
    let wanted = Restore { path: name.to_owned(), until: Until::End };
    let report = drill(&asked.repository_of(name)?, &asked.layout(), &wanted).await?;
    Ok(match asked.settings.text("output") {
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
