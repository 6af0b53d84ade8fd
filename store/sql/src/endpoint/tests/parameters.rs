//! Every parameter works, is refused by name, or is warned of by name; and where parameters come from.

use super::*;

type Parsed = Result<(Endpoint, Vec<String>), EndpointError>;

fn parse_with(text: &str, tls: TlsFiles, variables: &[(&str, &str)]) -> Parsed {
    let mut warnings = Vec::new();
    let endpoint = Endpoint::parse_in(text, tls, &variables.iter().copied().collect(), &mut warnings)?;
    Ok((endpoint, warnings))
}

fn postgres_in(text: &str, variables: &[(&str, &str)]) -> PostgresEndpoint {
    match parse_with(text, TlsFiles::default(), variables) {
        Ok((Endpoint::Postgres(endpoint), _)) => endpoint,
        other => panic!("{text}: {other:?}"),
    }
}

fn for_the_server(endpoint: &Endpoint) -> Vec<(String, String)> {
    match endpoint {
        Endpoint::Postgres(postgres) => ClientOptions::split(postgres).unwrap().1,
        Endpoint::Mysql(mysql) => MysqlOptions::split(mysql).1,
        _ => Vec::new(),
    }
}

/// Each list is of `name=value`, separated by spaces; none of them may reach the server.
fn check(base: &str, [taken, warned, refused]: [&str; 3]) {
    let each = |list: &str| -> Vec<(String, Parsed)> {
        let one = |pair: &str| {
            let name = pair.split('=').next().unwrap().to_owned();
            (name, parse_with(&format!("{base}{pair}"), TlsFiles::default(), &[]))
        };
        list.split_whitespace().map(one).collect()
    };
    for (list, is_warned) in [(taken, false), (warned, true)] {
        for (name, parsed) in each(list) {
            let (endpoint, warnings) = parsed.unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(
                warnings.iter().any(|warning| warning.contains(&name)),
                is_warned,
                "{name}: {warnings:?}"
            );
            assert_eq!(for_the_server(&endpoint), [], "{name}");
        }
    }
    for (name, parsed) in each(refused) {
        let error = parsed.expect_err(&name).to_string();
        assert!(error.contains(&name) && !error.contains("hunter2"), "{name}: {error}");
    }
}

#[test]
fn the_parameters_of_libpq_and_pgx() {
    let taken = "host=a hostaddr=::1 port=1 dbname=a user=a password=a require_auth=!md5,!none channel_binding=require \
         connect_timeout=-1 client_encoding=UTF8 application_name=a fallback_application_name=a keepalives=1 \
         keepalives_idle=1 keepalives_interval=1 keepalives_count=1 tcp_user_timeout=1 replication=off \
         gssencmode=prefer requiressl=1 ssl=true sslnegotiation=postgres sslcompression=0 sslcertmode=disable \
         sslrootcert=system sslsni=0 ssl_min_protocol_version=TLSv1.3 ssl_max_protocol_version=tlsv1.2 \
         min_protocol_version=3.0 max_protocol_version=latest target_session_attrs=any sslpassword= options= \
         sslcrl=a&sslrootcert=b sslcrldir=a&sslmode=verify-ca sslnegotiation=direct&sslmode=require \
         default_query_exec_mode=exec statement_cache_capacity=0";
    let warned = "sslcompression=1 krbsrvname=a krbspn=a gsslib=a gssdelegation=1 client_encoding=LATIN1 \
         load_balance_hosts=random description_cache_capacity=1 pool_max_conns=1 binary_parameters=yes \
         passfile=/no/such/file sslrootcert=a&sslmode=prefer";
    let refused = "gssencmode=require sslpassword=hunter2 sslkeylogfile=a sslcertmode=require requirepeer=a \
         replication=database min_protocol_version=3.2 scram_client_key=hunter2 scram_server_key=hunter2 \
         oauth_issuer=a oauth_client_id=a oauth_client_secret=hunter2 oauth_scope=a sslinline=true ssl=false \
         Password=hunter2 SSLMODE=require pwd=hunter2 service=none hostaddr=name hostaddr=::1,::2 options=-d%205 \
         channel_binding=yes channel_binding=require&sslmode=disable require_auth=md5,!none require_auth=ident \
         sslcrl=a sslcrldir=a&sslmode=require sslnegotiation=direct ssl_max_protocol_version=TLSv1.1 \
         ssl_min_protocol_version=SSLv3 sslrootcert=system&sslmode=require requiressl=1&sslmode=disable \
         keepalives_idle=soon default_query_exec_mode=fast user=a%00b";
    check("postgres://h/d?", [taken, warned, refused]);
    parse("postgres://h/d?options=-c%20password%3Dhunter2").expect_err("a secret among the options");
}

#[test]
fn the_parameters_of_gos_mysql_driver() {
    let taken = "tls=true timeout=0 timeout=1.5s allowCleartextPasswords=1 allowNativePasswords=false \
         allowFallbackToPlaintext=true allowOldPasswords=false allowAllFiles=false";
    let warned = "allowOldPasswords=1 allowAllFiles=true charset=utf8 collation=a parseTime=true loc=UTC \
         timeTruncate=1s interpolateParams=1 multiStatements=1 checkConnLiveness=0 clientFoundRows=1 \
         columnsWithAlias=1 maxAllowedPacket=0 rejectReadOnly=1 connectionAttributes=a:b compress=1 \
         readTimeout=1s writeTimeout=1s autocommit=0 transaction_isolation='SERIALIZABLE'";
    let refused = "serverPubKey=a password=hunter2 ssl-mode=REQUIRED sslmode=require useSSL=true tls=own \
         allowPublicKeyRetrieval=true allowNativePasswords=perhaps sql_mode=a;b";
    check("mysql://u@tcp(h)/d?", [taken, warned, refused]);
    assert_eq!(mysql("mysql://u@tcp(h)/?time_zone=%27Europe%2FBerlin%27").variables[0].1, "'Europe/Berlin'");
}

#[test]
fn the_parameters_of_go_sqlite3_and_kine() {
    let taken = "_journal_mode=WAL _busy_timeout=1 _sync=1 _txlock=immediate mode=rwc _locking=NORMAL _vacuum=2 \
         _query_only=0 immutable=false _kine_disable_startup_vacuum";
    let warned = "_stmt_cache_size=20 cache=shared _cache_size=1 _mutex=no _loc=auto _fk=1 _defer_fk=1 _rt=1 \
         _cslike=1 _ignore_check_constraints=1 _auto_vacuum=full _txlock=deferred";
    let refused = "_auth _auth_user=a _auth_pass=hunter2 _auth_crypt=SHA1 _auth_salt=hunter2 _secure_delete=on \
         _query_only=1 immutable=1 nolock=1 mode=ro mode=memory vfs=memdb _locking=EXCLUSIVE _writable_schema=1 \
         _kine_disable_wal_autocheckpoint _kine_disable_compact_wal_checkpoint";
    check("sqlite://x?", [taken, warned, refused]);
}

#[test]
fn keywords_and_options_are_split_as_libpq_does() {
    let text =
        r"host=a,b port = 1,2 user=u password='it\'s x://' dbname=K3s options='-c a=b\\ c -cd=e --f-g='";
    for text in [text.to_owned(), format!("postgres://{text}")] {
        let endpoint = postgres(&text);
        assert_eq!(endpoint.to_string(), "postgres://u@a:1,b:2/K3s");
        assert_eq!(endpoint.password, Some(Secret::new("it's x://")));
        let settings: Vec<_> =
            endpoint.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(settings, ["a=b c", "d=e", "f_g="]);
    }
    for wrong in ["host=a password='hunter2", "host=a password=x hunter2", "host=a password=x hunter2 user=u"]
    {
        assert!(!parse(wrong).expect_err(wrong).to_string().contains("hunter2"));
    }
}

#[test]
fn the_endpoint_comes_before_the_service_and_that_before_the_environment() {
    let home = tempfile::tempdir().unwrap();
    let services =
        "\u{feff}# all\r\n[other]\r\nuser=no\r\n[k3s]\r\nuser=service\r\ndbname=d\r\n[last]\r\nport=9\r\n";
    std::fs::write(home.path().join(".pg_service.conf"), services).unwrap();
    let variables = [
        ("HOME", home.path().to_str().unwrap()),
        ("PGHOST", "env"),
        ("PGPORT", "7"),
        ("PGUSER", "env"),
        ("PGDATABASE", "env"),
        ("PGSSLMODE", "require"),
    ];
    for (text, expected) in [
        ("postgres:///", "postgres://env@env:7/kubernetes"),
        ("postgres://:8/", "postgres://env@env:8/kubernetes"),
        ("postgres://?service=k3s", "postgres://service@env:7/d"),
        ("postgres://u@a,b:2/x?service=k3s", "postgres://u@a:7,b:2/x"),
    ] {
        let endpoint = postgres_in(text, &variables);
        assert_eq!((endpoint.to_string().as_str(), endpoint.ssl_mode), (expected, PostgresTls::Require));
    }
    let (_, warnings) = parse_with("postgres:///", TlsFiles::default(), &variables).unwrap();
    assert!(warnings[0].contains("PGDATABASE"), "{warnings:?}");
    let error = parse_with("postgres://h/", TlsFiles::default(), &[("PGGSSENCMODE", "require")]).unwrap_err();
    assert!(error.to_string().contains("PGGSSENCMODE"), "{error}");

    let flags = TlsFiles { ca_file: Some("flag".into()), ..TlsFiles::default() };
    let weaker = [("PGSSLMODE", "disable"), ("PGSSLROOTCERT", "env")];
    let Ok((Endpoint::Postgres(endpoint), _)) = parse_with("postgres://h/", flags.clone(), &weaker) else {
        panic!()
    };
    assert_eq!((endpoint.ssl_mode, endpoint.tls), (PostgresTls::VerifyFull, flags));
}

#[test]
fn the_files_in_the_home_directory_are_defaults() {
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str| home.path().join(".postgresql").join(name);
    std::fs::create_dir(file("")).unwrap();
    for name in ["root.crt", "root.crl", "postgresql.crt", "postgresql.key"] {
        std::fs::write(file(name), "").unwrap();
    }
    let lines = "# h:*:*:*:no\nh:1:*:u:no\nh:5432:d:u:a\\:b\\\\\r\nlocalhost:*:*:u:socket\n*:*:*:u:any\n";
    std::fs::write(home.path().join(".pgpass"), lines).unwrap();
    let variables = [("HOME", home.path().to_str().unwrap())];
    let endpoint = postgres_in("postgres://u@h,%2Frun,x/d?sslmode=require", &variables);
    let client = ClientOptions::split(&endpoint).unwrap().0;
    assert_eq!((endpoint.ssl_mode, client.crl), (PostgresTls::VerifyCa, Some(file("root.crl"))));
    assert_eq!(
        (endpoint.tls.ca_file, endpoint.tls.key_file),
        (Some(file("root.crt")), Some(file("postgresql.key")))
    );
    let passfile = client.passfile.unwrap();
    for (host, password) in endpoint.hosts.iter().zip(["a:b\\", "socket", "any"]) {
        assert_eq!(password_from_file(&passfile, host, "d", "u").unwrap(), Some(Secret::new(password)));
        assert_eq!(password_from_file(&passfile, host, "d", "other").unwrap(), None);
    }
    assert!(postgres_in("postgres://u:p@h/d?sslcertmode=disable", &variables).tls.is_empty());
}
