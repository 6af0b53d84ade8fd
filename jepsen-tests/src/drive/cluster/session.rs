//! A cluster under load, and the waits for its failover and its recovery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jepsen_tests::cluster::history::{self, Endpoint, History, Outcome, Time};
use jepsen_tests::cluster::outage::{self, Signal};
use reqwest::Method;
use serde_json::{Value, json};
use skiff_test_support::Fault;
use skiff_testbed::{BUSYBOX, Lab, items, require};
use tokio::runtime::{Builder, Runtime};

use super::client::{Client, Credentials, Error};
use super::fleet::{AGENTS, Config, Fleet, SERVERS, VIP, hosts, node_name, other_server, url};
use super::nemesis::Nemesis;
use super::observers::{self, NODES};
use super::options::name;
use super::pods;
use super::recorder::Recorder;
use super::roles::{self, Roles};
use super::workload::Workload;

/// What has not happened after this long counts as never.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The time between two writes that go to one server or to the Service.
const SERVER_INTERVAL: Duration = Duration::from_millis(500);
/// An agent's load balancer, on its host.
const BALANCER: &str = "https://127.0.0.1:6444";
/// The `kubernetes` Service, and the host of its clients.
const SERVICE: &str = "https://10.43.0.1";
const SERVICE_HOST: u8 = AGENTS[1];

pub(super) struct Session<'a> {
    /// What runs in the lab's network.
    runtime: Runtime,
    /// What runs in each host's, and ends with its power.
    on_hosts: BTreeMap<u8, Runtime>,
    pub(super) fleet: Fleet<'a>,
    pub(super) recorder: Recorder,
    /// The client of the operator and the observers, which avoids the server that a fault hits.
    pub(super) admin: Client,
    servers: BTreeMap<u8, Client>,
    credentials: Credentials,
    workload: Arc<Workload>,
}

/// Starts a cluster, and records what happens under `faults`. Their error ends the run, and is among its failures.
///
/// # Errors
/// When the cluster does not start.
pub(super) fn record(
    config: &Config,
    faults: impl FnOnce(&mut Session<'_>) -> Result<(), Fault> + Send,
) -> Result<History, Fault> {
    let lab = Lab::start();
    lab.inside(|| {
        let mut session = Session::start(&lab, config)?;
        let ran = faults(&mut session);
        let end = session.recorder.now();
        let ran = ran.and_then(|()| session.finish());
        let mut history = History { end, ..session.recorder.history().clone() };
        history.failures.extend(ran.err().map(|error| error.to_string()));
        for fault in &mut history.faults {
            (fault.end, fault.recovered) = (fault.end.min(end), fault.recovered.min(end));
        }
        Ok(history)
    })
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

fn wait<T>(fleet: &Fleet<'_>, what: &str, mut attempt: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
    let began = Instant::now();
    loop {
        fleet.check_running()?;
        match attempt() {
            Ok(value) => return Ok(value),
            Err(last) if began.elapsed() > TIMEOUT => {
                return Err(format!("timed out waiting for {what}: {last}").into());
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

impl<'a> Session<'a> {
    fn start(lab: &'a Lab, config: &'a Config) -> Result<Session<'a>, Fault> {
        let (runtime, mut fleet, first) = (runtime()?, Fleet::new(lab, config)?, SERVERS[0]);
        let entry = if config.vip { VIP } else { first };
        fleet.install(first, None);
        let credentials = wait(&fleet, "the first server", || {
            let credentials = fleet.credentials()?;
            runtime.block_on(Client::new(url(entry), &credentials)?.get_text("/readyz"))?;
            Ok(credentials)
        })?;
        hosts().skip(1).for_each(|host| fleet.install(host, Some(entry)));
        let mut servers = BTreeMap::new();
        for server in SERVERS {
            servers.insert(server, Client::new(url(server), &credentials)?);
        }
        let (admin, recorder) = (Client::new(url(first), &credentials)?, Recorder::new());
        let workload = Workload::new(recorder.clone(), config.seed);
        let on_hosts = BTreeMap::new();
        let mut session =
            Session { runtime, on_hosts, fleet, recorder, admin, servers, credentials, workload };
        session.wait("the cluster to start", async || session.is_whole().await)?;
        hosts().try_for_each(|host| session.sync_images(host))?;
        session.start_load()?;
        Ok(session)
    }

    /// The history begins here.
    fn start_load(&mut self) -> Result<(), Fault> {
        let config = self.fleet.config;
        self.apply(Method::POST, observers::REPLICASETS, &observers::probe())?;
        self.recorder = Recorder::new();
        self.workload = Workload::new(self.recorder.clone(), config.seed);
        observers::spawn(&self.runtime, &self.admin, &self.recorder, config.probe_interval);
        for (server, client) in &self.servers {
            self.workload.spawn(
                &self.runtime,
                Endpoint::Server(node_name(*server)),
                client.clone(),
                SERVER_INTERVAL,
            );
        }
        if config.vip {
            let client = Client::new(url(VIP), &self.credentials)?;
            self.workload.spawn(&self.runtime, Endpoint::VirtualAddress, client, config.probe_interval);
        }
        hosts().try_for_each(|host| self.attach(host))?;
        self.wait("the clients to start", async || self.has_worked_since(0, None))
    }

    /// Starts what runs on a host.
    fn attach(&mut self, host: u8) -> Result<(), Fault> {
        let machine = &self.fleet.node(host).host;
        let runtime = machine.netns().inside(runtime)?;
        runtime.spawn(pods::observe(machine.path("/proc"), node_name(host), self.recorder.clone()));
        if AGENTS.contains(&host) {
            let client = Client::new(BALANCER.to_owned(), &self.credentials)?;
            self.workload.spawn(
                &runtime,
                Endpoint::Agent(node_name(host)),
                client,
                self.fleet.config.probe_interval,
            );
        }
        if host == SERVICE_HOST {
            let client = Client::new(SERVICE.to_owned(), &self.credentials)?;
            self.workload.spawn(&runtime, Endpoint::Service, client, SERVER_INTERVAL);
        }
        self.on_hosts.insert(host, runtime);
        Ok(())
    }

    /// containerd does not sync the layers that it unpacks, so a power cut just after would leave empty files.
    fn sync_images(&self, host: u8) -> Result<(), Fault> {
        let node = self.fleet.node(host);
        self.wait("the import of images", async || {
            let unpacked = node.ctr("images check --quiet")?;
            Ok(require(unpacked.contains(BUSYBOX), format_args!("{} has only {unpacked:?}", node.name()))?)
        })?;
        self.fleet.script(host, "sync -f /var/lib").map(drop)
    }

    pub(super) fn power_off(&mut self, hosts: &[u8]) {
        self.fleet.power_off(hosts);
        self.on_hosts.retain(|host, _| !hosts.contains(host));
    }

    pub(super) fn power_on(&mut self, host: u8) -> Result<(), Fault> {
        self.fleet.power_on(host);
        self.attach(host)
    }

    pub(super) fn reinstall(&mut self, host: u8, join: u8) -> Result<(), Fault> {
        self.fleet.install(host, Some(join));
        self.attach(host)?;
        self.sync_images(host)
    }

    /// Tries until an attempt succeeds, or Skiff exits on a host.
    pub(super) fn wait<T>(
        &self,
        what: &str,
        attempt: impl AsyncFn() -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        wait(&self.fleet, what, || self.runtime.block_on(attempt()))
    }

    /// Sends a write of the operator until it has taken effect.
    pub(super) fn apply(&self, method: Method, path: &str, body: &Value) -> Result<(), Fault> {
        self.wait(&format!("{method} {path}"), async || {
            match self.admin.send(method.clone(), path, body).await {
                Err(Error::Status(409, _)) if method == Method::POST => Ok(()),
                Err(Error::Status(404, _)) if method == Method::DELETE => Ok(()),
                sent => Ok(sent.map(drop)?),
            }
        })
    }

    pub(super) fn roles(&self) -> Result<Roles, Fault> {
        self.wait("the leaders", async || {
            Roles::find(&self.fleet, &self.admin.get(roles::CONTROLLERS_LEASE).await?)
        })
    }

    /// Injects a fault, keeps it while `during` runs, undoes it, and waits until the cluster has recovered.
    pub(super) fn with_fault<T>(
        &mut self,
        nemesis: Nemesis,
        target: u8,
        during: impl FnOnce(&Session<'_>, &history::Fault) -> Result<T, Fault>,
    ) -> Result<(history::Fault, T), Fault> {
        self.admin.retarget(url(other_server(target)));
        let mut fault = history::Fault {
            kind: name(&nemesis),
            detail: if nemesis.is_survivable() {
                self.roles()?.describe(target)
            } else {
                "all servers".to_owned()
            },
            unhealthy: nemesis.unhealthy(&self.fleet, target).into_iter().map(node_name).collect(),
            start: self.recorder.now(),
            end: Time::MAX,
            recovered: Time::MAX,
        };
        let (recorder, index) = (self.recorder.clone(), self.recorder.history().faults.len());
        recorder.history().faults.push(fault.clone());
        nemesis.inject(self, target)?;
        let result = during(self, &fault)?;
        fault.end = recorder.now();
        recorder.history().faults[index].end = fault.end;
        nemesis.heal(self, target)?;
        self.wait_recovered()?;
        fault.recovered = recorder.now();
        recorder.history().faults[index].recovered = fault.recovered;
        Ok((fault, result))
    }

    pub(super) fn wait_recovered(&self) -> Result<(), Fault> {
        let healed = self.recorder.now();
        self.wait("recovery", async || {
            self.has_worked_since(healed, None)?;
            self.is_whole().await
        })
    }

    /// Succeeds if every signal has since that time, except those that a fault on a host is bound to stop.
    pub(super) fn has_worked_since(
        &self,
        since: Time,
        fault: Option<(&history::Fault, u8)>,
    ) -> Result<(), Fault> {
        require(self.recorder.now() > since, "too early")?;
        let signals = outage::signals(&self.recorder.history());
        let works = |signal: &Signal| signals.get(signal).and_then(|times| times.last()) > Some(&since);
        let down: Vec<String> =
            self.expected(fault).iter().filter(|signal| !works(signal)).map(Signal::to_string).collect();
        Ok(require(down.is_empty(), format_args!("not working: {}", down.join("; ")))?)
    }

    /// What has to work, also during a fault on a host.
    pub(super) fn expected(&self, fault: Option<(&history::Fault, u8)>) -> Vec<Signal> {
        let healthy = |node: &String| fault.is_none_or(|(fault, _)| !fault.unhealthy.contains(node));
        let mut signals: Vec<Signal> = hosts().map(node_name).filter(healthy).map(Signal::Lease).collect();
        for endpoint in self.endpoints(fault.map(|(_, host)| host)) {
            signals.extend([Signal::Writes(endpoint.clone()), Signal::Watch(endpoint)]);
        }
        signals.push(Signal::Controllers);
        signals
    }

    fn endpoints(&self, except: Option<u8>) -> Vec<Endpoint> {
        let of = |host: u8| match AGENTS.contains(&host) {
            true => Endpoint::Agent(node_name(host)),
            false => Endpoint::Server(node_name(host)),
        };
        let vip = self.fleet.config.vip.then_some(Endpoint::VirtualAddress);
        let service = (except != Some(SERVICE_HOST)).then_some(Endpoint::Service);
        hosts().filter(|host| Some(*host) != except).map(of).chain(vip).chain(service).collect()
    }

    /// Succeeds if every server is ready, every node takes pods, and Raft has exactly the servers as voters.
    async fn is_whole(&self) -> Result<(), Fault> {
        for (server, client) in &self.servers {
            client.get_text("/readyz").await.map_err(|error| format!("{}: {error}", node_name(*server)))?;
        }
        for name in hosts().map(node_name) {
            let node = self.admin.get(&format!("{NODES}/{name}")).await?;
            let (taints, conditions) = (&node["spec"]["taints"], &node["status"]["conditions"]);
            require(
                observers::is_ready(&node) && items(taints).is_empty(),
                format_args!("{name}: {taints} {conditions}"),
            )?;
        }
        if self.fleet.database.is_none() {
            let list = roles::etcd(&self.fleet, SERVERS[0], "cluster/member/list", &json!({}))?;
            let members = items(&list["members"]);
            require(
                members.len() == SERVERS.len() && members.iter().all(|member| member["isLearner"] != true),
                &list,
            )?;
        }
        Ok(())
    }

    /// Lists at every server after the last write, and lets every watch catch up.
    fn finish(&self) -> Result<(), Fault> {
        self.workload.stop_writing();
        for (server, client) in &self.servers {
            let caller = self.workload.caller(Endpoint::Server(node_name(*server)), client.clone());
            self.wait("the final list", async || Ok(caller.clone().list(true).await?))?;
        }
        // A change of every Node shows that their watch still delivers.
        let (marked, mark) = (self.recorder.now(), json!({"metadata": {"labels": {"finished": "true"}}}));
        hosts()
            .try_for_each(|host| self.apply(Method::PATCH, &format!("{NODES}/{}", node_name(host)), &mark))?;
        self.wait("the watches to catch up", async || {
            let history = self.recorder.history();
            let revisions = history.writes.iter().filter_map(|write| match write.outcome {
                Outcome::Acknowledged { revision, .. } => revision,
                Outcome::Rejected | Outcome::Unknown => None,
            });
            let last = revisions.max().unwrap_or(0);
            for endpoint in self.endpoints(None) {
                let mut watches = history.watches.iter().filter(|watch| watch.list.endpoint == endpoint);
                require(watches.any(|watch| watch.through >= last), &endpoint)?;
            }
            let mut nodes = history.nodes.values();
            Ok(require(nodes.all(|node| node.ready.last().is_some_and(|(at, _)| *at > marked)), "Nodes")?)
        })
    }
}
