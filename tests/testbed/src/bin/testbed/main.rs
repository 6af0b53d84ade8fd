//! The benchmarks and the conformance run on hosts made of namespaces; each has a target of its name in the Makefile.

mod bench_addons;
mod bench_churn;
mod bench_cluster;
mod bench_flash;
mod bench_nested;
mod bench_network;
mod bench_node;
mod bench_overload;
mod bench_scale;
mod conformance;
mod database;

use std::process::ExitCode;

use clap::Parser;

/// Measures and checks clusters on hosts made of namespaces.
#[derive(Parser)]
enum Command {
    BenchAddons(bench_addons::Flags),
    BenchChurn(bench_churn::Flags),
    BenchCluster(bench_cluster::Flags),
    BenchFlash(bench_flash::Flags),
    BenchNested(bench_nested::Flags),
    BenchNetwork(bench_network::Flags),
    BenchNode(bench_node::Flags),
    BenchOverload(bench_overload::Flags),
    BenchScale(bench_scale::Flags),
    Conformance(conformance::Flags),
}

fn main() -> ExitCode {
    match Command::parse() {
        Command::BenchAddons(flags) => bench_addons::run(flags),
        Command::BenchChurn(flags) => return bench_churn::run(flags),
        Command::BenchCluster(flags) => bench_cluster::run(flags),
        Command::BenchFlash(flags) => return bench_flash::run(flags),
        Command::BenchNested(flags) => bench_nested::run(flags),
        Command::BenchNetwork(flags) => bench_network::run(flags),
        Command::BenchNode(flags) => bench_node::run(flags),
        Command::BenchOverload(flags) => return bench_overload::run(flags),
        Command::BenchScale(flags) => return bench_scale::run(flags),
        Command::Conformance(flags) => return conformance::run(flags),
    }
    ExitCode::SUCCESS
}
