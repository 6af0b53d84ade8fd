//! `skiff agent` against a `skiff server`: joins, is refused, starts again.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use skiff_test_support::Scratch;
use skiff_test_support::ports::free_port;
use skiff_test_support::tools::{Finished, kubectl};
use skiff_test_support::wait::{Poll, ensure};

const PATIENCE: Duration = Duration::from_secs(120);

/// A process of ours and its log.
struct Process {
    child: Child,
    lines: mpsc::Receiver<String>,
    seen: String,
}

impl Process {
    fn start(arguments: &[String]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        // What the developer's shell sets is none of the tests' business.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SKIFF_") {
                command.env_remove(name);
            }
        }
        let mut child = command
            // This is the machine's own network: no server or agent may run pods.
            .env("SKIFF_DISABLE_AGENT", "true")
            .env("SKIFF_CONTAINER_RUNTIME_ENDPOINT", "/nonexistent/cri.sock")
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = mpsc::channel();
        let stderr = child.stderr.take().unwrap();
        std::thread::spawn(move || {
            BufReader::new(stderr).lines().map_while(Result::ok).all(|line| sender.send(line).is_ok())
        });
        Process { child, lines, seen: String::new() }
    }

    fn wait_for(&mut self, part: &str) {
        let deadline = Instant::now() + PATIENCE;
        while !self.seen.lines().next_back().is_some_and(|line| line.contains(part)) {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => self.seen = std::mem::take(&mut self.seen) + &line + "\n",
                Err(_) => panic!("no line with {part:?}; seen:\n{}", self.seen),
            }
        }
    }

    /// Waits for its end; true if it ended well, and the rest of its log.
    fn end(&mut self) -> (bool, String) {
        let deadline = Instant::now() + PATIENCE;
        while let Ok(line) = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            self.seen = std::mem::take(&mut self.seen) + &line + "\n";
        }
        assert!(Instant::now() < deadline, "it does not end; seen:\n{}", self.seen);
        (self.child.wait().unwrap().success(), self.seen.clone())
    }

    fn terminate(&mut self) -> (bool, String) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.end()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A server on SQLite, and what its agents need to know of it.
struct Server {
    process: Process,
    arguments: Vec<String>,
    port: u16,
    token: PathBuf,
}

impl Server {
    fn start(dir: &Path) -> Server {
        let port = free_port();
        let data = dir.join("server");
        let mut arguments = vec!["server".to_owned(), format!("--data-dir={}", data.display())];
        arguments.push(format!("--https-listen-port={port}"));
        arguments.extend(
            ["--node-ip=127.0.0.1", "--node-name=s1", "--datastore-endpoint=sqlite"].map(str::to_owned),
        );
        let token = data.join("server/token");
        let server = Server { process: Process::start(&arguments), arguments, port, token };
        Poll::new(PATIENCE, Duration::from_millis(20))
            .until("the server makes a token", || std::fs::metadata(&server.token));
        server
    }

    fn agent(&self, dir: &Path, more: &[&str]) -> Vec<String> {
        let mut arguments = vec!["agent".to_owned(), format!("--server=https://127.0.0.1:{}", self.port)];
        arguments.push(format!("--data-dir={}", dir.display()));
        arguments.push(format!("--lb-server-port={}", free_port()));
        arguments.push("--node-ip=127.0.0.1".to_owned());
        arguments.extend(more.iter().map(|text| (*text).to_owned()));
        arguments
    }
}

#[test]
fn an_agent_joins_and_starts_again_while_the_server_is_down() {
    let scratch = Scratch::new("agent");
    let mut server = Server::start(scratch.path());
    let token = format!("--token-file={}", server.token.display());
    let dir = scratch.path().join("a1");
    let arguments = server.agent(&dir, &[&token, "--node-name=a1"]);
    let mut agent = Process::start(&arguments);
    agent.wait_for("the node has joined");
    for file in
        ["agent/client-kubelet.crt", "agent/serving-kubelet.key", "agent/client-ca.crt", "node/password"]
    {
        assert!(dir.join(file).exists(), "{file}");
    }
    let (well, log) = agent.terminate();
    assert!(well, "{log}");
    let secret = std::fs::read_to_string(&server.token).unwrap();
    let secret = secret.trim().rsplit(':').next().unwrap();
    assert!(!log.contains(secret), "the token is in the log");

    assert!(server.process.terminate().0);
    let mut agent = Process::start(&arguments);
    agent.wait_for("the node has joined");
    server.process = Process::start(&server.arguments);
    assert!(agent.terminate().0);
}

#[test]
fn wrong_tokens_and_names_that_are_taken_end_the_agent_with_what_to_do() {
    let scratch = Scratch::new("agent");
    let server = Server::start(scratch.path());
    let token = format!("--token-file={}", server.token.display());
    let mut first = Process::start(&server.agent(&scratch.path().join("a1"), &[&token, "--node-name=a1"]));
    first.wait_for("the node has joined");
    let refused = |name: &str, more: &[&str]| {
        let (well, log) = Process::start(&server.agent(&scratch.path().join(name), more)).end();
        assert!(!well, "{log}");
        log
    };
    let log = refused("a2", &[&token, "--node-name=a1"]);
    assert!(log.contains("--with-node-id") && log.contains("skiff node delete a1"), "{log}");
    let log = refused("a3", &["--token=wrong", "--node-name=a3"]);
    assert!(log.contains("rejected the token"), "{log}");
    let other = format!("--token=K10{}::node:x", "0".repeat(64));
    let log = refused("a4", &[&other, "--node-name=a4"]);
    assert!(log.contains("CA hash does not match"), "{log}");
    // Whoever knows the servers' token frees the name; the next one has it then.
    assert!(first.terminate().0);
    let freed = Command::new(env!("CARGO_BIN_EXE_skiff"))
        .args(["node", "delete", "a1", "--server", &format!("https://127.0.0.1:{}", server.port)])
        .args(["--data-dir", &scratch.path().join("server").display().to_string()])
        .output()
        .unwrap();
    assert!(freed.status.success(), "{freed:?}");
    Process::start(&server.agent(&scratch.path().join("a2"), &[&token, "--node-name=a1"]))
        .wait_for("the node has joined");
    // Another name of the same host has its own place.
    let with_id = server.agent(&scratch.path().join("a5"), &[&token, "--node-name=a1", "--with-node-id"]);
    Process::start(&with_id).wait_for("the node has joined");
}

#[test]
fn an_ended_bootstrap_token_lets_nobody_in_and_changes_nothing() {
    let scratch = Scratch::new("agent");
    let server = Server::start(scratch.path());
    let token = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_skiff"))
            .args(["token"].iter().chain(arguments))
            .arg(format!("--server=https://127.0.0.1:{}", server.port))
            .arg(format!("--data-dir={}", scratch.path().join("server").display()))
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    let deadline = Instant::now() + PATIENCE;
    let made = loop {
        match token(&["create", "abcdef.0123456789abcdef", "--ttl=1s"]) {
            (true, made) => break made.trim().to_owned(),
            (false, _) => assert!(Instant::now() < deadline, "the server makes no token"),
        }
    };
    while token(&["list"]).1.contains("abcdef") {
        assert!(Instant::now() < deadline, "the token does not end");
    }
    let (dir, given) = (scratch.path().join("a1"), format!("--token={made}"));
    let (well, log) = Process::start(&server.agent(&dir, &[&given, "--node-name=a1"])).end();
    assert!(!well && log.contains("the token has expired") && log.contains("skiff token create"), "{log}");
    assert!(!log.contains("0123456789abcdef"), "{log}");
    for file in ["joined.json", "server-ca.crt", "client-kubelet.crt", "client-kubelet.key"] {
        assert!(!dir.join("agent").join(file).exists(), "{file}");
    }
    // It is no token of servers, ended or not.
    let other = scratch.path().join("s2");
    let join = ["server", &format!("--server=https://127.0.0.1:{}", server.port), &given];
    let arguments = join.map(str::to_owned).into_iter().chain([format!("--data-dir={}", other.display())]);
    let (well, log) = Process::start(&arguments.collect::<Vec<_>>()).end();
    assert!(!well && log.contains("bootstrap token") && !log.contains("0123456789abcdef"), "{log}");
    assert!(!other.exists());
}

#[test]
fn deleting_a_node_frees_its_name_and_an_agent_with_the_token_takes_it_back() {
    let scratch = Scratch::new("agent");
    let mut server = Server::start(scratch.path());
    server.process.wait_for("ready: other servers join");
    let data = scratch.path().join("server");
    let token = format!("--token-file={}", server.token.display());
    let agent =
        |dir: &str| Process::start(&server.agent(&scratch.path().join(dir), &[&token, "--node-name=a1"]));
    let until_name_is_taken = |taken: bool| {
        let what = if taken { "the name is taken" } else { "the name is free" };
        Poll::new(PATIENCE, Duration::from_millis(50)).until_steady(what, || {
            let listed = Command::new(env!("CARGO_BIN_EXE_skiff"))
                .args(["node", "list", &format!("--server=https://127.0.0.1:{}", server.port)])
                .arg(format!("--data-dir={}", data.display()))
                .output();
            let listed = Finished::from(listed.unwrap()).ok();
            ensure(listed.lines().any(|line| line.starts_with("a1 ")) == taken, &listed)
        });
    };
    // Without a container runtime the agent registers no Node, so this does.
    let node = scratch.path().join("node.json");
    std::fs::write(&node, r#"{"metadata":{"name":"a1"}}"#).unwrap();
    let create_and_delete_node = || {
        let create = ["create", "--raw", "/api/v1/nodes", "-f", node.to_str().unwrap()];
        for arguments in [&create[..], &["delete", "--raw", "/api/v1/nodes/a1"]] {
            let config = data.join("server/cred/admin.kubeconfig");
            Finished::from(
                Command::new(kubectl()).env("KUBECONFIG", config).args(arguments).output().unwrap(),
            )
            .ok();
        }
        until_name_is_taken(false);
    };
    let join_and_stop = |dir| {
        let mut process = agent(dir);
        process.wait_for("the node has joined");
        until_name_is_taken(true);
        assert!(process.terminate().0);
    };

    join_and_stop("first");
    create_and_delete_node();
    join_and_stop("first");
    let (well, log) = agent("reinstalled").end();
    assert!(!well && log.contains("another password"), "{log}");
    create_and_delete_node();
    join_and_stop("reinstalled");
    agent("first").wait_for("did not confirm this node's name");
}

#[test]
fn the_certificates_of_a_deleted_node_are_revoked_until_it_joins_again() {
    let scratch = Scratch::new("agent");
    let mut server = Server::start(scratch.path());
    server.process.wait_for("ready: other servers join");
    let url = format!("--server=https://127.0.0.1:{}", server.port);
    let token = std::fs::read_to_string(&server.token).unwrap();
    let join = |dir: &str| {
        let arguments = server.agent(&scratch.path().join(dir), &["--token", token.trim(), "--node-name=a1"]);
        let mut agent = Process::start(&arguments);
        agent.wait_for("the tunnel to a server is up");
        let listed = std::fs::read_to_string(format!("/proc/{}/cmdline", agent.child.id())).unwrap();
        assert!(listed.ends_with(&format!("--token\0{}\0--node-name=a1\0", "*".repeat(token.trim().len()))));
        agent
    };
    let get = |dir: &str, name: &str, path: &str| {
        let mut command = Command::new(kubectl());
        command.current_dir(scratch.path().join(dir).join("agent")).env("KUBECONFIG", "/dev/null");
        command.args([&url, "--certificate-authority=server-ca.crt", "get", "--raw", path]);
        command.args([
            format!("--client-certificate=client-{name}.crt"),
            format!("--client-key=client-{name}.key"),
        ]);
        command
    };
    let accepted = |dir: &str| {
        let requests = [
            ("kubelet", "/v1-skiff/config"),
            ("kubelet", "/api"),
            ("kube-proxy", "/api"),
            ("skiff-controller", "/api"),
        ];
        requests.map(|(name, path)| get(dir, name, path).output().unwrap().status.success())
    };
    let delete = |mut agent: Process| {
        let data_dir = format!("--data-dir={}", scratch.path().join("server").display());
        let (deleted, log) =
            Process::start(&["node", "delete", "a1", &url, &data_dir].map(str::to_owned)).end();
        assert!(deleted, "{log}");
        agent.wait_for("refused the tunnel with status 401");
    };

    let agent = join("first");
    assert_eq!(accepted("first"), [true; 4]);
    let mut watch =
        get("first", "kube-proxy", "/api/v1/services?watch=1").stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert!(events.next().unwrap().unwrap().contains("ADDED"));
    delete(agent);
    assert_eq!(accepted("first"), [false; 4]);
    Poll::new(PATIENCE, Duration::from_millis(20))
        .until("the watch ends", || watch.try_wait().unwrap().ok_or("it stays open"));
    watch.wait().unwrap();

    let agent = join("first");
    assert_eq!(accepted("first"), [true; 4]);
    delete(agent);
    let agent = join("second");
    assert_eq!((accepted("first"), accepted("second")), ([false; 4], [true; 4]));

    // A machine that has lost its password, and kept its certificates.
    delete(agent);
    std::fs::remove_file(scratch.path().join("first/node/password")).unwrap();
    let _agent = join("first");
    assert_eq!((accepted("first"), accepted("second")), ([true; 4], [false; 4]));
}
