//! `kubectl logs`, and the files that log collectors read.

use std::fmt::Write;

use skiff_testbed::{eventually, require, text};

use crate::shared::{assert_contains, assert_lines, scenario};

#[test]
fn options_select_lines_and_bytes() {
    let ns = scenario("log-options");
    ns.output_of("talker", "containers: [{script: 'seq -w 1 10'}]");
    let logs = |flags: &str| ns.kubectl().ok(&format!("logs talker {flags}"));
    assert_eq!(logs("").lines().count(), 10);
    assert_lines(&logs("--tail=2"), &["09", "10"]);
    assert_eq!(logs("--tail=0"), "");
    assert_eq!(logs("--limit-bytes=4"), "01\n0");
    assert_eq!(logs("--since=1h"), logs("--follow"));
    assert_eq!(logs("--since-time=2200-01-01T00:00:00Z"), "");
    let stamped = logs("--tail=1 --timestamps");
    let (time, line) = stamped.split_once(' ').unwrap();
    assert_eq!(
        (&*time.replace(|c: char| c.is_ascii_digit(), "0"), line),
        ("0000-00-00T00:00:00.000000000Z", "10\n")
    );
}

#[test]
fn long_lines_are_whole_and_stderr_is_there() {
    let ns = scenario("log-lines");
    let log = ns.output_of("long", r"containers: [{script: 'head -c 40000 /dev/zero | tr \\0 x; echo'}]");
    assert!(log == "x".repeat(40_000) + "\n", "{} bytes in {} lines", log.len(), log.lines().count());
    assert_eq!(ns.output_of("stderr", "containers: [{script: 'echo trouble >&2'}]"), "trouble\n");
}

#[test]
fn follow_brings_new_lines_and_ends_with_the_container() {
    let ns = scenario("log-follow");
    let spec = "
        restartPolicy: Never
        containers: [{script: 'echo first; until [ -e /tmp/go ]; do sleep 0.2; done; echo second; sleep 1'}]";
    ns.run_pod("talker", spec);
    let mut follow = ns.kubectl().start("logs -f talker", None);
    assert_eq!(follow.expect("first\n"), "first\n");
    // The container may end before the command's exit code is known.
    ns.kubectl().run("exec talker -- touch /tmp/go");
    assert_lines(&follow.finish().ok(), &["first", "second"]);
}

#[test]
fn previous_is_the_last_dead_container() {
    let ns = scenario("log-previous");
    let spec = "
        volumes: [{name: state, emptyDir: {}}]
        containers:
        - serve: if [ ! -e /state/ran ]; then touch /state/ran; echo first life; exit 1; fi; echo second life
          volumeMounts: [{name: state, mountPath: /state}]";
    ns.create_pod("cat", spec);
    ns.wait("cat", "runs again", |pod| pod.restarts("main") == 1 && pod.runs("main"));
    assert_eq!(ns.wait_log("cat", "main", "second"), "second life\n");
    assert_eq!(ns.kubectl().ok("logs --previous cat"), "first life\n");
}

#[test]
fn a_container_without_a_log_says_why() {
    let ns = scenario("log-refusals");
    ns.run_pod("fresh", "{}");
    let refusal = ns.kubectl().run("logs --previous fresh").stderr;
    assert_contains(&refusal, r#"previous terminated container "main" in pod "fresh" not found"#);
    ns.create_pod("blocked", "initContainers: [{name: init}]");
    ns.wait_reason("blocked", "PodInitializing");
    let refusal = ns.kubectl().run("logs blocked -c main").stderr;
    assert_contains(&refusal, r#"container "main" in pod "blocked" is waiting to start: PodInitializing"#);
}

#[test]
fn files_are_rotated_and_follow_loses_nothing() {
    let ns = scenario("log-rotation");
    let pod = ns.run_pod("talker", "containers: [{serve: echo 0}]");
    let host = &ns.node.host;
    let folder = format!("/var/log/pods/{}_talker_{}/main", ns.name, pod.uid());
    let id = text(&pod.container("main")["containerID"]).trim_start_matches("containerd://");
    let link = format!("/var/log/containers/talker_{}_main-{id}.log", ns.name);
    assert_eq!(host.script(&format!("readlink {link}")), format!("{folder}/0.log\n"));

    let follow = ns.kubectl().start("logs -f talker", None);
    let mut expected = follow.expect("0\n");
    for round in 0..4 {
        let before = host.list(&folder).pop();
        // With the runtime's prefixes, these lines are more than the 64 KiB of a file.
        let (first, last) = (round * 2000 + 1, round * 2000 + 2000);
        ns.exec("talker", &format!("seq {first} {last} > /proc/1/fd/1"));
        (first..=last).for_each(|number| writeln!(expected, "{number}").unwrap());
        assert!(follow.expect(&format!("\n{last}\n")) == expected, "lines are lost or repeated");
        eventually("the log is rotated", || {
            let files = host.list(&folder);
            require(files.last() > before.as_ref() && files[0] == "0.log", format_args!("{files:?}"))
        });
    }
    eventually("old files are removed", || {
        let files = host.list(&folder);
        require(files.len() <= 3, format_args!("{files:?}"))
    });
    ns.exec("talker", "echo end > /proc/1/fd/1");
    follow.expect("\n8000\nend\n");
    assert_eq!(ns.kubectl().ok("logs --tail=1 talker"), "end\n");
}
