//! Shared mode: what an inner cluster's pods get, and what passes through to them.

use serde_json::json;
use skiff_testbed::nested::Guest;
use skiff_testbed::{BUSYBOX, Transport, eventually, expect_eq, items, require, text};

use crate::{HOST, delete, exec, get, output, pod, run_web, wait_ready};

#[test]
fn a_shared_cluster_runs_workloads_and_leaves_nothing() {
    let guest = HOST.create("shared", "one", "");
    run_web(guest.kubectl(), BUSYBOX, "shared", "type: NodePort");
    streams_pass_through(&guest);
    a_pod_has_the_inner_clusters_config_and_identity(&guest);
    a_claim_keeps_its_data(&guest);
    controllers_see_their_pods_end(&guest);
    assert!(
        HOST.cli("list").ok().lines().any(|line| line.starts_with("shared ") && line.contains(" Ready "))
    );
    delete(&guest);
}

fn streams_pass_through(guest: &Guest<'_>) {
    let kubectl = guest.kubectl();
    assert_eq!(kubectl.ok("logs deployment/web"), "serving shared\n");
    for transport in [Transport::WebSocket, Transport::Spdy] {
        let kubectl = kubectl.over(transport);
        let mut shell =
            kubectl.start("exec -i client", Some("read word; echo $word $(hostname); echo no >&2; exit 7"));
        shell.send("a&b\n");
        let finished = shell.finish();
        assert_eq!((finished.code, finished.stdout.as_str()), (7, "a&b client\n"), "{}", finished.stderr);
        assert!(finished.stderr.starts_with("no\n"), "{}", finished.stderr);

        let forward = kubectl.start("port-forward deployment/web :8080 --address 127.0.0.1", None);
        let said = forward.expect(" -> 8080");
        let address = said.split_whitespace().find(|word| word.starts_with("127.0.0.1:")).unwrap();
        assert_eq!(HOST.cluster.lab.fetch(&format!("http://{address}")).unwrap(), "shared\n");
    }
    eventually("the node port answers", || {
        let port = &get(kubectl, "service web")?["spec"]["ports"][0]["nodePort"];
        expect_eq(
            HOST.cluster.lab.fetch(&format!("http://{}:{port}", HOST.cluster.server().host.address()))?,
            "shared\n",
        )
    });
    kubectl.ok(&format!(
        "debug client --image {BUSYBOX} --container debugger --profile baseline -- echo debugging"
    ));
    eventually("the ephemeral container has run", || {
        expect_eq(output(kubectl, "logs client -c debugger")?, "debugging\n")
    });
    eventually("the host's events are copied", || {
        let events = output(kubectl, "get events --field-selector involvedObject.name=client")?;
        require(events.contains("Started"), events)
    });
}

fn a_pod_has_the_inner_clusters_config_and_identity(guest: &Guest<'_>) {
    let kubectl = guest.kubectl();
    kubectl.ok("create configmap settings --from-literal colour=red");
    kubectl.ok("create secret generic password --from-literal PASSWORD=swordfish");
    kubectl.apply(&pod(
        "reader",
        "volumes: [{name: settings, configMap: {name: settings}}]",
        "volumeMounts: [{name: settings, mountPath: /settings}], envFrom: [{secretRef: {name: password}}], \
         env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]",
    ));
    wait_ready(kubectl, "reader");
    let account = "/var/run/secrets/kubernetes.io/serviceaccount";
    let seen = exec(
        kubectl,
        "reader",
        &format!("echo $POD $PASSWORD $(cat /settings/colour) $(cat {account}/namespace)"),
    );
    assert_eq!(seen.unwrap(), "reader swordfish red default\n");
    kubectl.ok(r#"patch configmap settings -p {"data":{"colour":"blue"}}"#);
    eventually("the change arrives", || expect_eq(exec(kubectl, "reader", "cat /settings/colour")?, "blue"));

    let token = exec(kubectl, "reader", &format!("cat {account}/token")).unwrap();
    let review =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
    let user = |kubectl: skiff_testbed::Kubectl<'_>| {
        let mut session = kubectl.start("create -f - -o jsonpath={.status.user.username}", None);
        session.feed(review.to_string().into());
        session.finish().ok()
    };
    assert_eq!(
        (user(kubectl), user(guest.on_host())),
        ("system:serviceaccount:default:default".into(), String::new())
    );

    let api = get(guest.on_host(), "service k3k-one-service").unwrap()["spec"]["clusterIP"].take();
    let script = "echo $KUBERNETES_SERVICE_HOST; nslookup -type=a kubernetes.default.svc.cluster.local; \
                  nc -w 3 $KUBERNETES_SERVICE_HOST $KUBERNETES_SERVICE_PORT </dev/null";
    let addresses = exec(kubectl, "reader", script).unwrap();
    assert_eq!(addresses.split_whitespace().filter(|word| *word == text(&api)).count(), 2, "{addresses}");

    let metadata = json!({"name": "coredns-custom", "namespace": "kube-system"});
    let data = json!({"a.override": "rewrite name api.test kubernetes.default.svc.cluster.local"});
    let custom = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    let mut session = kubectl.start("create --namespace=kube-system -f -", None);
    session.feed(custom.to_string().into());
    session.finish().ok();
    eventually("coredns-custom is in force", || {
        let answer = exec(kubectl, "reader", "nslookup -type=a api.test.")?;
        require(answer.split_whitespace().any(|word| word == text(&api)), &answer)
    });
}

/// Applies the claim `data`, and lets a pod add a line to a file on it; returns the file.
fn append_to_claim(guest: &Guest<'_>) -> String {
    let kubectl = guest.kubectl();
    crate::wait_for_service_account(kubectl);
    kubectl.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
    );
    let volume = "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]";
    kubectl.apply(&pod("writer", volume, "volumeMounts: [{name: data, mountPath: /data}]"));
    wait_ready(kubectl, "writer");
    let runs = exec(kubectl, "writer", "echo run >>/data/runs; cat /data/runs").unwrap();
    kubectl.ok("delete pod writer");
    runs
}

#[test]
fn a_claim_outlives_the_inner_datastore_and_an_orphaning_deletion() {
    let guest = HOST.create("lost", "lost", "--persistence-type ephemeral");
    let host = guest.on_host();
    assert_eq!(append_to_claim(&guest), "run\n");
    host.ok("delete pod k3k-lost-server-0");
    eventually("it starts empty", || {
        expect_eq(output(guest.kubectl(), "get pvc -o name --request-timeout=5s")?, "")
    });
    assert_eq!(append_to_claim(&guest), "run\nrun\n");

    host.apply("{apiVersion: v1, kind: Secret, metadata: {name: mine, labels: {k3k.io/clusterName: lost}}}");
    host.ok("delete clusters.k3k.io lost --cascade=orphan");
    host.ok("get secret mine");
    assert_eq!(host.ok("get pvc -o name").lines().count(), 1);
}

fn a_claim_keeps_its_data(guest: &Guest<'_>) {
    let kubectl = guest.kubectl();
    for expected in ["run\n", "run\nrun\n"] {
        assert_eq!(append_to_claim(guest), expected);
    }
    kubectl.ok("delete pvc data");
    eventually("its volume and the host's claim are gone", || {
        expect_eq(
            output(kubectl, "get pv -o name")?
                + &output(guest.on_host(), "get pvc -l skiff.io/component=workload -o name")?,
            "",
        )
    });
}

fn controllers_see_their_pods_end(guest: &Guest<'_>) {
    let kubectl = guest.kubectl();
    kubectl.ok(&format!("create job once --image {BUSYBOX} -- true"));
    kubectl.apply(&format!(
        "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: each}}, spec: {{selector: {{matchLabels: {{app: each}}}}, \
         template: {{metadata: {{labels: {{app: each}}}}, spec: {{containers: [{{name: main, image: {BUSYBOX}}}]}}}}}}}}"
    ));
    eventually("the Job is complete", || {
        expect_eq(get(kubectl, "job once")?["status"]["succeeded"].as_u64(), Some(1))
    });
    eventually("the DaemonSet runs on each node of the host", || {
        let pods = guest.host_pods("workload")?;
        let mut nodes: Vec<_> = pods
            .iter()
            .filter(|pod| pod.name().starts_with("each-") && pod.is_ready())
            .map(|pod| pod.node())
            .collect();
        nodes.sort_unstable();
        expect_eq(nodes, ["n1", "n2"])
    });

    let web = |kubectl| Ok::<_, String>(items(&get(kubectl, "pods -l app=web")?["items"]).to_vec());
    let evicted = web(kubectl).unwrap().remove(0);
    let copy =
        guest.host_pods("workload").unwrap().into_iter().find(|pod| pod.name().starts_with("web-")).unwrap();
    guest.on_host().ok(&format!("delete pod {}", copy.name()));
    eventually("a pod that the host deletes is replaced", || {
        let pods = web(kubectl)?;
        require(pods.len() == 1 && pods[0]["metadata"]["uid"] != evicted["metadata"]["uid"], json!(pods))
    });
    crate::wait_for_web(kubectl, "shared");
}
