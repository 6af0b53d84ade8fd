//! A seeded generator takes each list, map and string of a tenant's objects, alone and in pairs, to the largest size
//! that the API accepts. A server in 512 MiB must live, also across a restart, and serve another namespace; and its
//! cost must grow no faster than the objects. `docs/internals/testing.md` has the variables.

mod batch;
mod fields;
mod grow;
mod search;
mod server;

use std::cell::RefCell;
use std::collections::HashMap;

use serde_json::Value;
use skiff_apimachinery::limits::BYTES;
use skiff_test_support::rng::Rng;
use skiff_test_support::settings::{self, number};
use skiff_testbed::items;

use batch::Batch;
use fields::{Field, Survey};
use grow::Growth;
use search::{Usage, largest};
use server::{Cost, Server};

/// Pairs whose product some component handles. They run first.
const PRODUCTS: [&str; 9] = [
    "Pod.spec.volumes[].secret.items+Secret.stringData{}",
    "Service.spec.ports+Service.spec.externalIPs",
    "EndpointSlice.ports+EndpointSlice.endpoints+Service.spec.ports",
    "NetworkPolicy.spec.ingress[].from+NetworkPolicy.spec.ingress[].ports",
    "Pod.spec.containers[].envFrom+ConfigMap.data+Secret.stringData",
    "Pod.spec.containers[].args+Pod.spec.containers[].env[].value",
    "Pod.spec.volumes[].downwardAPI.items+Pod.metadata.annotations{}",
    "Pod.spec.containers+Pod.metadata.annotations",
    "Pod.metadata.labels+NetworkPolicy.spec.podSelector.matchExpressions",
];
/// Ten times the size may cost fifteen times as much.
const TOLERANCE: f64 = 1.5;
/// A smaller cost counts as this: the pods' starts vary by as much, and a case reuses the memory of the one before.
const NOISE: Cost = Cost { seconds: 0.4, mib: 16.0 };
/// Costs are compared only from this growth in bytes on.
const MEASURABLE: usize = 20_000;
/// Fields of one object share its size, in so many steps.
const STEPS: usize = 100_000;

struct Generator {
    server: Server,
    /// For each slot of a batch.
    scenes: Vec<Vec<Value>>,
    survey: Survey,
    seed: u64,
    /// The largest size of each growth that was searched for, by its debug form.
    sizes: RefCell<HashMap<String, usize>>,
}

/// Fields of one scene, inner ones first, and how much each grows.
type Plan = Vec<(Growth, usize)>;

fn scaled(plan: &Plan, numerator: usize, denominator: usize) -> Plan {
    plan.iter().map(|(growth, count)| (growth.clone(), count * numerator / denominator)).collect()
}

impl Generator {
    fn start(seed: u64) -> Generator {
        let server = Server::start();
        // Some samples need objects outside their namespace. What is lost with them shows as missing.
        let is_valid = |object: &Value| {
            server.dry_run(object).inspect_err(|error| eprintln!("left out: {error}")).is_ok()
        };
        let valid: Vec<bool> =
            fields::scenes(0).iter().map(|scene| items(scene).iter().all(is_valid)).collect();
        let of_slot = |slot| -> Vec<Value> {
            fields::scenes(slot)
                .into_iter()
                .zip(&valid)
                .filter_map(|(scene, valid)| valid.then_some(scene))
                .collect()
        };
        let scenes: Vec<_> = (0..batch::SCENES).map(of_slot).collect();
        let survey = Survey::of(&server.cluster.api, &scenes[0]);
        // The first scene takes effect, also beside itself. This keeps the cost of a first pod out of the cases too.
        let tenants =
            [&scenes[0], &scenes[1]].map(|scenes| server.create(&scenes[0]).expect("a valid scene"));
        tenants.iter().for_each(|tenant| server.assert_is_ready(tenant));
        tenants.iter().for_each(|tenant| server.remove(tenant));
        server.assert_is_empty();
        Generator { server, scenes, survey, seed, sizes: RefCell::default() }
    }

    fn build(&self, plan: &Plan, slot: usize) -> Option<Value> {
        let mut scene = self.scenes[slot][plan[0].0.field.scene].clone();
        plan.iter().try_for_each(|(growth, count)| growth.apply(&mut scene, *count))?;
        Some(scene)
    }

    /// For fields of one object; `None` if it is refused.
    fn dry_run(&self, plan: &Plan) -> Option<Usage> {
        self.server.dry_run(&self.build(plan, 0)?[plan[0].0.field.object()]).ok()
    }

    /// A way to grow a field, unless it is an enum or the like. A list grows by the item that has another of `fields`,
    /// or by one that the seed picks.
    fn growth(&self, field: &Field, fields: &[&Field]) -> Option<Growth> {
        let item_with = |inner: &&Field| {
            inner.pointer.strip_prefix(&format!("{}/", field.pointer))?.split('/').next()?.parse().ok()
        };
        let picked = Rng::derive(self.seed, field.name.bytes().map(u64::from).sum()).below(1000) as usize;
        let first = fields.iter().find_map(item_with).unwrap_or(picked);
        let candidates = Growth::candidates(&self.scenes[0][field.scene], field, first);
        candidates.into_iter().find(|growth| self.dry_run(&vec![(growth.clone(), 2)]).is_some())
    }

    /// Fails unless `exceptions.txt` names just the properties without a sample, and the lists and maps that cannot grow.
    fn assert_covers_the_schemas(&self) {
        let is_fixed = |field: &&Field| {
            self.scenes[0][field.scene].pointer(&field.pointer).is_some_and(|value| !value.is_string())
                && self.growth(field, &[]).is_none()
        };
        let mut found = self.survey.missing();
        found.extend(self.survey.fields.iter().filter(is_fixed).map(|field| field.name.as_str()));
        let known: Vec<_> =
            include_str!("exceptions.txt").lines().filter(|line| !line.starts_with('#')).collect();
        let differences: Vec<_> =
            found.iter().chain(&known).filter(|it| found.contains(it) != known.contains(it)).collect();
        assert!(differences.is_empty(), "add to scenes.yaml, or correct exceptions.txt: {differences:#?}");
    }

    /// The products; then, shuffled, each field alone and with `partners` other fields of its scene.
    fn cases(&self, partners: usize) -> Vec<String> {
        let (mut rng, mut cases, fields) = (Rng::new(self.seed), Vec::new(), &self.survey.fields);
        for field in fields {
            cases.push(field.name.clone());
            let mut others: Vec<_> =
                fields.iter().filter(|it| it.scene == field.scene && it.name != field.name).collect();
            others.sort_by_cached_key(|_| rng.next_u64());
            cases.extend(others.iter().take(partners).map(|other| format!("{}+{}", field.name, other.name)));
        }
        cases.sort_by_cached_key(|_| rng.next_u64());
        PRODUCTS.map(String::from).into_iter().chain(cases).collect()
    }

    /// The largest sizes that a dry run accepts; `None` if one of the fields cannot grow.
    fn plan(&self, case: &str) -> Option<Plan> {
        let field = |name| {
            self.survey.fields.iter().find(|it| it.name == name).unwrap_or_else(|| panic!("no field {name}"))
        };
        let mut fields: Vec<_> = case.split('+').map(field).collect();
        assert!(fields.iter().all(|field| field.scene == fields[0].scene), "{case} spans several scenes");
        fields.sort_by(|one, other| other.pointer.cmp(&one.pointer));
        let growths: Vec<_> =
            fields.iter().map(|field| self.growth(field, &fields)).collect::<Option<_>>()?;
        let alone = |growth: &Growth| {
            let bound = if growth.is_string() { BYTES } else { number("SKIFF_LARGE_ITEMS", BYTES) };
            let search = || largest(bound, |count| self.dry_run(&vec![(growth.clone(), count)]));
            let size = *self.sizes.borrow_mut().entry(format!("{growth:?}")).or_insert_with(search);
            (growth.clone(), size)
        };
        let together = |growths: &[Growth]| {
            let plan: Plan = growths.iter().map(alone).collect();
            if plan.len() == 1 {
                return plan;
            }
            scaled(&plan, largest(STEPS, |steps| self.dry_run(&scaled(&plan, steps, STEPS))), STEPS)
        };
        Some(
            growths
                .chunk_by(|one, other| one.field.object() == other.field.object())
                .flat_map(together)
                .collect(),
        )
    }

    /// Adds a scene to the batch, as `case` if this is its largest size. One that has grown little is not measured.
    fn run(&self, batch: &mut Batch, plan: &Plan, case: Option<&str>) -> Result<Option<Sample>, String> {
        let (server, grown) =
            (&self.server, self.build(plan, batch.slot()).ok_or("too large for a request")?);
        let bytes = grown.to_string().len() - self.scenes[0][plan[0].0.field.scene].to_string().len();
        eprintln!("  {:?} more, {bytes} bytes", plan.iter().map(|(_, count)| count).collect::<Vec<_>>());
        let (tenant, sample) = if bytes < MEASURABLE && case.is_some() {
            (server.create(&grown)?, None)
        } else {
            let (tenant, cost) = server.measure(&grown)?;
            let warnings = server.warnings(&tenant);
            eprintln!("    {:.2} s, {:.0} MiB {warnings:?}", cost.seconds, cost.mib);
            (
                tenant,
                Some(Sample { bytes, cost, has_warnings: !warnings.is_empty(), is_alone: batch.slot() == 0 }),
            )
        };
        batch.add(tenant, &grown, case);
        // What a costly scene goes on to cost must not count for its tenth.
        if batch.is_full()
            || sample.is_some_and(|sample| sample.is_costly())
            || plan.iter().any(|(growth, _)| growth.is_exclusive())
        {
            batch.finish(server);
        }
        Ok(sample)
    }

    /// Panics if the server or the neighbour fails; gives whether the cost is in proportion.
    fn check(&self, batch: &mut Batch, case: &str, mut plan: Plan) -> bool {
        // A dry run does not meet the limits of the datastore, nor run out of node ports.
        let mut sample = loop {
            match self.run(batch, &plan, Some(case)) {
                Ok(sample) => break sample,
                Err(refusal) => {
                    eprintln!("    refused: {refusal}");
                    assert!(plan.iter().any(|(_, count)| *count > 0), "the scene is no longer valid");
                    plan = scaled(&plan, 7, 8);
                }
            }
        };
        // A list with a warning may be beyond a limit, where it costs nothing, and so may its tenth.
        let has_list = plan.iter().any(|(growth, _)| !growth.is_string());
        let needs_tenth =
            |it: &Sample| it.bytes >= MEASURABLE && (it.is_costly() || (has_list && it.has_warnings));
        let mut is_proportional = true;
        for _ in 0..2 {
            let Some(mut large) = sample.filter(needs_tenth) else { break };
            let tenth = scaled(&plan, 1, 10);
            sample = self.run(batch, &tenth, None).expect("a smaller object is accepted");
            let mut small = sample.expect("a tenth is measured");
            // What the server still frees after the large scene hides the tenth's memory; a new process has nothing to free.
            let memory = |it: Sample| (it.bytes, Cost { seconds: 0.0, ..it.cost });
            if !in_proportion(memory(small), memory(large)) {
                batch.finish(&self.server);
                self.server.assert_survives_a_restart();
                let fresh = self.run(batch, &tenth, None).expect("it was accepted").expect("it is measured");
                small.cost.mib = fresh.cost.mib;
            }
            let passes = |large: Sample| in_proportion((small.bytes, small.cost), (large.bytes, large.cost));
            // The cost in a batch is an upper bound.
            if !passes(large) && !large.is_alone {
                batch.finish(&self.server);
                large = self.run(batch, &plan, None).expect("it was accepted").expect("it is measured");
            }
            is_proportional &= passes(large);
            plan = tenth;
        }
        is_proportional
    }
}

/// The bytes that a plan adds to its scene, and what that scene cost.
#[derive(Clone, Copy)]
struct Sample {
    bytes: usize,
    cost: Cost,
    has_warnings: bool,
    is_alone: bool,
}

impl Sample {
    /// If not, it is in proportion whatever its tenth costs.
    fn is_costly(&self) -> bool {
        !in_proportion((1, NOISE), (10, self.cost))
    }
}

fn in_proportion((small_bytes, small): (usize, Cost), (large_bytes, large): (usize, Cost)) -> bool {
    let factor = TOLERANCE * large_bytes as f64 / small_bytes.max(1) as f64;
    large.seconds <= factor * small.seconds.max(NOISE.seconds)
        && large.mib <= factor * small.mib.max(NOISE.mib)
}

#[test]
fn a_quadratic_cost_is_out_of_proportion() {
    let passes = |seconds, mib| {
        in_proportion((1000, Cost { seconds: 0.5, mib: 4.0 }), (10_000, Cost { seconds, mib }))
    };
    assert_eq!([passes(5.0, 40.0), passes(50.0, 40.0), passes(5.0, 400.0)], [true, false, false]);
}

#[test]
fn the_largest_objects_harm_neither_the_server_nor_a_neighbour() {
    let seed = settings::scaled(number("SKIFF_LARGE_SEED", 1), Rng::seed_from_env("SKIFF_LARGE_SEED"));
    let generator = Generator::start(seed);
    let cases = match std::env::var("SKIFF_LARGE_ONLY") {
        Ok(cases) => cases.split_whitespace().map(String::from).collect(),
        Err(_) => {
            generator.assert_covers_the_schemas();
            generator.cases(number("SKIFF_LARGE_PARTNERS", 1))
        }
    };
    eprintln!("SKIFF_LARGE_SEED={seed}: {} fields, {} cases", generator.survey.fields.len(), cases.len());
    let (mut batch, mut costly) = (Batch::default(), Vec::new());
    let chosen = cases.iter().enumerate().skip(number("SKIFF_LARGE_SKIP", 0));
    for (index, case) in chosen.take(number("SKIFF_LARGE_CASES", settings::scaled(1, usize::MAX))) {
        eprintln!("case {index}: {case}");
        let plan = generator.plan(case);
        assert!(plan.is_some() || !PRODUCTS.contains(&case.as_str()), "it cannot grow");
        if plan.is_some_and(|plan| !generator.check(&mut batch, case, plan)) {
            eprintln!("  out of proportion");
            costly.push(case);
        }
    }
    batch.finish(&generator.server);
    assert!(costly.is_empty(), "with seed {seed} the cost grows faster than the size: {costly:#?}");
}
