//! Servers whose data is elsewhere: on an etcd or a PostgreSQL of others, which stops,
//! fails over and comes back under them.

use skiff_test_support::databases;

use std::process::{Child, Stdio};

use databases::certificates::Certificates;
use databases::{Disk, PostgresServer, Stop, give};
use skiff_test_support::Scratch;
use skiff_test_support::tools::oracle;

use super::hosts::{Host, Lab, eventually};
use super::rotation::ask;

/// A member of a real etcd, on a host of its own.
pub(super) struct Etcd {
    host: Host,
    cluster: String,
    process: Option<Child>,
}

impl Etcd {
    /// Members on hosts of these numbers.
    pub(super) fn start(lab: &Lab, numbers: &[u8]) -> Vec<Etcd> {
        let member = |number: &u8| format!("s{number}=http://10.77.0.{number}:2380");
        let cluster = numbers.iter().map(member).collect::<Vec<_>>().join(",");
        let mut members: Vec<Etcd> = numbers
            .iter()
            .map(|number| Etcd { host: lab.host(*number), cluster: cluster.clone(), process: None })
            .collect();
        members.iter_mut().for_each(Etcd::resume);
        members
    }

    fn resume(&mut self) {
        let address = self.host.address();
        let log = std::fs::File::options().create(true).append(true).open(self.host.dir.join("etcd.log"));
        let mut command = self.host.command(oracle().etcd.to_str().expect("a path"));
        command
            .args(["--name", &self.host.name, "--initial-cluster", &self.cluster])
            .arg("--data-dir")
            .arg(self.host.dir.join("etcd"))
            .arg(format!("--listen-client-urls=http://{address}:2379"))
            .arg(format!("--advertise-client-urls=http://{address}:2379"))
            .arg(format!("--listen-peer-urls=http://{address}:2380"))
            .arg(format!("--initial-advertise-peer-urls=http://{address}:2380"))
            .stdout(Stdio::null())
            .stderr(log.expect("a log"));
        self.process = Some(command.spawn().expect("etcd starts"));
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("it is ours");
            process.wait().expect("its end");
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Makes a token for agents on a server and finds it on another.
fn shares_tokens(one: &Host, other: &Host, id: &str) -> Result<(), String> {
    let run = |host: &Host, arguments: &[&str]| {
        let data = host.dir.join("data").display().to_string();
        let output = host.skiff(&[&["token"][..], arguments, &["--data-dir", &data]].concat());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    };
    match run(one, &["create", &format!("{id}.0123456789abcdef")]) {
        Ok(_) => {}
        // An attempt before this one has made it, and was not told.
        Err(problem) if problem.contains("already") || problem.contains("taken") => {}
        Err(problem) => return Err(problem),
    }
    match run(other, &["list"])? {
        listed if listed.contains(id) => Ok(()),
        listed => Err(listed),
    }
}

/// Starts two servers that share a datastore, and sees that they share everything.
pub(super) fn two_servers(lab: &Lab, flags: &[&str]) -> [Host; 2] {
    let mut hosts = [lab.host(1), lab.host(2)];
    hosts[0].start(flags);
    hosts[0].ready();
    let token = hosts[0].read("token");
    hosts[1].start(&[flags, &["--token", &token]].concat());
    hosts[1].ready();
    for file in ["tls/server-ca.key", "tls/etcd/peer-ca.crt", "token", "agent-token"] {
        assert_eq!(hosts[0].read(file), hosts[1].read(file), "{file}");
    }
    shares_tokens(&hosts[0], &hosts[1], "aaaaaa").expect("tokens are shared");
    hosts
}

#[test]
fn two_servers_on_an_etcd_outlive_its_members() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut etcd = Etcd::start(&lab, &[7, 8, 9]);
    let endpoint = "--datastore-endpoint=http://10.77.0.7:2379,10.77.0.8:2379,10.77.0.9:2379";
    let mut hosts = two_servers(&lab, &[endpoint]);

    // Each member in turn, the leader among them.
    for (index, id) in ["bbbbbb", "cccccc", "dddddd"].iter().enumerate() {
        etcd[index].kill();
        eventually("two members serve", || shares_tokens(&hosts[0], &hosts[1], id));
        etcd[index].resume();
    }
    etcd.iter_mut().for_each(Etcd::kill);
    for host in &hosts {
        eventually("it is not ready without its datastore", || match host.readyz() {
            text if text.ends_with("500") => Ok(()),
            text => Err(text),
        });
    }
    etcd.iter_mut().for_each(Etcd::resume);
    eventually("they go on", || shares_tokens(&hosts[1], &hosts[0], "eeeeee"));
    for host in &mut hosts {
        host.stop();
    }
    // A start does with two of three.
    etcd[0].kill();
    hosts[1].start(&[endpoint]);
    hosts[1].ready();
}

#[test]
fn authorities_are_replaced_where_the_data_is_elsewhere() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let _etcd = Etcd::start(&lab, &[7]);
    let endpoint = "--datastore-endpoint=http://10.77.0.7:2379";
    let mut hosts = two_servers(&lab, &[endpoint]);
    let old = scratch.path().join("old.crt");
    std::fs::write(&old, hosts[0].read("tls/server-ca.crt")).expect("a file");
    // With OpenSSL, which is pickier about chains than rustls.
    let believed = |host: &Host| {
        let mut curl = host.command("curl");
        curl.args(["-sS", "--max-time", "10", "--cacert"]).arg(&old).arg("https://127.0.0.1:6443/ping");
        String::from_utf8_lossy(&curl.output().expect("curl runs").stdout) == "pong"
    };

    ask(&hosts[0], &["certificate", "rotate-ca"]).expect("new authorities");
    for host in &hosts {
        eventually("it has taken them over", || {
            match host.read("tls/server-ca.crt").matches("BEGIN").count() {
                1 => Err(host.log()),
                _ => Ok(()),
            }
        });
        assert!(believed(host), "who knows the old authority alone believes {}", host.name);
    }
    eventually("both have moved", || ask(&hosts[1], &["certificate", "rotate-ca", "--drop-old"]).map(drop));
    for host in &hosts {
        eventually("it has dropped the old ones", || {
            match host.read("tls/server-ca.crt").matches("BEGIN").count() {
                1 => Ok(()),
                _ => Err(host.log()),
            }
        });
    }
    // Ports notice new certificates a moment after the files are there.
    eventually("they go on", || shares_tokens(&hosts[1], &hosts[0], "bbbbbb"));
    hosts[1].stop();
    hosts[1].start(&[endpoint]);
    hosts[1].ready();
    shares_tokens(&hosts[0], &hosts[1], "cccccc").expect("they go on");
}

#[test]
fn an_etcd_that_refuses_a_server_is_named() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let etcd = Etcd::start(&lab, &[9]);
    let etcdctl = oracle().etcdctl.display().to_string();
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        let script = format!("ETCDCTL_API=3 {etcdctl} --endpoints 10.77.0.9:2379 {line}");
        eventually(line, || {
            let output = etcd[0].host.command("sh").args(["-c", &script]).output().expect("sh runs");
            let text = String::from_utf8_lossy(&output.stderr).into_owned();
            if output.status.success() || text.contains("already") { Ok(()) } else { Err(text) }
        });
    }
    let mut host = lab.host(1);
    host.start(&["--datastore-endpoint=http://10.77.0.9:2379"]);
    let (code, log) = host.ended();
    assert!(code == Some(1) && log.contains("--datastore-certfile"), "{log}");
}

#[test]
fn two_servers_on_postgres_outlive_its_restarts() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let certificates = Certificates::new("postgres");
    // Only with a certificate, and never in the clear.
    let hba =
        "local all all scram-sha-256\nhostssl all all 10.77.0.0/24 scram-sha-256 clientcert=verify-ca\n";
    std::fs::write(certificates.file("hba"), hba).expect("a file");
    give(&certificates.file("hba"), "postgres");
    let settings = [
        "listen_addresses=*".to_owned(),
        "ssl=on".to_owned(),
        certificates.setting("ssl_cert_file", "server.pem"),
        certificates.setting("ssl_key_file", "server.key"),
        certificates.setting("ssl_ca_file", "ca.pem"),
        certificates.setting("hba_file", "hba"),
    ];
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let home = lab.host(9);
    let mut postgres = home.inside(|| PostgresServer::start_with(Disk::Durable, &settings));
    // The certificate is for another address.
    let endpoint = format!(
        "--datastore-endpoint=postgres://postgres:postgres@10.77.0.9:{}/skiff?sslmode=verify-ca",
        postgres.port
    );
    let ca = certificates.setting("--datastore-cafile", "ca.pem");
    let mut stranger = lab.host(3);
    stranger.start(&[&endpoint, &ca]);
    let (code, log) = stranger.ended();
    assert!(code == Some(1) && log.contains("certificate") && !log.contains("postgres:postgres"), "{log}");

    let cert = certificates.setting("--datastore-certfile", "app.pem");
    let key = certificates.setting("--datastore-keyfile", "app.key");
    let few = ["--datastore-max-open-connections=8", "--datastore-connection-max-lifetime=1s"];
    let flags: [&str; 6] = [&endpoint, &ca, &cert, &key, few[0], few[1]];
    let mut hosts = two_servers(&lab, &flags);
    for (how, id) in [(Stop::Kill, "bbbbbb"), (Stop::Orderly, "cccccc")] {
        home.inside(|| postgres.restart(how));
        eventually("they go on", || shares_tokens(&hosts[0], &hosts[1], id));
    }
    postgres.stop(Stop::Kill);
    hosts[0].stop();
    hosts[0].start(&flags);
    eventually("it waits for the database", || match hosts[0].log() {
        log if log.contains("failed to connect to the database; will retry") => Ok(()),
        log => Err(log),
    });
    home.inside(|| postgres.resume());
    hosts[0].ready();
    shares_tokens(&hosts[1], &hosts[0], "dddddd").expect("tokens are shared");
}
