//! What brings `skiff` to a machine and explains it there: the install script, its
//! units, completion in real shells, manual pages.

mod building;
mod install;
mod layers;
mod links;
mod machine;
mod manual;
mod needs;
mod released;
mod runtime;
mod shells;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::needs::Need;
use skiff_test_support::tools::Finished;

/// The binary under test.
const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

fn checkout() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn run(command: &mut Command) -> Finished {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}")).into()
}

/// All shell scripts of the project.
fn scripts() -> Vec<PathBuf> {
    let listed = run(Command::new("git").current_dir(checkout()).args(["ls-files", "*.sh", ".ci/run"])).ok();
    listed.lines().map(PathBuf::from).collect()
}

#[test]
fn shellcheck_finds_nothing_in_the_scripts() {
    let scripts = scripts();
    assert!(scripts.len() > 8 && scripts.contains(&PathBuf::from("install.sh")), "{scripts:?}");
    let mut shellcheck = Command::new(Need::ShellCheck.program("shellcheck"));
    shellcheck.args(["--severity=warning", "--external-sources", "--source-path=SCRIPTDIR"]);
    run(shellcheck.current_dir(checkout()).args(scripts)).ok();
}

#[test]
fn manual_pages_are_made_for_every_command_and_are_well_formed() {
    let scratch = Scratch::new("man");
    let told = run(Command::new(SKIFF).arg("man").arg(scratch.path())).ok();
    let pages: Vec<PathBuf> =
        std::fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(told.starts_with(&format!("{} pages", pages.len())), "{told}");
    for name in ["skiff", "skiff-server", "skiff-agent", "skiff-etcd-util-snapshot-restore"] {
        assert!(pages.contains(&scratch.path().join(format!("{name}.1"))), "{name}");
    }
    // Pages are made from the flags and have no date of their own.
    let mut mandoc = Command::new(Need::Mandoc.program("mandoc"));
    let found = run(mandoc.args(["-T", "lint", "-W", "warning"]).args(&pages));
    let wrong: Vec<&str> = found.stdout.lines().filter(|line| !line.contains("missing date")).collect();
    assert!(wrong.is_empty() && found.stderr.is_empty(), "{wrong:#?}{}", found.stderr);

    let page = run(Command::new(Need::Mandoc.program("mandoc"))
        .args(["-T", "ascii"])
        .arg(scratch.path().join("skiff-server.1")))
    .ok();
    // Bold letters are typed twice.
    let page: String = page.chars().fold(String::new(), |mut page, c| {
        if c == '\u{8}' {
            page.pop()
        } else {
            page.push(c);
            None
        };
        page
    });
    for part in ["skiff-server - Runs a server", "--node-ip <LIST>", "SKIFF_NODE_IP", "skiff(1)"] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[test]
fn a_machine_is_looked_at_for_people_and_for_programs() {
    let text = run(Command::new(SKIFF).arg("check-config"));
    let json = run(Command::new(SKIFF).args(["check-config", "-o", "json"]));
    let report: serde_json::Value = serde_json::from_str(&json.stdout).expect("JSON");
    let passes = report["status"] == "pass";
    assert_eq!((text.code, json.code), if passes { (0, 0) } else { (1, 1) }, "{}", text.stderr);
    assert_eq!(text.stdout.ends_with("STATUS: pass\n"), passes, "{}", text.stdout);
    let findings = report["findings"].as_array().expect("findings");
    for finding in findings {
        let line = format!("- {}: {}", finding["name"].as_str().unwrap(), finding["found"].as_str().unwrap());
        assert!(text.stdout.contains(&line), "{line}");
    }

    // A kernel without anything.
    let scratch = Scratch::new("check");
    let config = scratch.path().join("config");
    std::fs::write(&config, "CONFIG_NAMESPACES=y\n# CONFIG_VETH is not set\n").unwrap();
    let bare = run(Command::new(SKIFF).arg("check-config").arg(&config));
    assert_eq!(bare.code, 1, "{}", bare.stdout);
    assert!(bare.stdout.contains("- CONFIG_NAMESPACES: enabled\n"), "{}", bare.stdout);
    assert!(bare.stdout.contains("- CONFIG_VETH: missing (fail)"), "{}", bare.stdout);
    let wrong = run(Command::new(SKIFF).args(["check-config", "/nowhere"]));
    assert!(wrong.code == 1 && wrong.stderr.contains("/nowhere"), "{}", wrong.stderr);
}

#[test]
fn help_leads_to_every_command_and_names_what_was_meant() {
    let listed = run(Command::new(SKIFF).arg("help")).ok();
    let commands = listed.lines().filter_map(|line| line.strip_prefix("  skiff ")?.split(' ').next());
    let commands: Vec<&str> =
        commands.filter(|word| word.starts_with(|c: char| c.is_ascii_lowercase())).collect();
    assert!(commands.len() > 10, "{listed}");
    for command in commands.iter().filter(|command| **command != "help") {
        let page = run(Command::new(SKIFF).args(["help", command])).ok();
        assert!(page.contains("Usage:") && page.contains(&format!("skiff {command}")), "{page}");
    }
    assert!(run(Command::new(SKIFF).args(["help", "etcd", "util", "status"])).ok().contains("--scratch-dir"));
    for (typed, part) in [
        (vec!["sevrer"], "did you mean `skiff server`?"),
        (vec!["chek-config"], "did you mean `skiff check-config`?"),
        (vec!["help", "tokne"], "did you mean `skiff token`?"),
        (vec!["completion", "bahs"], "did you mean bash?"),
        (vec!["completion"], "not provided: <SHELL>"),
        (vec!["man"], "not provided: <DIRECTORY>"),
    ] {
        let refused = run(Command::new(SKIFF).args(&typed));
        assert!(refused.code == 2 && refused.stderr.contains(part), "{typed:?}: {}", refused.stderr);
    }
}
