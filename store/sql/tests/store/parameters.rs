//! Connection parameters, and certificates as `openssl` makes them, against real servers.

use std::sync::Arc;

use skiff_sql::db::{self, Database, DbError, DbErrorKind, PoolOptions, Value};
use skiff_sql::endpoint::{Endpoint, Environment, TlsFiles};

use crate::support::{Disk, MariadbServer, MysqlServer, PostgresServer, give};
use skiff_test_support::openssl::{CA, Openssl};

/// A CA, and by it certificates of version 1 for the server `localhost` and the user `app`; and another CA.
fn pki() -> Openssl {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("other", "other", None, &[CA]);
    pki.issue("server", "localhost", Some("ca"), &[]);
    pki.issue("app", "app", Some("ca"), &[]);
    pki
}

async fn connect(text: &str, tls: &TlsFiles) -> Result<Arc<dyn Database>, DbError> {
    let endpoint = Endpoint::parse_in(text, tls.clone(), &Environment::default(), &mut Vec::new());
    db::connect(&endpoint.expect(text), &PoolOptions::default()).await
}

/// What `sql` answers on a new connection; or a part of the error, which must end a start.
async fn expect(text: &str, tls: &TlsFiles, sql: &str, expected: Result<&str, &str>) {
    match (connect(text, tls).await, expected) {
        (Ok(db), Ok(answer)) => {
            let rows = db.session().await.unwrap().query(sql, &[]).await.unwrap();
            assert_eq!(rows[0].text(0).unwrap(), answer, "{text}");
            db.close().await;
        }
        (Err(error), Err(part)) => {
            assert!(
                error.to_string().contains(part) && error.kind() == DbErrorKind::Denied,
                "{text}: {error:?}"
            );
        }
        (Ok(_), Err(part)) => panic!("{text}: accepted, not refused with {part}"),
        (Err(error), Ok(_)) => panic!("{text}: {error}"),
    }
}

/// More than the relay's buffers hold goes there and back.
async fn echoes(db: &dyn Database, sql: &str) {
    let large: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let rows = db.session().await.unwrap().query(sql, &[Value::Bytes(large.clone().into())]).await.unwrap();
    assert!(rows[0].bytes(0).unwrap() == large);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres() {
    let pki = pki();
    pki.crl("none.crl", "ca", &[]);
    pki.crl("0.r0", "ca", &["server"]);
    let hba = "local all all trust\nhostssl all app all cert\nhost all plain all password\n\
               host all trusted all trust\nhost all all all scram-sha-256\n";
    std::fs::write(pki.file("hba"), hba).unwrap();
    std::fs::write(pki.file("pgpass"), "other:*:*:*:wrong\nlocalhost:*:*:postgres:postgres\n").unwrap();
    give(pki.dir(), "postgres");
    let dir = pki.dir().display().to_string();
    let settings =
        "ssl=on ssl_cert_file=$/server.pem ssl_key_file=$/server.key ssl_ca_file=$/ca.pem hba_file=$/hba"
            .replace('$', &dir);
    let settings: Vec<&str> = settings.split(' ').collect();
    let server = tokio::task::block_in_place(|| PostgresServer::start_with(Disk::Relaxed, &settings));
    let at = |parameters: &str| {
        let base =
            format!("host=localhost port={} dbname=postgres user=postgres password=postgres", server.port);
        format!("{base} {}", parameters.replace('$', &dir))
    };
    let none = TlsFiles::default();

    let db = connect(&at("sslrootcert=$/ca.pem"), &none).await.unwrap();
    let roles =
        "CREATE ROLE app LOGIN; CREATE ROLE trusted LOGIN; CREATE ROLE plain LOGIN PASSWORD 'postgres'";
    db.session().await.unwrap().execute(roles, &[]).await.unwrap();
    echoes(db.as_ref(), "SELECT CAST(? AS BYTEA)").await;
    let mut listener = db.listen("channel").await.unwrap().unwrap();
    db.session().await.unwrap().execute("NOTIFY channel, 'hello'", &[]).await.unwrap();
    assert_eq!(listener.next().await.unwrap(), "hello");
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'";
    db.session().await.unwrap().execute(end, &[]).await.unwrap();
    listener.next().await.unwrap_err();

    let socket = format!("host={} sslmode=verify-full", server.socket_folder().display());
    let version = "SELECT COALESCE(version, 'plain') FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    for (parameters, expected) in [
        ("sslmode=prefer", Ok("TLSv1.3")),
        ("sslmode=require", Ok("TLSv1.3")),
        ("sslmode=require ssl_max_protocol_version=TLSv1.2 sslsni=0", Ok("TLSv1.2")),
        ("sslmode=disable keepalives_idle=5 keepalives_count=2 tcp_user_timeout=9000", Ok("plain")),
        (socket.as_str(), Ok("plain")),
        ("sslrootcert=$/other.pem", Err("UnknownIssuer")),
        ("sslrootcert=$/missing.pem", Err("missing.pem")),
        ("sslrootcert=$/ca.pem host=127.0.0.1", Err("not valid for name")),
        ("sslrootcert=$/ca.pem host=127.0.0.1 sslmode=verify-ca", Ok("TLSv1.3")),
        ("sslrootcert=$/ca.pem hostaddr=127.0.0.1", Ok("TLSv1.3")),
        ("sslrootcert=$/ca.pem hostaddr=127.0.0.1 host=db.invalid", Err("not valid for name")),
        ("sslrootcert=$/ca.pem sslcrl=$/none.crl", Ok("TLSv1.3")),
        ("sslrootcert=$/ca.pem sslcrl=$/0.r0", Err("Revoked")),
        ("sslrootcert=$/ca.pem sslcrldir=$", Err("Revoked")),
        ("sslrootcert=$/ca.pem user=app sslcert=$/app.pem sslkey=$/app.key", Ok("TLSv1.3")),
        (
            "sslrootcert=$/ca.pem user=app sslcert=$/app.pem sslkey=$/app.key sslcertmode=disable",
            Err("certificate"),
        ),
        ("channel_binding=require", Ok("TLSv1.3")),
        ("channel_binding=require password=wrong", Err("password authentication failed")),
        ("channel_binding=require user=plain", Err("channel_binding")),
        ("channel_binding=require user=trusted", Err("channel_binding")),
        ("channel_binding=prefer user=plain", Ok("TLSv1.3")),
        ("require_auth=scram-sha-256", Ok("plain")),
        ("require_auth=scram-sha-256 user=plain", Err("require_auth")),
        ("require_auth=!none user=trusted", Err("require_auth")),
        ("require_auth=!md5 user=trusted", Ok("plain")),
        ("password='' passfile=$/pgpass", Ok("plain")),
    ] {
        expect(&at(parameters), &none, version, expected).await;
    }
}

/// MySQL and MariaDB, by the arguments that both take.
fn arguments(pki: &Openssl) -> Vec<String> {
    let files = [("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem")];
    files.iter().map(|(flag, file)| format!("--ssl-{flag}={}", pki.file(file).display())).collect()
}

async fn mysql_alike(pki: &Openssl, port: u16, native: Result<&str, &str>) {
    let at = |user: &str, host: &str, parameters: &str| {
        format!("mysql://{user}:{user}@tcp({host}:{port})/k3s?{parameters}")
    };
    let trusting = |ca: &str| TlsFiles { ca_file: Some(pki.file(ca)), ..TlsFiles::default() };
    let (none, ca, other) = (TlsFiles::default(), trusting("ca.pem"), trusting("other.pem"));
    let app =
        TlsFiles { cert_file: Some(pki.file("app.pem")), key_file: Some(pki.file("app.key")), ..ca.clone() };

    let db = connect(&at("skiff", "localhost", ""), &ca).await.unwrap();
    let user = "CREATE USER app@'%' IDENTIFIED BY 'app' REQUIRE X509; GRANT ALL ON k3s.* TO app@'%'";
    db.session().await.unwrap().execute(user, &[]).await.unwrap();
    echoes(db.as_ref(), "SELECT CAST(? AS BINARY)").await;
    for (text, tls, expected) in [
        (at("skiff", "127.0.0.1", "tls=preferred"), &none, Ok("k3s")),
        (at("skiff", "127.0.0.1", "tls=skip-verify"), &none, Ok("k3s")),
        (at("skiff", "127.0.0.1", ""), &ca, Err("not valid for name")),
        (at("skiff", "localhost", "allowFallbackToPlaintext=true"), &other, Err("UnknownIssuer")),
        (at("app", "localhost", ""), &app, Ok("k3s")),
        (at("app", "localhost", ""), &ca, Err("Access denied")),
        (at("skiff", "127.0.0.1", "allowNativePasswords=false"), &none, native),
    ] {
        expect(&text, tls, "SELECT CAST(DATABASE() AS CHAR)", expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb() {
    let pki = pki();
    let arguments = arguments(&pki);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let server = tokio::task::block_in_place(|| MariadbServer::start_with(Disk::Relaxed, &arguments));
    mysql_alike(&pki, server.port, Err("allowNativePasswords")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by make soak"]
async fn mysql_soak() {
    let pki = pki();
    let arguments = arguments(&pki);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let server = tokio::task::block_in_place(|| MysqlServer::start_with(Disk::Relaxed, &arguments));
    let Some(server) = server else { return };
    mysql_alike(&pki, server.port, Ok("k3s")).await;
}
