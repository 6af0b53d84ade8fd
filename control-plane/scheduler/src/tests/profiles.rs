//! The configuration file, and what its profiles change.

use serde_json::{Value, json};

use super::{HOSTNAME, ZONE, cluster, pod};
use crate::algorithm::{Cycle, schedule_pod};
use crate::nominator::Nominator;
use crate::{Config, SCHEDULER_NAME};

fn parse(mut file: Value) -> Result<(Config, Vec<String>), String> {
    file["apiVersion"] = "kubescheduler.config.k8s.io/v1".into();
    file["kind"] = "KubeSchedulerConfiguration".into();
    Config::parse(&file.to_string()).map_err(|error| error.to_string())
}

fn with_args(name: &str, args: Value) -> Value {
    json!({ "pluginConfig": [{ "name": name, "args": args }] })
}

/// The node of a pod of one core, where a1 has three of its four in use, a2 one, and b1 none.
fn node(profile: Value, spec: Value) -> Option<String> {
    let (config, ignored) = parse(json!({ "profiles": [profile] })).unwrap();
    assert_eq!(ignored, [""; 0]);
    let mut cache = cluster();
    cache.add_pod(pod("large", "3", json!({})), "a1");
    cache.add_pod(pod("small", "1", json!({})), "a2");
    let profile = &config.profiles[SCHEDULER_NAME];
    schedule_pod(
        &Cycle::new(&pod("new", "1", spec), &cache, &Nominator::default(), &|_| None, profile),
        &mut 0,
    )
    .ok()
}

#[test]
fn a_profile_changes_the_node() {
    let fit = |strategy: Value| with_args("NodeResourcesFit", json!({ "scoringStrategy": strategy }));
    let shape =
        [(0, 0), (50, 10), (100, 0)].map(|(used, score)| json!({ "utilization": used, "score": score }));
    let ratio = json!({ "type": "RequestedToCapacityRatio", "resources": [{ "name": "cpu" }], "requestedToCapacityRatio": { "shape": shape } });
    let terms = json!([{ "matchExpressions": [{ "key": ZONE, "operator": "In", "values": ["a"] }] }]);
    let affinity =
        json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } });
    for (profile, expected) in [
        (json!({}), "b1"),
        (fit(json!({ "type": "MostAllocated" })), "a1"),
        (fit(ratio), "a2"),
        (with_args("NodeAffinity", json!({ "addedAffinity": affinity })), "a2"),
    ] {
        assert_eq!(node(profile.clone(), json!({})).as_deref(), Some(expected), "{profile}");
    }
    let nowhere = json!({ "nodeSelector": { HOSTNAME: "none" } });
    assert_eq!(node(json!({}), nowhere.clone()), None);
    assert!(
        node(json!({ "plugins": { "multiPoint": { "disabled": [{ "name": "NodeAffinity" }] } } }), nowhere)
            .is_some()
    );
}

#[test]
fn a_bad_field_is_named_and_so_is_one_without_effect() {
    let enabled = json!({ "plugins": { "score": { "enabled": [{ "name": "Coscheduling" }] } } });
    for (file, expected) in [
        (json!({ "profiles": [enabled] }), "profiles[0].plugins.score.enabled[0].name: the plugin"),
        (json!({ "profiles": [{}, {}] }), "profiles[1].schedulerName: must be"),
        (json!({ "percentageOfNodesToScore": 101 }), "percentageOfNodesToScore: must be between"),
        (json!({ "extenders": [{ "urlPrefix": "nowhere" }] }), "extenders[0].urlPrefix: must be"),
    ] {
        let error = parse(file).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    let (config, ignored) =
        parse(json!({ "parallelism": 4, "clientConnection": { "kubeconfig": "x" } })).unwrap();
    assert_eq!(ignored, ["parallelism"]);
    assert!(config.profiles.contains_key(SCHEDULER_NAME));
}

#[test]
fn configz_shows_the_profiles_and_no_password() {
    let (profiles, extender) =
        (json!([{ "schedulerName": "own" }]), json!({ "urlPrefix": "http://a:secret@b" }));
    let shown = parse(json!({ "profiles": profiles, "extenders": [extender] })).unwrap().0.configz();
    assert!(shown["profiles"] == profiles && !shown.to_string().contains("secret"), "{shown}");
}
