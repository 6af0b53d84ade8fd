//! The pages that users follow by pasting, typed as they are written: on machines that have what each page asks
//! for, and nothing else. `disaster` does the same for docs/backup-restore.md.

use std::fs;
use std::path::Path;
use std::time::Instant;

use serde_json::Value;
use skiff_test_support::Scratch;
use skiff_test_support::databases::certificates::Certificates;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_test_support::docs::blocks;

use super::hosts::{Lab, eventually};
use super::machine::{DATASTORE_READY, Machine, NAMES, RestorePage, SERVER_READY, follow};

#[test]
fn three_servers_and_a_node() {
    let [servers, afterwards, node] = blocks("ha.md");
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let mut machines = [1, 2, 3, 4].map(|number| Machine::new(&lab, number));
    let begun = Instant::now();
    follow(&mut machines, &servers);
    let environment = afterwards.first().expect("the environment of etcdctl");
    let listed = format!("{environment}; etcdctl member list");
    let mut voters = String::new();
    eventually("three voters have started", || {
        voters = machines[2].run(&listed)?;
        match voters.lines().filter(|line| line.contains(", started, ") && line.ends_with(", false")).count()
        {
            3 => Ok(()),
            _ => Err(voters.clone()),
        }
    });
    println!("{:.1} s from the first command to three voters", begun.elapsed().as_secs_f64());
    for (machine, name) in machines[..3].iter().zip(NAMES) {
        assert!(voters.contains(&format!(" {name}-")), "{voters}");
        let said = machine.run(&afterwards.join("\n")).expect("the commands that come after");
        let parts = [", started, ", "kube-scheduler", "certificate"];
        assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    }
    let nodes = follow(&mut machines, &node);
    assert!(nodes.contains("worker"), "{nodes}");
    let token = fs::read_to_string(Path::new(&machines[3].home).join("token")).expect("the token");
    assert!(
        token.contains("::") && !token.contains("::server:"),
        "the node has joined with a bootstrap token"
    );
}

#[test]
fn three_servers_outlive_their_leader() {
    let [servers, afterwards, _] = blocks("ha.md");
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let mut machines = [1, 2, 3].map(|number| Machine::new(&lab, number));
    follow(&mut machines, &servers);
    let status = format!("{}; etcdctl endpoint status -w json", afterwards[0]);
    let leads = |machine: &Machine| {
        let told: Value = serde_json::from_str(&machine.run(&status)?).map_err(|error| error.to_string())?;
        let status = &told[0]["Status"];
        Ok::<_, String>(status["leader"].is_u64() && status["leader"] == status["header"]["member_id"])
    };
    machines[0].run("skiff kubectl create configmap before").expect("a write");
    let mut leader = 0;
    eventually("a server leads", || {
        let all = machines.iter().map(leads).collect::<Result<Vec<_>, _>>()?;
        leader = all.iter().position(|leads| *leads).ok_or("none does")?;
        Ok(())
    });

    machines[leader].power_off();
    // A write that an election has left in doubt may have been applied, which `create` would then refuse.
    let write = "skiff kubectl create configmap after --dry-run=client -o json | skiff kubectl apply --validate=false -f -";
    eventually("the others take writes", || machines[(leader + 1) % 3].run(write).map(drop));

    let (command, _) = servers[if leader == 0 { 0 } else { 2 }].split_once("  #").expect("a comment");
    machines[leader].leave_running(command);
    machines[leader].logs(SERVER_READY);
    for machine in &machines {
        let found = machine.run("skiff kubectl get configmap before after -o name");
        assert_eq!(found.as_deref(), Ok("configmap/before\nconfigmap/after\n"));
    }
}

#[test]
fn a_healthy_start_logs_no_warning() {
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let mut machines = [Machine::new(&lab, 1)];
    let [servers, ..] = blocks::<3>("ha.md");
    follow(&mut machines, &servers[..1]);
    // Without it the first pod is refused, which is rightly warned of.
    eventually("the namespace has its ServiceAccount", || {
        machines[0].run("skiff kubectl get serviceaccount default").map(drop)
    });
    // Once a Deployment has its pod, the controllers have started too.
    machines[0].run("skiff kubectl create deployment web --image=web").expect("a Deployment");
    eventually("it has a pod", || match machines[0].run("skiff kubectl get pods -o name")? {
        pods if pods.contains("web-") => Ok(()),
        pods => Err(pods),
    });
    let log = machines[0].host.log();
    // A loaded machine is no healthy one, and is rightly warned of.
    let is_about_load =
        |line: &str| ["took too long", "slow", "overloaded"].iter().any(|text| line.contains(text));
    let is_warning = |line: &&str| line.contains("\tWARN\t") || line.contains("\tERROR\t");
    let warnings: Vec<&str> = log.lines().filter(is_warning).filter(|line| !is_about_load(line)).collect();
    assert!(log.contains("\tINFO\t") && warnings.is_empty(), "{warnings:#?}");
}

#[test]
fn servers_and_kine_on_a_database() {
    let [account, servers, shared, dump, load, restore, kine, migration] = blocks("datastores.md");
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let files = Certificates::new("postgres");
    fs::write(files.file("hba"), "local all all scram-sha-256\nhost all all 10.77.0.0/24 scram-sha-256\n")
        .expect("a file");
    give(&files.file("hba"), "postgres");
    let (db, hba) = (lab.host(5), files.setting("hba_file", "hba"));
    let postgres = db.inside(|| PostgresServer::start_with(Disk::Relaxed, &["listen_addresses=*", &hba]));
    let mut machines = [1, 2, 3].map(|number| Machine::new(&lab, number));
    for machine in &mut machines {
        for program in ["psql", "pg_dump"] {
            let link = machine.host.dir.join("bin").join(program);
            std::os::unix::fs::symlink(PostgresServer::psql().with_file_name(program), link).expect("a link");
        }
        machine.host.set("PGPORT", postgres.port.to_string());
    }
    // What psql would prompt for.
    machines[0].host.set("PGPASSWORD", "postgres".to_owned());
    follow(&mut machines, &account);
    follow(&mut machines, &servers);
    let read = follow(&mut machines, &shared);
    assert!(read.contains("greeting: hello"), "{read}");
    follow(&mut machines, &dump);
    follow(&mut machines, &load);
    // The second time, clients have seen the revisions that followed the first restore.
    for _ in 0..2 {
        let create = "skiff kubectl create configmap later -o jsonpath={.metadata.resourceVersion}";
        let seen = machines[1].run(create).expect("a ConfigMap");
        machines.iter_mut().for_each(Machine::interrupt);
        let listed = follow(&mut machines, &restore);
        assert!(listed.contains("hello") && !listed.contains("later"), "{listed}");
        let watch = format!(
            "skiff kubectl get --raw '/api/v1/configmaps?watch=1&timeoutSeconds=60&resourceVersion={seen}'"
        );
        let events = machines[1].run(&watch).expect("a watch");
        assert!(events.contains(r#""code":410"#), "{events}");
    }
    // The database is replaced, and only the service knows the new endpoint and its password.
    machines[0].run("skiff etcd-snapshot save && skiff kubectl delete configmap hello").expect("a mistake");
    for machine in &mut machines[..2] {
        machine.install("--datastore-endpoint postgres://skiff:secret@db/replacement");
    }
    let drill = "skiff etcd-snapshot drill --datastore-endpoint postgres://skiff@db/skiff";
    let refusal = machines[0].run(drill).expect_err("the shell has the password of another account");
    assert!(refusal.contains("password"), "{refusal}");
    let drop_in = "cd /etc/systemd/system; mkdir skiff.service.d; \
                   printf '[Service]\\nEnvironment=PGPASSWORD=secret' > skiff.service.d/password.conf";
    machines[0].run(&format!("{drop_in}; unset PGPASSWORD; {drill}")).expect("the service's password");
    follow(&mut machines, &RestorePage::read().database);
    machines[1].run("skiff kubectl get configmap hello").expect("it is back");
    follow(&mut machines, &kine);
    machines[2].interrupt();
    assert_eq!(follow(&mut machines, &migration), "greeting\nhello\n");
}

#[test]
fn the_latency_benchmarks() {
    let [_consistency, member, loads] = blocks("benchmarks.md");
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let mut machine = Machine::new(&lab, 1);
    machine.leave_running(&member.join(""));
    machine.logs(DATASTORE_READY);
    let printed = machine.run(&loads.join("\n")).expect("the benchmarks");
    assert!(printed.to_lowercase().contains("p99"), "{printed}");
    let read = |name| fs::read_to_string(Path::new(&machine.home).join(name)).expect(name);
    assert!(read("put.html").contains("<svg"));
    assert!(serde_json::from_str::<Value>(&read("kubernetes.json")).is_ok());
}
