//! The manual describes today's product, and the README shows only commands that tests run.

use std::fs;

use skiff_test_support::docs::blocks;

use crate::links::all_pages;

/// The phrases of a report on targets or on earlier runs, as `words` writes them.
const REPORT_PHRASES: [&str; 21] = [
    "target is #",
    "target was",
    "target of #",
    "meets its target",
    "misses its target",
    "meets the target",
    "misses the target",
    "required target",
    "# missed",
    "earlier run",
    "previous run",
    "in the first run",
    "in the second run",
    "what has run",
    "has not run",
    "have not run",
    "has been run",
    "not been run",
    "ran once",
    "tried once",
    "outside the tests",
];

/// The words of a text in lower case, with `#` for each number.
fn words(text: &str) -> Vec<String> {
    text.split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(
            |word| {
                if word.bytes().all(|b| b.is_ascii_digit()) { "#".to_owned() } else { word.to_lowercase() }
            },
        )
        .collect()
}

fn commits(text: &str) -> Vec<String> {
    let is_commit = |word: &String| {
        (7..=40).contains(&word.len())
            && word.bytes().all(|b| b.is_ascii_hexdigit())
            && word.bytes().any(|b| b.is_ascii_digit())
            && word != "ed25519"
    };
    words(text).into_iter().filter(is_commit).collect()
}

fn targets_and_runs(text: &str) -> Vec<&str> {
    let prose = format!(" {} ", words(text).join(" "));
    let phrases = REPORT_PHRASES.into_iter().filter(|phrase| prose.contains(&format!(" {phrase} ")));
    // A first column may list the targets of make or of Prometheus.
    let cells = text.lines().flat_map(|line| line.split('|').skip(2)).map(str::trim);
    let columns = cells.filter(|cell| ["target", "targets", "as of"].contains(&cell.to_lowercase().as_str()));
    // The heading in the output of `skiff bench compare`.
    phrases.chain(columns).chain(text.matches("TARGETS")).collect()
}

#[test]
fn only_the_upgrade_notes_name_commits_and_no_page_reports_targets_or_runs() {
    let mut found = Vec::new();
    for page in all_pages() {
        let text = fs::read_to_string(&page).expect("a page");
        let (commits, reports) = (commits(&text), targets_and_runs(&text));
        if !reports.is_empty() || (!commits.is_empty() && !page.ends_with("docs/upgrades.md")) {
            found.push(format!("{}: {commits:?} {reports:?}", page.display()));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn commits_targets_and_runs_are_recognized() {
    assert_eq!(commits("As of `d862d25` and ef88ef4: Ed25519, defaced, 1572864."), ["d862d25", "ef88ef4"]);
    for report in
        ["the target is\n10 s", "8, **missed**", "| | Skiff | Target |", "## What has run", "An earlier run"]
    {
        assert_eq!(targets_and_runs(report).len(), 1, "{report}");
    }
    assert!(targets_and_runs("| Target | Port |\nThe target is the embedded datastore.").is_empty());
}

#[test]
fn the_uses_in_the_readme_are_commands_of_tested_pages() {
    let command = |line: &str| line.split(" #").next().expect("a first part").trim().to_owned();
    let tested = [
        blocks::<3>("ha.md").concat(),
        blocks::<8>("datastores.md").concat(),
        [blocks::<2>("backup-restore.md").concat(), blocks::<13>("restore.md").concat()].concat(),
        blocks::<3>("benchmarks.md").concat(),
    ];
    let [_make, _application, uses @ ..] = blocks::<6>("../README.md");
    for (shown, page) in uses.iter().zip(&tested) {
        for line in shown {
            assert!(page.iter().any(|known| command(known) == command(line)), "no test runs: {line}");
        }
    }
}
