//! Agents and their tunnels: what servers reach through them, and that both outlive each
//! other's ends.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use skiff_test_support::Scratch;
use skiff_test_support::wait::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::doors::{Door, Relay};
use crate::hosts::{Host, Lab};
use crate::{FIRST, cluster};

/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(180);
/// What a process may need more for much data, or for much time without servers.
const MORE_MEMORY: u64 = 40 << 20;

/// Waits until an answer is good.
async fn until<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    Poll::new(PATIENCE, Duration::from_millis(50)).until_async(what, attempt).await
}

/// An agent on a host, which others may share.
struct Agent {
    name: String,
    address: String,
    dir: PathBuf,
    arguments: Vec<String>,
    child: Option<Child>,
}

impl Agent {
    /// The agent of this number, with an address of its own, started to join by the first server.
    fn start(host: &Host, token: &Path, number: u8) -> Agent {
        let name = format!("n{number}");
        let address = format!("10.77.1.{number}");
        let added =
            host.command("ip").args(["address", "add", &format!("{address}/32"), "dev", "eth0"]).status();
        assert!(added.expect("ip runs").success());
        let dir = host.dir.join(&name);
        std::fs::create_dir_all(&dir).expect("a folder");
        let arguments = vec![
            "agent".to_owned(),
            format!("--server={FIRST}"),
            format!("--token-file={}", token.display()),
            format!("--node-name={name}"),
            format!("--node-ip={address}"),
            format!("--lb-server-port={}", 6500 + u16::from(number)),
            format!("--data-dir={}", dir.join("data").display()),
        ];
        let mut agent = Agent { name, address, dir, arguments, child: None };
        agent.run(host);
        agent
    }

    /// Starts it again, with a log of its own.
    fn run(&mut self, host: &Host) {
        let log = std::fs::File::create(self.dir.join("log")).expect("a log");
        let mut command = host.command(env!("CARGO_BIN_EXE_skiff"));
        command.args(&self.arguments).stderr(log);
        self.child = Some(command.spawn().expect("skiff agent starts"));
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Its port that leads to a server which is well.
    fn balancer(&self, host: &Host, server: &Host) -> Door {
        let port = 6500 + self.name[1..].parse::<u16>().expect("a number");
        Door::new(host, "127.0.0.1", port, server)
    }

    fn stop(&mut self) {
        let mut child = self.child.take().expect("it runs");
        kill_process(Pid::from_child(&child), Signal::TERM).expect("signal it");
        let status = child.wait().expect("its end");
        assert!(status.success(), "{status}: {}", self.log());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}:\n{}", self.name, self.log());
        }
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Where the server's token is for agents.
fn token(server: &Host) -> PathBuf {
    server.server_dir().join("agent-token")
}

/// The process of a host's server.
fn pid_of(server: &Host) -> u32 {
    server.read("LOCK").parse().expect("a process id")
}

/// A line of `/proc/<pid>/status`, in bytes.
fn memory(pid: u32, line: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let value = status.lines().find_map(|text| text.strip_prefix(line)?.strip_prefix(':')).expect("the line");
    value.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
}

/// The memory of a process from now on: what it has, and what it had at most.
struct Watched {
    name: &'static str,
    pid: u32,
    before: u64,
}

impl Watched {
    fn new(name: &'static str, pid: u32) -> Watched {
        // The peak begins anew, see proc(5).
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").expect("its peak is forgotten");
        Watched { name, pid, before: memory(pid, "VmRSS") }
    }

    fn check(&self) {
        let peak = memory(self.pid, "VmHWM");
        println!("{}: {} MiB before, {} MiB at most", self.name, self.before >> 20, peak >> 20);
        assert!(peak < self.before + MORE_MEMORY, "{} took {peak} bytes after {}", self.name, self.before);
    }
}

/// Waits until every agent is reached through every server.
async fn all_reach(doors: &[&Door], agents: &[Agent]) {
    for door in doors {
        for agent in agents {
            let target = format!("{}:10250", agent.name);
            until("a server reaches a node", async || door.reach(&target).await).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_server_reaches_its_nodes_and_much_data_needs_little_memory() {
    let scratch = Scratch::new("nodes");
    let lab = Lab::new(scratch.path());
    let (mut server, host) = (lab.host(1), lab.host(2));
    server.start(&[]);
    server.ready();
    let agent = Agent::start(&host, &token(&server), 1);
    let _echo = Relay::echo(&host);
    let door = Door::of_server(&server);
    until("by its name", async || door.reach("n1:10250").await).await;
    door.reach("10.77.1.1:10250").await.expect("by its address");
    for (target, status, part) in [
        ("n1:22", "403", "does not allow tunnel connections to port 22"),
        ("n1:10010", "403", "does not allow tunnel connections"),
        ("n2:10250", "404", "node n2 not found"),
        ("10.77.1.2:10250", "404", "has the address 10.77.1.2"),
        ("n1", "400", "a port"),
    ] {
        let refused = door.connect(target).await.expect_err(target);
        assert!(refused.starts_with(status) && refused.contains(part), "{target}: {refused}");
    }
    // The supervisor waits a second for the body of a request that it refuses.
    let began = Instant::now();
    let (_, head) = door.ask_with("POST /ping", "Content-Length: 2\r\n").await.unwrap();
    assert!(head.starts_with("HTTP/1.1 405 ") && began.elapsed().as_secs() >= 1, "{head}");
    let listed =
        server.skiff(&["node", "list", "--data-dir", &server.dir.join("data").display().to_string()]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(
        listed
            .lines()
            .any(|line| line.starts_with("n1 ") && line.contains("s ") && line.ends_with("10.77.1.1")),
        "{listed}"
    );

    let watched = [Watched::new("the server", pid_of(&server)), Watched::new("the agent", agent.pid())];
    // For a run that is longer than the suite's.
    let mib = std::env::var("SKIFF_TUNNEL_MIB").ok().and_then(|mib| mib.parse().ok()).unwrap_or(64);
    let began = Instant::now();
    both_ways(&door, "n1:10250", mib << 20).await;
    println!("{mib} MiB both ways in {:?}", began.elapsed());
    watched.iter().for_each(Watched::check);
}

/// Sends so many bytes to the echo at a node's port, and compares what comes back meanwhile.
async fn both_ways(door: &Door, target: &str, size: u64) {
    const BLOCK: usize = 64 << 10;
    let fill = |block: &mut [u8], at: u64| {
        for (number, place) in block.chunks_exact_mut(8).enumerate() {
            place.copy_from_slice(&(at + number as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes());
        }
    };
    let (mut reader, mut writer) = split(door.connect(target).await.expect("a connection"));
    let sending = tokio::spawn(async move {
        let mut block = vec![0; BLOCK];
        for at in (0..size).step_by(BLOCK) {
            fill(&mut block, at);
            writer.write_all(&block).await.expect("it takes more");
        }
        writer.shutdown().await.expect("it ends");
        writer
    });
    let (mut expected, mut got) = (vec![0; BLOCK], vec![0; BLOCK]);
    for at in (0..size).step_by(BLOCK) {
        fill(&mut expected, at);
        reader.read_exact(&mut got).await.unwrap_or_else(|error| panic!("after {at} bytes: {error}"));
        assert!(got == expected, "other bytes after {at}");
    }
    assert_eq!(reader.read(&mut got).await.expect("the end"), 0);
    sending.await.expect("everything was sent");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn fifty_agents_that_join_at_once_all_do() {
    let scratch = Scratch::new("nodes");
    let lab = Lab::new(scratch.path());
    let (mut server, host) = (lab.host(1), lab.host(2));
    server.start(&["--supervisor-metrics"]);
    server.ready();
    let _echo = Relay::echo(&host);
    let door = Door::of_server(&server);
    let began = Instant::now();
    let agents: Vec<Agent> = (1..=50).map(|number| Agent::start(&host, &token(&server), number)).collect();
    until("all are connected", async || {
        let metrics = door.get("/metrics").await?;
        let gauge = metrics.lines().find(|line| line.starts_with("skiff_node_tunnels ")).unwrap_or("none");
        if gauge == "skiff_node_tunnels 50" { Ok(()) } else { Err(gauge.to_owned()) }
    })
    .await;
    println!("fifty agents were connected after {:?}", began.elapsed());
    for agent in &agents {
        door.reach(&format!("{}:10250", agent.address)).await.expect("each by its own address");
    }
}

/// Asks a server through an agent's port, again and again, each time by a new connection.
struct Pings {
    stop: watch::Sender<bool>,
    asking: JoinHandle<(u64, Vec<String>)>,
}

impl Pings {
    fn start(door: Door) -> Pings {
        let (stop, stopped) = watch::channel(false);
        let asking = tokio::spawn(async move {
            let (mut answers, mut errors) = (0, Vec::new());
            while !*stopped.borrow() {
                match door.get("/ping").await {
                    Ok(_) => answers += 1,
                    Err(error) => errors.push(error),
                }
                // Others use this machine too.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            (answers, errors)
        });
        Pings { stop, asking }
    }

    /// How many were answered; the others' errors.
    async fn stop(self) -> (u64, Vec<String>) {
        self.stop.send_replace(true);
        self.asking.await.expect("it asks to the end")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn agents_stay_connected_while_every_server_ends_in_turn() {
    let scratch = Scratch::new("nodes");
    let lab = Lab::new(scratch.path());
    let mut servers = cluster(&lab, 3);
    let host = lab.host(4);
    let _echo = Relay::echo(&host);
    let agents: Vec<Agent> = (1..=3).map(|number| Agent::start(&host, &token(&servers[0]), number)).collect();
    let doors: Vec<Door> = servers.iter().map(Door::of_server).collect();
    all_reach(&doors.iter().collect::<Vec<_>>(), &agents).await;
    for signal in [Signal::TERM, Signal::KILL] {
        let pings: Vec<Pings> =
            agents.iter().map(|agent| Pings::start(agent.balancer(&host, &servers[0]))).collect();
        for index in 0..servers.len() {
            servers[index].signal(signal);
            let (code, log) = servers[index].ended();
            assert_eq!(code, (signal == Signal::TERM).then_some(0), "{log}");
            let others = doors.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, door)| door);
            all_reach(&others.collect::<Vec<_>>(), &agents).await;
            let flags: &[&str] = if index == 0 { &[] } else { &["--server", FIRST] };
            servers[index].start(flags);
            servers[index].ready();
            all_reach(&[&doors[index]], &agents).await;
        }
        for pings in pings {
            let (answers, errors) = pings.stop().await;
            println!("{signal:?}: {answers} answers, {} errors", errors.len());
            assert!(answers > 0);
            assert!(signal == Signal::KILL || errors.is_empty(), "a server that stops in order: {errors:?}");
        }
    }
}

/// The server that an agent's port leads to.
fn active(agent: &Agent) -> Option<usize> {
    let log = agent.log();
    let line = log.lines().rfind(|line| line.contains("load balancer switched to this server"))?;
    (1..=3).find(|number| line.contains(&format!("10.77.0.{number}:6443"))).map(|number| number - 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_agent_goes_on_without_a_server_that_hangs_and_starts_without_its_first() {
    let scratch = Scratch::new("nodes");
    let lab = Lab::new(scratch.path());
    let mut servers = cluster(&lab, 3);
    let host = lab.host(4);
    let _echo = Relay::echo(&host);
    let mut agents = [Agent::start(&host, &token(&servers[0]), 1)];
    let doors: Vec<Door> = servers.iter().map(Door::of_server).collect();
    all_reach(&doors.iter().collect::<Vec<_>>(), &agents).await;
    let balancer = agents[0].balancer(&host, &servers[0]);
    balancer.get("/ping").await.expect("by its first server");

    let hangs = active(&agents[0]).expect("it says where connections go");
    servers[hangs].signal(Signal::STOP);
    until("another server answers", async || match balancer.get("/ping").await {
        Ok(_) if active(&agents[0]) != Some(hangs) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    let others = doors.iter().enumerate().filter(|(other, _)| *other != hangs).map(|(_, door)| door);
    all_reach(&others.collect::<Vec<_>>(), &agents).await;
    servers[hangs].signal(Signal::CONT);
    all_reach(&[&doors[hangs]], &agents).await;

    agents[0].stop();
    servers[0].signal(Signal::KILL);
    servers[0].ended();
    agents[0].run(&host);
    all_reach(&[&doors[1], &doors[2]], &agents).await;
    servers[0].start(&[]);
    servers[0].ready();
    all_reach(&[&doors[0]], &agents).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_agent_without_servers_needs_no_more_memory_and_comes_back() {
    let scratch = Scratch::new("nodes");
    let lab = Lab::new(scratch.path());
    let (mut server, host) = (lab.host(1), lab.host(2));
    server.start(&[]);
    server.ready();
    let _echo = Relay::echo(&host);
    let agents = [Agent::start(&host, &token(&server), 1)];
    let doors = [Door::of_server(&server)];
    all_reach(&[&doors[0]], &agents).await;
    let balancer = std::sync::Arc::new(agents[0].balancer(&host, &server));

    server.signal(Signal::KILL);
    server.ended();
    let watched = Watched::new("the agent", agents[0].pid());
    // Clients that insist; and attempts, between which the pauses grow.
    let mut clients = JoinSet::new();
    for _ in 0..50 {
        let balancer = balancer.clone();
        clients.spawn(async move { while balancer.get("/ping").await.is_err() {} });
    }
    until("it tries again and again", async || {
        let tried = agents[0].log().matches("failed to open the tunnel to a server").count();
        if tried >= 5 { Ok(()) } else { Err(format!("{tried} attempts")) }
    })
    .await;
    watched.check();
    clients.shutdown().await;
    server.start(&[]);
    server.ready();
    all_reach(&[&doors[0]], &agents).await;
    balancer.get("/ping").await.expect("by the server that is back");
}
