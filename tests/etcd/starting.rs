//! Command lines and directories that etcd's users bring.

use std::io::Error;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skiff_store::etcd_snapshot::{Checksum, EtcdSnapshot};
use skiff_test_support::cluster::retry;
use skiff_test_support::http::{Asked, ask};
use skiff_test_support::pb::etcdserverpb::*;
use skiff_test_support::{Member, MemberOptions, Program, Scratch, certificates};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

fn subject() -> Program {
    Program::subject(SKIFF)
}

async fn start(options: MemberOptions) -> Member {
    let mut member = Member::new(options);
    member.start().unwrap();
    member.ready().await.unwrap();
    member
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_and_https_share_a_port() {
    let scratch = Scratch::new("shared-port");
    certificates::write(scratch.path(), &[]).unwrap();
    let dir = scratch.path().display();
    let options = MemberOptions::single(subject(), scratch.path());
    let at = format!("127.0.0.1:{}", options.client_port);
    let options = options
        .flag(&format!("--listen-client-urls=http://{at},https://{at}"))
        .flag(&format!("--cert-file={dir}/server.pem"))
        .flag(&format!("--key-file={dir}/server.key"));
    // Ready by plain gRPC.
    let _member = start(options).await;
    let _silent = tokio::net::TcpStream::connect(&at).await.unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(scratch.path().join("ca.pem")).unwrap()).unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let put = || Asked::post("kv/put", r#"{"key":"YQ=="}"#);
    for asked in [put(), put().over(&Arc::new(tls.with_no_client_auth()))] {
        assert_eq!(ask(&at, &asked).await.unwrap().status, 200);
    }
}

/// Two members without `--peer-trusted-ca-file`, whose system trusts the CA in `trusted`.
fn peers(scratch: &Scratch, name: &str, trusted: &str) -> [Member; 2] {
    let dir = scratch.path().display();
    let options = ["m1", "m2"].map(|member| MemberOptions {
        name: member.to_owned(),
        environment: vec![("SSL_CERT_FILE", format!("{dir}/{trusted}"))],
        ..MemberOptions::single(subject(), &scratch.path().join(name).join(member))
    });
    let url = |options: &MemberOptions| format!("https://127.0.0.1:{}", options.peer_port);
    let cluster = format!("m1={},m2={}", url(&options[0]), url(&options[1]));
    options.map(|options| {
        let url = url(&options);
        let options = MemberOptions { initial_cluster: cluster.clone(), ..options }
            .flag(&format!("--listen-peer-urls={url}"))
            .flag(&format!("--initial-advertise-peer-urls={url}"))
            .flag(&format!("--peer-cert-file={dir}/server.pem"))
            .flag(&format!("--peer-key-file={dir}/server.key"));
        let mut member = Member::new(options);
        member.start().unwrap();
        member
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_without_a_ca_file_trust_the_systems_cas_and_no_others() {
    let scratch = Scratch::new("peer-roots");
    std::fs::create_dir(scratch.path().join("other")).unwrap();
    for dir in [scratch.path(), &scratch.path().join("other")] {
        certificates::write(dir, &[]).unwrap();
    }
    for member in &mut peers(&scratch, "trusting", "ca.pem") {
        member.ready().await.unwrap();
    }
    let wary = peers(&scratch, "wary", "other/ca.pem");
    let rejected = || wary.iter().any(|member| member.log_tail(200).contains("rejected connection on peer"));
    retry(|| std::future::ready(rejected().then_some(()).ok_or(Error::other("no handshake has failed"))))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_etcd_is_named_and_moves_as_advised() {
    let scratch = Scratch::new("etcd-dir");
    let mut etcd = start(MemberOptions::single(Program::oracle(), scratch.path())).await;
    etcd.client().put(PutRequest { key: "k".into(), ..Default::default() }).await.unwrap();
    etcd.stop().await.unwrap();
    etcd.clear_log();
    let (data, database) = (etcd.data_dir(), etcd.data_dir().join("member/snap/db"));
    let mut skiff = Member::new(MemberOptions::single(Program::Skiff(SKIFF.into()), scratch.path()));
    skiff.start().unwrap();
    assert_eq!(skiff.wait_exit(Duration::from_secs(60)).await.unwrap().code(), Some(1));
    let said = skiff.log_tail(1);
    for part in
        ["a data directory of etcd", "snapshot restore", database.to_str().unwrap(), "--skip-hash-check"]
    {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1, "nothing was added to it");

    let moved = MemberOptions::single(Program::Skiff(SKIFF.into()), &scratch.path().join("moved"));
    std::fs::create_dir(&moved.dir).unwrap();
    let mut restore = std::process::Command::new(SKIFF);
    restore.args(["etcd", "util", "snapshot", "restore", "--skip-hash-check"]).arg(database);
    skiff_test_support::hosts::done(restore.arg("--data-dir").arg(moved.dir.join("data"))).unwrap();
    let range = RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(start(moved).await.client().range(range).await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_carries_the_storage_version() {
    let scratch = Scratch::new("storage-version");
    let member = start(MemberOptions::single(Program::Skiff(SKIFF.into()), scratch.path())).await;
    let client = member.client();
    let known = || async {
        let status = client.status(StatusRequest {}).await.unwrap();
        (status.storage_version == "3.7.0").then_some(()).ok_or(Error::other("no cluster version yet"))
    };
    retry(known).await.unwrap();
    let parts: Vec<SnapshotResponse> =
        client.collect("/etcdserverpb.Maintenance/Snapshot", SnapshotRequest {}).await.unwrap();
    let file = scratch.path().join("snapshot");
    std::fs::write(&file, parts.iter().flat_map(|part| part.blob.to_vec()).collect::<Vec<u8>>()).unwrap();
    let snapshot = EtcdSnapshot::open(std::fs::File::open(file).unwrap(), Checksum::Compare).unwrap();
    assert_eq!(snapshot.storage_version().unwrap().as_deref(), Some("3.7.0"));
}
