//! Layered settings, as in K3s's `pkg/configfilearg`: defaults, `K3S_*` variables, the config file, its drop-in
//! files in name order, `SKIFF_*` variables, and the command line.
//!
//! A key in a file replaces the value from earlier files, even a list; `key+` appends. Only on the command line
//! does a repeated list flag accumulate.

use std::collections::BTreeMap;
use std::path::Path;

use crate::flag::{Effect, Flag, Kind, Table};
use crate::k3s;
use crate::layer_files::files;
use crate::settings::{Origin, Request, SEPARATOR, Settings, UsageError, unknown};

/// A flag's values, and where they come from, for errors.
#[derive(Debug, Clone)]
pub(crate) struct Values {
    pub(crate) values: Vec<String>,
    pub(crate) place: String,
}

pub(crate) type Layer = BTreeMap<&'static str, Values>;

/// How a command relates to the config file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// The file is its own, so every key without effect causes a warning.
    Daemon,
    /// It reads the server's file, and takes the keys that it has flags for.
    Client,
    /// It takes only `data-dir` from that file, and runs without if it is unreadable. The keys `server` and
    /// `token` there are those of the server that this one joined.
    DataDirOnly,
}

impl Settings {
    /// Reads arguments (without the program's name), environment and files. The
    /// flag `config` of the table names the file; its default may be missing.
    pub fn parse_layers(
        table: &'static Table,
        arguments: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Request, UsageError> {
        let (request, words) = Settings::parse_layers_as(Reader::Daemon, table, arguments, environment)?;
        match words.into_iter().next() {
            Some(word) => Err(UsageError::NotAFlag(word)),
            None => Ok(request),
        }
    }

    /// The same for any command; returns its positional arguments too.
    pub fn parse_layers_as(
        reader: Reader,
        table: &'static Table,
        arguments: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Request, Vec<String>), UsageError> {
        let mut words = Vec::new();
        let command_line = match command_line(table, arguments, &mut words)? {
            Line::Flags(layer) => layer,
            Line::Help => return Ok((Request::Help, words)),
            Line::Version => return Ok((Request::Version, words)),
        };
        let environment: BTreeMap<String, String> =
            environment.into_iter().filter(|(_, text)| !text.is_empty()).collect();
        let mut settings = Settings::new(table);
        let foreign = foreign_variables(table, &environment);
        let k3s = k3s_variables(table, &environment, &mut settings.warnings);
        let mut environment = variables(table, &environment);
        let named = [&command_line, &environment, &k3s].into_iter().find_map(|layer| layer.get("config"));
        let named = named.and_then(|given| given.values.last()).map(Path::new);
        let has_data_dir = command_line.contains_key("data-dir") || environment.contains_key("data-dir");
        let mut layer = match reader {
            Reader::DataDirOnly if has_data_dir => Layer::new(),
            _ => match config_files(reader, table, named, &mut settings.warnings) {
                Err(problem) if reader == Reader::DataDirOnly && !command_line.contains_key("config") => {
                    settings.warnings.push(format!("ignoring the {problem}"));
                    Layer::new()
                }
                layer => layer?,
            },
        };
        if reader != Reader::Daemon {
            // They are meant for the server.
            let applies = |name: &str| table.find(name).is_some_and(|flag| flag.effect == Effect::Applies);
            layer.retain(|name, _| applies(name) && (reader == Reader::Client || *name == "data-dir"));
            environment.retain(|name, _| applies(name));
        }
        for (given, origin) in [
            (&k3s, Origin::Environment),
            (&layer, Origin::File),
            (&environment, Origin::Environment),
            (&command_line, Origin::CommandLine),
        ] {
            settings.origins.extend(given.keys().map(|name| (*name, origin)));
        }
        layer.extend(environment);
        layer.extend(command_line);
        add_below(&mut layer, k3s, &mut settings.warnings);
        for (name, given) in foreign {
            layer.entry(name).or_insert(given);
        }
        for (name, given) in layer {
            let Some(flag) = table.find(name) else { continue };
            let text = join(flag, &given)?;
            settings.set(flag, text, &given.place)?;
        }
        settings.check_effects()?;
        Ok((Request::Run(settings), words))
    }
}

/// The settings in the named config file, or else in the default one.
fn config_files(
    reader: Reader,
    table: &'static Table,
    named: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Layer, UsageError> {
    let path = named.unwrap_or_else(|| Path::new(table.find("config").map_or("", |flag| flag.default)));
    if reader != Reader::Daemon {
        return files(table, path, named.is_some(), &mut Vec::new());
    }
    let layer = files(table, path, named.is_some(), warnings)?;
    warnings.extend(k3s::unread_config(path).filter(|_| named.is_none() && layer.is_empty()));
    Ok(layer)
}

/// The settings in K3s's variables; the variables without effect are added to `warnings`.
fn k3s_variables(
    table: &'static Table,
    environment: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Layer {
    let mut layer = Layer::new();
    for (variable, text) in environment.iter().filter(|(name, _)| name.starts_with(k3s::PREFIX)) {
        match k3s::flag_of(table, variable) {
            Ok(Flag { effect: Effect::Ignored(why), .. }) => {
                warnings.push(format!("{variable} has no effect: {why}"));
            }
            Ok(flag) => {
                layer.insert(flag.name, Values { values: vec![text.clone()], place: variable.clone() });
            }
            Err(warning) => warnings.push(warning),
        }
    }
    layer
}

/// Adds K3s's variables where no other layer has their setting, and names those that are overridden.
fn add_below(layer: &mut Layer, k3s: Layer, warnings: &mut Vec<String>) {
    // In reverse, so that `token-file` comes before `token`: in K3s the file wins.
    for (name, given) in k3s.into_iter().rev() {
        let other_form = match name.strip_suffix("-file") {
            Some(inline) => inline.to_owned(),
            None => format!("{name}-file"),
        };
        let other_form = layer.get(other_form.as_str()).filter(|other| other.values != [""]);
        match layer.get(name).or(other_form) {
            Some(winner) if winner.values == given.values => {}
            Some(winner) => {
                warnings.push(format!("{} has no effect: {} overrides it", given.place, winner.place))
            }
            None => drop(layer.insert(name, given)),
        }
    }
}

enum Line {
    Flags(Layer),
    Help,
    Version,
}

fn command_line(
    table: &'static Table,
    arguments: impl IntoIterator<Item = String>,
    words: &mut Vec<String>,
) -> Result<Line, UsageError> {
    let mut layer = Layer::new();
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let body = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
        let Some(body) = body.filter(|body| !body.is_empty()) else {
            words.push(argument);
            continue;
        };
        let (name, inline) = match body.split_once('=') {
            Some((name, text)) => (name, Some(text.to_owned())),
            None => (body, None),
        };
        match name {
            "help" | "h" => return Ok(Line::Help),
            "version" => return Ok(Line::Version),
            _ => {}
        }
        let flag = table.find(name).ok_or_else(|| unknown(table, name))?;
        let text = match (inline, flag.kind) {
            (Some(text), _) => text,
            (None, Kind::Bool) => "true".to_owned(),
            (None, _) => arguments.next().ok_or_else(|| UsageError::MissingValue(name.to_owned()))?,
        };
        let place = format!("flag --{name}");
        layer.entry(flag.name).or_insert_with(|| Values { values: Vec::new(), place }).values.push(text);
    }
    Ok(Line::Flags(layer))
}

/// The settings in the environment. Unknown variables are ignored.
fn variables(table: &'static Table, environment: &BTreeMap<String, String>) -> Layer {
    let mut layer = Layer::new();
    for flag in table.flags {
        let spellings = std::iter::once(&flag.name).chain(flag.aliases).filter(|name| name.len() > 1);
        for variable in spellings.map(|spelling| table.env_name(spelling)) {
            if let Some(text) = environment.get(&variable) {
                layer.insert(flag.name, Values { values: vec![text.clone()], place: variable });
                break;
            }
        }
    }
    layer
}

/// The settings in other programs' variables, such as `AWS_ACCESS_KEY_ID`.
fn foreign_variables(table: &'static Table, environment: &BTreeMap<String, String>) -> Layer {
    let given = |flag: &'static Flag| {
        let variable = flag.variable?;
        let values = vec![environment.get(variable)?.clone()];
        Some((flag.name, Values { values, place: variable.to_owned() }))
    };
    table.flags.iter().filter_map(given).collect()
}

/// The values as one text: all of a list, the last of anything else.
fn join(flag: &Flag, given: &Values) -> Result<String, UsageError> {
    match flag.kind {
        Kind::List => Ok(given.values.join(",")),
        Kind::Strings => match given.values.iter().find(|value| value.contains(SEPARATOR)) {
            Some(value) => Err(UsageError::InvalidValue {
                place: given.place.clone(),
                value: value.clone(),
                problem: "must not contain a line break".to_owned(),
            }),
            None => Ok(given.values.join(SEPARATOR)),
        },
        _ => Ok(given.values.last().cloned().unwrap_or_default()),
    }
}
