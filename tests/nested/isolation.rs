//! Tenants beside each other, and what a tenant's administrator cannot get of the host.

use skiff_testbed::nested::Guest;
use skiff_testbed::{BUSYBOX, eventually, expect_eq, require, text};

use crate::{HOST, delete, exec, get, output, pod, run_web, wait_ready};

/// Whether the pod `client` can connect.
fn reaches(guest: &Guest<'_>, address: &str, port: u16) -> bool {
    let script = format!("nc -w 2 {address} {port} </dev/null >/dev/null 2>&1 && echo open || echo closed");
    eventually("the virtual kubelet answers", || exec(guest.kubectl(), "client", &script)) == "open\n"
}

/// Waits until a pod is refused, and returns why.
#[track_caller]
fn refusal(guest: &Guest<'_>, name: &str) -> String {
    eventually(&format!("{name} is refused"), || {
        let pod = get(guest.kubectl(), &format!("pod {name}"))?;
        require(pod["status"]["phase"] == "Pending" && pod["status"]["message"].is_string(), &pod["status"])?;
        Ok(text(&pod["status"]["message"]).to_owned())
    })
}

#[test]
fn tenants_with_the_same_names_neither_collide_nor_reach_each_other_or_the_host() {
    // Also in one namespace of the host, where nothing but the translation keeps them apart.
    let tenants = ["red", "blue"].map(|name| HOST.create("tenants", name, "--persistence-type ephemeral"));
    for tenant in &tenants {
        tenant.kubectl().ok(&format!("create secret generic own --from-literal owner={}", tenant.name));
        run_web(tenant.kubectl(), BUSYBOX, &tenant.name, "clusterIP: 10.43.77.77");
    }
    let [red, blue] = &tenants;
    for (own, other) in [(red, blue), (blue, red)] {
        let ip = |guest: &Guest<'_>, component, prefix| {
            let pods = guest.host_pods(component).unwrap();
            pods.iter().find(|pod| pod.name().starts_with(prefix)).unwrap().ip().to_owned()
        };
        for (component, prefix, port) in
            [("workload", "web-", 8080), ("server", "", 6443), ("kubelet", "", 5353)]
        {
            assert!(reaches(own, &ip(own, component, prefix), port), "its own {component}");
            assert!(!reaches(own, &ip(other, component, prefix), port), "the other's {component}");
        }
        crate::wait_for_web(own.kubectl(), &own.name);
    }
    assert!(reaches(red, "10.43.77.77", 80) && !reaches(blue, "10.43.77.77", 80));
    for (address, port) in [
        ("10.43.0.1", 443),
        (&HOST.cluster.server().host.address(), 6443),
        (&HOST.cluster.worker().host.address(), 10250),
    ] {
        assert!(!reaches(red, address, port), "the host at {address}:{port}");
    }
    the_hosts_secrets_and_nodes_are_out_of_reach(red);
    delete(red);
    crate::wait_for_web(blue.kubectl(), "blue");
    delete(blue);
}

fn the_hosts_secrets_and_nodes_are_out_of_reach(guest: &Guest<'_>) {
    let kubectl = guest.kubectl();
    for (name, spec, container, cause) in [
        ("privileged", "", "securityContext: {privileged: true}", "privileged"),
        ("host-path", "volumes: [{name: root, hostPath: {path: /}}]", "", "hostPath"),
        ("host-network", "hostNetwork: true", "", "host namespaces"),
        ("csi", "volumes: [{name: inline, csi: {driver: any.test}}]", "", "not supported"),
    ] {
        kubectl.apply(&pod(name, spec, container));
        let why = refusal(guest, name);
        assert!(why.contains(cause), "{name}: {why}");
    }

    // By the names that they have on the host.
    let secrets = output(guest.on_host(), "get secrets -o name").unwrap();
    let others = secrets
        .lines()
        .filter_map(|line| line.strip_prefix("secret/"))
        .filter(|name| name.starts_with("own-") || name.starts_with("k3k-"));
    let mut sources: Vec<_> =
        others.map(|name| format!("{{secret: {{name: {name}, optional: true}}}}")).collect();
    assert!(sources.len() >= 8, "{secrets}");
    sources.push("{secret: {name: own, items: [{key: owner, path: mine}]}}".to_owned());
    kubectl.ok("create serviceaccount k3k-red-kubelet");
    kubectl.apply(
        "{apiVersion: v1, kind: PersistentVolume, metadata: {name: root}, spec: {capacity: {storage: 1Mi}, \
         accessModes: [ReadWriteOnce], hostPath: {path: /}}}\n---\n\
         {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: root}, spec: {volumeName: root, \
         accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
    );
    kubectl.apply(&pod(
        "curious",
        &format!(
            "serviceAccountName: k3k-red-kubelet, volumes: [{{name: all, projected: {{sources: [{}]}}}}, \
             {{name: root, persistentVolumeClaim: {{claimName: root}}}}]",
            sources.join(", ")
        ),
        "volumeMounts: [{name: all, mountPath: /all}, {name: root, mountPath: /host}]",
    ));
    wait_ready(kubectl, "curious");
    assert_eq!(exec(kubectl, "curious", "ls /all; ls -A /host; cat /all/mine").unwrap(), "mine\nred");

    kubectl.ok(&format!("debug curious --image {BUSYBOX} --profile sysadmin -- true"));
    eventually("a privileged ephemeral container is refused", || {
        let events =
            output(kubectl, "get events --field-selector involvedObject.name=curious,reason=Forbidden")?;
        require(events.contains("privileged"), events)
    });
    let pods = guest.host_pods("workload").unwrap();
    assert_eq!(pods.len(), 3, "web, client and curious");
    for pod in pods.iter().map(|pod| &pod.0["spec"]) {
        assert!(
            pod["serviceAccountName"] == "k3k-red-workload" && pod["ephemeralContainers"].is_null(),
            "{pod}"
        );
        assert!(!pod.to_string().contains("serviceAccountToken"), "{pod}");
    }
}

#[test]
fn a_policy_limits_the_clusters_of_its_namespaces() {
    let host = HOST.cluster.kubectl("limited");
    HOST.cli("policy create limits --namespace limited").ok();
    let patch = |spec: &str| host.ok(&format!(r#"patch vcp limits --type merge -p {{"spec":{spec}}}"#));
    patch(
        r#"{"podSecurityAdmissionLevel":"restricted","quota":{"hard":{"pods":3}},"limit":{"limits":[{"type":"Container","defaultRequest":{"cpu":"7m"}}]}}"#,
    );
    eventually("the namespace has its limits", || {
        expect_eq(
            text(
                &get(host, "namespace limited")?["metadata"]["labels"]["pod-security.kubernetes.io/enforce"],
            ),
            "restricted",
        )?;
        output(host, "get limitrange/k3k-limits resourcequota/k3k-limits")
    });
    let refused = HOST.cli("create other --namespace limited --mode virtual");
    assert!(refused.code == 1 && refused.stderr.contains("limits allows only shared"), "{}", refused.stderr);
    delete(&HOST.guest("limited", "other"));

    // The user's own, with a label and a name that the controller uses too.
    host.apply("{apiVersion: v1, kind: ResourceQuota, metadata: {name: own, labels: {policy.k3k.io/policy-name: limits}}}");
    host.apply(
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: k3k-small-ingress},
        spec: {rules: [{host: own.test}]}}",
    );
    let guest = HOST.create("limited", "small", "--policy limits");
    let kubectl = guest.kubectl();
    crate::wait_for_service_account(kubectl);
    let confined = "securityContext: {runAsNonRoot: true, runAsUser: 1000, allowPrivilegeEscalation: false, \
                    capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}";
    kubectl.apply(&pod("root", "", ""));
    assert!(refusal(&guest, "root").contains("restricted:latest"));
    kubectl.apply(&pod("client", "", confined));
    wait_ready(kubectl, "client");
    assert_eq!(
        guest.host_pods("workload").unwrap()[0].0["spec"]["containers"][0]["resources"]["requests"]["cpu"],
        "7m"
    );
    kubectl.apply(&pod("fourth", "", confined));
    assert!(refusal(&guest, "fourth").contains("exceeded quota"));
    kubectl.ok("delete pod root fourth");

    let node = HOST.cluster.server().host.address();
    assert!(!reaches(&guest, &node, 6443));
    patch(r#"{"podSecurityAdmissionLevel":"privileged","quota":null,"disableNetworkPolicy":true}"#);
    kubectl.apply(&pod("privileged", "", "securityContext: {privileged: true}"));
    wait_ready(kubectl, "privileged");
    eventually("the host can be reached", || require(reaches(&guest, &node, 6443), "closed"));

    assert!(
        HOST.cli("policy list")
            .ok()
            .lines()
            .any(|line| line.split_whitespace().eq(["limits", "shared", "limited"]))
    );
    HOST.cli("policy delete limits").ok();
    eventually("the namespace is released", || {
        let labels = get(host, "namespace limited")?["metadata"]["labels"].to_string();
        require(!labels.contains("pod-security"), labels)?;
        expect_eq(output(host, "get limitranges,resourcequotas -o name")?.trim(), "resourcequota/own")
    });
    host.ok("delete resourcequota/own ingress/k3k-small-ingress");
    delete(&guest);
}
