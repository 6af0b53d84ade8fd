//! `skiff etcd-snapshot verify`

use serde_json::json;

use super::progress::Bar;
use super::{Invocation, Subcommand, output, select};

pub(super) const VERIFY: Subcommand = Subcommand {
    names: &["verify"],
    usage: "<name>...",
    summary: "Read and verify every copy of the snapshots, local and in S3.",
    run: |invocation| Box::pin(verify(invocation)),
};

async fn verify(invocation: &Invocation) -> Result<String, String> {
    if invocation.args.is_empty() {
        return Err("specify the snapshots to verify; skiff etcd-snapshot ls lists them".to_owned());
    }
    let repository = invocation.repository()?;
    let mut reports = Vec::new();
    let mut errors = Vec::new();
    for name in &invocation.args {
        let verified = async {
            let selection = select(&repository, name).await?;
            // `newest` is only as good as the files that it builds on.
            if selection.name != *name {
                for link in selection.chain()?.iter().filter(|link| link.name != selection.name) {
                    selection.repository.verify(&link.name, &Bar::new()).await?;
                }
            }
            let report = selection.repository.verify(&selection.name, &Bar::new()).await;
            report.map(|report| (selection.name, report))
        };
        match verified.await {
            Ok(report) => reports.push(report),
            Err(error) => errors.push(format!("{name}: {error}")),
        }
    }
    let values = reports.iter().map(|(name, report)| {
        json!({
            "name": name,
            "locations": report.copies.iter().map(|copy| &copy.location).collect::<Vec<_>>(),
            "hash": format!("{:08x}", report.hash),
            "revision": report.revision,
            "totalKeys": report.total_keys,
            "totalSize": report.total_size,
        })
    });
    let text = match invocation.settings.text("output") {
        "json" => format!("{:#}\n", json!(values.collect::<Vec<_>>())),
        "yaml" => output::yaml(&json!(values.collect::<Vec<_>>())),
        _ => reports
            .iter()
            .map(|(name, report)| {
                format!(
                    "{name} is good: revision {}, {} keys, {} bytes, hash {:08x}, {} copies\n",
                    report.revision,
                    report.total_keys,
                    report.total_size,
                    report.hash,
                    report.copies.len()
                )
            })
            .collect(),
    };
    match errors.is_empty() {
        true => Ok(text),
        false => {
            print!("{text}");
            Err(errors.join("\n"))
        }
    }
}
