//! docs/backup-restore.md and docs/restore.md, typed as they are written, on the servers of docs/ha.md:
//! all data directories are deleted under load, and the cluster comes back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use serde_json::Value;
use skiff_test_support::Scratch;
use skiff_test_support::docs::blocks;
use skiff_test_support::wait::ensure;

use super::hosts::{Lab, eventually};
use super::machine::{Machine, NAMES, RestorePage, follow};

/// Mounts the share on a machine, where the page has it, and types its settings.
fn prepare(machine: &Machine, share: &Path, settings: &[String]) {
    machine.host.script(&format!(
        "mount -t tmpfs tmpfs /mnt; mkdir /mnt/backup; mount --bind {} /mnt/backup",
        share.display()
    ));
    machine.run(&settings.join("\n")).expect("the settings");
    // Nobody waits here for noon, nor ten seconds for each change.
    let more = "mkdir /etc/skiff/config.yaml.d && printf 'etcd-snapshot-schedule-cron: \"@every 3s\"\n\
                etcd-snapshot-archive-interval: 1s\n' > /etc/skiff/config.yaml.d/test.yaml";
    machine.run(more).expect("more settings");
}

/// etcdctl, as the other page has it.
fn etcdctl(machine: &Machine, line: &str) -> Result<String, String> {
    machine.run(&format!(". /var/lib/skiff/server/etcdctl.env; etcdctl {line}"))
}

/// Writes one key after the other until it is dropped.
struct Load(Child);

impl Load {
    fn start(machine: &Machine) -> Load {
        let lines = ". /var/lib/skiff/server/etcdctl.env; i=0; while true; do \
                     etcdctl put load/$i of-$i >/dev/null 2>&1 && i=$((i+1)); done";
        let mut shell = machine.shell(lines);
        Load(shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("sh starts"))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What is known of the snapshots, by the command that lists them.
fn snapshots(machine: &Machine) -> Result<Vec<Value>, String> {
    let listed = machine.run("skiff etcd-snapshot ls -o json")?;
    let listed: Value = serde_json::from_str(&listed).map_err(|e| format!("{e}: {listed}"))?;
    listed["items"].as_array().cloned().ok_or_else(|| listed.to_string())
}

/// The hash of every member at a revision.
fn hashes(machine: &Machine, revision: i64) -> Result<Vec<u64>, String> {
    let told = etcdctl(machine, &format!("endpoint hashkv --cluster --rev={revision} -w json"))?;
    let told: Value = serde_json::from_str(&told).map_err(|e| format!("{e}: {told}"))?;
    let members = told.as_array().ok_or("no list")?;
    members.iter().map(|member| member["HashKV"]["hash"].as_u64().ok_or_else(|| member.to_string())).collect()
}

/// Waits until so many members hold what a snapshot does, key by key.
fn all_hold(machine: &Machine, count: usize, snapshot: &Path) {
    let told =
        machine.run(&format!("skiff etcd util hashkv {} -w json", snapshot.display())).expect("its hash");
    let told: Value = serde_json::from_str(&told).expect("JSON");
    let revision = told["hashRevision"].as_i64().expect("a revision");
    let expected = vec![told["hash"].as_u64().expect("a hash"); count];
    eventually("all members hold what the snapshot does", || match hashes(machine, revision)? {
        hashes if hashes == expected => Ok(()),
        hashes => Err(format!("{hashes:?}, not {expected:?}")),
    });
    println!("{count} members hold the snapshot's {revision} revisions");
}

/// Waits until every server has archived what is written so far. A restore may take any server's archive, and maps a
/// time to a revision by that server's samples.
fn await_archives(machine: &Machine, share: &Path) {
    let files = || -> BTreeSet<String> {
        let entries = std::fs::read_dir(share).expect("the share").flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    };
    // A server's next file may have been begun already, and the one after it may only merge earlier ones.
    for _ in 0..3 {
        let earlier = files();
        eventually("every server has archived more", || {
            etcdctl(machine, "put tick tock")?;
            let new = &files() - &earlier;
            let has = |node: &&str| new.iter().any(|name| name.starts_with(&format!("archive-{node}-")));
            ensure(NAMES[..3].iter().all(has), format_args!("the new files are {new:?}"))
        });
    }
}

fn lose_everything(machines: &mut [Machine]) {
    machines.iter_mut().for_each(Machine::power_off);
    for machine in machines {
        machine.host.script("rm -rf /var/lib/skiff");
    }
}

#[test]
fn a_cluster_comes_back_from_its_snapshots() {
    let [config, save] = &blocks("backup-restore.md");
    let page = RestorePage::read();
    let restore = &page.new_machines;
    let scratch = Scratch::new("disaster");
    let lab = Lab::new(scratch.path());
    let backup: PathBuf = scratch.path().join("backup");
    std::fs::create_dir(&backup).expect("a folder");
    let mut machines: Vec<Machine> = [1, 2, 3].map(|number| Machine::new(&lab, number)).into();
    machines.iter().for_each(|machine| prepare(machine, &backup, config));
    follow(&mut machines, &blocks::<3>("ha.md")[0]);
    let saved = machines[1].run(&save.join("\n")).expect("a snapshot is saved, listed and drilled");
    assert!(saved.contains("before-upgrade-second-"), "{saved}");

    let load = Load::start(&machines[1]);
    let mut scheduled = PathBuf::new();
    eventually("a snapshot is taken on schedule, under load", || {
        etcdctl(&machines[2], "get load/20 --print-value-only")
            .and_then(|value| if value.is_empty() { Err("no load yet".to_owned()) } else { Ok(()) })?;
        let found = snapshots(&machines[0])?;
        let written = |item: &&Value| {
            item["status"]["kind"] == "scheduled"
                && item["status"]["revision"].as_i64().is_some_and(|at| at > 30)
        };
        let item = found.iter().rfind(written).ok_or_else(|| format!("{found:?}"))?;
        scheduled = Path::new("/mnt/backup").join(item["spec"]["snapshotName"].as_str().ok_or("no name")?);
        Ok(())
    });
    // Later ones may push it out.
    let kept = backup.join("kept");
    std::fs::copy(backup.join(scheduled.file_name().expect("a name")), &kept).expect("a copy");
    drop(load);
    lose_everything(&mut machines);
    // With its history, so that the hashes can be compared.
    let named = |line: &String| line.replace("newest", "/mnt/backup/kept --bump-revision=0");
    follow(&mut machines, &restore.iter().map(named).collect::<Vec<_>>());
    all_hold(&machines[2], 3, Path::new("/mnt/backup/kept"));

    etcdctl(&machines[0], "put moment before").expect("a write");
    await_archives(&machines[0], &backup);
    let at = machines[0].run("sleep 1; date +%s; sleep 1").expect("the time").trim().to_owned();
    etcdctl(&machines[0], "put moment after").expect("a write");
    await_archives(&machines[0], &backup);
    lose_everything(&mut machines);
    // The first machine burned down: a new one gets its name.
    let token = std::fs::read(Path::new(&machines[1].home).join("token")).expect("the token");
    machines[0] = Machine::named(&lab, 6, NAMES[0]);
    prepare(&machines[0], &backup, config);
    std::fs::write(Path::new(&machines[0].home).join("token"), token).expect("a file");
    for machine in &machines {
        machine.host.script("sed -i 's/^10.77.0.1 first/10.77.0.6 first/' /etc/hosts");
    }
    let hash = machines[0].run(&page.token_hash).expect("the hash of the token");
    let refusal = machines[0].run("skiff etcd-snapshot restore newest").expect_err("it has no token");
    assert!(refusal.contains(&format!("the hash {};", hash.trim())), "{hash}: {refusal}");
    follow(&mut machines, &restore[..2]);
    assert_eq!(etcdctl(&machines[0], "get moment --print-value-only").as_deref(), Ok("after\n"));
    machines[0].power_off();

    // To a moment between two snapshots.
    let line = page.point_in_time.replace("10 minutes ago", &format!("@{at}"));
    let said = machines[0].run(&line).expect("a restore to a moment");
    assert!(said.contains("Next:") && said.contains("The data is as of 2"), "{said}");
    follow(&mut machines, &restore[1..]);
    assert_eq!(etcdctl(&machines[2], "get moment --print-value-only").as_deref(), Ok("before\n"));

    restore_as_services(&mut machines, &page);
}

/// The procedures for machines that still have their data: with a snapshot of an earlier token, and with none.
fn restore_as_services(machines: &mut [Machine], page: &RestorePage) {
    machines[0].install("");
    for machine in &mut machines[1..] {
        machine.install("--server https://first:6443 --token-file token");
    }
    machines[0].run("skiff token rotate").expect("a new token");
    follow(machines, &page.same_machines);
    assert_eq!(etcdctl(&machines[2], "get moment").as_deref(), Ok(""));
    machines[0].run("cmp token /var/lib/skiff/server/token").expect("the token is the snapshot's again");

    // These servers run no agent that would register it.
    let node = r#"{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "third"}}"#;
    machines[0].run(&format!("echo '{node}' | skiff kubectl create --validate=false -f -")).expect("a Node");
    etcdctl(&machines[0], "put moment last").expect("a write");
    lose_everything(&mut machines[1..]);
    follow(machines, &page.no_snapshot);
    follow(machines, &page.lost_servers);
    assert_eq!(machines[0].run("skiff kubectl get nodes -o name").as_deref(), Ok(""));
    assert_eq!(etcdctl(&machines[0], "get moment --print-value-only").as_deref(), Ok("last\n"));
}
