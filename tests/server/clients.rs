//! Programs on client libraries of Kubernetes, each with what such programs do: objects, lists, watches that
//! resume, patches, reviews, custom resources, controllers. They are in `tests/clients/kubernetes`.

use std::io::Write;
use std::process::Stdio;

use skiff_test_support::Scratch;
use skiff_test_support::programs::{Running, prepare};

use crate::hosts::Lab;

/// Runs a program beside a server, which is killed and started again when the program asks for it. Programs
/// end by themselves where something does not come.
fn passes(client: &str) {
    let Some(words) = prepare(client) else { return };
    let scratch = Scratch::new(client);
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&[]);
    host.ready();
    let mut command = host.command(&words[0]);
    command.args(&words[1..]).env("KUBECONFIG", host.server_dir().join("cred/admin.kubeconfig"));
    let mut program = Running::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let (mut input, mut lines, mut restarts) = (program.input(), program.lines(), 0);
    while let Some(line) = lines.blocking_recv() {
        println!("{line}");
        if line == "restart" {
            restarts += 1;
            host.kill();
            host.start(&[]);
            host.ready();
            input.write_all(b"done\n").expect("the program waits for it");
        }
    }
    let status = program.wait();
    assert!(status.success(), "the program failed: {status}; the server said:\n{}", host.log());
    assert_eq!(restarts, 1, "every program has its watches broken once");
}

#[test]
fn a_controller_in_rust_tends_its_own_resource() {
    passes("kubernetes-rust");
}

#[test]
fn programs_in_python_find_a_kubernetes() {
    passes("kubernetes-python");
}

#[test]
fn informers_in_go_hear_of_everything() {
    passes("kubernetes-go");
}
