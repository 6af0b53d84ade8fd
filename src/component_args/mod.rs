//! Flags for upstream's components, passed through `--kube-apiserver-arg` and the like.
//!
//! A flag is either supported or classified by its component's table: it is refused if ignoring it would
//! weaken security, and otherwise logged as a warning. No message contains a flag's value, unless that must
//! be a number.
//!
//! K3s: `util.GetArgs`.

mod controller_manager;
mod kubelet;
mod leader_election;
mod proxy;
mod secure_serving;
mod tables;
mod tls;

pub(crate) use controller_manager::ControllerManagerArgs;
pub(crate) use kubelet::{KubeletArgs, KubeletArgsError};
pub(crate) use proxy::proxy_options;
pub(crate) use tables::{APISERVER, HELM_CONTROLLER};
pub(crate) use tls::TlsArgs;

use std::time::Duration;

use crate::cli::{Settings, nearest, value};

/// A fatal error in a component's flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ArgError {
    /// Ignoring it would weaken safety.
    #[error("--{flag} {name} is refused: {why}")]
    Refused { flag: &'static str, name: String, why: String },
    /// Its value, or the file that it names, cannot be used.
    #[error("--{flag} {name}: {problem}")]
    Invalid { flag: &'static str, name: String, problem: String },
}

/// One `name=value`.
pub(crate) struct Arg {
    /// The flag of Skiff's that passes it on.
    flag: &'static str,
    pub(crate) name: String,
    /// `true` for a bare name.
    pub(crate) value: String,
    position: Position,
}

/// Where a value goes among those that K3s gives the flag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// `name=value`
    Instead,
    /// `name-=value`
    Before,
    /// `name+=value`
    After,
}

/// The values of a flag that may be repeated, and for which K3s has a default.
pub(crate) fn values_with_default(args: &[Arg], name: &str, default: &str) -> Vec<String> {
    let mut args = args.iter().filter(|arg| arg.name == name).peekable();
    let keeps_default = args.peek().is_none_or(|first| first.position != Position::Instead);
    let mut values = Vec::from_iter(keeps_default.then(|| default.to_owned()));
    for arg in args {
        values.insert(if arg.position == Position::Before { 0 } else { values.len() }, arg.value.clone());
    }
    values
}

impl Arg {
    fn parse(flag: &'static str, text: &str) -> Arg {
        let (name, value) = text.split_once('=').unwrap_or((text, "true"));
        let position = match name.trim().chars().next_back() {
            Some('-') => Position::Before,
            Some('+') => Position::After,
            _ => Position::Instead,
        };
        let name = name.trim().trim_start_matches('-').trim_end_matches(['+', '-']);
        // Text after a space is a value that has lost its `=`.
        let (name, value) = name.split_once(' ').unwrap_or((name, value));
        Arg {
            flag,
            name: name.to_ascii_lowercase().replace('_', "-"),
            value: value.trim().to_owned(),
            position,
        }
    }

    pub(crate) fn invalid(&self, problem: impl ToString) -> ArgError {
        ArgError::Invalid { flag: self.flag, name: self.name.clone(), problem: problem.to_string() }
    }

    fn refused(&self, why: impl Into<String>) -> ArgError {
        ArgError::Refused { flag: self.flag, name: self.name.clone(), why: why.into() }
    }

    pub(crate) fn bool(&self) -> Result<bool, ArgError> {
        value::bool(&self.value).map_err(|problem| self.invalid(problem))
    }

    pub(crate) fn number<T: std::str::FromStr>(&self) -> Result<T, ArgError> {
        self.value.parse().map_err(|_| self.invalid(format!("{:?} is not a number", self.value)))
    }

    fn duration(&self) -> Result<Duration, ArgError> {
        value::duration(&self.value).map_err(|problem| self.invalid(problem))
    }

    /// Whether its value is this boolean or list, however it is spelled or ordered.
    fn is(&self, expected: &str) -> bool {
        let normal = |text: &str| {
            let mut items =
                value::bool(text).map_or_else(|_| value::list(text), |flag| vec![flag.to_string()]);
            items.sort();
            items
        };
        normal(&self.value) == normal(expected)
    }
}

/// How an unsupported flag is handled.
#[derive(Clone, Copy)]
enum Rule {
    /// It causes a warning.
    Harmless,
    /// Skiff implements this value; any other is less strict, and causes a warning.
    Stricter(&'static str),
    /// Skiff implements this value; any other is rejected, with the reason.
    Only(&'static str, &'static str),
    /// It is refused unless it is empty, and why.
    Refused(&'static str),
    /// It is refused if its value turns something off; otherwise it causes a warning.
    Switches(fn(&str) -> bool),
}

/// One of upstream's programs.
pub(crate) struct Component {
    /// The flags of Skiff's that pass arguments on to it.
    flags: &'static [&'static str],
    /// The safety settings that are honoured, so that a misspelt one is noticed.
    honoured: &'static [&'static str],
    /// Whitespace-separated names and their rule; a final `*` matches any suffix. The first match wins.
    rules: &'static [(&'static str, Rule)],
}

impl Component {
    /// Its arguments, in order.
    pub(crate) fn args(&self, settings: &Settings) -> Vec<Arg> {
        let of = |flag: &&'static str| {
            let texts = settings.strings(flag).into_iter().filter(|text| !text.trim().is_empty());
            texts.map(|text| Arg::parse(flag, &text)).collect::<Vec<_>>()
        };
        self.flags.iter().flat_map(of).collect()
    }

    fn rule(&self, name: &str) -> Option<Rule> {
        let fits =
            |known: &str| known.strip_suffix('*').map_or(known == name, |start| name.starts_with(start));
        let mut rules = self.rules.iter().chain(tables::COMMON);
        rules.find(|(names, _)| names.split_whitespace().any(fits)).map(|(_, rule)| *rule)
    }

    /// Classifies an unsupported argument.
    ///
    /// # Errors
    /// Ignoring it would weaken safety.
    pub(crate) fn ignore(&self, arg: &Arg, warnings: &mut Vec<String>) -> Result<(), ArgError> {
        match self.rule(&arg.name) {
            Some(Rule::Stricter(value) | Rule::Only(value, _)) if arg.is(value) => return Ok(()),
            Some(Rule::Refused(_)) if arg.value.is_empty() => return Ok(()),
            Some(Rule::Only(value, why)) => {
                return Err(arg.refused(format!("{why}; only {value} is accepted")));
            }
            Some(Rule::Refused(why)) => return Err(arg.refused(why)),
            Some(Rule::Switches(disables)) if disables(&arg.value) => {
                return Err(arg.refused("what it disables would stay enabled"));
            }
            Some(Rule::Harmless | Rule::Stricter(_) | Rule::Switches(_)) => {}
            None => {
                let refused =
                    self.rules.iter().filter(|(_, rule)| matches!(rule, Rule::Only(..) | Rule::Refused(_)));
                let names = refused
                    .flat_map(|(names, _)| names.split_whitespace())
                    .chain(self.honoured.iter().copied());
                if let Some(meant) = nearest(&arg.name, names).filter(|meant| is_typo(&arg.name, meant)) {
                    return Err(arg.refused(format!("unknown flag; did you mean {meant}?")));
                }
            }
        }
        warnings.push(format!("--{} {} has no effect: Skiff does not support it", arg.flag, arg.name));
        Ok(())
    }
}

/// Whether a similar name is a typing error, and not another flag such as one of an older release.
fn is_typo(typed: &str, meant: &str) -> bool {
    let words = |name: &str| name.split('-').map(str::to_owned).collect::<Vec<_>>();
    let (typed, meant) = (words(typed), words(meant));
    typed.len() == meant.len()
        && typed
            .iter()
            .zip(&meant)
            .all(|(typed, meant)| nearest(typed, [meant.as_str()].into_iter()).is_some())
}

#[cfg(test)]
mod tests;
