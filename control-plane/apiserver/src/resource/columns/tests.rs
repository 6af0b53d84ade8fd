//! Durations, and the STATUS column of pods.

use serde_json::json;

use super::{POD, duration};

#[test]
fn durations_are_formatted_as_by_kubectl() {
    let told = [
        (-5, "<invalid>"),
        (0, "0s"),
        (119, "119s"),
        (120, "2m"),
        (330, "5m30s"),
        (600, "10m"),
        (10_800, "3h"),
        (11_700, "3h15m"),
        (28_800, "8h"),
        (172_800, "2d"),
        (187_200, "2d4h"),
        (691_200, "8d"),
        (63_072_000, "2y"),
    ];
    for (seconds, text) in told {
        assert_eq!(duration::human(seconds), text, "{seconds} s");
    }
}

#[test]
fn a_pods_state_is_that_of_its_containers() {
    let cell = |pod: &serde_json::Value, column: usize| POD[column].cell.of(pod, 0);
    let mut pod = json!({
        "spec": {"containers": [{"name": "a"}, {"name": "b"}]},
        "status": {"phase": "Running", "containerStatuses": [
            {"name": "a", "ready": true, "restartCount": 2, "state": {"running": {}}},
            {"name": "b", "ready": false, "restartCount": 1, "state": {"waiting": {"reason": "CrashLoopBackOff"}}},
        ]},
    });
    assert_eq!(
        (cell(&pod, 1), cell(&pod, 2), cell(&pod, 3)),
        ("1/2".into(), "CrashLoopBackOff".into(), "3".into())
    );
    pod["metadata"] = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
    assert_eq!(cell(&pod, 2), "Terminating");
    let starting = json!({
        "spec": {"containers": [{}], "initContainers": [{"name": "i"}, {"name": "j"}]},
        "status": {"phase": "Pending", "initContainerStatuses": [{"name": "i", "state": {"running": {}}}]},
    });
    assert_eq!(cell(&starting, 2), "Init:0/2");
}

#[test]
fn restarts_of_init_containers_count_only_while_they_run() {
    let cells = |init: serde_json::Value, main: serde_json::Value| {
        let pod = json!({
            "spec": {"containers": [{}, {}], "initContainers": [{"name": "i"}]},
            "status": {"initContainerStatuses": [{"name": "i", "restartCount": 4, "state": init}], "containerStatuses": main},
        });
        json!([1, 2, 3].map(|column| POD[column].cell.of(&pod, 0)))
    };
    let ended = |code: i32, reason: &str| json!({"terminated": {"exitCode": code, "reason": reason}});
    assert_eq!(cells(ended(1, ""), json!([])), json!(["0/2", "Init:ExitCode:1", "4"]));
    let main = json!([{"state": ended(0, "Completed")}, {"state": ended(1, "Error")}]);
    assert_eq!(cells(ended(0, "Completed"), main), json!(["0/2", "Error", "0"]));
}
