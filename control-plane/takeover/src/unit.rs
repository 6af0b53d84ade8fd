//! The command line and environment of K3s's systemd unit, as its install script and k3s-ansible write them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skiff_flags::file;

/// What a unit starts.
#[derive(Debug, Default)]
pub(crate) struct Unit {
    /// The first word of `ExecStart`.
    pub(crate) program: PathBuf,
    /// The arguments after the program.
    pub(crate) arguments: Vec<String>,
    /// From `Environment` and `EnvironmentFile`.
    pub(crate) environment: BTreeMap<String, String>,
}

impl Unit {
    /// Reads a unit, its drop-ins and its environment files.
    pub(crate) fn read(path: &Path) -> Result<Unit, String> {
        let drop_ins = std::fs::read_dir(format!("{}.d", path.display())).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = drop_ins.map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        paths.sort();
        paths.insert(0, path.to_owned());
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let (mut unit, mut files) = (Unit::default(), Vec::new());
        for path in &paths {
            for (key, value) in assignments(path)? {
                match key.as_str() {
                    "ExecStart" => unit.arguments = words(&value.replace("%%", "%")),
                    "EnvironmentFile" if value.is_empty() => files.clear(),
                    "Environment" if value.is_empty() => unit.environment.clear(),
                    "EnvironmentFile" => files.push(value.trim_start_matches('-').replace("%N", &name)),
                    "Environment" => unit
                        .environment
                        .extend(words(&value.replace("%%", "%")).iter().filter_map(|word| pair(word))),
                    _ => {}
                }
            }
        }
        if unit.arguments.is_empty() {
            return Err(format!(
                "{} has no ExecStart; unmask it, or name another with --k3s-unit",
                path.display()
            ));
        }
        for path in files.iter().map(Path::new).filter(|path| path.exists()) {
            let variables = assignments(path)?.into_iter();
            unit.environment.extend(variables.map(|(name, value)| (name, unquoted(&value))));
        }
        unit.program = unit.arguments[0].clone().into();
        unit.arguments = unit.arguments[1..].iter().flat_map(|word| unit.expand(word)).collect();
        Ok(unit)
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
