use serde_json::json;

use crate::Subresource;
use crate::testing::{assert_errors, create, create_with, update, update_subresource};

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {
    volumes: [{name: v}], containers: [{name: c, image: i}]}}";
const TEMPLATE: &str = "{apiVersion: v1, kind: PodTemplate, metadata: {name: t}, template: {spec: {
    containers: [{name: c, image: i}]}}}";

/// Errors written as `field: Type`, with `prefix` before each field.
fn expand(prefix: &str, errors: &str) -> String {
    let errors = errors.split("; ").filter(|error| !error.is_empty());
    errors
        .map(|error| format!("{prefix}{}", error.replace(": ", ": FieldValue")))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Each case patches what `wrap` has in place of `%`.
#[track_caller]
fn assert_cases(wrap: &str, prefix: &str, cases: &[(&str, &str)]) {
    for (fields, errors) in cases {
        assert_errors(POD, &[(&wrap.replace('%', fields), &expand(prefix, errors))]);
    }
}

/// Each case patches the spec of `stored`, or its status through that subresource.
#[track_caller]
fn assert_updates(stored: &str, subresource: Option<Subresource>, cases: &[(&str, &str)]) {
    let part = if subresource == Some(Subresource::Status) { "status" } else { "spec" };
    for (fields, errors) in cases {
        let change = format!("{{{part}: {{{fields}}}}}");
        let written = match subresource {
            Some(subresource) => update_subresource(stored, &change, subresource),
            None => update(stored, &change),
        };
        assert_eq!(written.errors.join("; "), expand(part, errors), "{fields}");
    }
}

#[test]
fn a_template_gets_none_of_the_defaults_of_a_pod() {
    let spec = "{hostNetwork: true, serviceAccount: a, terminationGracePeriodSeconds: -1, containers: [
        {name: c, ports: [{containerPort: 80}], resources: {limits: {cpu: 100u}}}]}";
    let pod = create_with(POD, &format!("{{spec: {spec}}}")).object;
    let template = create_with(TEMPLATE, &format!("{{template: {{spec: {spec}}}}}")).object;
    for (pointer, of_pod, of_template) in [
        ("/enableServiceLinks", json!(true), json!(null)),
        ("/terminationGracePeriodSeconds", json!(1), json!(-1)),
        ("/serviceAccountName", json!("a"), json!("a")),
        ("/containers/0/ports/0/hostPort", json!(80), json!(null)),
        ("/containers/0/resources/requests/cpu", json!("1m"), json!(null)),
        ("/containers/0/resources/limits/cpu", json!("1m"), json!("1m")),
        ("/containers/0/imagePullPolicy", json!("Always"), json!("Always")),
    ] {
        assert_eq!(pod["spec"].pointer(pointer).unwrap_or_default(), &of_pod, "{pointer}");
        assert_eq!(
            template["template"]["spec"].pointer(pointer).unwrap_or_default(),
            &of_template,
            "{pointer}"
        );
    }
}

#[test]
fn pod_level_requests_default_to_the_peak_of_the_containers() {
    let change = "{spec: {resources: {limits: {cpu: '2', memory: 1G}},
        containers: [{name: c, resources: {requests: {memory: 100M}}}],
        initContainers: [
            {name: sidecar, image: i, restartPolicy: Always, resources: {requests: {memory: 100M}}},
            {name: init, image: i, resources: {requests: {memory: 200M}}}]}}";
    let pod = create_with(POD, change).object;
    assert_eq!(pod["spec"]["resources"]["requests"], json!({"cpu": "2", "memory": "300M"}));
    assert_eq!(pod["status"]["qosClass"], "Burstable");
}

#[test]
fn a_new_pod_is_prepared() {
    let change = "{metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: localhost/a}},
        spec: {schedulingGates: [{name: g}], containers: [{name: c, lifecycle: {stopSignal: SIGINT}}]}}";
    let pod = create_with(POD, change);
    let container = &pod.object["spec"]["containers"][0];
    assert_eq!(
        container["securityContext"]["appArmorProfile"],
        json!({"type": "Localhost", "localhostProfile": "a"})
    );
    assert_eq!(container.get("lifecycle"), None);
    assert_eq!(pod.object["status"]["conditions"][0]["reason"], "SchedulingGated");
    assert!(pod.warnings[0].contains("deprecated since v1.30"), "{:?}", pod.warnings);
}

#[test]
fn containers_are_validated() {
    assert_cases(
        "{spec: {containers: [{name: c, %}]}}",
        "spec.containers[0].",
        &[
            ("image: ' i'", "image: Invalid"),
            ("imagePullPolicy: always", "imagePullPolicy: NotSupported"),
            ("ports: [{containerPort: 80, protocol: tcp}]", "ports[0].protocol: NotSupported"),
            ("ports: [{containerPort: 1, name: a}, {containerPort: 2, name: a}]", "ports[1].name: Duplicate"),
            (
                "ports: [{containerPort: 1, hostPort: 1}, {containerPort: 2, hostPort: 1}]",
                "ports[1].hostPort: Duplicate",
            ),
            ("env: [{name: a=b}]", "env[0].name: Invalid"),
            (
                "env: [{name: a, value: b, valueFrom: {fieldRef: {fieldPath: spec.host}}}]",
                "env[0].valueFrom: Invalid",
            ),
            (r#"env: [{name: a, valueFrom: {fieldRef: {fieldPath: "metadata.labels['a']"}}}]"#, ""),
            (
                "env: [{name: a, valueFrom: {fieldRef: {fieldPath: status.phase}}}]",
                "env[0].valueFrom.fieldRef.fieldPath: NotSupported",
            ),
            (
                "env: [{name: a, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1k}}}]",
                "env[0].valueFrom.resourceFieldRef.divisor: Invalid",
            ),
            ("envFrom: [{prefix: a}]", "envFrom: Invalid"),
            ("volumeMounts: [{name: w, mountPath: /a}]", "volumeMounts[0].name: NotFound"),
            (
                "volumeMounts: [{name: v, mountPath: /a, mountPropagation: Bidirectional}]",
                "volumeMounts.mountPropagation: Forbidden",
            ),
            ("volumeDevices: [{name: v, devicePath: /a}]", "volumeDevices[0].name: Invalid"),
            ("livenessProbe: {periodSeconds: 1}", "livenessProbe: Required"),
            (
                "startupProbe: {grpc: {port: 1}, successThreshold: 2}",
                "startupProbe.successThreshold: Invalid",
            ),
            (
                "readinessProbe: {httpGet: {port: 0}, tcpSocket: {port: 1}}",
                "readinessProbe.httpGet.port: Invalid; readinessProbe.tcpSocket: Forbidden",
            ),
            ("lifecycle: {preStop: {sleep: {seconds: 31}}}", "lifecycle.preStop.sleep: Invalid"),
            ("resources: {requests: {cpu: '2'}, limits: {cpu: 1500m}}", "resources.requests: Invalid"),
            ("resources: {requests: {cpu: '-1'}}", "resources.requests[cpu]: Invalid"),
            ("resources: {requests: {a.io/gpu: '1'}}", "resources.limits: Required"),
            ("resources: {limits: {hugepages-2Mi: 2Mi}}", "resources: Forbidden"),
            ("resources: {claims: [{name: a}]}", "resources.claims[0]: NotFound"),
            (
                "restartPolicyRules: [{action: Restart}]",
                "restartPolicy: Required; restartPolicyRules[0].exitCodes: Required",
            ),
            (
                "securityContext: {privileged: true, allowPrivilegeEscalation: false}",
                "securityContext: Invalid",
            ),
            ("securityContext: {procMount: Unmasked}", "securityContext.procMount: Invalid"),
            (
                "securityContext: {seccompProfile: {type: Localhost}}",
                "securityContext.seccompProfile.localhostProfile: Required",
            ),
            (
                "securityContext: {windowsOptions: {runAsUserName: a@b}}",
                "securityContext.windowsOptions.runAsUserName: Invalid",
            ),
        ],
    );
}

#[test]
fn the_spec_is_validated() {
    assert_cases(
        "{spec: {%}}",
        "spec.",
        &[
            ("containers: null", "containers: Required"),
            ("restartPolicy: Sometimes", "restartPolicy: NotSupported"),
            ("initContainers: [{name: c, image: i}]", "initContainers[0].name: Duplicate"),
            (
                "initContainers: [{name: i, image: i, startupProbe: {grpc: {port: 1}}}]",
                "initContainers[0].startupProbe: Forbidden",
            ),
            (
                "initContainers: [{name: i, image: i, restartPolicy: Always, startupProbe: {grpc: {port: 1}}}]",
                "",
            ),
            ("ephemeralContainers: [{name: e, image: i}]", "ephemeralContainers: Forbidden"),
            ("nodeName: a, schedulingGates: [{name: g}]", "nodeName: Forbidden"),
            ("dnsPolicy: None", "dnsConfig: Required"),
            (
                "dnsConfig: {nameservers: [010.0.0.1], searches: [., _a.b.]}",
                "dnsConfig.nameservers[0]: Invalid",
            ),
            ("activeDeadlineSeconds: 0", "activeDeadlineSeconds: Invalid"),
            ("hostUsers: false, hostPID: true", "HostPID: Forbidden"),
            (
                "securityContext: {sysctls: [{name: net.core/a_b}, {name: bar..}]}",
                "securityContext.sysctls[1].name: Invalid",
            ),
            (
                "hostNetwork: true, securityContext: {sysctls: [{name: net/a}]}",
                "securityContext.sysctls[0].name: Invalid",
            ),
            ("os: {name: windows}, securityContext: {runAsUser: 1}", "securityContext.runAsUser: Forbidden"),
            ("overhead: {cpu: '-1'}", "overhead.limits[cpu]: Invalid"),
            ("resources: {requests: {storage: '1'}}", "resources.requests[storage]: NotSupported"),
            (
                "resources: {requests: {cpu: '1'}}, containers: [{name: c, resources: {requests: {cpu: '2'}}}]",
                "resources.requests[cpu]: Invalid",
            ),
        ],
    );
    assert_errors(TEMPLATE, &[("{template: {spec: {containers: [{name: c, image: ' '}]}}}", "")]);
}

#[test]
fn annotations_are_validated() {
    for key in ["kubernetes.io/config.mirror", "controller.kubernetes.io/pod-deletion-cost"] {
        let case = (&*format!("{key}: '+1'"), &*format!("[{key}]: Invalid"));
        assert_cases("{metadata: {annotations: {%}}}", "metadata.annotations", &[case]);
    }
    let mismatch = "{metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: docker/default}},
        spec: {securityContext: {seccompProfile: {type: %}}}}";
    let cases = [("RuntimeDefault", ""), ("Unconfined", "type: Forbidden")];
    assert_cases(mismatch, "spec.securityContext.seccompProfile.", &cases);
    let mirror =
        "{apiVersion: v1, kind: Pod, metadata: {name: p, annotations: {kubernetes.io/config.mirror: a}},
        spec: {nodeName: a, containers: [{name: c, image: i}]}}";
    let removed = update_subresource(mirror, "{metadata: {annotations: null}}", Subresource::Status);
    assert_eq!(removed.errors, ["metadata.annotations[kubernetes.io/config.mirror]: FieldValueForbidden"]);
    for subresource in [Subresource::Resize, Subresource::EphemeralContainers] {
        let changed =
            update_subresource(mirror, "{spec: {ephemeralContainers: [{name: e, image: i}]}}", subresource);
        assert_eq!(changed.errors, ["[]: FieldValueForbidden"]);
    }
}

#[test]
fn an_update_changes_few_fields() {
    let stored = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {
        activeDeadlineSeconds: 5, nodeSelector: {a: b}, schedulingGates: [{name: g}],
        tolerations: [{key: a, effect: NoExecute, tolerationSeconds: 3}],
        containers: [{name: c, image: i, resources: {requests: {memory: 1Ki}}}]}}";
    assert_updates(
        stored,
        None,
        &[
            ("containers: [{name: c, image: j}], activeDeadlineSeconds: 4, schedulingGates: null", ""),
            ("containers: [{name: c, resources: {requests: {memory: '1024'}}}]", ""),
            ("containers: [{name: c, resources: {requests: {memory: 2Ki}}}]", ": Forbidden"),
            ("containers: [{name: d, image: i}]", ".containers: Forbidden"),
            ("activeDeadlineSeconds: 6", ".activeDeadlineSeconds: Invalid"),
            ("tolerations: [{key: a, effect: NoExecute}, {key: b}]", ""),
            ("tolerations: null", ".tolerations: Forbidden"),
            ("schedulingGates: [{name: h}]", ".schedulingGates[0].name: Forbidden"),
            ("nodeSelector: {c: d}", ""),
            ("nodeSelector: {a: c}", ".nodeSelector: Invalid"),
            ("affinity: {podAffinity: {}}", ": Forbidden"),
        ],
    );
    assert_updates(POD, None, &[("nodeSelector: {c: d}", ": Forbidden")]);
}

#[test]
fn a_resize_changes_only_cpu_and_memory() {
    // The stored pod has an error of its own, which does not stand in the way.
    let stored = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {hostname: a.b,
        containers: [{name: c, image: i, resources: {requests: {cpu: '1', memory: 1Gi}}}]}}";
    assert_updates(
        stored,
        Some(Subresource::Resize),
        &[
            ("containers: [{name: c, resources: {requests: {cpu: '2'}}}]", ""),
            ("containers: [{name: c, resources: {requests: {ephemeral-storage: '2'}}}]", ": Forbidden"),
            (
                "containers: [{name: c, resources: {requests: {cpu: null}}}]",
                ".containers[0].resources.requests: Forbidden",
            ),
            ("containers: [{name: c, resources: {limits: {cpu: '1', memory: 1Gi}}}]", ": Invalid"),
            ("containers: [{name: d, image: i}]", ".containers: Forbidden"),
        ],
    );
}

#[test]
fn ephemeral_containers_are_only_added() {
    let stored = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {
        containers: [{name: c, image: i}], ephemeralContainers: [{name: e, image: i}]}}";
    assert_updates(
        stored,
        Some(Subresource::EphemeralContainers),
        &[
            ("ephemeralContainers: [{name: f, image: i, targetContainerName: c}]", ""),
            (
                "ephemeralContainers: [{name: f, image: i, targetContainerName: e}]",
                ".ephemeralContainers[0].targetContainerName: NotFound",
            ),
            (
                "ephemeralContainers: [{name: f, image: i, ports: [{containerPort: 1}]}]",
                ".ephemeralContainers[0].ports: Forbidden",
            ),
            ("ephemeralContainers: [{name: e, image: j}]", ".ephemeralContainers: Forbidden"),
            ("ephemeralContainers: null", ".ephemeralContainers: Forbidden"),
        ],
    );
}

#[test]
fn the_status_is_validated_and_prepared() {
    let stored = "{apiVersion: v1, kind: Pod, metadata: {name: p},
        spec: {nodeName: a, restartPolicy: OnFailure, containers: [{name: c, image: i}, {name: d, image: i}]},
        status: {qosClass: BestEffort, observedGeneration: 1, containerStatuses: [
            {name: c, state: {terminated: {exitCode: 0}}}, {name: d, state: {terminated: {exitCode: 1}}}]}}";
    assert_updates(
        stored,
        Some(Subresource::Status),
        &[
            ("qosClass: Guaranteed", ".qosClass: Invalid"),
            ("nominatedNodeName: b", ".nominatedNodeName: Forbidden"),
            ("podIPs: [{ip: 10.0.0.1}, {ip: 'fd00::1'}]", ""),
            ("podIPs: [{ip: 10.0.0.1}, {ip: 10.0.0.2}]", ".podIPs: Invalid"),
            ("hostIPs: [{ip: 10.0.0.1}]", ".hostIPs[0].ip: Invalid"),
            ("conditions: [{type: a b}]", ".conditions[0].Type: Invalid"),
            ("containerStatuses: [{name: d, state: {running: {}}}]", ""),
            (
                "containerStatuses: [{name: c, state: {running: {}}}]",
                ".containerStatuses[0].state: Forbidden",
            ),
        ],
    );
    let change = "{metadata: {ownerReferences: [{apiVersion: v1, kind: Node, name: a, uid: a}]},
        status: {qosClass: null, observedGeneration: null, containerStatuses: null, podIP: 10.0.0.1}}";
    let pod = update_subresource(stored, change, Subresource::Status).object;
    assert_eq!(pod["metadata"].get("ownerReferences"), None);
    let (ip, class) = ("10.0.0.1", "BestEffort");
    assert_eq!(
        pod["status"],
        json!({"qosClass": class, "observedGeneration": 1, "podIP": ip, "podIPs": [{"ip": ip}]})
    );
}

#[test]
fn likely_mistakes_are_warned_about() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a.b}, spec: {containers: [
        {name: c, image: i, env: [{name: A}, {name: A, value: '$(A):b'}, {name: A}],
         resources: {requests: {memory: 100m}}, ports: [{containerPort: 80}, {containerPort: 80, hostPort: 80}]}]}}";
    let expected = [
        "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label \
         is recommended: [must not contain dots]",
        r#"spec.containers[0].resources.requests[memory]: fractional byte value "100m" is invalid, must be an integer"#,
        r#"spec.containers[0].env[2]: hides previous definition of "A", which may be dropped when using apply"#,
        "spec.containers[0].ports[1]: overlapping port definition with spec.containers[0].ports[0]",
    ];
    assert_eq!(create(pod).warnings, expected);
    assert_eq!(update(pod, "{spec: {activeDeadlineSeconds: 1}}").warnings, [""; 0]);
}
