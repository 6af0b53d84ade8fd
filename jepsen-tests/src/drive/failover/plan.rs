//! What a seed and the flags choose.

use clap::ValueEnum;
use skiff_test_support::Rng;
use skiff_test_support::needs::Need;

use super::options::{Kill, Kind, Nemesis, Options, Plant, Replication, Route, WORKLOADS};
use crate::drive::batch::{name, names};
use crate::drive::workload::{self, Workload};

/// A flag that does not apply to a database.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unsupported {
    #[error("{} has no route {}", name(.0), name(.1))]
    Route(Kind, Route),
    #[error("{} has no nemesis {}", name(.0), name(.1))]
    Nemesis(Kind, Nemesis),
    #[error("galera has no asynchronous replication")]
    Replication,
}

/// One fault of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) nemesis: Nemesis,
    pub(super) kill: Kill,
    /// The server that dies, if one does.
    pub(super) victim: usize,
}

/// A run, with every choice made.
pub(super) struct Plan<'o> {
    pub(super) options: &'o Options,
    pub(super) kind: Kind,
    pub(super) seed: u64,
    pub(super) route: Route,
    pub(super) replication: Replication,
    pub(super) workload: &'static Workload,
    pub(super) steps: Vec<Step>,
}

impl<'o> Plan<'o> {
    pub(super) fn new(options: &'o Options, kind: Kind, seed: u64) -> Result<Self, Unsupported> {
        let routes = kind.routes();
        let mut route = options.route.unwrap_or(routes[(seed % routes.len() as u64) as usize]);
        let usual = if kind == Kind::Postgres && seed.is_multiple_of(2) {
            Replication::Async
        } else {
            Replication::Sync
        };
        let mut replication = options.replication.unwrap_or(usual);
        let (mut nemeses, mut kill) = (options.nemesis.clone(), options.kill);
        if let Some(plant) = options.plant {
            (route, kill) = (Route::MultiHost, Some(Kill::None));
            (replication, nemeses) = match plant {
                // A synchronous primary commits nothing once its standby is promoted.
                Plant::WritesToFencedPrimary => (Replication::Async, vec![Nemesis::FencedSwitchover]),
                Plant::TrustsVisibleCommit => (Replication::Sync, vec![Nemesis::StallTerminate]),
            };
        } else if nemeses.is_empty() {
            let count = u64::from(options.faults);
            let first = seed.wrapping_sub(1).wrapping_mul(count);
            nemeses = (0..count).map(|at| kind.deal(first.wrapping_add(at))).collect();
        }
        if !routes.contains(&route) {
            return Err(Unsupported::Route(kind, route));
        }
        if let Some(nemesis) = nemeses.iter().find(|nemesis| !kind.has(**nemesis)) {
            return Err(Unsupported::Nemesis(kind, *nemesis));
        }
        if (kind, replication) == (Kind::Galera, Replication::Async) {
            return Err(Unsupported::Replication);
        }
        let mut rng = Rng::derive(seed, kind as u64);
        let workload = options.workload.as_deref().unwrap_or(*rng.pick(&WORKLOADS));
        let workload = workload::ALL.iter().find(|known| known.name == workload).expect("one of WORKLOADS");
        let step = |nemesis| Step {
            nemesis,
            kill: kill.unwrap_or([Kill::None, Kill::One, Kill::All][rng.weighted(&[3, 2, 1])]),
            victim: rng.below(options.servers.into()) as usize,
        };
        Ok(Plan {
            options,
            kind,
            seed,
            route,
            replication,
            workload,
            steps: nemeses.into_iter().map(step).collect(),
        })
    }

    pub(super) fn title(&self) -> String {
        format!("{}, {}, by {}", name(&self.kind), name(&self.replication), name(&self.route))
    }

    /// The command that runs it again.
    pub(super) fn replay(&self) -> String {
        let Options { servers, rate, kill, plant, .. } = self.options;
        let nemeses: Vec<_> = self.steps.iter().map(|step| step.nemesis).collect();
        let choice = match plant {
            Some(plant) => format!("--plant={}", name(plant)),
            None => format!(
                "--database={} --replication={} --route={} --nemesis={}{}",
                name(&self.kind),
                name(&self.replication),
                name(&self.route),
                names(&nemeses),
                kill.map(|kill| format!(" --kill={}", name(&kill))).unwrap_or_default(),
            ),
        };
        let (seed, workload) = (self.seed, self.workload.name);
        format!(
            "make sql-failover ARGS='--seed={seed} {choice} --workload={workload} --servers={servers} --rate={rate}'"
        )
    }

    pub(super) fn needs(&self) -> Vec<Need> {
        let database: &[Need] = match self.kind {
            Kind::Postgres => &[Need::Postgres, Need::Patroni],
            Kind::Mariadb => &[Need::MariaDb],
            Kind::Galera => &[Need::MariaDb, Need::Galera],
        };
        let route: &[Need] = match self.route {
            Route::MultiHost | Route::Name => &[],
            Route::Haproxy => &[Need::HaProxy],
            Route::Pgbouncer => &[Need::HaProxy, Need::PgBouncer],
        };
        [&[Need::Pods, Need::Disks], database, route].concat()
    }
}

impl Kind {
    fn routes(self) -> &'static [Route] {
        match self {
            Kind::Postgres => &[Route::Pgbouncer, Route::MultiHost, Route::Haproxy],
            Kind::Mariadb | Kind::Galera => &[Route::Haproxy, Route::Name],
        }
    }

    fn has(self, nemesis: Nemesis) -> bool {
        match nemesis {
            Nemesis::StallCancel => self == Kind::Postgres,
            // A node that starts alone serves nothing.
            Nemesis::StallRestart => self != Kind::Galera,
            _ => true,
        }
    }

    /// The nemesis at a position in an endless row of shuffled decks, so that a few consecutive seeds have all.
    fn deal(self, position: u64) -> Nemesis {
        let mut deck = Nemesis::value_variants().to_vec();
        deck.retain(|nemesis| self.has(*nemesis));
        let size = deck.len() as u64;
        let mut rng = Rng::new(position / size);
        deck.sort_by_cached_key(|_| rng.next_u64());
        deck[(position % size) as usize]
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::drive::{Arguments, Command};

    fn parse(flags: &str) -> Options {
        let words = ["jepsen-tests", "sql-failover"].into_iter().chain(flags.split_whitespace());
        let Command::SqlFailover(options) = Arguments::parse_from(words).command else { unreachable!() };
        options
    }

    #[test]
    fn six_seeds_have_every_nemesis_and_route() {
        let options = parse("");
        for &kind in Kind::value_variants() {
            let plans: Vec<_> = (1..=6).map(|seed| Plan::new(&options, kind, seed).unwrap()).collect();
            for &nemesis in Nemesis::value_variants() {
                let drawn = plans.iter().flat_map(|plan| &plan.steps).any(|step| step.nemesis == nemesis);
                assert_eq!(drawn, kind.has(nemesis), "{kind:?} {nemesis:?}");
            }
            assert!(kind.routes().iter().all(|route| plans.iter().any(|plan| plan.route == *route)));
        }
    }

    #[test]
    fn the_printed_command_makes_the_same_choices() {
        let choices = |options: &Options, seed| {
            let plan = Plan::new(options, Kind::Postgres, seed).unwrap();
            (plan.replay(), format!("{:?}", plan.steps))
        };
        for seed in 0..20 {
            let first = choices(&parse(""), seed);
            assert_eq!(choices(&parse(first.0.split('\'').nth(1).unwrap()), seed), first);
        }
    }

    #[test]
    fn flags_that_do_not_apply_are_refused() {
        let refusal = |flags| Plan::new(&parse(flags), Kind::Galera, 1).err();
        assert_eq!(refusal("--replication=async"), Some(Unsupported::Replication));
        assert_eq!(refusal("--route=pgbouncer"), Some(Unsupported::Route(Kind::Galera, Route::Pgbouncer)));
        assert_eq!(
            refusal("--nemesis=stall-cancel"),
            Some(Unsupported::Nemesis(Kind::Galera, Nemesis::StallCancel))
        );
    }
}
