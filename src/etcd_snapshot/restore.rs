//! `skiff etcd-snapshot restore`: an alias of `skiff server --cluster-reset`. It takes the server's flags,
//! also under the short names that `save` has for them.

use std::process::ExitCode;

use super::arguments::{flag, server_name};
use super::{Subcommand, usage_error};
use crate::cli::flag::Kind;
use crate::cli::server::SERVER;
use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::server;

pub(super) const RESTORE: Subcommand = Subcommand {
    names: &["restore"],
    usage: "<name> [flags of skiff server]",
    summary: "Restore a snapshot; the same as skiff server --cluster-reset \
              --cluster-reset-restore-path=<name>. <name> may be \"newest\".",
    run: |_| Box::pin(async { Err(format!("restore must come before all flags: {USAGE}")) }),
};

const USAGE: &str = "skiff etcd-snapshot restore <name> [flags]";

const HELP: &str = "\
Restores a snapshot: replaces the cluster's data, and keeps the old data next to it. Stop
all servers first. The same as skiff server --cluster-reset --cluster-reset-restore-path.

Usage:
  skiff etcd-snapshot restore <name> [flags]   A name that ls shows, or \"newest\". The NAME of
                                               save --name selects the newest of that name.
  skiff etcd-snapshot restore <file> [flags]   A file from Skiff, etcd, K3s or RKE2.
  skiff etcd-snapshot restore s3://BUCKET/FOLDER/NAME --s3 [flags]
                                               An object in S3; NAME may be \"newest\".

It takes all flags of skiff server, and reads the rest from the installed service and the
config file. On a new machine it needs --token or --token-file: the cluster's token at the
time of the snapshot. With --to-revision or --to-time it restores to that point in time,
and with --cluster-reset-new-id as a separate cluster. The snapshot and S3 flags also
accept the short names that skiff etcd-snapshot --help lists, such as --s3-endpoint.
skiff etcd-snapshot drill tests a restore with the same arguments.
";

/// Runs the subcommand with the arguments after its name.
pub(super) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let (flags, words) = server_flags(arguments);
    if flags.iter().any(|flag| ["-h", "--help", "-help"].contains(&flag.as_str())) {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let mut words = words.into_iter();
    let Some(path) = words.next() else {
        return usage_error(&format!("specify the snapshot: {USAGE}; skiff etcd-snapshot ls lists them"));
    };
    server::main(reset_flags(&path).into_iter().chain(flags).chain(words))
}

/// The flags of `skiff server` that restore a snapshot.
pub(super) fn reset_flags(snapshot: &str) -> Vec<String> {
    vec!["--cluster-reset".to_owned(), format!("--cluster-reset-restore-path={snapshot}")]
}

/// Splits arguments into flags with their values, under the server's names, and positional arguments.
fn server_flags(mut arguments: impl Iterator<Item = String>) -> (Vec<String>, Vec<String>) {
    let (mut flags, mut words) = (Vec::new(), Vec::new());
    while let Some(argument) = arguments.next() {
        let Some((name, inline)) = flag(&argument) else {
            words.push(argument);
            continue;
        };
        let renamed = || SERVER.find(server_name(ETCD_SNAPSHOT.find(name)?.name));
        match SERVER.find(name).or_else(renamed) {
            Some(flag) => {
                flags.push(format!("--{}{inline}", flag.name));
                if inline.is_empty() && flag.kind != Kind::Bool {
                    flags.extend(arguments.next());
                }
            }
            // The server reports it as unknown.
            None => flags.push(argument),
        }
    }
    (flags, words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> (String, String) {
        let (flags, words) = server_flags(line.split(' ').map(str::to_owned));
        (flags.join(" "), words.join(" "))
    }

    #[test]
    fn every_short_flag_of_save_is_accepted() {
        for flag in ETCD_SNAPSHOT.flags.iter().filter(|flag| flag.name.starts_with("etcd-s")) {
            for alias in flag.aliases.iter().filter(|alias| alias.len() > 1) {
                assert_eq!(split(&format!("--{alias}=x")).0, format!("--{}=x", flag.name));
            }
        }
    }

    #[test]
    fn values_are_unchanged_and_the_name_may_be_anywhere() {
        let (flags, words) = split("--s3 name --s3-secret-key --dir --etcd-token=a=b -d x --nonsense");
        assert_eq!(flags, "--etcd-s3 --etcd-s3-secret-key --dir --token=a=b --data-dir x --nonsense");
        assert_eq!(words, "name");
    }
}
