//! `--help`, and the same as a page of documentation.

use super::agent::AGENT;
use super::flag::{Effect, Flag, Group, Table};
use super::history::HISTORY;
use super::kine::KINE;
use super::server::SERVER;
use super::snapshots::ETCD_SNAPSHOT;
use super::status::STATUS;
use super::table::ETCD;
use super::upkeep::{CERTIFICATE, NODE, ROTATE_CA, SECRETS_ENCRYPT, TOKEN};
use crate::etcd_snapshot::SUBCOMMANDS;

/// The help of `skiff` itself.
pub(crate) const SKIFF: &str = "\
Skiff: a lightweight Kubernetes in one binary. It includes the control plane (API server,
controllers, scheduler), the kubelet, and an etcd-compatible datastore.

Usage:
  skiff server [flags]   Run a server: datastore, control plane and a node.
  skiff agent [flags]    Run a worker node.
  skiff status           Show the health of the cluster, with an exit code for scripts.
  skiff kubectl          Run kubectl as the cluster admin.
  skiff crictl           Run crictl against this node's container runtime.
  skiff ctr              Run ctr against this node's containerd.
  skiff node             Manage nodes: list, delete.
  skiff token            Manage join tokens: create, list, delete, generate, rotate.
  skiff certificate      Manage certificates: check, rotate, rotate-ca.
  skiff etcd-snapshot    Manage datastore snapshots: save, ls, restore, delete, prune, verify.
  skiff history          List the changes of objects, and restore an object or a namespace.
  skiff secrets-encrypt  Manage encryption of Secrets at rest: status, enable, rotate-keys.
  skiff check-config     Check that this host meets the requirements for a node.
  skiff takeover         Take over a stopped K3s server or agent, with its data and settings.
  skiff cluster          Manage clusters within this one: create, list, update, delete, policy.
  skiff etcd [flags]     Run a standalone etcd-compatible member.
  skiff etcd util        Inspect and restore the files of a stopped member, like etcdutl.
  skiff kine [flags]     Serve the etcd API on Postgres, MySQL, MariaDB or SQLite.
  skiff datastore migrate
                         Migrate data between SQL databases, etcd and snapshot files.
  skiff bench            Benchmark any server of the etcd API.
  skiff completion bash  Print a shell completion script: bash, zsh, fish.
  skiff man <dir>        Write the man pages.
  skiff help <command>   Show a command's help and flags, like its --help.
  skiff --version        Show version information.

Start a single-node cluster, as root, and query it:
  skiff server
  skiff kubectl get nodes

Save a snapshot, and restore it with the server stopped:
  skiff etcd-snapshot save
  skiff etcd-snapshot restore newest

Start a standalone etcd member and write a key:
  skiff etcd --data-dir /tmp/m1
  etcdctl put greeting hello

Invoked through a symlink named `etcd`, `etcdutl`, `kine`, `kubectl`, `crictl`, `ctr` or `k3kcli`,
skiff runs the matching command (`etcdutl` is `skiff etcd util`, `k3kcli` is `skiff cluster`).
";

/// The help of `skiff etcd`.
pub(crate) fn etcd() -> String {
    let mut page = String::from(
        "\
Runs an etcd-compatible member: the etcd v3 API on a Raft-replicated store.

Usage:
  skiff etcd [flags]                       Start a member.
  skiff etcd --config-file /etc/etcd.yaml  Start a member from a config file only.
  skiff etcd --version                     Show the version.
  skiff etcd util --help                   Offline tools for a stopped member's files.

Flags take the form --flag=value or --flag value. Each is also an environment
variable (--data-dir is ETCD_DATA_DIR; the flag takes precedence) and a config file key.
",
    );
    page.push_str(&listed(&ETCD));
    page
}

/// The help of `skiff kine`.
pub(crate) fn kine() -> String {
    let mut page = String::from(
        "\
Serves the etcd v3 API on an SQL database; compatible with kine's flags and databases.

Usage:
  skiff kine                                         Use SQLite at ./db/state.db.
  skiff kine --endpoint postgres://user:pw@host/db   Use Postgres.
  skiff kine --endpoint 'mysql://user:pw@tcp(host:3306)/db'
                                                     Use MySQL or MariaDB.
  skiff kine --version                               Show the version.

Flags take the form --flag=value or --flag value. Each is also an environment
variable (--endpoint is KINE_ENDPOINT; the flag takes precedence). Pass passwords in
the variable: other users on the host can see command-line arguments.
",
    );
    page.push_str(&listed(&KINE));
    page
}

/// The help of `skiff server`.
pub(crate) fn server() -> String {
    let mut page = String::from(
        "\
Runs a server: the datastore, the Kubernetes API server, the controllers, the scheduler,
and the supervisor that other nodes join through. Unless --disable-agent is set, it is also
a node and runs pods, which requires root, containerd, runc and the CNI plugins. The
control plane runs even without them.

Usage:
  skiff server                                   Start the first server.
  skiff server --server https://first:6443 --token-file T
                                                 Join it, using its token.
  skiff server --version                         Show the version.

Flags take the form --flag=value or --flag value. Each is also an environment
variable (--node-ip is SKIFF_NODE_IP; --server is also SKIFF_URL) and a config file
key; key+ appends to a list. The command line overrides the environment, which
overrides the config files. K3s's K3S_* variables are read too, below the files.
",
    );
    page.push_str(&listed(&SERVER));
    page
}

/// The help of `skiff agent`.
pub(crate) fn agent() -> String {
    let mut page = String::from(
        "\
Runs a worker node: joins the cluster, keeps a tunnel to each server, and runs containerd
and the kubelet. Running pods requires root, containerd, runc and the CNI plugins. The node
stays joined even without them.

Usage:
  skiff agent --server https://server:6443 --token-file T
                                                 Join a cluster, using its token.
  skiff agent --version                          Show the version.

Flags take the form --flag=value or --flag value. Each is also an environment
variable (--node-ip is SKIFF_NODE_IP; --server is also SKIFF_URL) and a config file
key; key+ appends to a list. The command line overrides the environment, which
overrides the config files. K3s's K3S_* variables are read too, below the files.
",
    );
    page.push_str(&listed(&AGENT));
    page
}

/// The help of `skiff status`.
pub(crate) fn status() -> String {
    let usage = "\
Shows the health of the cluster: servers, datastore, newest snapshot, certificates, nodes
and add-ons. Run it as root on a server, even a stopped one. On an agent it shows that
node and the servers it can reach.

Usage:
  skiff status                             Show the status.
  skiff status -o json                     The same as JSON.
  skiff status --check servers,datastore   Exit with 0 once all servers are healthy.

The exit code is 0 if the cluster is healthy, 1 if it serves but has problems, 2 for a
usage error, 3 if no server is ready, and 4 if the data directory cannot be read.
";
    format!("{usage}{}", listed(&STATUS))
}

/// The help of `skiff history`.
pub(crate) fn history() -> String {
    let usage = "\
Lists the changes of objects, and restores objects into the running cluster. It reads the
datastore's history, then the archive of changes, then snapshots. Run it as root on a server.

Usage:
  skiff history [KIND[/NAME]] [-n NS | -A]   List changes; --diff shows them as YAML.
  skiff history restore KIND/NAME [-n NS]    Restore an object, after confirming the plan.
  skiff history restore -n NS                Restore a namespace with its objects.

Without --to-time, --to-revision or --snapshot, restore brings back what was deleted, as it
was last. To undo an edit, pass the revision before it.
";
    format!("{usage}{}", listed(&HISTORY))
}

/// The help of `skiff node`.
pub(crate) fn node() -> String {
    let usage = "\
Manages the nodes of a cluster. Requires a running server.

Usage:
  skiff node list                  List all nodes that have joined, and their tunnel status.
  skiff node delete <name>...      Release node names so that other hosts can join with them.
                                   A server also leaves the cluster, with its etcd member, unless that would
                                   cost the quorum. Stop agents, and servers without a member, first.
";
    format!("{usage}{}", listed(&NODE))
}

/// The help of `skiff token`.
pub(crate) fn token() -> String {
    let usage = "\
Manages join tokens. All subcommands except generate require a running server.

Usage:
  skiff token create [id.secret]   Create a bootstrap token that agents can join with.
  skiff token list                 List bootstrap tokens, without their secrets.
  skiff token delete <id>...       Delete bootstrap tokens.
  skiff token generate             Print a random bootstrap token without creating it.
  skiff token rotate               Rotate the server token on all servers.
";
    format!("{usage}{}", listed(&TOKEN))
}

/// The help of `skiff certificate`.
pub(crate) fn certificate() -> String {
    let usage = "\
Manages a server's certificates on disk. A running server reloads them when they change.

Usage:
  skiff certificate check          Show when each certificate expires.
  skiff certificate rotate         Reissue certificates from the same CAs.
  skiff certificate rotate-ca --help
                                   Rotate the CAs on all servers.
";
    format!("{usage}{}", listed(&CERTIFICATE))
}

/// The help of `skiff certificate rotate-ca`.
pub(crate) fn rotate_ca() -> String {
    let usage = "\
Rotates the CAs of a running cluster, without restarts. Both the old and the new CAs are
trusted until the old ones are dropped.

Usage:
  skiff certificate rotate-ca              Generate new CAs.
  skiff certificate rotate-ca --path DIR   Use the CAs in DIR/tls.
  skiff certificate rotate-ca --drop-old   Stop trusting the old CAs.
";
    format!("{usage}{}", listed(&ROTATE_CA))
}

/// The help of `skiff secrets-encrypt`.
pub(crate) fn secrets_encrypt() -> String {
    let usage = "\
Manages encryption of Secrets at rest. Requires a running server; no server needs a
restart.

Usage:
  skiff secrets-encrypt status       Show whether Secrets are encrypted, and with which keys.
  skiff secrets-encrypt enable       Encrypt all Secrets, including existing ones.
  skiff secrets-encrypt disable      Decrypt all Secrets.
  skiff secrets-encrypt rotate-keys  Re-encrypt all Secrets with a new key; resumes if interrupted.

Key rotation in stages, as in K3s:
  skiff secrets-encrypt prepare      Generate a new key and distribute it to all servers.
  skiff secrets-encrypt rotate       Use the new key for future writes.
  skiff secrets-encrypt reencrypt    Rewrite all Secrets and delete the old keys.

The keys are stored in the datastore, encrypted with the server token. A snapshot includes them,
and restoring it requires the token that was current when it was taken.
";
    format!("{usage}{}", listed(&SECRETS_ENCRYPT))
}

/// The help of `skiff etcd-snapshot`.
pub(crate) fn etcd_snapshot() -> String {
    let mut page = String::from(
        "\
Manages snapshots of the cluster's datastore, whether embedded, SQL or external etcd.
etcd's own tools can read them, and K3s can restore them.

Usage:
",
    );
    for subcommand in SUBCOMMANDS {
        let line = format!("  skiff etcd-snapshot {} {}", subcommand.names[0], subcommand.usage);
        page.push_str(&format!("{}\n      {}\n", line.trim_end(), subcommand.summary));
    }
    page.push_str(
        "
Save, list and verify a snapshot:
  skiff etcd-snapshot save
  skiff etcd-snapshot ls
  skiff etcd-snapshot verify on-demand-NODE-SECONDS

Snapshots are saved and deleted by a running server; select it with --etcd-server. Servers also
take scheduled snapshots: see --etcd-snapshot-schedule-cron in skiff server --help. Flags are also
read from the server's config file, so that both use the same directory and bucket.
",
    );
    page.push_str(&listed(&ETCD_SNAPSHOT));
    page
}

/// The flags under their headings.
fn listed(table: &Table) -> String {
    let mut page = String::new();
    for (group, flags) in grouped(table) {
        page.push_str(&format!("\n{}:\n", group.title()));
        for flag in flags {
            page.push_str(&format!("  --{} {}\n", flag.name, flag.kind.placeholder()));
            page.push_str(&format!("      {}\n", sentence(flag)));
        }
    }
    page
}

/// The headings that have flags, and these.
pub(crate) fn grouped(table: &Table) -> Vec<(Group, Vec<&'static Flag>)> {
    Group::ALL
        .into_iter()
        .map(|group| (group, table.flags.iter().filter(|flag| flag.group == group).collect::<Vec<_>>()))
        .filter(|(_, flags)| !flags.is_empty())
        .collect()
}

/// What a flag does, with its values and other names.
pub(crate) fn sentence(flag: &Flag) -> String {
    let mut text = flag.help.to_owned();
    match flag.effect {
        Effect::Ignored(why) if why != flag.help => text.push_str(&format!(" No effect: {why}.")),
        _ => {}
    }
    if let super::flag::Kind::Choice(words) = flag.kind {
        let words: Vec<&str> = words.iter().copied().filter(|w| !w.is_empty()).collect();
        text.push_str(&format!(" One of {}.", words.join(", ")));
    }
    if !flag.default.is_empty() {
        text.push_str(&format!(" (default {:?})", flag.default));
    }
    if !flag.aliases.is_empty() {
        text.push_str(&format!(" (also --{})", flag.aliases.join(", --")));
    }
    text
}

/// A page of documentation: `docs/reference/etcd-flags.md` or `docs/reference/kine-flags.md`.
#[cfg(test)]
fn markdown(table: &Table, source: &str, variables: &str) -> String {
    let mut page = format!(
        "# Flags of `{}`\n\nGenerated from the table in `{source}`; a test keeps the two equal \
         (`UPDATE_DOCS=1 cargo test` rewrites this page).\n\nEach flag is also an environment variable \
         {variables}.\n",
        table.command
    );
    for (group, flags) in grouped(table) {
        page.push_str(&format!("\n## {}\n\n", group.title()));
        for flag in flags {
            let key = flag.file_key.map(|key| format!(" (file: `{key}`)")).unwrap_or_default();
            page.push_str(&format!("- `--{}`{key}: {}\n", flag.name, sentence(flag)));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_flag() {
        for (table, page) in [
            (&ETCD, etcd()),
            (&KINE, kine()),
            (&SERVER, server()),
            (&AGENT, agent()),
            (&STATUS, status()),
            (&HISTORY, history()),
            (&NODE, node()),
            (&TOKEN, token()),
            (&CERTIFICATE, certificate()),
            (&SECRETS_ENCRYPT, secrets_encrypt()),
            (&ROTATE_CA, rotate_ca()),
            (&ETCD_SNAPSHOT, etcd_snapshot()),
        ] {
            for flag in table.flags {
                assert!(page.contains(&format!("  --{} ", flag.name)), "{}", flag.name);
            }
        }
    }

    #[test]
    fn the_documented_flags_are_the_flags() {
        let etcd = "(`--data-dir` is `ETCD_DATA_DIR`) and a key of `--config-file` (the flag's name, or the key \
                    given here)";
        let server = "(`--node-ip` is `SKIFF_NODE_IP`) and a config file key";
        let pages = [
            ("etcd-flags.md", markdown(&ETCD, "src/cli/table.rs", etcd)),
            ("kine-flags.md", markdown(&KINE, "src/cli/kine.rs", "(`--endpoint` is `KINE_ENDPOINT`)")),
            ("server-flags.md", markdown(&SERVER, "src/cli/server.rs", server)),
            ("agent-flags.md", markdown(&AGENT, "src/cli/agent.rs", server)),
        ];
        for (name, page) in pages {
            let path = format!("{}/docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
            if std::env::var_os("UPDATE_DOCS").is_some() {
                std::fs::write(&path, &page).unwrap();
            }
            let written = std::fs::read_to_string(&path).unwrap_or_default();
            assert!(written == page, "docs/reference/{name} is stale: UPDATE_DOCS=1 cargo test rewrites it");
        }
    }
}
