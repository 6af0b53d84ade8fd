//! MariaDB on a host.

use std::process::Command;

use skiff_test_support::hosts::done;
use skiff_test_support::needs::Need;

use super::database::Interruption;
use crate::drive::machine::{Machine, as_user, quote};

/// In memory, on each host.
const HOME: &str = "/run/mariadb";
const ACCOUNTS: &str = "FLUSH PRIVILEGES;
CREATE DATABASE skiff;
CREATE USER skiff, replicator;
GRANT ALL ON skiff.* TO skiff;
GRANT REPLICATION SLAVE ON *.* TO replicator;
";

/// Gives every node the same new data directory.
pub(super) fn install(nodes: &[Machine]) {
    let first = &nodes[0];
    first.write(&format!("{HOME}/accounts.sql"), ACCOUNTS);
    first.script(&format!(
        "cd {HOME}; chown mysql: .
        {} {} --user=mysql --skip-test-db --extra-file={HOME}/accounts.sql
        mv data template",
        quote(&Need::MariaDb.program("mariadb-install-db")),
        common_flags(),
    ));
    for node in &nodes[1..] {
        done(Command::new("cp").arg("-a").args([first.path(HOME), node.path(HOME)])).expect("a copy");
    }
    nodes.iter().for_each(reset);
}

/// Puts a stopped node's data back to what [`install`] made.
pub(super) fn reset(node: &Machine) {
    node.script(&format!("cd {HOME}; rm -rf data; cp -a template data"));
}

fn common_flags() -> String {
    format!(
        "--no-defaults --datadir={HOME}/data --tmpdir={HOME} --skip-name-resolve --innodb-use-native-aio=0 \
         --innodb-log-file-size=8M --innodb-buffer-pool-size=32M --key-buffer-size=1M --aria-pagecache-buffer-size=4M"
    )
}

/// The server's command line, for a script.
pub(super) fn server(flags: &str) -> String {
    let server = as_user("mysql", &Need::MariaDb.program("mariadbd"));
    format!("{server} {} --socket={HOME}/socket --binlog-format=ROW {flags}", common_flags())
}

pub(super) fn client(node: &Machine) -> Command {
    let mut client = node.command("timeout");
    client.arg("120").arg(Need::MariaDb.program("mariadb"));
    client.args(["--no-defaults", "--unbuffered", "--skip-column-names", "--user=root", "--database=skiff"]);
    client.arg(format!("--socket={HOME}/socket"));
    client
}

pub(super) fn sql(node: &Machine, statements: &str) -> Result<String, String> {
    let rows = done(client(node).args(["--execute", statements]));
    rows.map(|rows| rows.trim().to_owned()).map_err(|error| error.to_string())
}

/// Runs statements that must succeed.
#[track_caller]
pub(super) fn execute(node: &Machine, statements: &str) -> String {
    sql(node, statements).expect("MariaDB runs the statements")
}

pub(super) fn interrupt(node: &Machine, how: Interruption) {
    let condition = if how == Interruption::TerminateAll {
        "true"
    } else {
        "state RLIKE 'semi-sync|commit|certif' OR info RLIKE 'commit'"
    };
    let sessions =
        format!("SELECT id FROM information_schema.processlist WHERE user = 'skiff' AND ({condition})");
    // A Galera node without a quorum refuses, and a session may have ended by itself.
    for id in sql(node, &sessions).unwrap_or_default().lines() {
        let _ = sql(node, &format!("KILL CONNECTION {id}"));
    }
}
