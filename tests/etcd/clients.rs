//! Programs on real client libraries, each with what such programs do: keys, transactions, watches that
//! resume, leases, locks, elections. Those on libraries of Kubernetes are run by `tests/server/clients.rs`.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use skiff_test_support::ports::free_port;
use skiff_test_support::programs::{self, Running};
use skiff_test_support::{Member, Program, Scratch};
use tokio::task::{block_in_place, spawn_blocking};

/// How long a program may take, the preparation left out.
const PATIENCE: Duration = Duration::from_secs(300);

fn prepare(client: &str) -> Option<Vec<String>> {
    block_in_place(|| programs::prepare(client))
}

/// Runs a program against a member. When it asks for it, the member is killed and started again.
async fn serve(program: &mut Running, member: &mut Member) {
    let mut input = program.input();
    let mut lines = program.lines();
    let mut restarts = 0;
    while let Some(line) = lines.recv().await {
        println!("{line}");
        if line == "restart" {
            restarts += 1;
            member.kill();
            member.start().expect("the member starts again");
            member.ready().await.expect("the member answers again");
            input.write_all(b"done\n").expect("the program waits for it");
        }
    }
    let status = program.wait();
    assert!(status.success(), "the program failed: {status}");
    assert_eq!(restarts, 1, "every program has its watch broken once");
}

async fn passes(client: &str) {
    let Some(words) = prepare(client) else { return };
    let scratch = Scratch::new(&format!("client-{client}"));
    let subject = Program::subject(env!("CARGO_BIN_EXE_skiff"));
    let mut member = Member::single(subject, scratch.path()).await.expect("the member starts");
    let mut command = Command::new(&words[0]);
    // Those that need more than the endpoint have it behind the program.
    let (script, rest) = words[1..].split_at(words.len().min(2) - 1);
    command.args(script).arg(member.address()).args(rest);
    let mut program = Running::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let served = serve(&mut program, &mut member);
    tokio::time::timeout(PATIENCE, served).await.expect("the program hangs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python() {
    passes("python").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node() {
    passes("node").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust() {
    passes("rust").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go() {
    passes("go").await;
}

/// A real application: Patroni keeps in etcd which PostgreSQL leads, through the JSON gateway.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patroni() {
    let Some(words) = prepare("patroni") else { return };
    let scratch = Scratch::new("client-patroni");
    let subject = Program::subject(env!("CARGO_BIN_EXE_skiff"));
    let member = Member::single(subject, &scratch.path().join("m")).await.expect("the member starts");
    let work = scratch.path().join("work");
    std::fs::create_dir(&work).expect("a folder");
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).arg(member.address()).arg(&work).stdin(Stdio::null());
    command.args((0..4).map(|_| free_port().to_string()));
    let mut script = Running::start(&mut command);
    // It has a limit for every step, and ends what it started: it is waited for.
    let status = spawn_blocking(move || script.wait()).await.expect("it runs");
    assert!(status.success(), "the scenario failed; its last line that begins with `patroni:` says where");
}
