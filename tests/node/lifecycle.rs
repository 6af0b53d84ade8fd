//! Status, restarts, and init, sidecar and ephemeral containers.

use serde_json::json;
use skiff_testbed::{BUSYBOX, Image, Pod, eventually, require, text};

use crate::shared::{SHARED, Scenario, assert_contains, scenario, wait_cleaned_up};

#[test]
fn a_running_pod_has_its_whole_status_and_events() {
    let ns = scenario("status");
    let pod = ns.run_pod("box", "{}");
    let (status, main) = (&pod["status"], pod.container("main"));
    assert_eq!(pod.phase(), "Running");
    for kind in ["PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready", "PodScheduled"] {
        assert_eq!(pod.condition(kind)["status"], "True", "{kind}");
    }
    assert_eq!(status["hostIP"], ns.node.host.address());
    assert_eq!(status["hostIPs"], json!([{"ip": ns.node.host.address()}]));
    assert_eq!(status["podIPs"], json!([{"ip": pod.ip()}]));
    assert!(status["startTime"].is_string() && main["state"]["running"]["startedAt"].is_string(), "{status}");
    assert!(text(&main["containerID"]).starts_with("containerd://"), "{main}");
    assert_contains(text(&main["imageID"]), "sha256:");
    assert_eq!(main["image"], BUSYBOX);
    assert_eq!(json!([main["ready"], main["started"], main["restartCount"]]), json!([true, true, 0]));
    assert_eq!(main["user"]["linux"]["uid"], 0);
    assert_eq!(main["volumeMounts"][0]["mountPath"], "/var/run/secrets/kubernetes.io/serviceaccount");
    for (reason, part) in [("Pulled", "already present on machine"), ("Created", ""), ("Started", "")] {
        let event = ns.wait_event("box", reason, part);
        assert_eq!(event["involvedObject"]["fieldPath"], "spec.containers{main}");
        assert_eq!(event["source"], json!({"component": "kubelet", "host": ns.node.name()}));
    }

    for seconds in (100_000..100_030).rev() {
        ns.patch("pods/box", &format!("spec: {{activeDeadlineSeconds: {seconds}}}"));
    }
    ns.wait("box", "has its generation observed", |pod| {
        pod["status"]["observedGeneration"] == 31 && pod.condition("Ready")["observedGeneration"] == 31
    });
}

#[test]
fn pods_that_end_get_a_final_phase() {
    let ns = scenario("phases");
    ns.create_pod("good", "{restartPolicy: OnFailure, containers: [{script: exit 0}]}");
    ns.create_pod(
        "bad",
        "{restartPolicy: Never, containers: [{script: exit 3}, {name: other, script: exit 0}]}",
    );
    for (name, phase, code, reason, ready) in
        [("good", "Succeeded", 0, "Completed", "PodCompleted"), ("bad", "Failed", 3, "Error", "PodFailed")]
    {
        let pod = ns.wait_ended(name);
        let end = pod.terminated("main");
        assert_eq!((pod.phase(), pod.restarts("main")), (phase, 0));
        assert_eq!(json!([end["exitCode"], end["reason"]]), json!([code, reason]));
        assert_eq!(pod.condition("Ready")["reason"], ready);
    }
}

#[test]
fn a_crashing_container_backs_off_and_recovers() {
    let ns = scenario("crash-loop");
    let spec = format!(
        "
        {}
        containers:
        - serve: cut -d. -f1 /proc/uptime >> /host/journal; [ $(wc -l < /host/journal) -ge 4 ] || exit 3
          volumeMounts: [{{name: host, mountPath: /host}}]",
        ns.host_volume()
    );
    ns.create_pod("crasher", &spec);
    assert_contains(&ns.wait_reason("crasher", "CrashLoopBackOff"), "restarting failed container=main");
    ns.wait_event("crasher", "BackOff", "Back-off restarting failed container");
    let pod = ns.wait("crasher", "has recovered", |pod| pod.restarts("main") == 3 && pod.is_ready());
    let last = &pod.container("main")["lastState"]["terminated"];
    assert_eq!(json!([last["exitCode"], last["reason"]]), json!([3, "Error"]));
    let starts = eventually("it has started four times", || {
        let starts: Vec<u64> = ns.journal().iter().map(|line| line.parse().unwrap()).collect();
        require(starts.len() == 4, format_args!("{starts:?}")).map(|()| starts)
    });
    // The back-off counts from a time in whole seconds.
    assert!(starts[2] - starts[1] >= 9 && starts[3] - starts[2] >= 19, "{starts:?}");
}

#[test]
fn a_new_image_restarts_its_container_alone() {
    let ns = scenario("new-image");
    let image = Image::busybox(&format!("{}/new-image:2", SHARED.registry.host())).file("/version", "two");
    SHARED.registry.push(&image);
    let before = ns.run_pod("box", "containers: [{}, {name: other}]");
    ns.kubectl().ok(&format!("set image pod/box main={}", image.name()));
    let after = ns.wait("box", "runs it", |pod| pod.restarts("main") == 1 && pod.is_ready());
    assert_eq!(ns.exec("box -c main", "cat /version"), "two");
    assert_eq!((after.container("other"), after.ip()), (before.container("other"), before.ip()));
}

#[test]
fn a_pod_stays_ready_while_an_image_that_the_node_has_replaces_another() {
    let ns = scenario("replaced-image");
    let image = Image::busybox(&format!("{}/replaced-image:2", SHARED.registry.host()));
    SHARED.registry.push(&image);
    ns.run_pod("puller", &format!("containers: [{{image: '{}'}}]", image.name()));
    ns.run_pod("box", "containers: [{}]");
    ns.kubectl().ok(&format!("set image pod/box main={}", image.name()));
    ns.history.saw("box", "with it", |seen| seen.pod.restarts("main") == 1 && seen.pod.runs("main"));
    let mut since_ready = ns.history.of("box").into_iter().skip_while(|seen| !seen.pod.is_ready());
    let unready = since_ready.find(|seen| !seen.pod.is_ready());
    assert!(unready.is_none(), "{unready:?}");

    ns.kubectl().ok(&format!("set image pod/box main={}/missing:1", SHARED.registry.host()));
    ns.wait("box", "is not ready without an image", |pod| !pod.is_ready() && !pod.runs("main"));
}

fn kill_sandbox(ns: &Scenario, pod: &Pod) {
    let filter =
        format!(r#"labels."io.kubernetes.pod.uid"=={},labels."io.cri-containerd.kind"==sandbox"#, pod.uid());
    let sandbox = ns.node.ctr(&format!("containers list --quiet '{filter}'")).unwrap();
    ns.node.ctr(&format!("tasks kill --signal KILL {}", sandbox.trim())).unwrap();
}

#[test]
fn a_pod_whose_sandbox_dies_gets_a_new_one() {
    let ns = scenario("sandbox");
    let pod = ns.run_pod("box", "{}");
    kill_sandbox(&ns, &pod);
    ns.wait_event("box", "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.");
    let pod = ns.wait("box", "runs again", |pod| pod.restarts("main") == 1 && pod.is_ready());
    assert_contains(&ns.exec("box", "ip address show eth0"), &format!("inet {}/", pod.ip()));
}

#[test]
fn init_containers_run_one_by_one_before_the_others() {
    let ns = scenario("init");
    let spec = format!(
        "
        {}
        initContainers:
        - name: init1
          script: until [ -e /host/go ]; do sleep 0.2; done; echo init1 >> /host/journal
          volumeMounts: &mounts [{{name: host, mountPath: /host}}]
        - {{name: init2, script: echo init2 >> /host/journal, volumeMounts: *mounts}}
        containers: [{{serve: echo main >> /host/journal; echo up, volumeMounts: *mounts}}]",
        ns.host_volume()
    );
    ns.create_pod("box", &spec);
    let pod = ns.wait("box", "runs init1", |pod| pod.runs("init1"));
    assert_eq!(
        [pod.phase(), pod.waiting("init2"), pod.waiting("main")],
        ["Pending", "PodInitializing", "PodInitializing"]
    );
    assert_eq!(pod.condition("Initialized")["reason"], "ContainersNotInitialized");
    assert_eq!(pod.condition("Initialized")["message"], "containers with incomplete status: [init1 init2]");

    // A new image does not interrupt it.
    ns.kubectl().ok(&format!("set image pod/box init1={}/missing:1", SHARED.registry.host()));
    ns.wait("box", "has seen the image", |pod| pod["status"]["observedGeneration"] == 2);
    ns.node.host.write(&format!("{}/go", ns.host_dir()), "");
    let pod = ns.wait_ready("box");
    ns.wait_log("box", "main", "up");
    assert_eq!(ns.journal(), ["init1", "init2", "main"]);
    assert_eq!(pod.terminated("init2")["reason"], "Completed");
}

#[test]
fn a_failing_init_container_holds_the_others_back() {
    let ns = scenario("init-failure");
    ns.create_pod("never", "{restartPolicy: Never, initContainers: [{name: init, script: exit 1}]}");
    ns.create_pod("always", "initContainers: [{name: init, script: exit 1}]");
    let pod = ns.wait_ended("never");
    assert_eq!((pod.phase(), pod.waiting("main")), ("Failed", "PodInitializing"));
    let pod = ns.wait("always", "tries again", |pod| pod.restarts("init") > 0);
    assert_eq!((pod.phase(), pod.waiting("main")), ("Pending", "PodInitializing"));
}

#[test]
fn sidecars_start_in_order_and_stop_last_in_reverse() {
    let ns = scenario("sidecars");
    // Whoever should stop earlier takes longer to, so that stopping all at once gives another order.
    let fields = |name: &str, delay: u32| {
        let on_term = format!("sleep {delay}; echo stop {name} >> /host/journal; exit 0");
        let script = format!(
            "trap '{on_term}' TERM; echo start {name} >> /host/journal; touch /tmp/up; sleep 1000000 & wait"
        );
        format!(
            r#"name: {name}, script: "{script}", volumeMounts: [{{name: host, mountPath: /host}}],
            startupProbe: {{exec: {{command: [test, -e, /tmp/up]}}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 300}}"#
        )
    };
    let spec = format!(
        "
        {}
        terminationGracePeriodSeconds: 300
        initContainers:
        - {{restartPolicy: Always, {}}}
        - {{name: init, script: echo init >> /host/journal, volumeMounts: [{{name: host, mountPath: /host}}]}}
        - {{restartPolicy: Always, {}}}
        containers: [{{{}}}]",
        ns.host_volume(),
        fields("first", 0),
        fields("second", 1),
        fields("main", 2),
    );
    let pod = ns.run_pod("box", &spec);
    assert!(pod.runs("first") && pod.runs("second"), "{}", pod["status"]);
    kill_sandbox(&ns, &pod);
    ns.wait("box", "runs again", |pod| pod.restarts("main") == 1 && pod.is_ready());

    // It outlasts the sidecars, which must not wait for it.
    let script = "until [ $(grep -c 'stop first' /host/journal) = 2 ]; do sleep 0.2; done";
    let mounts = json!([{"name": "host", "mountPath": "/host"}]);
    let debug =
        json!({"name": "debug", "image": BUSYBOX, "command": ["sh", "-c", script], "volumeMounts": mounts});
    ns.api
        .patch(&ns.path("pods/box/ephemeralcontainers"), &json!({"spec": {"ephemeralContainers": [debug]}}));
    ns.wait("box", "is debugged", |pod| pod.runs("debug"));
    assert_eq!(ns.delete_pod("box").terminated("debug")["exitCode"], 0);
    let expected =
        ["start first", "init", "start second", "start main", "stop main", "stop second", "stop first"];
    assert_eq!(ns.journal(), expected.repeat(2));
    wait_cleaned_up(ns.node, pod.uid());
}

#[test]
fn a_sidecar_is_restarted_but_does_not_keep_a_finished_pod_alive() {
    let ns = scenario("sidecar-job");
    let spec = format!(
        "
        {}
        restartPolicy: Never
        initContainers:
        - name: sidecar
          restartPolicy: Always
          serve: if [ ! -e /host/ran ]; then touch /host/ran; sleep 1; exit 1; fi; touch /host/again
          volumeMounts: &mounts [{{name: host, mountPath: /host}}]
        containers: [{{script: 'until [ -e /host/again ]; do sleep 0.2; done', volumeMounts: *mounts}}]",
        ns.host_volume()
    );
    ns.create_pod("job", &spec);
    let pod = ns.wait_ended("job");
    assert_eq!((pod.phase(), pod.restarts("sidecar")), ("Succeeded", 1));
    assert!(pod.terminated("sidecar").is_object(), "{}", pod["status"]);
}

#[test]
fn an_ephemeral_container_runs_once() {
    let ns = scenario("ephemeral");
    ns.run_pod("box", "{}");
    // The second shows that the pod was reconciled after the end of the first.
    for name in ["first", "second"] {
        let container = json!({"name": name, "image": BUSYBOX, "command": ["sh", "-c", "hostname; exit 5"]});
        ns.api.patch(
            &ns.path("pods/box/ephemeralcontainers"),
            &json!({"spec": {"ephemeralContainers": [container]}}),
        );
        ns.wait("box", "shows its end", |pod| pod.terminated(name)["exitCode"] == 5);
        assert_eq!(ns.log("box", name).unwrap(), "box\n");
    }
    let pod = ns.pod("box");
    assert_eq!((pod.restarts("first"), pod.restarts("main"), pod.is_ready()), (0, 0, true));
}

#[test]
fn a_rule_restarts_all_containers_in_place() {
    let ns = scenario("restart-all");
    ns.create_pod(
        "gang",
        "
        restartPolicy: Never
        volumes: [{name: v, emptyDir: {}}]
        initContainers:
        - {name: init, script: 'mkdir /v/first || mkdir /v/second', volumeMounts: [{name: v, mountPath: /v}]}
        containers:
        - script: 'until test -e /v/up; do sleep 1; done; test -e /v/second || exit 42'
          volumeMounts: [{name: v, mountPath: /v}]
          restartPolicy: Never
          restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
        - name: other
          script: 'test -e /v/second || { mkdir /v/up; sleep 3600; }'
          volumeMounts: [{name: v, mountPath: /v}]",
    );
    let pod = ns.wait_ended("gang");
    assert_eq!((pod.phase(), pod.restarts("main"), pod.restarts("other")), ("Succeeded", 1, 1));
    assert_eq!(pod.condition("AllContainersRestarting")["status"], "False");
}

#[test]
fn a_critical_pod_preempts_the_holder_of_its_resource() {
    let ns = scenario("preemption");
    let (node, seat) = (ns.node.name(), json!({"example.com/seat": "1"}));
    let status = json!({"status": {"capacity": seat, "allocatable": seat}});
    SHARED.cluster.api.patch(&format!("/api/v1/nodes/{node}/status"), &status);
    let mut spec = json!({"nodeName": node, "containers": [{"resources": {"limits": seat}}]});
    ns.run_pod("holder", &spec.to_string());
    spec["priorityClassName"] = json!("system-node-critical");
    ns.run_pod("critical", &spec.to_string());
    let holder = ns.wait_ended("holder");
    assert_eq!((holder.phase(), text(&holder["status"]["reason"])), ("Failed", "Preempting"));
    assert_eq!(holder.condition("DisruptionTarget")["reason"], "TerminationByKubelet");
}

#[test]
fn a_container_does_not_overtake_one_whose_image_is_being_pulled() {
    let ns = scenario("start-order");
    let registry = SHARED.registry.host();
    SHARED.registry.push(&Image::busybox(&format!("{registry}/start-order:1")));
    let spec = format!(
        "
        {}
        containers:
        - {{name: broken, image: '{registry}/missing:1'}}
        - name: proxy
          image: '{registry}/start-order:1'
          lifecycle: {{postStart: {{exec: {{command: [sh, -c, echo proxy >> /host/journal]}}}}}}
          volumeMounts: &mounts [{{name: host, mountPath: /host}}]
        - {{name: app, serve: echo app >> /host/journal; echo up, volumeMounts: *mounts}}",
        ns.host_volume()
    );
    ns.create_pod("box", &spec);
    ns.wait_log("box", "app", "up");
    assert_eq!(ns.journal(), ["proxy", "app"]);
}

#[test]
fn a_log_that_cannot_be_removed_keeps_no_other() {
    let ns = scenario("prune");
    let image = Image::busybox(&format!("{}/prune:2", SHARED.registry.host()));
    SHARED.registry.push(&image);
    let pod = ns.run_pod("box", "{terminationGracePeriodSeconds: 1, containers: [{}, {name: other}]}");
    let log = |name| ns.node.host.path(&format!("/var/log/pods/{}_box_{}/{name}/0.log", ns.name, pod.uid()));
    std::fs::remove_file(log("other")).unwrap();
    std::fs::create_dir(log("other")).unwrap();
    for name in ["other", "main"] {
        for (restarts, image) in [(1, image.name()), (2, BUSYBOX)] {
            ns.kubectl().ok(&format!("set image pod/box {name}={image}"));
            ns.wait("box", "runs it", |pod| pod.restarts(name) == restarts && pod.runs(name));
        }
    }
    eventually("the oldest log is removed", || require(!log("main").exists(), "it is there"));
}
