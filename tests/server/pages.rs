//! The pages that users follow by pasting, typed as they are written: on machines that have what each page asks
//! for, and nothing else. `disaster` does the same for docs/backup-restore.md, and `jepsen-tests` for `make consistency`.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use skiff_test_support::databases::certificates::Certificates;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_test_support::docs::blocks;
use skiff_test_support::{Scratch, tools};

use super::hosts::{Host, Lab, eventually};

/// The machines, by their number from 1 on.
pub(super) const NAMES: [&str; 5] = ["first", "second", "third", "worker", "db"];
const SERVER_READY: &str = "ready: other servers join";
const DATASTORE_READY: &str = "ready to serve client requests";

/// A machine as the pages have it: with these names, with skiff, kubectl and etcdctl in the PATH, and with
/// directories of its own where skiff keeps its files.
pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) home: String,
    running: Vec<Child>,
}

impl Machine {
    pub(super) fn new(lab: &Lab, number: u8) -> Machine {
        Machine::named(lab, number, NAMES[usize::from(number) - 1])
    }

    pub(super) fn named(lab: &Lab, number: u8, name: &str) -> Machine {
        let mut host = lab.host(number);
        let dir = host.dir.display().to_string();
        let hosts: String = (1..).zip(NAMES).map(|(n, name)| format!("10.77.0.{n} {name}\n")).collect();
        let etcdctl = tools::oracle().etcdctl;
        host.script(&format!(
            "hostname {name}
            mkdir -p {dir}/etc/skiff {dir}/lib {dir}/bin {dir}/home
            for file in ld.so.cache nsswitch.conf passwd group; do
                if [ -e /etc/$file ]; then cp /etc/$file {dir}/etc; fi
            done
            printf '127.0.0.1 localhost\\n{hosts}' > {dir}/etc/hosts
            ln -s {} {dir}/bin/skiff
            ln -s {} {dir}/bin/etcdctl
            ln -s {} {dir}/bin/kubectl
            mount --bind {dir}/etc /etc
            mount --bind {dir}/lib /var/lib",
            env!("CARGO_BIN_EXE_skiff"),
            etcdctl.display(),
            tools::kubectl().display(),
        ));
        host.set("PATH", format!("{dir}/bin:{}", std::env::var("PATH").unwrap_or_default()));
        Machine { host, home: format!("{dir}/home"), running: Vec::new() }
    }

    /// Types lines into a shell; its output goes to the terminal, a file.
    pub(super) fn shell(&self, lines: &str) -> std::process::Command {
        let mut shell = self.host.command("sh");
        shell.env_remove("SKIFF_CONFIG_FILE").env("HOME", &self.home);
        shell.args(["-ec", &format!("cd && {lines}")]);
        shell
    }

    /// Types a line that does not end.
    pub(super) fn leave_running(&mut self, line: &str) {
        let terminal = fs::File::create(self.host.dir.join("log")).expect("a file");
        let mut shell = self.shell(&format!("exec {line}"));
        shell.stdout(Stdio::null()).stderr(terminal);
        self.running.push(shell.spawn().expect("sh starts"));
    }

    /// Types lines that end; returns their output.
    pub(super) fn run(&self, lines: &str) -> Result<String, String> {
        let output = self.shell(lines).output().expect("sh starts");
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(said(&output.stdout)),
            false => Err(format!("{lines}: {}{}", said(&output.stdout), said(&output.stderr))),
        }
    }

    pub(super) fn logs(&mut self, text: &str) {
        eventually(&format!("{} logs {text:?}", self.host.name), || {
            for process in &mut self.running {
                let ended = process.try_wait().expect("look at it");
                assert!(ended.is_none(), "{ended:?}: {}", self.host.log());
            }
            match self.host.log() {
                log if log.contains(text) => Ok(()),
                log => Err(log),
            }
        });
    }

    /// Presses Ctrl-C on what was left running.
    fn interrupt(&mut self) {
        for mut process in self.running.drain(..) {
            kill_process(Pid::from_child(&process), Signal::INT).expect("it is ours");
            assert!(process.wait().expect("its end").success(), "{}", self.host.log());
        }
    }

    /// Kills what was left running, as a power failure would.
    pub(super) fn power_off(&mut self) {
        for mut process in self.running.drain(..) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.power_off();
    }
}

/// Types each line on the machines that its comment names; returns the output of the last.
pub(super) fn follow(machines: &mut [Machine], lines: &[String]) -> String {
    let mut output = String::new();
    for line in lines {
        let (command, comment) = line.split_once("  #").unwrap_or_else(|| panic!("where is {line:?} typed?"));
        let (command, (place, copy)) = (command.trim(), comment.split_once("; copy it to ./token").unzip());
        let named: Vec<usize> =
            (0..machines.len()).filter(|n| place.unwrap_or(comment).contains(NAMES[*n])).collect();
        assert!(!named.is_empty(), "where is {line:?} typed?");
        let ready = match command.split(' ').take(2).collect::<Vec<_>>()[..] {
            ["skiff", "server"] if !command.contains("--cluster-reset") => SERVER_READY,
            ["skiff", "kine"] => DATASTORE_READY,
            ["skiff", "agent"] => "the node has joined",
            _ => {
                output = machines[named[0]].run(command).unwrap_or_else(|error| panic!("{error}"));
                assert!(!command.contains("--cluster-reset") || output.contains("Next:"), "{output}");
                for machine in machines.iter().filter(|_| copy.is_some()) {
                    fs::write(Path::new(&machine.home).join("token"), &output).expect("a file");
                }
                continue;
            }
        };
        named.iter().for_each(|n| machines[*n].leave_running(command));
        named.iter().for_each(|n| machines[*n].logs(ready));
    }
    output
}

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
fn a_healthy_start_logs_no_warning() {
    let scratch = Scratch::new("pages");
    let lab = Lab::new(scratch.path());
    let mut machines = [Machine::new(&lab, 1)];
    let [servers, ..] = blocks::<3>("ha.md");
    follow(&mut machines, &servers[..1]);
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
    assert!(serde_json::from_str::<serde_json::Value>(&read("kubernetes.json")).is_ok());
}
