//! K3s's installation on this host: its role, directories and settings.

use std::path::{Path, PathBuf};

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::token::{self, password_of};
use skiff_flags::flag::{Kind, Table};
use skiff_flags::{Request, Settings};
use skiff_sql::endpoint::{Endpoint, TlsFiles};
use skiff_token::Token;

use crate::options::{Commands, Options};
use crate::source::Source;
use crate::unit::Unit;

const CONFIG_FILE: &str = "/etc/rancher/k3s/config.yaml";
const DATA_DIR: &str = "/var/lib/rancher/k3s";
const BIN_DIR: &str = "/usr/local/bin";
const UNIT_DIR: &str = "/etc/systemd/system";
/// The last is the agent's in old versions of k3s-ansible.
const UNITS: [&str; 3] = ["k3s.service", "k3s-agent.service", "k3s-node.service"];

/// Flags by their names, with their values.
pub(crate) type Flags = Vec<(&'static str, String)>;

/// An installation. On a new host it has only defaults.
pub struct K3s {
    /// Whether it is an agent, and not a server.
    pub is_agent: bool,
    /// The flags of its role.
    pub table: &'static Table,
    pub(crate) settings: Settings,
    /// The settings that `--set` overrides.
    pub(crate) overrides: Flags,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// `/etc/rancher/k3s`.
    pub(crate) config_dir: PathBuf,
    /// The directory of its program.
    pub(crate) bin_dir: PathBuf,
    /// Its systemd unit.
    pub(crate) unit: Option<PathBuf>,
    /// What is not carried over.
    pub notes: Vec<String>,
    read_token: fn(&Settings) -> Option<Token>,
}

impl K3s {
    /// Reads the settings with K3s's precedence.
    pub fn read(options: &Options, commands: &Commands) -> Result<K3s, String> {
        let unit = options.k3s_unit.clone().map_or_else(installed_unit, |path| Ok(Some(path)))?;
        let Unit { program, mut arguments, environment, .. } =
            unit.as_deref().map(Unit::read).transpose()?.unwrap_or_default();
        let from = options.from.as_deref().map(Path::new).filter(|path| path.is_dir());
        let is_agent = match arguments.iter().position(|word| word == "server" || word == "agent") {
            Some(position) => arguments.remove(position) == "agent",
            None => {
                let dir = from.unwrap_or(Path::new(DATA_DIR));
                dir.join("agent").exists() && !dir.join("server").exists()
            }
        };
        let table = if is_agent { commands.agent } else { commands.server };
        let (mut flags, mut notes) = split(table, &arguments);
        if unit.is_none() {
            notes.push(format!(
                "K3s has no unit in {UNIT_DIR}: pass the flags of its command line with --set, or its unit with \
                 --k3s-unit"
            ));
        }
        let overrides = options.set.iter().map(|text| {
            let (name, value) = text.split_once('=').ok_or("--set: expected KEY=VALUE")?;
            let flag =
                table.find(name).ok_or_else(|| format!("--set: {} has no flag {name:?}", table.command))?;
            Ok((flag.name, if value.is_empty() { flag.default } else { value }.to_owned()))
        });
        let overrides = overrides.collect::<Result<Flags, String>>()?;
        flags.retain(|(name, _)| overrides.iter().all(|(other, _)| other != name));
        flags.extend(overrides.clone());

        let named = flags.iter().rfind(|(name, _)| *name == "config").map(|(_, path)| path);
        let named =
            options.k3s_config.clone().or(named.or(environment.get("K3S_CONFIG_FILE")).map(PathBuf::from));
        let has_default = Path::new(CONFIG_FILE).exists() || Path::new(&format!("{CONFIG_FILE}.d")).exists();
        let config = named.unwrap_or_else(|| if has_default { CONFIG_FILE } else { "/dev/null" }.into());
        flags.push(("config", config.display().to_string()));
        let (own, others): (Vec<_>, Vec<_>) =
            environment.into_iter().partition(|(name, _)| name.starts_with("K3S_"));
        notes.extend(others.iter().map(|(name, _)| format!("copy the variable {name} to the unit of Skiff")));
        let settings = parse(table, &flags, own)?;
        notes.extend(settings.warnings.iter().cloned());

        let configured = if settings.given("data-dir") { settings.text("data-dir") } else { DATA_DIR };
        let data_dir = std::path::absolute(from.unwrap_or(Path::new(configured)))
            .map_err(|error| format!("K3s's data directory: {error}"))?;
        let config_dir =
            files::folder_of(options.k3s_config.as_deref().unwrap_or(Path::new(CONFIG_FILE))).to_owned();
        let bin_dir =
            program.parent().filter(|dir| dir.is_absolute()).unwrap_or(Path::new(BIN_DIR)).to_owned();
        Ok(K3s {
            is_agent,
            table,
            settings,
            overrides,
            data_dir,
            config_dir,
            bin_dir,
            unit,
            notes,
            read_token: commands.token,
        })
    }

    /// Refuses to write below K3s's directories. Changes nothing.
    pub fn check_apart(&self, options: &Options) -> Result<(), String> {
        let resolve = |path: &Path| {
            let path = &std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
            let existing = path
                .ancestors()
                .find_map(|base| Some((base.canonicalize().ok()?, path.strip_prefix(base).ok()?)));
            existing.map_or_else(|| path.to_owned(), |(base, rest)| base.join(rest))
        };
        let written = [
            ("data-dir", Some(&options.data_dir)),
            ("config", Some(&options.config)),
            ("scratch-dir", options.scratch_dir.as_ref()),
        ];
        for (flag, path) in written {
            if path.is_some_and(|path| resolve(path).starts_with(resolve(&self.data_dir))) {
                return Err(format!("--{flag} must be outside K3s's data directory, which stays as it is"));
            }
        }
        let drop_ins = format!("{}.d", self.settings.text("config"));
        match [self.settings.text("config"), &drop_ins]
            .iter()
            .any(|own| resolve(&options.config).starts_with(resolve(own.as_ref())))
        {
            true => Err("--config must not be a config file of K3s, which stays as it is".to_owned()),
            false => Ok(()),
        }
    }

    /// Where its datastore is.
    pub fn source(&self, from: Option<&str>) -> Result<Source, String> {
        let source = match from {
            Some(text) if Endpoint::is_one(text) => Source::at(self.endpoint(text)?),
            Some(text) if Path::new(text).is_file() => Source::file(Path::new(text)),
            Some(text) if !Path::new(text).is_dir() => {
                return Err(
                    "--from: no such file or directory; a database needs a scheme, such as postgres://"
                        .to_owned(),
                );
            }
            _ => {
                let text = Some(self.settings.text("datastore-endpoint"))
                    .filter(|text| !["", "sqlite", "sqlite://"].contains(text));
                Source::of(&self.data_dir, text.map(|text| self.endpoint(text)).transpose()?)
            }
        };
        source.map_err(|error| error.to_string())
    }

    fn endpoint(&self, text: &str) -> Result<Endpoint, String> {
        let [ca_file, cert_file, key_file] = ["datastore-cafile", "datastore-certfile", "datastore-keyfile"]
            .map(|flag| self.settings.path(flag));
        Endpoint::parse(text, TlsFiles { ca_file, cert_file, key_file, skip_verify: false })
            .map_err(|error| format!("K3s's database: {error}"))
    }

    /// The candidates for its token, as text, best first.
    pub(crate) fn tokens(&self, options: &Options) -> Result<Vec<String>, String> {
        if let Some(path) = &options.token_file {
            let text = files::read_line(path)?
                .ok_or_else(|| format!("--token-file: {} not found", path.display()))?;
            return Ok(vec![text]);
        }
        if let Some(text) = &options.token {
            return Ok(vec![text.clone()]);
        }
        // On an agent it would be left over from an earlier installation.
        let saved =
            if self.is_agent { None } else { files::read_line(&Layout::new(&self.data_dir).token())? };
        // Its token file may be gone since it has joined.
        let configured = (self.read_token)(&self.settings).map(|token| match &token.ca_hash {
            Some(hash) if self.is_agent => match &token.credentials {
                skiff_token::Credentials::Password(password) => {
                    token::full(hash, &password.user, &password.password)
                }
                skiff_token::Credentials::Bootstrap(_) => token::full_bootstrap(hash, &password_of(&token)),
            },
            _ => password_of(&token),
        });
        Ok(saved.into_iter().chain(configured).collect())
    }

    /// The passwords of those tokens.
    pub fn passwords(&self, options: &Options) -> Result<Vec<String>, String> {
        let password = |text: &String| text.parse::<Token>().map(|token| password_of(&token));
        self.tokens(options)?
            .iter()
            .map(password)
            .collect::<Result<_, _>>()
            .map_err(|error| format!("K3s's token: {error}"))
    }
}

/// The only unit of K3s. Of several, one may be a leftover with another role and other flags.
fn installed_unit() -> Result<Option<PathBuf>, String> {
    let found: Vec<&str> = UNITS.into_iter().filter(|name| Path::new(UNIT_DIR).join(name).exists()).collect();
    match found[..] {
        [] => Ok(None),
        [name] => Ok(Some(Path::new(UNIT_DIR).join(name))),
        _ => Err(format!("{UNIT_DIR} has {}: name the one in use with --k3s-unit", found.join(" and "))),
    }
}

/// The known flags among arguments, and a note for each other one.
pub(crate) fn split(table: &'static Table, arguments: &[String]) -> (Flags, Vec<String>) {
    let (mut flags, mut notes, mut arguments) = (Vec::new(), Vec::new(), arguments.iter());
    while let Some(argument) = arguments.next() {
        // A word without a dash is the value of an unknown flag.
        let Some(body) = argument.strip_prefix('-').map(|body| body.trim_start_matches('-')) else {
            continue;
        };
        let (name, inline) = body.split_once('=').map_or((body, None), |(name, value)| (name, Some(value)));
        match table.find(name) {
            Some(flag) if flag.kind == Kind::Bool => {
                flags.push((flag.name, inline.unwrap_or("true").to_owned()))
            }
            Some(flag) => {
                let value = inline.or_else(|| arguments.next().map(String::as_str));
                flags.push((flag.name, value.unwrap_or_default().to_owned()));
            }
            None => notes.push(format!("flag --{name} in K3s's unit is unknown and ignored")),
        }
    }
    (flags, notes)
}

/// The settings of a command line and an environment.
pub(crate) fn parse(
    table: &'static Table,
    flags: &Flags,
    environment: Vec<(String, String)>,
) -> Result<Settings, String> {
    let arguments = flags.iter().map(|(name, value)| format!("--{name}={value}"));
    match Settings::parse_layers(table, arguments, environment) {
        Ok(Request::Run(settings)) => Ok(settings),
        Ok(_) => Err("K3s's settings ask for help or the version".to_owned()),
        Err(error) => Err(invalid_settings(&error.to_string())),
    }
}

/// Adds the remedy to an error in the settings.
pub fn invalid_settings(problem: &str) -> String {
    format!(
        "K3s's settings: {problem}. Override a setting with --set KEY=VALUE, or remove it with --set KEY="
    )
}
