//! Completion, in the shells themselves.

use std::path::Path;
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::needs::{Need, require};

use crate::{SKIFF, checkout, run};

/// A shell that finds `skiff` by its name, and has a home of its own.
fn shell(program: &str, home: &Path) -> Command {
    let folder = Path::new(SKIFF).parent().expect("a folder").display();
    let mut command = Command::new(program);
    command.env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap_or_default())).env("HOME", home);
    command
}

#[test]
fn bash_completes() {
    let scratch = Scratch::new("bash");
    let complete = |words: &str| {
        // Calls the registered function as bash does: with the command, the current word and the one before.
        let script = format!(
            "source <(skiff completion bash) && [[ $(complete -p skiff) =~ -F\\ ([^ ]+) ]] \
             && COMP_WORDS=(skiff {words}) && COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)) \
             && ${{BASH_REMATCH[1]}} skiff \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\" \
             && printf '%s\\n' \"${{COMPREPLY[@]}}\""
        );
        run(shell("bash", scratch.path()).current_dir(scratch.path()).args(["--norc", "-c", &script])).ok()
    };
    assert_eq!(complete("serv"), "server\n");
    assert_eq!(complete("etcd --heartb"), "--heartbeat-interval\n");
    assert_eq!(complete("certificate check --output = j"), "json\n");
    assert_eq!(complete("etcd util snapshot re"), "restore\n");
    assert_eq!(complete("etcd-snapshot sa"), "save\n");
    assert_eq!(complete("etcd --data-dir ''"), "\n");
}

#[test]
fn zsh_completes() {
    require(Need::Zsh);
    let scratch = Scratch::new("zsh");
    std::fs::write(scratch.path().join("a-file"), "").unwrap();
    let complete = |line: &str| {
        let mut zsh = shell("timeout", scratch.path());
        zsh.current_dir(scratch.path()).args(["120", "zsh", "-f"]);
        run(zsh.arg(checkout().join("tests/packaging/zsh_complete.zsh")).arg(line)).ok().trim().to_owned()
    };
    assert_eq!(complete("skiff serv"), "skiff server");
    assert_eq!(complete("skiff etcd --heartb"), "skiff etcd --heartbeat-interval=");
    assert_eq!(complete("skiff certificate check --output=j"), "skiff certificate check --output=json");
    assert_eq!(complete("skiff etcd --data-dir a-"), "skiff etcd --data-dir a-file");
    let script = run(Command::new(SKIFF).args(["completion", "zsh"])).ok();
    assert!(script.contains("--heartbeat-interval=[Leader heartbeat"));
}

/// The scripts that earlier releases installed call `skiff __complete` for every completion.
#[test]
fn scripts_of_earlier_releases_get_their_answers() {
    let complete = |words: &[&str]| run(Command::new(SKIFF).arg("__complete").args(words)).ok();
    assert_eq!(complete(&["bash", "serv"]), "server\n");
    assert_eq!(complete(&["zsh", "serv"]).split(':').next(), Some("server"));
    assert!(complete(&["zsh", "etcd", "--heartb"]).starts_with("--heartbeat-interval:Leader heartbeat"));
    assert!(complete(&["fish", "etcd", "--heartb"]).starts_with("--heartbeat-interval\tLeader heartbeat"));
    assert_eq!(complete(&["zsh", "certificate", "check", "--output=j"]), "--output=json\n");
    assert_eq!(complete(&["zsh", "etcd", "--data-dir", ""]), "");
}

#[test]
fn fish_completes() {
    require(Need::Fish);
    let scratch = Scratch::new("fish");
    std::fs::write(scratch.path().join("a-file"), "").unwrap();
    let complete = |line: &str| {
        let script = format!("skiff completion fish | source; complete -C '{line}'");
        run(shell("fish", scratch.path()).current_dir(scratch.path()).args(["--no-config", "-c", &script]))
            .ok()
    };
    assert_eq!(complete("skiff serv").split('\t').next(), Some("server"));
    assert!(complete("skiff etcd --heartb").starts_with("--heartbeat-interval\tLeader heartbeat"));
    assert_eq!(complete("skiff certificate check --output=j").trim(), "--output=json");
    assert!(complete("skiff etcd --data-dir a-").contains("a-file"));
    assert!(complete("skiff etcd util snapshot re").starts_with("restore\t"));
    assert!(complete("skiff etcd util status --scr").starts_with("--scratch-dir\t"));
    assert!(complete("skiff etcd util status a-").contains("a-file"));
}

#[test]
fn new_shells_load_it_once_it_is_installed() {
    let scratch = Scratch::new("completion");
    std::fs::write(scratch.path().join(".bashrc"), "x=1").unwrap();
    for (shell_name, file) in [("bash", ".bashrc"), ("zsh", ".zshrc"), ("fish", ".config/fish/config.fish")] {
        for _ in 0..2 {
            run(shell(SKIFF, scratch.path()).args(["completion", shell_name, "-i"])).ok();
        }
        let text = std::fs::read_to_string(scratch.path().join(file)).unwrap();
        assert_eq!(text.matches("skiff completion").count(), 1, "{text}");
    }
    let loaded = "bash --rcfile ~/.bashrc -i -c 'echo $x; complete -p skiff' 2>/dev/null";
    let told = run(shell("bash", scratch.path()).args(["-c", loaded])).ok();
    assert_eq!(told, "1\ncomplete -o default -F _skiff_dispatch skiff\n");
}
