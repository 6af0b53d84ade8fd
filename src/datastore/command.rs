//! The flags and output of `skiff datastore migrate`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Command};
use skiff_console::Progress;
use skiff_sql::endpoint::TlsFiles;
use skiff_store_tools::etcdutl::{ReadOptions, ScratchDir};
use skiff_store_tools::migrate::{Credentials, EtcdAccess, Location, LocationError, Options, migrate};

use crate::cli::value;
use crate::kine::upstream;
use crate::process;
use crate::util::etcdutl::checksum;
use crate::util::output::WriteOut;
use crate::util::parse::{self, non_empty};
use crate::util::restore::MemberArgs;
use crate::util::{Exit, finish};
use skiff_telemetry::logging::{self, LogOptions};

const COMMAND: &str = "skiff datastore migrate";

const DETAILS: &str = "\
Examples:
  skiff datastore migrate --from sqlite:///var/lib/skiff/state.db --to postgres://u:pw@host/skiff
  skiff datastore migrate --from http://127.0.0.1:2379 --to data-dir:m1.etcd --online
  skiff datastore migrate --from backup.db --to 'mysql://u:pw@tcp(host:3306)/skiff'

The source is only read. An interrupted migration into a database or a running etcd
resumes with the same command; files are written again from the start. At the end the
target is read back and its hashes are compared with the source's. Lease TTLs restart.
Writes after the switchover are not migrated: stop all writers before it (--online
reports when).

Passwords that are not part of --from-user or --to-user are read from
SKIFF_MIGRATE_FROM_PASSWORD and SKIFF_MIGRATE_TO_PASSWORD. --name and the --initial-*
flags configure the new member when the target is data-dir:PATH.";

#[derive(Debug, Args)]
struct MigrateArgs {
    /// Source: a database (sqlite://, postgres://, mysql://), a running etcd or skiff (http://, https://), the
    /// data directory of a stopped skiff etcd, or a snapshot
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    /// Target: an empty database, an etcd that was never written to, data-dir:PATH for the data directory of a
    /// new skiff etcd, or snapshot:PATH for a snapshot that etcd can restore too
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Keep replicating a source that is still written to, and switch over when it is idle
    #[arg(long)]
    online: bool,
    /// With --online: switch over once the source has been idle this long
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = value::duration)]
    switch_after: Duration,
    /// Read the source and check the target without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Discard what an unfinished migration left in a target database
    #[arg(long)]
    restart: bool,
    /// Leave out users and roles; a running etcd cannot import their passwords
    #[arg(long)]
    skip_auth: bool,
    /// User for a source etcd, as name or name:password
    #[arg(long, value_name = "USER")]
    from_user: Option<String>,
    /// User for a target etcd, as name or name:password
    #[arg(long, value_name = "USER")]
    to_user: Option<String>,
    /// CA bundle (PEM) for the source
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<String>,
    /// Client certificate (PEM) for the source
    #[arg(long, value_name = "FILE")]
    from_cert: Option<String>,
    /// Private key of --from-cert
    #[arg(long, value_name = "FILE")]
    from_key: Option<String>,
    /// Do not verify the source's certificate
    #[arg(long)]
    from_insecure_skip_tls_verify: bool,
    /// CA bundle (PEM) for the target
    #[arg(long, value_name = "FILE")]
    to_cacert: Option<String>,
    /// Client certificate (PEM) for the target
    #[arg(long, value_name = "FILE")]
    to_cert: Option<String>,
    /// Private key of --to-cert
    #[arg(long, value_name = "FILE")]
    to_key: Option<String>,
    /// Do not verify the target's certificate
    #[arg(long)]
    to_insecure_skip_tls_verify: bool,
    #[command(flatten)]
    member: MemberArgs,
    /// Directory for the temporary replicas of source and target (default: the system's)
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<String>,
    /// Accept a snapshot whose checksum is wrong or missing
    #[arg(long)]
    skip_hash_check: bool,
    #[command(flatten)]
    out: WriteOut,
    /// Write debug logs to standard error
    #[arg(long)]
    debug: bool,
    /// Ignored: use data-dir:PATH with --from or --to
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

/// `skiff datastore migrate`, for parsing, completion and manual pages.
pub(crate) fn command() -> Command {
    MigrateArgs::augment_args(Command::new("migrate"))
        .about("Migrate a datastore: all keys with their revisions, versions and history, leases, users and roles")
        .override_usage("skiff datastore migrate --from SOURCE --to TARGET [flags]")
        .after_help(DETAILS)
}

/// Runs `skiff datastore`.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    match prepare(&arguments.collect::<Vec<_>>()) {
        Ok((options, out)) => process::run_tool(COMMAND, run(options, out)),
        Err(exit) => finish(COMMAND, Err(exit)),
    }
}

/// Parses the command line and starts logging.
fn prepare(arguments: &[String]) -> Result<(Options, WriteOut), Exit> {
    let args: MigrateArgs = match arguments.split_first() {
        Some((name, rest)) if name == "migrate" => parse::parse(command(), rest)?,
        Some((name, _)) if !parse::is_help(name) => {
            let hint = parse::suggestion(name, ["migrate"].into_iter());
            return Err(Exit::Usage(format!("unknown command {name:?}{hint}")));
        }
        _ => return Err(Exit::Help(parse::help(command()))),
    };
    let options = args.options()?;
    logging::start(&LogOptions::for_kine(false, args.debug).quiet())?;
    Ok((options, args.out))
}

async fn run(options: Options, out: WriteOut) -> Result<(), String> {
    let scratch = ScratchDir::new(options.read.scratch_dir.as_deref()).map_err(|error| error.to_string())?;
    let report =
        migrate(&options, scratch.path(), &Progress::new()).await.map_err(|error| error.to_string())?;
    let (keys, versions, revision) = (report.keys, report.versions, report.revision);
    let simple = if options.dry_run {
        format!("would move {keys} keys in {versions} versions at revision {revision}; nothing was changed\n")
    } else {
        format!(
            "moved {} to {}: {keys} keys at revision {revision}, hashes equal\n",
            options.from, options.to
        )
    };
    match out.print(&report, &simple, &[]) {
        Err(Exit::Failed(message)) => Err(message),
        _ => Ok(()),
    }
}

impl MigrateArgs {
    fn options(&self) -> Result<Options, Exit> {
        let from_tls =
            tls([&self.from_cacert, &self.from_cert, &self.from_key], self.from_insecure_skip_tls_verify);
        let to_tls = tls([&self.to_cacert, &self.to_cert, &self.to_key], self.to_insecure_skip_tls_verify);
        let from = location("from", &self.from, |text| {
            Location::source(text, from_tls, access("FROM", &self.from_user))
        })?;
        let to =
            location("to", &self.to, |text| Location::target(text, to_tls, access("TO", &self.to_user)))?;
        let member = matches!(to, Location::DataDir(_))
            .then(|| self.member.node_config(self.data_dir.as_deref().unwrap_or_default()))
            .transpose()
            .map_err(|error| Exit::Failed(format!("--to: {error}")))?;
        let scratch_dir = non_empty(&self.scratch_dir).map(PathBuf::from);
        Ok(Options {
            from,
            to,
            online: self.online.then_some(self.switch_after),
            dry_run: self.dry_run,
            restart: self.restart,
            skip_auth: self.skip_auth,
            read: ReadOptions { scratch_dir, checksum: checksum(self.skip_hash_check) },
            member,
        })
    }
}

/// Parses the value of `--from` or `--to`.
fn location(
    flag: &str,
    text: &Option<String>,
    parse: impl FnOnce(&str) -> Result<Location, LocationError>,
) -> Result<Location, Exit> {
    let text = non_empty(text).ok_or_else(|| Exit::Usage(format!("--{flag} is required")))?;
    let location = parse(text).map_err(|error| Exit::Usage(format!("--{flag}: {error}")))?;
    if let Location::Etcd(endpoint, _) = &location {
        upstream::check(endpoint).map_err(|error| Exit::Usage(format!("--{flag}: {error}")))?;
    }
    Ok(location)
}

fn tls(files: [&Option<String>; 3], skip_verify: bool) -> TlsFiles {
    let [ca_file, cert_file, key_file] = files.map(|file| non_empty(file).map(PathBuf::from));
    TlsFiles { ca_file, cert_file, key_file, skip_verify }
}

/// `side` is `FROM` or `TO`, as in the name of the password variable.
fn access(side: &str, user: &Option<String>) -> EtcdAccess {
    let user = user.as_deref().unwrap_or_default();
    let (name, password) = match user.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None => (user, std::env::var(format!("SKIFF_MIGRATE_{side}_PASSWORD")).unwrap_or_default()),
    };
    EtcdAccess { credentials: Credentials { name: name.to_owned(), password }, resolve: upstream::endpoints }
}
