//! The definition of a flag and of a command's flag table.

/// The shape of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// `--flag`, `--flag=false`; as Go's flags, it never takes the next argument.
    Bool,
    /// An integer.
    Int,
    /// A Go duration: `10s`, `1m30s`, `100ms`.
    Duration,
    /// Comma-separated strings; a file may give a YAML list. Repeats on a layered command line
    /// accumulate.
    List,
    /// A repeatable string that may contain commas; a file may give a YAML list.
    Strings,
    /// One of these words.
    Choice(&'static [&'static str]),
}

impl Kind {
    /// The word for a value in `--help`.
    pub fn placeholder(self) -> &'static str {
        match self {
            Kind::Text | Kind::Strings => "TEXT",
            Kind::Bool => "BOOL",
            Kind::Int => "N",
            Kind::Duration => "DURATION",
            Kind::List => "LIST",
            Kind::Choice(_) => "WORD",
        }
    }
}

/// A flag's effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It is honoured.
    Applies,
    /// Accepted with a warning that gives this reason.
    Ignored(&'static str),
    /// Refused with this reason, because ignoring it would break something that the user relies on.
    Refused(&'static str),
}

/// A heading of `--help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// The client listener.
    Server,
    /// The database.
    Database,
    /// Snapshots and their storage.
    Snapshots,
    /// This member.
    Member,
    /// The cluster it belongs to.
    Cluster,
    /// The networks of pods and services.
    Network,
    /// Packaged components.
    Components,
    /// This machine.
    Node,
    /// Limits and compaction.
    Limits,
    /// TLS.
    Security,
    /// Users and tokens.
    Auth,
    /// Logs and metrics.
    Logging,
    /// Checks and features.
    Features,
    /// Not for daily use.
    Unsafe,
    /// Accepted because etcd accepts them.
    Compatibility,
    /// Refused when given.
    Refused,
}

impl Group {
    /// All groups, in the order `--help` shows them.
    pub const ALL: [Group; 16] = [
        Group::Server,
        Group::Database,
        Group::Snapshots,
        Group::Member,
        Group::Cluster,
        Group::Network,
        Group::Components,
        Group::Node,
        Group::Limits,
        Group::Security,
        Group::Auth,
        Group::Logging,
        Group::Features,
        Group::Unsafe,
        Group::Compatibility,
        Group::Refused,
    ];

    /// The heading.
    pub fn title(self) -> &'static str {
        match self {
            Group::Server => "Server",
            Group::Database => "Database",
            Group::Snapshots => "Snapshots",
            Group::Member => "Member",
            Group::Cluster => "Cluster",
            Group::Network => "Network",
            Group::Components => "Components",
            Group::Node => "Node",
            Group::Limits => "Limits and compaction",
            Group::Security => "Security",
            Group::Auth => "Authentication",
            Group::Logging => "Logging and metrics",
            Group::Features => "Feature gates and corruption checks",
            Group::Unsafe => "Unsafe",
            Group::Compatibility => "Accepted for compatibility (no effect)",
            Group::Refused => "Unsupported (refused if set)",
        }
    }
}

/// A flag of a command; also an environment variable, and with `skiff etcd` a
/// key of the file.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name, without dashes.
    pub name: &'static str,
    /// The shape of the value.
    pub kind: Kind,
    /// The default, as one would type it.
    pub default: &'static str,
    /// Its `--help` heading.
    pub group: Group,
    /// One sentence.
    pub help: &'static str,
    /// Aliases: etcd's older names.
    pub aliases: &'static [&'static str],
    /// Key in the file where it is not the name: `section.key`.
    pub file_key: Option<&'static str>,
    /// Its effect.
    pub effect: Effect,
    /// Another program's environment variable, used as a last resort.
    pub variable: Option<&'static str>,
}

const BASE: Flag = Flag {
    name: "",
    kind: Kind::Text,
    default: "",
    group: Group::Member,
    help: "",
    aliases: &[],
    file_key: None,
    effect: Effect::Applies,
    variable: None,
};

/// Builds a flag that applies.
pub const fn on(
    group: Group,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, group, help, ..BASE }
}

/// Builds a flag that is accepted without effect.
pub const fn off(name: &'static str, kind: Kind, default: &'static str, why: &'static str) -> Flag {
    Flag { name, kind, default, group: Group::Compatibility, help: why, effect: Effect::Ignored(why), ..BASE }
}

impl Flag {
    /// With these other spellings.
    pub const fn or(self, aliases: &'static [&'static str]) -> Flag {
        Flag { aliases, ..self }
    }

    /// With another program's environment variable.
    pub const fn variable(self, name: &'static str) -> Flag {
        Flag { variable: Some(name), ..self }
    }

    /// With its key in etcd's config file.
    pub const fn file(self, key: &'static str) -> Flag {
        Flag { file_key: Some(key), ..self }
    }

    /// Without effect, for this reason.
    pub const fn ignored(self, why: &'static str) -> Flag {
        Flag { effect: Effect::Ignored(why), ..self }
    }

    /// True for the flag's own name and its other spellings.
    pub fn answers_to(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }
}

/// All flags of a command.
#[derive(Debug)]
pub struct Table {
    /// The command, as one types it.
    pub command: &'static str,
    /// The prefix of its environment variables.
    pub prefix: &'static str,
    /// The flags.
    pub flags: &'static [Flag],
}

impl Table {
    /// The flag of a name or another spelling. `experimental-` before a flag's
    /// name is understood too.
    pub fn find(&self, name: &str) -> Option<&'static Flag> {
        self.flags.iter().find(|f| f.answers_to(name)).or_else(|| {
            name.strip_prefix("experimental-").and_then(|plain| self.flags.iter().find(|f| f.name == plain))
        })
    }

    /// The environment variable of a spelling: the prefix and the spelling in
    /// capitals.
    pub fn env_name(&self, spelling: &str) -> String {
        format!("{}{}", self.prefix, spelling.to_ascii_uppercase().replace('-', "_"))
    }
}
