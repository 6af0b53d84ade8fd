//! Prints the CPU time of each decoder and patch type at a size and at ten times that size.
//!
//!     cargo run --release -p skiff-fuzz --example scaling

use std::hint::black_box;
use std::time::Duration;

use serde_json::{Map, Value, json};
use skiff_apimachinery::selector::labels;
use skiff_cel::{Budget, Expression, Scope};
use skiff_schema::apply::{self, FieldSet, Writer};
use skiff_schema::validate::Rules;
use skiff_schema::{FieldValidation, Schema, Schemas, patch, protobuf};

/// Entries of the smaller input; ten times as many are the most operations that a JSON patch may have.
const SIZE: usize = 1000;

type Work = Box<dyn Fn()>;

fn schema() -> &'static Schema {
    Schemas::builtin().get("", "v1", "Pod").expect("pods are built in")
}

fn variables(size: usize, value: &str) -> Vec<Value> {
    (0..size).map(|n| json!({ "name": format!("E{n}"), "value": value })).collect()
}

fn pod(env: Vec<Value>) -> Value {
    json!({ "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [{ "name": "c", "env": env }] } })
}

fn labelled(size: usize, value: &Value) -> Value {
    let labels: Map<_, _> = (0..size).map(|n| (format!("l{n}"), value.clone())).collect();
    json!({ "metadata": { "labels": labels } })
}

fn decode(text: String) -> Work {
    Box::new(move || drop(skiff_schema::decode(text.as_bytes(), schema(), FieldValidation::Warn).unwrap()))
}

fn strategic(live: Value, change: Value) -> Work {
    Box::new(move || drop(patch::strategic(&live, &change, schema()).unwrap()))
}

fn applied(live: Option<&Value>, configuration: &Value) -> Value {
    let reset = FieldSet::default();
    let writer = Writer { manager: "m", subresource: "", time: "2020-01-01T00:00:00Z", reset: &reset };
    apply::apply(live, configuration, schema(), &writer, false).unwrap()
}

/// Everything that is measured, with `size` entries.
fn cases(size: usize) -> Vec<(&'static str, Work)> {
    let live = || pod(variables(size, "1"));
    let reversed = || pod(variables(size, "2").into_iter().rev().collect());
    let yaml: String = (0..size).map(|n| format!("    - name: E{n}\n      value: *v\n")).collect();
    let binary = protobuf::encode(&live(), schema()).unwrap();
    let replace =
        |n| json!({ "op": "replace", "path": format!("/spec/containers/0/env/{n}/value"), "value": "2" });
    let operations = (live(), (0..size).map(replace).collect::<Value>());
    let nulls = || (labelled(size, &json!("a")), labelled(size, &Value::Null));
    let (merged, removed) = (nulls(), nulls());
    let mut ordered = reversed();
    ordered["spec"]["containers"][0]["$setElementOrder/env"] =
        ordered["spec"]["containers"][0]["env"].clone();
    let configurations = (applied(None, &live()), reversed());
    let item =
        json!({ "type": "object", "required": ["name"], "properties": { "name": { "pattern": "^E" } } });
    let rules = Rules::new(&json!({ "type": "array", "items": item })).unwrap();
    let (validated, evaluated) = (json!(variables(size, "1")), json!(variables(size, "1")));
    let expression = Expression::read("self.all(e, e.name.startsWith('E'))", &["self"]).unwrap();
    let selector = (0..size / 10).map(|n| format!("l{n} in (a,b)")).collect::<Vec<_>>().join(",");
    let evaluate = move || {
        let scope = Scope::new().with("self", skiff_cel::Value::read(&evaluated, None));
        assert!(expression.holds(&scope, &Budget::new(Budget::OBJECT)).unwrap());
    };
    vec![
        ("JSON", decode(live().to_string())),
        ("YAML with aliases", decode(format!("spec:\n  containers:\n  - name: &v c\n    env:\n{yaml}"))),
        ("protobuf", Box::new(move || drop(protobuf::decode(&binary, Schemas::builtin(), None).unwrap()))),
        ("JSON patch", Box::new(move || drop(patch::json(&operations.0, &operations.1).unwrap()))),
        ("merge patch", Box::new(move || drop(black_box(patch::merge(&merged.0, &merged.1))))),
        ("strategic merge patch, list", strategic(live(), reversed())),
        ("strategic merge patch, $setElementOrder", strategic(live(), ordered)),
        ("strategic merge patch, removed keys", strategic(removed.0, removed.1)),
        ("server-side apply", Box::new(move || drop(applied(Some(&configurations.0), &configurations.1)))),
        ("schema validation", Box::new(move || assert!(rules.check(&validated, None).is_empty()))),
        ("CEL", Box::new(evaluate)),
        (
            "label selector (a tenth of the entries)",
            Box::new(move || drop(labels::parse(&selector).unwrap())),
        ),
    ]
}

/// The CPU time of this thread, as exact as the scheduler's tick.
fn cpu_time() -> Duration {
    let statistics =
        std::fs::read_to_string("/proc/thread-self/schedstat").expect("the kernel keeps schedstat");
    let nanos = statistics.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.expect("schedstat begins with nanoseconds"))
}

/// Milliseconds of one run, averaged over enough of them to outlast the tick.
fn measure(work: &Work) -> f64 {
    work();
    let (began, mut runs) = (cpu_time(), 0);
    while cpu_time() - began < Duration::from_millis(500) {
        work();
        runs += 1;
    }
    (cpu_time() - began).as_secs_f64() * 1e3 / f64::from(runs)
}

fn main() {
    println!("| | {SIZE} entries | {} entries | ratio |\n|---|---|---|---|", 10 * SIZE);
    for ((name, small), (_, large)) in cases(SIZE).into_iter().zip(cases(10 * SIZE)) {
        let (small, large) = (measure(&small), measure(&large));
        println!("| {name} | {small:.2} ms | {large:.2} ms | {:.1} |", large / small);
    }
}
