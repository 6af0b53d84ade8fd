//! A seeded generator takes each list, map and string of a tenant's objects, alone and in pairs, to the largest size
//! that the API accepts. A server in 512 MiB must live, also across a restart, and serve another namespace; and its
//! cost must grow no faster than the objects. `docs/internals/testing.md` has the variables.

mod fields;
mod grow;
mod server;

use serde_json::Value;
use skiff_apimachinery::limits::BYTES;
use skiff_test_support::rng::Rng;
use skiff_test_support::settings::number;
use skiff_testbed::items;

use fields::{Field, Survey};
use grow::{Growth, largest};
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
const NOISE: Cost = Cost { seconds: 1.0, mib: 16.0 };
/// Costs are compared only from this growth in bytes on.
const MEASURABLE: usize = 20_000;
/// Fields of one object share its size, in so many steps.
const STEPS: usize = 100_000;

struct Generator {
    server: Server,
    scenes: Vec<Value>,
    survey: Survey,
    seed: u64,
}

/// Fields of one scene, inner ones first, and how much each grows.
type Plan = Vec<(Growth, usize)>;

fn scaled(plan: &Plan, numerator: usize, denominator: usize) -> Plan {
    plan.iter().map(|(growth, count)| (growth.clone(), count * numerator / denominator)).collect()
}

impl Generator {
    fn start(seed: u64) -> Generator {
        let (server, mut scenes) = (Server::start(), fields::scenes());
        // Some samples need objects outside their namespace. What is lost with them shows as missing.
        let is_valid =
            |object| server.dry_run(object).inspect_err(|error| eprintln!("left out: {error}")).is_ok();
        scenes = scenes.iter().filter(|scene| items(scene).iter().all(is_valid)).cloned().collect();
        let survey = Survey::of(&server.cluster.api, &scenes);
        // The first scene takes effect as it is written. This also keeps the cost of a first pod out of the cases.
        server.run(&scenes[0], |tenant| drop(tenant.wait_ready("a"))).expect("a valid scene");
        Generator { server, scenes, survey, seed }
    }

    fn build(&self, plan: &Plan) -> Option<Value> {
        let mut scene = self.scenes[plan[0].0.field.scene].clone();
        plan.iter().try_for_each(|(growth, count)| growth.apply(&mut scene, *count))?;
        Some(scene)
    }

    /// For fields of one object.
    fn is_accepted(&self, plan: &Plan) -> bool {
        self.build(plan).is_some_and(|scene| self.server.dry_run(&scene[plan[0].0.field.object()]).is_ok())
    }

    /// A way to grow a field, unless it is an enum or the like. A list grows by the item that has another of `fields`,
    /// or by one that the seed picks.
    fn growth(&self, field: &Field, fields: &[&Field]) -> Option<Growth> {
        let item_with = |inner: &&Field| {
            inner.pointer.strip_prefix(&format!("{}/", field.pointer))?.split('/').next()?.parse().ok()
        };
        let picked = Rng::derive(self.seed, field.name.bytes().map(u64::from).sum()).below(1000) as usize;
        let first = fields.iter().find_map(item_with).unwrap_or(picked);
        let candidates = Growth::candidates(&self.scenes[field.scene], field, first);
        candidates.into_iter().find(|growth| self.is_accepted(&vec![(growth.clone(), 2)]))
    }

    /// Fails unless `exceptions.txt` names just the properties without a sample, and the lists and maps that cannot grow.
    fn assert_covers_the_schemas(&self) {
        let is_fixed = |field: &&Field| {
            self.scenes[field.scene].pointer(&field.pointer).is_some_and(|value| !value.is_string())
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
            (growth.clone(), largest(bound, |count| self.is_accepted(&vec![(growth.clone(), count)])))
        };
        let together = |growths: &[Growth]| {
            let plan: Plan = growths.iter().map(alone).collect();
            if plan.len() == 1 || self.is_accepted(&plan) {
                return plan;
            }
            scaled(&plan, largest(STEPS, |steps| self.is_accepted(&scaled(&plan, steps, STEPS))), STEPS)
        };
        Some(
            growths
                .chunk_by(|one, other| one.field.object() == other.field.object())
                .flat_map(together)
                .collect(),
        )
    }

    /// The bytes that a plan adds to its scene, and the cost of that scene.
    fn run(&self, plan: &Plan, restart: bool) -> Result<(usize, Cost), String> {
        let (index, grown) = (plan[0].0.field.scene, self.build(plan).ok_or("too large for a request")?);
        let (server, scene) = (&self.server, &self.scenes[index]);
        let cost = server.run(&grown, |_| {
            if restart {
                server.assert_survives_a_restart();
            }
        })?;
        let bytes = grown.to_string().len() - scene.to_string().len();
        let counts: Vec<_> = plan.iter().map(|(_, count)| count).collect();
        eprintln!("  {counts:?} more, {bytes} bytes: {:.2} s, {:.0} MiB", cost.seconds, cost.mib);
        Ok((bytes, cost))
    }

    /// Panics if the server or the neighbour fails; gives whether the cost is in proportion.
    fn check(&self, mut plan: Plan) -> bool {
        // A dry run does not meet the limits of the datastore, nor run out of node ports.
        let mut large = loop {
            match self.run(&plan, true) {
                Ok(result) => break result,
                Err(refusal) => {
                    eprintln!("  refused: {refusal}");
                    assert!(plan.iter().any(|(_, count)| *count > 0), "the scene is no longer valid");
                    plan = scaled(&plan, 7, 8);
                }
            }
        };
        // A list goes on to a hundredth: its tenth may still be beyond a limit, where it costs nothing.
        let rounds = if plan.iter().all(|(growth, _)| growth.is_string()) { 1 } else { 2 };
        let mut is_proportional = true;
        for _ in 0..rounds {
            if large.0 < MEASURABLE {
                break;
            }
            plan = scaled(&plan, 1, 10);
            let small = self.run(&plan, false).expect("a smaller object is accepted");
            is_proportional &= in_proportion(small, large);
            large = small;
        }
        is_proportional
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
    let seed = Rng::seed_from_env("SKIFF_LARGE_SEED");
    let generator = Generator::start(seed);
    let cases = match std::env::var("SKIFF_LARGE_ONLY") {
        Ok(cases) => cases.split_whitespace().map(String::from).collect(),
        Err(_) => {
            generator.assert_covers_the_schemas();
            generator.cases(number("SKIFF_LARGE_PARTNERS", 1))
        }
    };
    eprintln!("{} fields, {} cases", generator.survey.fields.len(), cases.len());
    let mut costly = Vec::new();
    for case in cases.iter().skip(number("SKIFF_LARGE_SKIP", 0)).take(number("SKIFF_LARGE_CASES", usize::MAX))
    {
        eprintln!("SKIFF_LARGE_SEED={seed} SKIFF_LARGE_ONLY='{case}'");
        match generator.plan(case) {
            Some(plan) => costly.extend((!generator.check(plan)).then_some(case)),
            None => assert!(!PRODUCTS.contains(&case.as_str()), "it cannot grow"),
        }
    }
    assert!(costly.is_empty(), "with seed {seed} the cost grows faster than the size: {costly:#?}");
}
