use super::*;

const UNIT: &str = "etc/systemd/system/skiff.service";

/// Merges a command line with the services of a host that has these files, in which `ROOT` is its root.
fn merged(purpose: Purpose, line: &str, files: &[(&str, &str)]) -> Result<Inherited, Error> {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text.replace("ROOT", root.path().to_str().unwrap())).unwrap();
    }
    merge(purpose, &line.split(' ').map(str::to_owned).collect::<Vec<_>>(), &[], root.path())
}

fn line(purpose: Purpose, line: &str, files: &[(&str, &str)]) -> String {
    merged(purpose, line, files).unwrap().arguments.join(" ")
}

#[test]
fn the_data_directory_is_found_however_the_service_gives_it() {
    let plain = "EnvironmentFile=-ROOT/%N.env\nExecStart=/bin/skiff server $MORE\n";
    let script = "#!/sbin/openrc-run\ncommand=/bin/skiff\n";
    let hosts: [&[(&str, &str)]; 10] = [
        &[(UNIT, "ExecStart=/bin/skiff server \"--data-dir\" \"/srv/a b\"")],
        &[(UNIT, "ExecStart = /bin/skiff \\\r\n# -d /old \\\r\n  -d '/srv/a b' \\\r\n server\r\n")],
        &[(UNIT, "WorkingDirectory=/srv\nExecStart=/bin/env 'K3S_DATA_DIR=a b' /bin/skiff server")],
        &[(UNIT, plain), ("skiff.env", "SKIFF_DATA_DIR=\"/srv/a b\"\n")],
        &[(UNIT, plain), ("skiff.env", "MORE=-d '/srv/a b'\n")],
        &[
            ("usr/lib/systemd/system/skiff.service", plain),
            ("usr/lib/systemd/system/skiff-agent.service", "ExecStart=/bin/skiff agent"),
            ("usr/lib/systemd/system/skiff.service.d/a.conf", "Environment=SKIFF_NODE_NAME=shadowed"),
            (
                "etc/systemd/system/skiff.service.d/a.conf",
                "ExecStart=\nExecStart=/bin/skiff server -d '/srv/a b'",
            ),
        ],
        &[
            ("etc/systemd/system/skiff-shop.service", "ExecStart=/bin/skiff server -d '/srv/a b'"),
            ("etc/systemd/system/skiff-backup.service", "ExecStart=/bin/skiff etcd-snapshot save"),
        ],
        &[("etc/init.d/skiff", &format!(r"{script}command_args='server '\''-d'\'' '\''/srv/a b'\'''"))],
        &[
            ("etc/init.d/skiff", &format!("{script}command_args=server\nset -a\n. ROOT/skiff.env\n")),
            ("etc/init.d/skiff.bak", &format!("{script}command_args=server")),
            ("skiff.env", "SKIFF_DATA_DIR=\"/srv/a b\"\n"),
        ],
        &[
            ("etc/init.d/skiff", &format!("{script}command_args=\"server ${{OPTS}}\"")),
            ("etc/conf.d/skiff", "OPTS=\"-d '/srv/a b'\" # the large disk\n"),
        ],
    ];
    for files in hosts {
        let merged = line(Purpose::Reset, "--cluster-reset", files);
        assert_eq!(merged, "--data-dir=/srv/a b --cluster-reset", "{files:?}");
    }
}

#[test]
fn a_command_takes_what_it_needs_and_its_own_flags_win() {
    let unit = "Environment=SKIFF_TOKEN=hush PGPASSWORD=hush LANG=C\n\
                ExecStart=/bin/skiff server -d /srv --disable traefik --etcd-snapshot-dir /mnt --accept-datastore 7";
    let files = [(UNIT, unit)];
    let storage = "--data-dir=/srv --etcd-snapshot-dir=/mnt ";
    for (purpose, own, added) in [
        (
            Purpose::Reset,
            "--cluster-reset --token-file=old --disable=coredns",
            &*format!("{storage}--token= "),
        ),
        (
            Purpose::Reset,
            "--cluster-reset -d /srv/",
            "--token=hush --etcd-snapshot-dir=/mnt --disable=traefik ",
        ),
        (Purpose::Reset, "--cluster-reset -d /copy", ""),
        (Purpose::Reset, "--debug", ""),
        (Purpose::Read, "ls", storage),
        (Purpose::Call, "save", "--data-dir=/srv "),
    ] {
        assert_eq!(line(purpose, own, &files), format!("{added}{own}"));
    }
    let all = merged(Purpose::Reset, "--cluster-reset", &files).unwrap();
    assert_eq!(all.variables, [("PGPASSWORD".to_owned(), "hush".to_owned())]);
    assert!(all.notes[0].contains("--token") && !all.notes[0].contains("hush") && !all.has_token);
}

#[test]
fn a_server_that_has_never_run_is_not_called() {
    let files =
        [(UNIT, "ExecStart=/bin/skiff server -d ROOT --https-listen-port 7443"), ("server/token", "hush")];
    assert!(line(Purpose::Read, "ls", &files).contains("--etcd-server=https://127.0.0.1:7443"));
    assert!(!line(Purpose::Read, "ls", &files[..1]).contains("--etcd-server"));
}

#[test]
fn a_reset_does_not_guess_the_service() {
    let other = ("etc/systemd/system/skiff-b.service", "ExecStart=/bin/skiff server -d /b --node-name b");
    for (unit, cause) in [
        ("ExecStart=/bin/skiff server", "several servers"),
        ("ExecStart=/opt/start.sh", "directly"),
        ("ExecStart=/bin/skiff server --typo", "unknown flag"),
    ] {
        let files = [(UNIT, unit), other];
        let refusal = merged(Purpose::Reset, "--cluster-reset", &files).unwrap_err().to_string();
        assert!(refusal.contains(cause) && refusal.contains("--data-dir"), "{refusal}");
        assert_eq!(
            line(Purpose::Reset, "--cluster-reset -d /b", &files),
            "--node-name=b --cluster-reset -d /b"
        );
        assert_eq!(line(Purpose::Read, "ls", &files), "ls");
    }
}
