//! Seeded property tests: mutated cases, and inputs that grow far beyond their size.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};
use skiff_apimachinery::limits::{DEPTH, SELECTOR_BYTES, SELECTOR_REQUIREMENTS, VALUES};
use skiff_fuzz::{
    BBOLT, CEL, JSON, LOGS, PATCH, PROTOBUF, REGISTRIES, SELECTOR, SPDY, TUNNEL, Target, WAL, YAML,
};

/// Overwrites a piece of an input with nothing, with a byte, or with a piece of another input.
#[derive(Clone, Debug)]
struct Mutation {
    at: Index,
    removed: usize,
    byte: Option<u8>,
    donor: (Index, Index, usize),
}

/// Checks mutations of the seeds. `FUZZ_SEED` picks other ones.
fn mutate(target: Target, cases: u32) {
    let seeds = target.seeds();
    let seed = std::env::var("FUZZ_SEED").map_or(1, |seed| seed.parse().unwrap());
    let config =
        Config { cases, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() };
    let mutation =
        (any::<Index>(), 0..4_usize, any::<Option<u8>>(), (any::<Index>(), any::<Index>(), 0..12_usize));
    let mutation = mutation.prop_map(|(at, removed, byte, donor)| Mutation { at, removed, byte, donor });
    let inputs = (any::<Index>(), prop::collection::vec(mutation, 1..3)).prop_map(|(seed, mutations)| {
        let mut input = seed.get(&seeds).clone();
        for Mutation { at, removed, byte, donor: (donor, from, length) } in mutations {
            let (at, donor) = (at.index(input.len() + 1), donor.get(&seeds));
            let piece = donor[from.index(donor.len() + 1)..].iter().copied().take(length);
            match (byte, input.get_mut(at)) {
                (Some(byte), Some(old)) => *old = byte % 128,
                _ => drop(input.splice(at..input.len().min(at + removed), piece)),
            }
        }
        input
    });
    let accepted = std::cell::Cell::new(0);
    let outcome = TestRunner::new(config).run(&inputs, |input| {
        accepted.set(accepted.get() + u32::from(target.check(&input)));
        Ok(())
    });
    outcome.unwrap();
    assert!(accepted.get() > cases / 100, "only {} inputs got past the parser", accepted.get());
}

#[test]
fn mutated_yaml() {
    mutate(YAML, 3000);
}

#[test]
fn mutated_json() {
    mutate(JSON, 5000);
}

#[test]
fn mutated_protobuf() {
    mutate(PROTOBUF, 5000);
}

#[test]
fn mutated_patches() {
    mutate(PATCH, 2000);
}

#[test]
fn mutated_selectors() {
    mutate(SELECTOR, 5000);
}

#[test]
fn mutated_expressions() {
    mutate(CEL, 10_000);
}

#[test]
fn mutated_spdy_frames() {
    mutate(SPDY, 500);
}

#[test]
fn mutated_tunnel_frames() {
    mutate(TUNNEL, 500);
}

#[test]
fn mutated_container_logs() {
    mutate(LOGS, 1000);
}

#[test]
fn mutated_bbolt_files() {
    mutate(BBOLT, 500);
}

#[test]
fn mutated_wal_segments() {
    mutate(WAL, 500);
}

#[test]
fn mutated_registries() {
    mutate(REGISTRIES, 1000);
}

#[test]
fn the_seeds_of_frames_and_files_are_valid() {
    for target in [SPDY, TUNNEL, LOGS, BBOLT, WAL, REGISTRIES] {
        for (index, seed) in target.seeds().iter().enumerate() {
            assert!(target.check(seed), "seed {index} of {}", target.name);
        }
    }
}

fn nested(levels: usize, inner: &str) -> String {
    format!("{}{inner}{}", "{\"a\":".repeat(levels), "}".repeat(levels))
}

/// A kind with a field that may hold anything.
fn revision(data: &str) -> String {
    format!(r#"{{"apiVersion":"apps/v1","kind":"ControllerRevision","data":{data}}}"#)
}

fn pod(containers: usize) -> String {
    format!(r#"{{"spec":{{"containers":[{}{{}}]}}}}"#, "{},".repeat(containers))
}

#[test]
fn json_and_yaml_end_at_the_same_limits() {
    for target in [JSON, YAML] {
        let accepts = |text: String| target.check(text.as_bytes());
        // The object itself is one level.
        assert!(accepts(revision(&nested(DEPTH - 1, "1"))));
        assert!(!accepts(revision(&nested(DEPTH, "1"))));
        assert!(!accepts(nested(100_000, "1")));
        assert!(accepts(revision(&json!({ "a": vec![0; VALUES - 100] }).to_string())));
        assert!(!accepts(revision(&json!({ "a": vec![0; VALUES] }).to_string())));
        assert!(accepts(pod(1000)) && !accepts(pod(200_000)));
        assert!(!accepts(revision(r#"{"$serde_json::private::RawValue":"[1]"}"#)));
        accepts(revision("[1.7976931348623157e308, 1.79769313486231e308, 5e-324]"));
        accepts(r#"{"spec":{"overhead":{"a":"1.5e-2147483648","b":"17014118346046923173168730371588410572.7e-40"}}}"#.into());
    }
}

#[test]
fn a_flow_collection_is_not_scanned_far_beyond_the_limit() {
    let text = format!("[{}0]", "0,".repeat(1_500_000));
    let peak =
        allocation_counter::measure(|| assert!(skiff_apimachinery::yaml::parse(&text).is_err())).bytes_max;
    assert!(peak < 200 << 20, "{} MiB", peak >> 20);
    // Punctuation in a string is no token.
    assert!(skiff_apimachinery::yaml::parse(&format!("{text:?}")).is_ok());
}

#[test]
fn aliases_count_as_what_they_stand_for() {
    let accepts = |text: String| YAML.check(text.as_bytes());
    let long = |aliases| format!("a: &a {}\nb: [{}1]", "x".repeat(100_000), "*a,".repeat(aliases));
    assert!(accepts(long(20)) && !accepts(long(50_000)));
    assert!(!accepts(format!("a: &a {}\nb: [{}1]", "x".repeat(100_000), "{*a : 1},".repeat(50_000))));
    let chain = |wrap: &dyn Fn(&str) -> String| {
        let links = (1..40).map(|n| format!("a{n}: &a{n} {}\n", wrap(&format!("*a{} ", n - 1))));
        format!("a0: &a0 1\n{}", links.collect::<String>())
    };
    assert!(accepts(chain(&|alias| nested(1, &format!(" {alias}")))));
    assert!(!accepts(chain(&|alias| nested(100, &format!(" {alias}")))));
    assert!(!accepts(chain(&|alias| format!("[{alias}, {alias}]"))));
    assert!(!accepts(format!("a: {}{}{}", "&a [".repeat(100), "0,".repeat(100_000), "]".repeat(100))));
}

fn field(tag: u8, bytes: &[u8]) -> Vec<u8> {
    let (mut field, mut length) = (vec![tag << 3 | 2], bytes.len());
    while length >= 0x80 {
        field.push(length as u8 | 0x80);
        length >>= 7;
    }
    [&field[..], &[length as u8], bytes].concat()
}

#[test]
fn protobuf_ends_at_the_same_limits() {
    let accepts = |version: &str, kind: &str, object: Vec<u8>| {
        let kind = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
        PROTOBUF.check(&[b"k8s\0".to_vec(), field(1, &kind), field(2, &object)].concat())
    };
    let pod = |containers| accepts("v1", "Pod", field(2, &field(2, &[]).repeat(containers)));
    assert!(pod(1000) && !pod(1_500_000));
    let revision =
        |data: String| accepts("apps/v1", "ControllerRevision", field(2, &field(1, data.as_bytes())));
    assert!(revision(nested(100, "1")) && !revision(nested(DEPTH, "1")));
    assert!(!revision(json!(vec![0; VALUES]).to_string()));
}

#[test]
fn patches_cannot_build_what_a_body_may_not_hold() {
    let accepts = |data: Value, patch: Value| {
        let object = json!({ "apiVersion": "apps/v1", "kind": "ControllerRevision", "data": data });
        PATCH.check(json!({ "object": object, "patches": [patch] }).to_string().as_bytes())
    };
    let copy = |path: String| json!({ "op": "copy", "from": "/data", "path": path });
    let deeper = |times: u32| (0..times).map(|n| copy(format!("/data{}", "/a".repeat(1 << n)))).collect();
    assert!(accepts(json!({ "a": 1 }), deeper(6)) && !accepts(json!({ "a": 1 }), deeper(12)));
    let wider = |times: u32| (0..times).map(|n| copy(format!("/data/{n}"))).collect();
    assert!(accepts(json!({}), wider(8)) && !accepts(json!({}), wider(40)));
    let wrap = [
        json!({ "op": "add", "path": "/new", "value": {} }),
        json!({ "op": "move", "from": "/data", "path": "/new/a" }),
        json!({ "op": "move", "from": "/new", "path": "/data" }),
    ];
    let wrapped = |times: usize| wrap.iter().cycle().take(3 * times).cloned().collect();
    assert!(accepts(json!({}), wrapped(50)) && !accepts(json!({}), wrapped(3000)));
    let reserved = json!([{ "op": "add", "path": "/data/$serde_json::private::RawValue", "value": 1 }]);
    assert!(!accepts(json!({}), reserved));
}

#[test]
fn defaults_count_for_the_limits() {
    let accepts = |items: usize| {
        let item = json!({ "type": "object", "properties": { "a": { "type": "string", "default": "x".repeat(100_000) } } });
        let schema = json!({ "type": "object", "properties": { "all": { "type": "array", "items": item } } });
        let patches = json!([[{ "op": "add", "path": "/all", "value": vec![json!({}); items] }]]);
        PATCH.check(json!({ "schema": schema, "object": {}, "patches": patches }).to_string().as_bytes())
    };
    assert!(accepts(10) && !accepts(100_000));
}

#[test]
fn selectors_are_bounded() {
    let accepts = |text: String| SELECTOR.check(text.as_bytes());
    assert!(accepts(vec!["a=b"; SELECTOR_REQUIREMENTS].join(",")));
    assert!(!accepts(vec!["a=b"; SELECTOR_REQUIREMENTS + 1].join(",")));
    assert!(!accepts(format!("a={}", "b".repeat(SELECTOR_BYTES))));
}

#[test]
fn expressions_are_bounded() {
    let accepts = |text: String| CEL.check(text.as_bytes());
    assert!(accepts(format!("'{}'", "x".repeat(99_000))) && !accepts(format!("'{}'", "x".repeat(100_000))));
    let wrapped =
        |times| format!("[1]{}", format!(".map(x, {}x{})", "[".repeat(40), "]".repeat(40)).repeat(times));
    assert!(accepts(wrapped(2)) && !accepts(wrapped(50)));
    assert!(!accepts(format!("duration('{0}h{0}h')", "9".repeat(40))));
}
