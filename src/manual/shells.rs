//! Completion scripts, and their installation.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ValueEnum;
use clap_complete::aot;

use super::complete::{Candidate, candidates};
use super::tree::{self, Flags};
use crate::util::{self, Exit, output};

/// The hidden command that takes a shell's name and the words typed so far, and prints the candidates.
/// Scripts that earlier releases installed call it for every completion.
pub(crate) const COMPLETE: &str = "__complete";

/// `clap_complete`'s bash script does not complete `--flag=value`, which bash splits at the `=`.
const BASH_EXTRA: &str = r#"
_skiff_dispatch() {
    if [[ "${COMP_WORDS[COMP_CWORD]}" == = || "${COMP_WORDS[COMP_CWORD-1]}" == = ]]; then
        mapfile -t COMPREPLY < <("$1" __complete bash "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    else
        _skiff "$@"
    fi
}
complete -o default -F _skiff_dispatch skiff
"#;

/// `clap_complete`'s fish script handles this many levels of subcommands.
const FISH_DEPTH: usize = 2;

/// Adds what that script lacks: deeper subcommands, positional choices and `--switch=false`.
const FISH_EXTRA: &str = r#"
function __skiff_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    $words[1] __complete fish $words[2..-1] "$current" 2>/dev/null
end
complete -c skiff -n '__fish_seen_subcommand_from util completion; or string match -q -- "-*=*" (commandline -ct)' -a '(__skiff_complete)'
"#;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Shell {
    /// The completion script.
    pub(super) fn script(self) -> String {
        let root = tree::skiff(Flags::Effective);
        let (generator, mut root, extra) = match self {
            Shell::Bash => (aot::Shell::Bash, root, BASH_EXTRA),
            Shell::Zsh => (aot::Shell::Zsh, root, ""),
            Shell::Fish => (aot::Shell::Fish, tree::truncate(&root, FISH_DEPTH), FISH_EXTRA),
        };
        let mut script = Vec::new();
        aot::generate(generator, &mut root, "skiff", &mut script);
        String::from_utf8_lossy(&script).into_owned() + extra
    }

    /// The startup file, relative to the home directory, and the line that loads the script.
    fn startup(self) -> (&'static str, &'static str) {
        match self {
            Shell::Bash => (".bashrc", "source <(skiff completion bash)"),
            Shell::Zsh => (".zshrc", "source <(skiff completion zsh)"),
            Shell::Fish => (".config/fish/config.fish", "skiff completion fish | source"),
        }
    }

    /// Adds the line that loads the script to the startup file, unless it is there. Returns what to print.
    pub(super) fn install(self) -> Result<String, Exit> {
        let (file, load) = self.startup();
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
        let path = PathBuf::from(home.ok_or_else(|| "HOME is not set".to_owned())?).join(file);
        let shown = path.display();
        let failed = |error: std::io::Error| Exit::Failed(format!("failed to update {shown}: {error}"));
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };
        if text.lines().any(|line| line.trim() == load) {
            return Ok(format!("completion is already installed in {shown}\n"));
        }
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(failed)?;
        }
        let mut file = OpenOptions::new().create(true).append(true).open(&path).map_err(failed)?;
        let gap = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        writeln!(file, "{gap}{load}").map_err(failed)?;
        Ok(format!("completion installed in {shown}\n"))
    }

    /// A candidate as a line in this shell's format.
    fn line(self, Candidate { text, about }: &Candidate) -> String {
        match self {
            Shell::Bash => format!("{text}\n"),
            Shell::Zsh if about.is_empty() => format!("{}\n", text.replace(':', "\\:")),
            Shell::Zsh => format!("{}:{about}\n", text.replace(':', "\\:")),
            Shell::Fish => format!("{text}\t{about}\n"),
        }
    }
}

/// Runs [`COMPLETE`].
pub(crate) fn complete(mut arguments: impl Iterator<Item = String>) -> ExitCode {
    let name = arguments.next().unwrap_or_default();
    let shell = Shell::from_str(&name, false).map_err(|_| Exit::Usage(format!("unknown shell {name:?}")));
    let result = shell.and_then(|shell| {
        let found = candidates(&arguments.collect::<Vec<_>>());
        output::print(&found.iter().map(|candidate| shell.line(candidate)).collect::<String>())
    });
    util::finish("skiff completion", result)
}
