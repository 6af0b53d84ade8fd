//! Certificates, authorities and tokens are replaced while servers are written to and agents
//! are connected.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use rustix::process::Signal;
use skiff_test_support::settings;
use skiff_test_support::{Scratch, tools};

use crate::hosts::{Host, Lab, eventually};
use crate::{FIRST, cluster_with};

/// A process on a host, until it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An agent on a host of its own.
struct Agent {
    host: Host,
    process: Running,
}

impl Agent {
    fn start(host: Host, token: &str) -> Agent {
        let process = Agent::spawn(&host, token);
        let agent = Agent { host, process };
        eventually("the node joins", || match agent.host.log().contains("the node has joined") {
            true => Ok(()),
            false => Err(agent.host.log()),
        });
        agent
    }

    fn spawn(host: &Host, token: &str) -> Running {
        let log = fs::File::create(host.dir.join("log")).expect("a log");
        let mut command = host.command(env!("CARGO_BIN_EXE_skiff"));
        command.args(["agent", "--server", FIRST, "--token", token]).stdout(Stdio::null()).stderr(log);
        Running(command.spawn().expect("skiff agent starts"))
    }

    fn restart(&mut self, token: &str) {
        let _ = self.process.0.kill();
        let _ = self.process.0.wait();
        self.process = Agent::spawn(&self.host, token);
    }

    fn file(&self, name: &str) -> PathBuf {
        self.host.dir.join("data/agent").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Asks a server through the agent's own port, with the agent's certificate, and trusting
    /// whom the agent trusts.
    fn ask(&self) -> Result<(), String> {
        let [ca, cert, key] =
            ["server-ca.crt", "client-kubelet.crt", "client-kubelet.key"].map(|name| self.file(name));
        let mut curl = self.host.command("curl");
        curl.args(["-sS", "--fail", "--max-time", "10", "https://127.0.0.1:6444/v1-skiff/apiservers"]);
        let output = curl.arg("--cacert").arg(ca).arg("--cert").arg(cert).arg("--key").arg(key).output();
        let output = output.expect("curl runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() && text.contains("10.77.0.2:6443") {
            true => Ok(()),
            false => Err(format!("{text}{}", String::from_utf8_lossy(&output.stderr))),
        }
    }
}

/// Writes through one server, each write by a client that connects anew, and one watcher that
/// never does.
struct Load {
    dir: PathBuf,
    prefix: String,
    processes: Vec<Running>,
}

const WRITE: &str = r#"
i=0
while [ ! -e stop ]; do
    i=$((i + 1))
    if said=$("$ETCDCTL" put "$PREFIX/$i" "$i" 2>&1); then echo "$i" >> acknowledged; else echo "$i $said" >> failed; fi
    sleep 0.2
done
"#;

impl Load {
    fn start(host: &Host) -> Load {
        let (dir, prefix) = (host.dir.join("load"), format!("load/{}", host.name));
        fs::create_dir_all(&dir).expect("a folder");
        let etcdctl = tools::oracle().etcdctl;
        let run = |script: &str, output: &str| {
            let environment = host.server_dir().join("etcdctl.env");
            let mut command = host.command("sh");
            // Who enters other namespaces begins in the root folder.
            command.args(["-c", &format!("cd {}\n. {}\n{script}", dir.display(), environment.display())]);
            command.env("ETCDCTL", &etcdctl).env("PREFIX", &prefix);
            let output = fs::File::create(dir.join(output)).expect("a file");
            command.stdout(output.try_clone().expect("the file")).stderr(output);
            Running(command.spawn().expect("sh starts"))
        };
        let watch = r#"exec "$ETCDCTL" watch --rev=1 --prefix "$PREFIX/""#;
        let load =
            Load { processes: vec![run(watch, "watched"), run(WRITE, "writer")], dir: dir.clone(), prefix };
        eventually("it writes", || load.written().map(drop));
        load
    }

    fn lines(&self, file: &str) -> Vec<String> {
        let text = fs::read_to_string(self.dir.join(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn written(&self) -> Result<usize, String> {
        match self.lines("acknowledged").len() {
            0 => Err(format!("nothing yet: {:?}", self.lines("failed"))),
            written => Ok(written),
        }
    }

    /// Waits until writes succeed that began after now.
    fn goes_on(&self) {
        let before = self.lines("acknowledged").len();
        eventually("writes go on", || match self.lines("acknowledged").len() {
            now if now > before + 1 => Ok(()),
            _ => Err(format!("{:?}", self.lines("failed").last())),
        });
    }

    /// Ends it: nothing that was acknowledged is lost, nobody was refused for a certificate, and
    /// the watcher, on its first connection still, has seen everything.
    fn end(mut self, host: &Host) {
        fs::write(self.dir.join("stop"), "").expect("a file");
        self.processes.pop().expect("the writer").0.wait().expect("it ends");
        let refused: Vec<String> = self
            .lines("failed")
            .into_iter()
            .filter(|line| ["x509", "certificate", "authority"].iter().any(|word| line.contains(word)))
            .collect();
        assert!(refused.is_empty(), "{refused:?}");
        let kept =
            host.etcdctl(&format!("get --prefix {}/ --print-value-only", self.prefix)).expect("a read");
        let kept: BTreeSet<&str> = kept.lines().collect();
        let acknowledged = self.lines("acknowledged");
        let lost: Vec<&String> = acknowledged.iter().filter(|line| !kept.contains(line.as_str())).collect();
        assert!(lost.is_empty(), "{lost:?}");
        let last = format!("{}/{}", self.prefix, acknowledged.last().expect("writes"));
        eventually("the watcher sees the last write", || match self.lines("watched") {
            lines if lines.contains(&last) => Ok(()),
            lines => Err(format!("{:?}", lines.last())),
        });
        let watched: BTreeSet<String> = self.lines("watched").into_iter().collect();
        let missed = acknowledged.iter().find(|line| !watched.contains(&format!("{}/{line}", self.prefix)));
        assert_eq!(missed, None, "the watcher missed a write");
        println!("{}: {} writes, {} failed", host.name, acknowledged.len(), self.lines("failed").len());
    }
}

/// Runs a command of skiff's against the first server.
pub(crate) fn ask(host: &Host, arguments: &[&str]) -> Result<String, String> {
    let data = host.dir.join("data").display().to_string();
    let output = host.skiff(&[arguments, &["--data-dir", &data]].concat());
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[test]
fn certificates_of_a_minute_are_renewed_under_load() {
    let scratch = Scratch::new("renewal");
    let lab = Lab::new(scratch.path());
    let hosts = cluster_with(&lab, 3, "certificate-lifetime: 1m", &[]);
    let agents = [4, 5].map(|number| Agent::start(lab.host(number), &hosts[0].read("token")));
    let load: Vec<Load> = hosts.iter().map(Load::start).collect();
    let files = ["serving-kube-apiserver.crt", "etcd/peer-server-client.crt", "etcd/server-client.crt"];
    let now = || -> Vec<String> {
        let servers = hosts.iter().flat_map(|host| files.map(|file| host.read(&format!("tls/{file}"))));
        servers.chain(agents.iter().map(|agent| agent.read("client-kubelet.crt"))).collect()
    };
    // The second renewal comes after the first certificates have expired.
    for generation in 1..=settings::number("SKIFF_RENEWALS", settings::scaled(2, 3)) {
        let before = now();
        eventually(&format!("generation {generation} is renewed"), || {
            match before.iter().zip(now()).filter(|(before, now)| *before == now).count() {
                0 => Ok(()),
                old => Err(format!("{old} are the old ones")),
            }
        });
        load.iter().for_each(Load::goes_on);
        for agent in &agents {
            eventually("the agent is connected", || agent.ask());
        }
    }
    // A restarted peer connects anew; the others' certificates have changed since the start.
    for (load, host) in load.into_iter().zip(&hosts) {
        load.end(host);
    }
}

#[test]
fn authorities_and_token_are_replaced_under_load_while_a_server_is_away() {
    let scratch = Scratch::new("rotation");
    let lab = Lab::new(scratch.path());
    // So long that no agent learns of the CAs by a check of its own certificates.
    let mut hosts = cluster_with(&lab, 3, "certificate-lifetime: 24h", &[]);
    let old_token = hosts[0].read("token");
    let mut agents = [4, 5].map(|number| Agent::start(lab.host(number), &old_token));
    let load: Vec<Load> = hosts[..2].iter().map(Load::start).collect();
    hosts[2].signal(Signal::TERM);
    assert_eq!(hosts[2].ended().0, Some(0));
    ask(&hosts[0], &["token", "rotate", "--new-token=quite-another"]).expect("a new token");
    let said = ask(&hosts[0], &["certificate", "rotate-ca"]).expect("new authorities");
    let new_token = hosts[0].read("token");
    assert!(new_token.ends_with("::server:quite-another") && said.contains(&new_token), "{said}");
    assert_ne!(new_token.split("::").next(), old_token.split("::").next());
    load.iter().for_each(Load::goes_on);
    eventually("all but the one that is away have moved", || {
        let error = ask(&hosts[0], &["certificate", "rotate-ca", "--drop-old"]).expect_err("one is away");
        assert!(error.contains("server s3"), "{error}");
        match ["server s1", "server s2", "node s4", "node s5"].iter().any(|name| error.contains(name)) {
            true => Err(error),
            false => Ok(()),
        }
    });

    // It knows neither the new token nor the new authorities, and follows.
    hosts[2].start(&["--server", FIRST]);
    hosts[2].ready();
    for file in ["token", "tls/server-ca.crt", "tls/etcd/peer-ca.crt", "tls/service.key"] {
        eventually("it has what the others have", || match hosts[2].read(file) == hosts[0].read(file) {
            true => Ok(()),
            false => Err(file.to_owned()),
        });
    }
    load.iter().for_each(Load::goes_on);
    eventually("everybody has moved", || {
        ask(&hosts[0], &["certificate", "rotate-ca", "--drop-old"]).map(drop)
    });
    eventually("every server has dropped the old ones", || {
        let left = hosts.iter().filter(|host| host.read("tls/etcd/peer-ca.crt").matches("BEGIN").count() > 1);
        match left.map(|host| host.name.clone()).collect::<Vec<_>>() {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        }
    });
    for agent in &mut agents {
        eventually("the agent is connected", || agent.ask());
        // The token of its settings is of use no more, and it needs none.
        agent.restart(&old_token);
        eventually("the agent is connected again", || agent.ask());
    }
    // Members connect anew to each other by the new authorities alone.
    hosts[2].signal(Signal::KILL);
    hosts[2].ended();
    hosts[2].start(&["--server", FIRST]);
    hosts[2].ready();
    for (load, host) in load.into_iter().zip(&hosts) {
        load.end(host);
    }
    let late = lab.host(6);
    let mut refused = Agent::spawn(&late, &old_token);
    eventually("the old token lets nobody in", || match refused.0.try_wait().expect("look at it") {
        Some(status) if !status.success() && late.log().contains("CA hash does not match") => Ok(()),
        ended => Err(format!("{ended:?}: {}", late.log())),
    });
    drop(refused);
    Agent::start(late, &new_token);
}
