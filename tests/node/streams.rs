//! `kubectl exec`, `attach`, `cp`, `port-forward` and `debug`, each over WebSocket and over SPDY.

use std::fs;

use skiff_test_support::{Rng, Scratch};
use skiff_testbed::{BUSYBOX, Kubectl, Session, Transport, eventually, require};

use crate::shared::{WEB, assert_contains, scenario};

macro_rules! over_both_transports {
    ($($test:ident),* $(,)?) => {
        mod websocket {
            $(#[test] fn $test() { super::$test(super::Transport::WebSocket) })*
        }
        mod spdy {
            $(#[test] fn $test() { super::$test(super::Transport::Spdy) })*
        }
    };
}

over_both_transports!(
    exec_keeps_streams_apart_and_gives_the_exit_code,
    exec_carries_input_to_its_end,
    exec_has_a_terminal,
    attach_talks_to_the_main_process,
    cp_carries_megabytes_both_ways,
    port_forward_carries_connections_side_by_side,
    debug_sees_the_processes_of_its_target,
);

/// Asserts, by its log at `-v=6`, which upgrade kubectl used: it falls back to SPDY without a word.
#[track_caller]
fn assert_upgraded(log: &str, transport: Transport) {
    let upgrades: Vec<&str> = log.lines().filter(|line| line.contains("101 Switching Protocols")).collect();
    let verb = if transport == Transport::WebSocket { "GET" } else { "POST" };
    assert!(upgrades.len() == 1 && upgrades[0].contains(verb), "not over {transport:?}:\n{log}");
}

/// Forwards a port of the test's loopback to port 8080 of a target; gives its URL.
pub(crate) fn forward(kubectl: Kubectl<'_>, target: &str) -> (Session, String) {
    let session = kubectl.start(&format!("port-forward -v=6 --address=127.0.0.1 {target} :8080"), None);
    let output = session.expect(" -> 8080");
    let address = output.split(' ').find(|word| word.starts_with("127.0.0.1:")).expect("the local address");
    let url = format!("http://{address}/");
    (session, url)
}

/// Sends a line until its answer comes: what a container prints before a client is attached is not streamed.
#[track_caller]
fn ask(session: &mut Session, line: &str, answer: &str) {
    eventually("the container answers", || {
        let output = String::from_utf8_lossy(&session.output()).into_owned();
        require(output.contains(answer), output).inspect_err(|_| session.send(line))
    });
}

fn exec_keeps_streams_apart_and_gives_the_exit_code(transport: Transport) {
    let ns = scenario("exec");
    ns.run_pod("box", "containers: [{}, {name: other, env: [{name: WHO, value: other}]}]");
    let kubectl = ns.kubectl().over(transport);

    let done = kubectl.start("exec box -c other", Some("echo out $WHO; echo err >&2")).finish();
    assert_eq!((done.code, &*done.stdout, &*done.stderr), (0, "out other\n", "err\n"));
    let failed = kubectl.start("exec -v=6 box -c main", Some("exit 42")).finish();
    assert_eq!(failed.code, 42, "{failed:?}");
    assert_contains(&failed.stderr, "command terminated with exit code 42");
    assert_upgraded(&failed.stderr, transport);
    let missing = kubectl.run("exec box -c main -- no-such-program");
    assert_ne!(missing.code, 0);
    assert_contains(&(missing.stdout + &missing.stderr), "executable file not found");
}

fn exec_carries_input_to_its_end(transport: Transport) {
    let ns = scenario("exec-input");
    ns.run_pod("box", "{}");
    let kubectl = ns.kubectl().over(transport);

    let mut dialogue =
        kubectl.start("exec -i box", Some("while read word; do echo got $word; done; echo end"));
    dialogue.send("one\n");
    dialogue.expect("got one\n");
    dialogue.feed(b"two\n".to_vec());
    assert_eq!(dialogue.finish().ok(), "got one\ngot two\nend\n");

    let bytes = Rng::new(1).bytes(3 << 20);
    let mut echo = kubectl.start("exec -i box -- cat", None);
    echo.feed(bytes.clone());
    let finished = echo.finish();
    assert_eq!(finished.code, 0, "{}", finished.stderr);
    assert!(echo.output() == bytes, "{} of {} bytes came back, or others", echo.output().len(), bytes.len());
}

fn exec_has_a_terminal(transport: Transport) {
    let ns = scenario("exec-tty");
    ns.run_pod("box", "{}");
    let mut shell = ns.kubectl().over(transport).in_terminal("exec -it box -- sh");
    shell.expect("/ #");
    shell.send("tty\n");
    shell.expect("/dev/pts/");
    // The size travels on a stream of its own.
    ask(&mut shell, "stty size\n", "31 97");
    shell.send("sh -c 'echo asleep $((1 + 1)); exec sleep 1000'\n");
    shell.expect("asleep 2");
    shell.send("\x03");
    ask(&mut shell, "echo awake $((1 + 2))\n", "awake 3");
    shell.send("exit 7\n");
    assert_eq!(shell.finish().code, 7);
}

fn attach_talks_to_the_main_process(transport: Transport) {
    let ns = scenario("attach");
    let spec = "
        restartPolicy: Never
        containers: [{script: 'while read word; do echo got $word; done; echo end', stdin: true, stdinOnce: true}]";
    ns.run_pod("box", spec);
    let mut session = ns.kubectl().over(transport).start("attach -v=6 -i box", None);
    ask(&mut session, "ping\n", "got ping\n");
    session.feed(Vec::new());
    assert_upgraded(&session.finish().stderr, transport);
    assert_eq!(ns.wait_ended("box").phase(), "Succeeded");
    ns.wait_log("box", "main", "got ping\nend\n");
}

fn cp_carries_megabytes_both_ways(transport: Transport) {
    let ns = scenario("cp");
    ns.run_pod("box", "{}");
    let kubectl = ns.kubectl().over(transport);
    let scratch = Scratch::new("cp");
    let (sent, received) = (scratch.path().join("sent"), scratch.path().join("received"));
    let bytes = Rng::new(2).bytes(8 << 20);
    fs::create_dir_all(sent.join("below")).unwrap();
    fs::write(sent.join("big"), &bytes).unwrap();
    fs::write(sent.join("below/small"), "small").unwrap();

    kubectl.ok(&format!("cp {} box:/tmp/copy", sent.display()));
    assert_eq!(ns.exec("box", "wc -c < /tmp/copy/big; cat /tmp/copy/below/small"), "8388608\nsmall");
    kubectl.ok(&format!("cp box:/tmp/copy {}", received.display()));
    assert!(fs::read(received.join("big")).unwrap() == bytes, "the file came back changed");
    assert_eq!(fs::read_to_string(received.join("below/small")).unwrap(), "small");
}

fn port_forward_carries_connections_side_by_side(transport: Transport) {
    let ns = scenario("port-forward");
    ns.run_pod("web", WEB);
    ns.exec("web", "seq 300000 > /www/big");
    let big: String = (1..=300_000).map(|number| number.to_string() + "\n").collect();
    let (mut forwarder, url) = forward(ns.kubectl().over(transport), "pod/web");
    let lab = &ns.cluster.lab;
    assert_eq!(lab.fetch(&url).unwrap(), "hello\n");
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| assert!(lab.fetch(&format!("{url}big")).unwrap() == big, "the file is changed"));
        }
    });
    assert_upgraded(&forwarder.kill().stderr, transport);
}

fn debug_sees_the_processes_of_its_target(transport: Transport) {
    let ns = scenario("debug");
    ns.run_pod("web", WEB);
    let line = format!("debug web -i -c debugger --target=main --profile=general --image={BUSYBOX} -- sh");
    let mut shell = ns.kubectl().over(transport).start(&line, None);
    ask(&mut shell, "ps\n", "httpd -p 8080");
    ask(&mut shell, "wget -qO- 127.0.0.1:8080\n", "hello");
    shell.send("exit\n");
    shell.finish();
    ns.wait("web", "shows the debugger's end", |pod| pod.terminated("debugger")["reason"] == "Completed");
}
