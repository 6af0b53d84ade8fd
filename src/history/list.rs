//! `skiff history [KIND[/NAME]]`

use skiff_history::text::{self, printable};
use skiff_history::{Change, Coverage, Listing, Query};

use crate::cli::Settings;
use crate::server::snapshots::count;
use crate::util::{Exit, output};

const HEADER: [&str; 6] = ["TIME", "REVISION", "VERB", "NAMESPACE", "OBJECT", "MANAGER"];

pub(super) async fn run(settings: &Settings, args: &[String]) -> Result<(), String> {
    let query = Query {
        selector: super::selector(settings, args)?,
        max_age: i64::try_from(settings.duration("since").as_millis()).ok().filter(|age| *age > 0),
        limit: count(settings, "limit")?,
        all: settings.bool("all"),
        diff: settings.bool("diff"),
        show_secrets: settings.bool("show-secrets"),
    };
    let hint = super::namespace_hint(settings, &query.selector);
    let listing = super::client::changes(settings, query).await?;
    let (page, notes) = match settings.text("output") {
        "json" => (text::json(&serde_json::json!(listing)), String::new()),
        _ if listing.changes.is_empty() => {
            (String::new(), format!("No changes found{hint}.\n{}", summary(&listing)))
        }
        _ => (table(&listing.changes), format!("\n{}", summary(&listing))),
    };
    if let Err(Exit::Failed(error)) = output::print(&page) {
        return Err(error);
    }
    eprint!("{notes}");
    if listing.errors.is_empty() { Ok(()) } else { Err(listing.errors.join("\n")) }
}

fn table(changes: &[Change]) -> String {
    let header = HEADER.map(str::to_owned).to_vec();
    let table = text::table(std::iter::once(header).chain(changes.iter().map(row)).collect());
    let diffs = std::iter::once(None).chain(changes.iter().map(|change| change.diff.as_deref()));
    let mut page = String::new();
    for (line, diff) in table.lines().zip(diffs) {
        page.extend([line, "\n"]);
        page.extend(diff.into_iter().flat_map(|diff| [diff, "\n"]));
    }
    page
}

fn row(change: &Change) -> Vec<String> {
    let bound = if change.time_is_upper_bound { "<" } else { "" };
    let cells = [
        change.time.as_ref().map(|time| format!("{bound}{time}")).unwrap_or_default(),
        format!("{}{}", if change.exact { "" } else { "~" }, change.revision),
        format!("{:?}", change.verb).to_lowercase(),
        change.namespace.clone(),
        text::qualified_name(&change.group, &change.kind, &change.name),
        change.manager.clone().unwrap_or_default(),
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).into()
}

/// How far back, and how exactly, the history was searched.
fn summary(listing: &Listing) -> String {
    let mut page = String::new();
    for Coverage { source, from_revision, to_revision, since, exact } in &listing.coverage {
        let since = since.as_ref().map(|time| format!(", back to {time}")).unwrap_or_default();
        let how = if *exact { "every change, from" } else { "only net changes (~), because" };
        page.push_str(&format!(
            "Revisions {from_revision} to {to_revision}{since}: {how} {}.\n",
            printable(source)
        ));
    }
    if listing.truncated {
        page.push_str("There are older changes: raise --limit, or select fewer objects.\n");
    }
    page
}
