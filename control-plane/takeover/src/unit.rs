//! The command line and environment of a systemd unit or an OpenRC script, as the install scripts of K3s and Skiff
//! and their Ansible roles write them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use skiff_flags::file;

/// Loads a service as `openrc-run` does. Prints its directory, the length and the words of its command, and its
/// environment, each followed by NUL.
const LOAD_OPENRC: &str = r#"
{ [ ! -e "$1" ] || . "$1"; . "$0"; } >/dev/null
eval "set -- $command $command_args $command_args_foreground"
printf '%s\000' "${directory:-/}" $# "$@"
exec cat /proc/self/environ"#;

/// What a unit starts.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Unit {
    /// The first word of `ExecStart`.
    pub program: PathBuf,
    /// The arguments after the program.
    pub arguments: Vec<String>,
    /// From `Environment` and `EnvironmentFile`.
    pub environment: BTreeMap<String, String>,
    /// `WorkingDirectory`; empty for the default.
    pub directory: PathBuf,
}

impl Unit {
    /// Reads K3s's unit, with the drop-ins next to it.
    pub(crate) fn read(path: &Path) -> Result<Unit, String> {
        Unit::of_systemd(path, &[path.with_file_name("")])?.ok_or_else(|| {
            format!("{} has no ExecStart; unmask it, or name another with --k3s-unit", path.display())
        })
    }

    /// Reads a unit, its environment files, and its drop-ins in the unit directories `dirs`, of which the first
    /// takes precedence. `None` if it starts nothing.
    ///
    /// # Errors
    /// A file cannot be read; the message names it.
    pub fn of_systemd(path: &Path, dirs: &[PathBuf]) -> Result<Option<Unit>, String> {
        let drop_in_dir = format!("{}.d", path.file_name().unwrap_or_default().display());
        let entries = dirs.iter().rev().flat_map(|dir| std::fs::read_dir(dir.join(&drop_in_dir))).flatten();
        let mut drop_ins = BTreeMap::new();
        drop_ins.extend(entries.flatten().map(|entry| (entry.file_name(), entry.path())));
        drop_ins.retain(|_, path| path.extension().is_some_and(|end| end == "conf") && path.is_file());
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let (mut unit, mut files) = (Unit::default(), Vec::new());
        for path in std::iter::once(path.to_owned()).chain(drop_ins.into_values()) {
            for (key, value) in assignments(&path)? {
                let value = with_specifiers(&value, &name);
                match key.as_str() {
                    "ExecStart" => unit.arguments = words(&value),
                    "WorkingDirectory" => unit.directory = value.trim_start_matches('-').into(),
                    "EnvironmentFile" if value.is_empty() => files.clear(),
                    "Environment" if value.is_empty() => unit.environment.clear(),
                    "EnvironmentFile" => files.push(value.trim_start_matches('-').to_owned()),
                    "Environment" => {
                        unit.environment.extend(words(&value).iter().filter_map(|word| pair(word)))
                    }
                    _ => {}
                }
            }
        }
        if unit.arguments.is_empty() {
            return Ok(None);
        }
        for path in files.iter().map(Path::new).filter(|path| path.exists()) {
            let variables = assignments(path)?.into_iter();
            unit.environment.extend(variables.map(|(name, value)| (name, unquoted(&value))));
        }
        unit.program = unit.arguments[0].clone().into();
        unit.arguments = unit.arguments[1..].iter().flat_map(|word| unit.expand(word)).collect();
        Ok(Some(unit))
    }

    /// Reads an OpenRC script and its file in `conf.d`. Both are shell code, so a shell loads them, and calls none
    /// of their functions. `None` for another kind of script, or one without a command.
    ///
    /// # Errors
    /// The script cannot be read or loaded.
    pub fn of_openrc(path: &Path) -> Result<Option<Unit>, String> {
        let failed = |problem: String| format!("{}: {problem}", path.display());
        let script = file::read(&path.to_string_lossy()).map_err(failed)?;
        if !script.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("openrc-run")) {
            return Ok(None);
        }
        let name = path.file_name().unwrap_or_default();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", LOAD_OPENRC]).arg(path).arg(path.with_file_name("../conf.d").join(name));
        shell
            .env_clear()
            .env("PATH", "/bin:/sbin:/usr/bin:/usr/sbin")
            .env("RC_SVCNAME", name)
            .current_dir("/");
        let output = shell.output().map_err(|error| failed(format!("failed to run /bin/sh: {error}")))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let mut fields = text.split_terminator('\0').map(str::to_owned);
        let (directory, count) = (fields.next(), fields.next().and_then(|count| count.parse().ok()));
        let Some((directory, count)) = directory.zip(count).filter(|_| output.status.success()) else {
            // The shell's own message may quote a secret.
            return Err(failed(format!("a shell failed to load it ({})", output.status)));
        };
        let mut command = fields.by_ref().take(count);
        let Some(program) = command.next() else { return Ok(None) };
        let arguments = command.collect();
        let environment = fields.filter_map(|field| pair(&field)).collect();
        Ok(Some(Unit { program: program.into(), arguments, environment, directory: directory.into() }))
    }

    /// `$NAME` is any number of words, `${NAME}` a part of one, and `$$` a dollar sign.
    fn expand(&self, word: &str) -> Vec<String> {
        let value = |name: &str| self.environment.get(name).map_or("", String::as_str);
        if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
            return words(value(name));
        }
        let (mut expanded, mut rest) = (String::new(), word);
        while let Some((before, after)) = rest.split_once('$') {
            let (text, after) = match after.strip_prefix('{').and_then(|after| after.split_once('}')) {
                Some((name, after)) => (value(name), after),
                None => ("$", after.strip_prefix('$').unwrap_or(after)),
            };
            expanded.extend([before, text]);
            rest = after;
        }
        vec![expanded + rest]
    }
}

/// Expands systemd's specifiers for the unit's name, the host's name and the system's directories.
fn with_specifiers(text: &str, name: &str) -> String {
    if !text.contains('%') {
        return text.to_owned();
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let (host, full_name) = (host.trim(), format!("{name}.service"));
    let specifiers = [
        ("%N", name),
        ("%p", name),
        ("%n", &full_name),
        ("%H", host),
        ("%l", host.split('.').next().unwrap_or(host)),
        ("%E", "/etc"),
        ("%S", "/var/lib"),
        ("%t", "/run"),
    ];
    let expand =
        |part: &str| specifiers.iter().fold(part.to_owned(), |part, (from, to)| part.replace(from, to));
    text.split("%%").map(expand).collect::<Vec<_>>().join("%")
}

/// The `KEY=VALUE` lines of a file; a backslash at the end continues a line.
fn assignments(path: &Path) -> Result<Vec<(String, String)>, String> {
    let text =
        file::read(&path.to_string_lossy()).map_err(|problem| format!("{}: {problem}", path.display()))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    Ok((lines.join("\n") + "\n").replace("\\\n", " ").lines().filter_map(pair).collect())
}

fn pair(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
}

/// A value in an environment file. Unlike in a shell, a quote after unquoted text is an ordinary character.
fn unquoted(text: &str) -> String {
    let (mut value, mut quote, mut is_bare) = (String::new(), None, false);
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match (quote, char) {
            (Some(open), _) if open == char => quote = None,
            (Some('"'), '\\') => value.push(chars.next_if(|next| "\"\\`$".contains(*next)).unwrap_or(char)),
            (Some(_), _) => value.push(char),
            (None, '\'' | '"') if !is_bare => quote = Some(char),
            (None, _) => {
                is_bare = true;
                value.extend(if char == '\\' { chars.next() } else { Some(char) });
            }
        }
    }
    value
}

/// Splits at white space outside quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match (quote, char) {
            (Some(open), _) if open == char => quote = None,
            (None, '\'' | '"') => {
                quote = Some(char);
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(chars.next()),
            (None, _) if char.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(char),
        }
    }
    words.extend(word);
    words
}
