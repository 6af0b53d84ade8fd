//! Runs: servers, clients and faults, from the first start to the last read.

mod batch;
mod call;
pub(crate) mod cluster;
mod database;
mod decode;
mod encode;
pub(crate) mod failover;
mod fleet;
mod machine;
mod nemesis;
mod options;
mod plan;
mod plant;
mod quick;
mod recorder;
pub(crate) mod recovery;
mod reload;
mod run;
use skiff_test_support::databases as servers;
mod session;
mod shared;
mod soak;
mod target;
mod watch;
mod workload;

use clap::ValueEnum;
pub(crate) use options::{Arguments, Command, Options};
pub(crate) use plan::Plan;
use plant::Plant;
pub(crate) use quick::quick;
pub(crate) use run::run;
pub(crate) use soak::soak;

/// Everything there is to choose from.
pub(crate) fn list() -> String {
    let mut text = String::new();
    let mut table = |title: &str, rows: &mut dyn Iterator<Item = (&str, &str)>| {
        text += &format!("{title}\n");
        rows.for_each(|(name, about)| text += &format!("  {name:24}{about}\n"));
    };
    table("targets:", &mut target::NAMED.iter().map(|(name, _, about)| (*name, *about)));
    table("workloads:", &mut workload::ALL.iter().map(|workload| (workload.name, workload.about)));
    let bugs: Vec<_> = Plant::value_variants().iter().map(|plant| (plant.name(), plant.about())).collect();
    table("bugs to plant:", &mut bugs.iter().map(|(name, about)| (name.as_str(), about.as_str())));
    table("nemeses:", &mut nemesis::ALL.iter().map(|nemesis| (nemesis.name, nemesis.about)));
    let nemeses = cluster::nemeses();
    table("nemeses of `cluster`:", &mut nemeses.iter().map(|(name, about)| (name.as_str(), about.as_str())));
    let nemeses = batch::describe::<failover::Nemesis>();
    table(
        "nemeses of `sql-failover`:",
        &mut nemeses.iter().map(|(name, about)| (name.as_str(), about.as_str())),
    );
    let steps = batch::describe::<recovery::Kind>();
    table("steps of `recovery`:", &mut steps.iter().map(|(name, about)| (name.as_str(), about.as_str())));
    text
}
