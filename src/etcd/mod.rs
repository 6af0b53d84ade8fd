//! `skiff etcd`: runs a member of an etcd-compatible cluster. Upstream: etcd's `server/etcdmain`.

pub(crate) mod adapters;
mod lifecycle;
mod member;

use std::process::ExitCode;

pub(crate) use lifecycle::Running;
pub(crate) use member::node_config;

use crate::cli::table::ETCD;
use crate::cli::{Settings, daemon, help};
use crate::config::Config;
use crate::{process, util};

/// What `--version` prints: the etcd release whose API is served first, since
/// scripts look for it there.
pub(crate) fn version() -> String {
    format!(
        "etcd Version: {}\nSkiff Version: {}\nOS/Arch: {}/{}\nKubernetes Version: {}\n",
        skiff_kine_api::ETCD_VERSION,
        skiff_kubelet::VERSION,
        std::env::consts::OS,
        std::env::consts::ARCH,
        skiff_kubelet::VERSION,
    )
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    if arguments.next_if(|word| word == "util").is_some() {
        return util::main(arguments);
    }
    let parsed = Settings::parse(&ETCD, arguments, process::environment());
    daemon::main(&ETCD, help::etcd, parsed, |settings| {
        let config = Config::from_settings(settings)?;
        daemon::start_logging(&config.log, &config.warnings)?;
        Ok(process::run(ETCD.command, process::Workers::AllButOne, lifecycle::run(config)))
    })
}
