//! `install.sh` and the scripts it writes, on machines of their own.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use skiff_test_support::needs::Need;

use crate::machine::{Init, Machine};
use crate::{SKIFF, checkout, run};

const UNIT: &str = "/etc/systemd/system/skiff.service";
const TOKEN: &str = "s3cr3t-word";

fn mode(machine: &Machine, name: &str) -> u32 {
    std::fs::metadata(machine.path(name)).expect("a file").permissions().mode() & 0o777
}

/// The lines of a text that begin so.
fn lines<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    text.lines().filter(|line| line.starts_with(start)).collect()
}

#[test]
fn a_server_is_installed_changed_upgraded_and_removed_without_a_trace() {
    let machine = Machine::new(Init::Systemd);
    let before = machine.files();
    machine.install("SKIFF_NODE_NAME='a \"b\" $c'", "server --node-ip 10.0.0.1 --tls-san='x y'").ok();
    assert_eq!(machine.asked(), "systemctl daemon-reload\nsystemctl enable skiff\nsystemctl restart skiff\n");
    let unit = machine.read(UNIT);
    let wanted = "ExecStart=/usr/local/bin/skiff server \"--node-ip\" \"10.0.0.1\" \"--tls-san=x y\"";
    assert_eq!(lines(&unit, "ExecStart="), [wanted]);
    let variables = format!("{UNIT}.env");
    assert_eq!(machine.read(&variables), "SKIFF_NODE_NAME=\"a \\\"b\\\" \\$c\"\n");
    assert_eq!(mode(&machine, &variables), 0o600);
    assert_eq!(std::fs::read_link(machine.path("/usr/local/bin/etcdutl")).unwrap().to_str(), Some("skiff"));
    machine.sh("etcdutl --help && skiff --version").ok();

    // Once more, while it runs: nothing changes, nothing is restarted.
    std::fs::write(machine.path("/srv/running"), "").unwrap();
    let installed = machine.files();
    let said = machine.install("", "").ok();
    assert!(said.contains("nothing has changed"), "{said}");
    assert_eq!((machine.files(), machine.read(UNIT)), (installed, unit.clone()));
    assert_eq!(machine.asked(), "systemctl daemon-reload\nsystemctl enable skiff\n");
    machine.install("INSTALL_SKIFF_FORCE_RESTART=true", "").ok();
    assert!(machine.asked().ends_with("systemctl restart skiff\n"));

    // Another binary keeps the settings; INSTALL_SKIFF_REPLACE drops them all.
    machine.sh("cp /srv/skiff /srv/new; echo >>/srv/new").ok();
    machine.install("INSTALL_SKIFF_BINARY=/srv/new", "").ok();
    assert!(machine.asked().ends_with("systemctl restart skiff\n"));
    assert_eq!(machine.read(UNIT), unit);
    assert!(machine.read(&variables).contains("SKIFF_NODE_NAME"));
    machine
        .install("INSTALL_SKIFF_REPLACE=true INSTALL_SKIFF_SKIP_START=true INSTALL_SKIFF_EXEC='--debug'", "")
        .ok();
    assert_eq!(machine.asked(), "systemctl daemon-reload\nsystemctl enable skiff\n");
    assert_eq!(
        lines(&machine.read(UNIT), "ExecStart="),
        ["ExecStart=/usr/local/bin/skiff server \"--debug\""]
    );
    assert_eq!(machine.read(&variables).trim(), "");

    machine.sh("skiff-uninstall.sh").ok();
    let asked = machine.asked();
    assert!(asked.contains("systemctl stop skiff\nsystemctl disable skiff\n"), "{asked}");
    assert_eq!(machine.files(), before);
}

#[test]
fn a_url_makes_it_an_agent_and_openrc_gets_a_script() {
    let machine = Machine::new(Init::OpenRc);
    let before = machine.files();
    machine.install(&format!("SKIFF_URL=https://a:6443 SKIFF_TOKEN={TOKEN}"), "--node-name \"it's\"").ok();
    assert_eq!(machine.asked(), "rc-update add skiff-agent default\nrc-service skiff-agent restart\n");
    assert_eq!(mode(&machine, "/etc/skiff/skiff-agent.env"), 0o600);
    // As OpenRC starts it: the script is sourced, and its arguments are evaluated.
    let as_started = "{ . /etc/init.d/skiff-agent; } && eval printf '%s,' \"$command\" \"$command_args\" \
                      && env | grep ^SKIFF_ | sort";
    let told = machine.sh(as_started).ok();
    let wanted = format!(
        "/usr/local/bin/skiff,agent,--node-name,it's,SKIFF_TOKEN={TOKEN}\nSKIFF_URL=https://a:6443\n"
    );
    assert_eq!(told, wanted);

    // A server beside it; the first one that goes leaves what both need.
    std::fs::write(machine.path("/srv/server.yaml"), "disable-agent: true").unwrap();
    let said = machine.install("", "server --config /srv/server.yaml --agent-token x").ok();
    assert!(said.contains("service flags are visible to all users"), "{said}");
    machine.sh("skiff-agent-uninstall.sh").ok();
    let asked = machine.asked();
    assert!(asked.contains("rc-service skiff-agent stop\nrc-update del skiff-agent default\n"), "{asked}");
    assert!(!asked.contains("rc-service skiff stop"), "{asked}");
    machine.sh("skiff --version && test ! -e /etc/init.d/skiff-agent").ok();
    machine.sh("skiff-uninstall.sh").ok();
    assert_eq!(machine.files(), before);
}

/// Where a server is started on a machine without a network, and when it is ready.
const START: &str = "
    eval \"$(sed -n 's/^ExecStart=//p' /etc/systemd/system/skiff.service)\" >/var/log/server 2>&1 &
    for _ in $(seq 600); do ! grep -q 'ready: other servers join' /var/log/server || break; sleep 0.1; done
    grep -q 'ready: other servers join' /var/log/server || { cat /var/log/server; exit 1; }";

#[test]
fn killall_ends_a_server_whose_binary_was_replaced_and_data_goes_with_the_last_service() {
    let machine = Machine::new(Init::Systemd);
    let before = machine.files();
    let flags = "--node-ip=127.0.0.1 --node-name=s1 --datastore-endpoint=sqlite --data-dir /opt/data";
    machine.install("", &format!("server {flags}")).ok();
    let script = format!(
        "set -e
        running() {{ for process in /proc/[0-9]*; do readlink $process/exe; done; }}
        mkdir -p /opt/data/others{START}
        cp /srv/skiff /srv/new; echo >>/srv/new
        INSTALL_SKIFF_BINARY=/srv/new /srv/install.sh
        running | grep 'skiff (deleted)'
        skiff-killall.sh
        if running | grep skiff; then exit 1; fi
        grep -q 'received signal' /var/log/server
        rm /var/log/server
        test -e /opt/data/server/token"
    );
    machine.sh(&script).ok();
    // The server itself asks whether the host is shutting down.
    let asked = machine.asked().replace("systemctl is-system-running\n", "");
    assert!(asked.ends_with("systemctl stop skiff\n"), "{asked}");

    machine.sh("skiff-uninstall.sh && rm -rf /opt/data/node && rmdir /opt/data/others /opt/data /opt").ok();
    assert_eq!(machine.files(), before);
}

#[test]
fn killall_ends_what_skiff_has_started_and_nothing_else() {
    let machine = Machine::new(Init::Systemd);
    machine.install("INSTALL_SKIFF_SKIP_START=true", "server").ok();
    // A shell in place of the binary has children, as a node with pods will.
    let script = "set -e
        cp /bin/busybox /usr/local/bin/skiff && ln -s /usr/local/bin/skiff /srv/sh
        /srv/sh -c 'sleep 1000 & sleep 1000 & wait' &
        tail -f /dev/null &
        for _ in $(seq 600); do [ $(pidof sleep | wc -w) -lt 2 ] || break; sleep 0.1; done
        pidof sleep
        skiff-killall.sh
        if pidof sleep; then exit 1; fi
        pidof tail";
    machine.sh(script).ok();
}

#[test]
fn what_cannot_be_is_refused_and_changes_nothing() {
    let machine = Machine::new(Init::Systemd);
    let before = machine.files();
    for (variables, arguments, part) in [
        ("INSTALL_SKIFF_SKIP_STRAT=true", "", "unknown variable INSTALL_SKIFF_SKIP_STRAT"),
        ("INSTALL_SKIFF_SKIP_START=maybe", "", "must be true or false"),
        ("INSTALL_SKIFF_BINARY=/nowhere", "", "/nowhere not found"),
        ("INSTALL_SKIFF_BINARY=/bin/busybox", "", "is not a skiff binary for this machine"),
        ("INSTALL_SKIFF_RUNTIME_DIR=/nowhere", "", "/nowhere is not a directory"),
        ("INSTALL_SKIFF_SHA256=abc", "", "checksum mismatch"),
        ("INSTALL_SKIFF_SKIP_DOWNLOAD=true", "", "no binary to install"),
        ("INSTALL_SKIFF_BIN_DIR=/no/where", "", "/no/where does not exist"),
        ("INSTALL_SKIFF_BIN_DIR=bin", "", "not an absolute path"),
        ("INSTALL_SKIFF_EXEC=\"--node-name='x\"", "", "unterminated quote"),
        ("SKIFF_URL=https://a:6443", "", "needs a token"),
        ("", "server --token-file token", "the token file token needs an absolute path"),
        ("", "server --token-file=./token", "the token file ./token needs an absolute path"),
        ("SKIFF_TOKEN_FILE=token", "", "the token file token needs an absolute path"),
        ("", "server --agent-token-file agents", "the token file agents needs an absolute path"),
        ("K3S_AGENT_TOKEN_FILE=agents", "", "the token file agents needs an absolute path"),
        ("SKIFF_TOKEN=x", "agent", "needs the URL of a server"),
        ("SKIFF_TOKEN=\"$(printf 'a\\nb')\"", "", "SKIFF_TOKEN contains a newline"),
        ("", "server --node-nmae x", "did you mean --node-name?"),
        ("", "server --node-name", "needs a value"),
        ("", "etcd", "only server and agent"),
    ] {
        let refused = machine.install(variables, arguments);
        let said = format!("{variables} {arguments}: {}{}", refused.stdout, refused.stderr);
        assert!(refused.code == 1 && refused.stderr.contains(part), "{said}");
        assert_eq!(machine.files(), before, "{said}");
        assert_eq!(machine.asked(), "", "{said}");
    }
}

#[test]
fn new_settings_name_the_variables_that_they_drop() {
    let machine = Machine::new(Init::Systemd);
    machine
        .install(&format!("SKIFF_URL=https://a:6443 SKIFF_TOKEN={TOKEN} SKIFF_NODE_NAME=a"), "server")
        .ok();
    let said =
        machine.install("INSTALL_SKIFF_REPLACE=true SKIFF_NODE_NAME=b", "server --token-file /not/yet").ok();
    assert!(said.contains("skiff no longer has: SKIFF_TOKEN SKIFF_URL\n") && !said.contains(TOKEN), "{said}");
    let said = machine.install("SKIFF_NODE_NAME=c", "server").ok();
    assert!(!said.contains("no longer has"), "{said}");
}

#[test]
fn another_run_keeps_the_role_and_the_settings_and_a_new_role_replaces_the_service() {
    for (init, unit, variables) in [
        (Init::Systemd, "/etc/systemd/system/NAME.service", "/etc/systemd/system/NAME.service.env"),
        (Init::OpenRc, "/etc/init.d/NAME", "/etc/skiff/NAME.env"),
    ] {
        let machine = Machine::new(init);
        let install = |variables: &str, arguments: &str| {
            let in_place = "INSTALL_SKIFF_BIN_DIR=/srv INSTALL_SKIFF_BIN_DIR_READ_ONLY=true";
            machine.install(&format!("{in_place} {variables}"), arguments).ok()
        };
        let has = |name: &str, line: &str, saved: &str| {
            let read = |path: &str| machine.read(&path.replace("NAME", name)).replace(['"', '\'', '\\'], "");
            assert!(read(unit).lines().any(|own| own.ends_with(line)), "{}", read(unit));
            assert_eq!(read(variables).trim().replace('\n', " "), saved);
            let other = if name == "skiff" { "skiff-agent" } else { "skiff" };
            assert!(!machine.path(&unit.replace("NAME", other)).exists());
        };
        std::fs::write(machine.path("/srv/running"), "").unwrap();
        install("K3S_URL=https://a:6443 no_proxy=x", "-t old --debug --node-ip 10.0.0.1 --node-label a=1");
        let said = install(&format!("SKIFF_TOKEN={TOKEN}"), "");
        assert!(said.contains("no longer has: -t\n") && !said.contains(TOKEN), "{said}");
        install("", "--kubelet-arg --v=2 --node-label b=1 --node-ip=10.0.0.2");
        install("", "--node-label=b=2");
        let flags = "--debug --node-label a=1 --kubelet-arg --v=2 --node-ip=10.0.0.2 --node-label=b=2";
        let saved = format!("no_proxy=x SKIFF_TOKEN={TOKEN}");
        has("skiff-agent", &format!("agent {flags}"), &format!("K3S_URL=https://a:6443 {saved}"));

        install("SKIFF_TLS_SAN=api", "server --disable traefik --accept-datastore=0");
        assert!(machine.asked().lines().any(|line| line.contains("stop") && line.contains("skiff-agent")));
        install("SKIFF_URL=https://b:6443", "--disable servicelb");
        let line = format!("server {flags} --disable traefik --disable servicelb");
        has("skiff", &line, &format!("{saved} SKIFF_TLS_SAN=api SKIFF_URL=https://b:6443"));
        install("", "agent");
        has("skiff-agent", &format!("agent {flags}"), &format!("{saved} SKIFF_URL=https://b:6443"));

        install(r#"SKIFF_NODE_NAME='"$a" \b'"#, r#"--data-dir '/it'\''s  "100%" $HOME\x'"#);
        let said = install("no_proxy=x", "--debug");
        assert!(said.contains("nothing has changed"), "{said}");
    }
}

#[test]
fn a_binary_is_fetched_and_its_checksum_compared() {
    let machine = Machine::new(Init::Systemd);
    let fetch = |prepare: &str| {
        machine.sh(&format!(
            "cd /srv && mkdir -p web && cp skiff web/skiff && sha256sum skiff >web/skiff.sha256 && {prepare}
             httpd -p 127.0.0.1:8000 -h /srv/web
             INSTALL_SKIFF_ARTIFACT_URL=http://127.0.0.1:8000/skiff ./install.sh"
        ))
    };
    let refused = fetch("echo >>web/skiff;");
    assert!(refused.code == 1 && refused.stderr.contains("checksum mismatch"), "{}", refused.stderr);
    fetch("").ok();
    machine.sh("cmp /srv/skiff /usr/local/bin/skiff").ok();
}

#[test]
fn a_folder_that_cannot_be_written_to_is_left_alone() {
    let machine = Machine::new(Init::Systemd);
    machine.sh("cp /srv/skiff /usr/local/bin/skiff").ok();
    let before = machine.files();
    machine.install("INSTALL_SKIFF_BIN_DIR_READ_ONLY=true", "").ok();
    let of_folder = |machine: &Machine| {
        let files = machine.files().into_keys();
        files.filter(|name| name.starts_with("usr/local/bin")).collect::<Vec<_>>()
    };
    assert_eq!(of_folder(&machine).len(), 2, "the folder and the binary");
    machine.sh("/etc/skiff/skiff-uninstall.sh").ok();
    assert_eq!(machine.files(), before);
}

#[test]
fn systemd_and_shellcheck_have_nothing_against_what_is_written() {
    let machine = Machine::new(Init::Systemd);
    machine.install("INSTALL_SKIFF_NAME=one", "server --node-name='a %b'").ok();
    let written = machine.read("/etc/systemd/system/skiff-one.service");
    // The unit names the binary of another machine.
    let unit = machine.path("/srv/skiff-one.service");
    std::fs::write(&unit, written.replace("/usr/local/bin/skiff", SKIFF)).unwrap();
    let mut analyze = Command::new(Need::Systemd.program("systemd-analyze"));
    let verified = run(analyze.args(["verify", "--man=no", "--recursive-errors=no"]).arg(&unit));
    assert!(verified.code == 0 && verified.stderr.is_empty(), "{}", verified.stderr);
    for setting in ["Type=notify", "KillMode=process", "Delegate=yes", "Restart=always", "TimeoutStartSec=0"]
    {
        assert!(written.lines().any(|line| line == setting), "{setting}: {written}");
    }

    let scripts = ["skiff-killall.sh", "skiff-one-uninstall.sh"];
    let paths = scripts.map(|name| machine.path("/usr/local/bin").join(name));
    run(Command::new(Need::ShellCheck.program("shellcheck")).arg("--severity=warning").args(paths)).ok();
}

/// The uninstall script, and the purge of the Debian package.
const REMOVALS: [&str; 2] = ["skiff-uninstall.sh", "rm /etc/systemd/system/skiff*; sh /srv/postrm.sh purge"];

/// Runs a script on a machine with a server that never started. `put` creates files, and `bind` mounts a folder.
fn after_install(flags: &str, script: &str) -> String {
    let machine = Machine::new(Init::Systemd);
    machine.install("", &format!("server {flags}")).ok();
    let scripts = ["deploy/debian/postrm.sh", "deploy/ansible/roles/skiff/files/remove-data.sh"];
    run(Command::new("cp").current_dir(checkout()).args(scripts).arg(machine.path("/srv"))).ok();
    let helpers = r#"set -e
        put() { for file; do mkdir -p "${file%/*}"; touch "$file"; done; }
        bind() { mkdir -p "$2"; mount --bind "$1" "$2"; }
        list() { find "$@" -type f | sort | xargs; }"#;
    let said = machine.sh(&format!("{helpers}\n{script}")).ok();
    said.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn a_removal_empties_the_disk_of_the_datastore_and_no_other_mount() {
    for removal in REMOVALS {
        let script = format!(
            "cd /var/lib
            put /mnt/own/precious /mnt/db/etcd/name skiff/server/token skiff/.hidden kubelet/skiff-kubelet
            bind /mnt/db skiff/server/db
            for point in skiff/storage skiff/server/db/snapshots 'skiff/server/manifests/my apps/a' \
                /etc/skiff/keys kubelet/seccomp kubelet/pods/1/volume-subpaths/v/c/0; do bind /mnt/own \"$point\"; done
            {removal}
            list /mnt skiff/server/token skiff/.hidden kubelet/skiff-kubelet kubelet/seccomp"
        );
        assert_eq!(after_install("", &script), "/mnt/own/precious kubelet/seccomp/precious", "{removal}");
    }
}

#[test]
fn a_removal_deletes_its_own_links_at_the_paths_of_k3s() {
    for removal in REMOVALS {
        let script = format!(
            "mkdir -p /etc/rancher/k3s /var/lib/rancher/k3s; cd /var/lib/rancher/k3s; mkdir agent server
            ln -s /etc/skiff/skiff.yaml /etc/rancher/k3s/k3s.yaml; ln -s /var/lib/skiff/agent/images agent
            ln -s /home/skiff/manifests server
            {removal}
            find /etc/rancher * | xargs"
        );
        assert_eq!(after_install("", &script), "server server/manifests", "{removal}");
    }
}

#[test]
fn a_removal_follows_no_symlink() {
    for removal in REMOVALS {
        let script = format!(
            "put /mnt/precious /mnt/skiff-kubelet; ln -s /mnt /var/lib/kubelet; ln -s /mnt /var/lib/skiff
            {removal}
            list /mnt"
        );
        assert_eq!(after_install("", &script), "/mnt/precious /mnt/skiff-kubelet", "{removal}");
    }
}

#[test]
fn killall_unmounts_volumes_below_a_root_folder_with_a_space() {
    let script = "put /mnt/precious '/opt/a b/skiff-kubelet'; bind /mnt '/opt/a b/pods/1/volumes/v/a'
        skiff-killall.sh
        list /mnt /opt";
    assert_eq!(after_install("", script), "/mnt/precious /opt/a b/skiff-kubelet");
}

#[test]
fn uninstalling_deletes_only_its_own_files_of_the_data_directory_in_use() {
    let kept = "/old/server/LOCK /old/server/token /opt/agent/run /opt/node/bin/npm /opt/node/id \
                /opt/node/password /opt/server/www/index /var/log/skiff.log";
    let script = format!(
        "put {kept}; cd /opt
        put server/LOCK server/db/state.db server/cluster.json server/snapshot-mount.json
        put agent/LOCK agent/client-kubelet.key
        echo 'data-dir: /old' >/etc/skiff/config.yaml
        skiff-uninstall.sh
        list /old /opt /var/log"
    );
    assert_eq!(after_install("--data-dir /opt", &script), kept);
}

#[test]
fn uninstalling_finds_a_data_directory_with_spaces_and_quotes() {
    let dir = r#"/opt/my  data=1 #it's "100%" $HOME\x"#;
    for init in [Init::Systemd, Init::OpenRc] {
        let machine = Machine::new(init);
        let write = |name, text: &str| std::fs::write(machine.path(name), text).unwrap();
        write("/srv/dir", dir);
        write("/srv/double.yaml", &format!("\u{feff}data-dir: {dir:?} # a comment\r\n"));
        write("/srv/single.yaml", &format!("data-dir: '{}'", dir.replace('\'', "''")));
        for install in [
            r#"./install.sh server --data-dir "$dir" --node-label 'a= -d /opt/my'"#,
            r#"./install.sh server -d="$dir""#,
            r#"SKIFF_DATA_DIR=$dir ./install.sh"#,
            "./install.sh --config /srv/double.yaml",
            "./install.sh; mkdir /etc/skiff/config.yaml.d; cp single.yaml /etc/skiff/config.yaml.d/a.yml",
        ] {
            let script = format!(
                r#"set -e; cd /srv; dir=$(cat dir)
                for data in /opt/my "$dir"; do mkdir -p "$data/server"; touch "$data/server/LOCK"; done
                export INSTALL_SKIFF_BIN_DIR=/srv INSTALL_SKIFF_BIN_DIR_READ_ONLY=true
                {{ {install}; /etc/skiff/skiff-uninstall.sh; }} >&2
                find /opt -type f"#
            );
            assert_eq!(machine.sh(&script).ok(), "/opt/my/server/LOCK\n", "{init:?}: {install}");
        }
    }
}

#[test]
fn proxy_variables_are_saved_and_do_not_make_an_upgrade_replace_the_settings() {
    let machine = Machine::new(Init::Systemd);
    let saved = "SKIFF_DEBUG=\"true\"\nCONTAINERD_NO_PROXY=\"a\"\nHTTPS_PROXY=\"http://b\"\nno_proxy=\"c\"\n";
    machine.install(&saved.replace('\n', " "), "").ok();
    machine.install("HTTP_PROXY=http://other", "").ok();
    assert_eq!(machine.read(&format!("{UNIT}.env")), saved);
}

#[test]
fn uninstalling_keeps_the_node_password_and_no_other_setting() {
    let kept = "/etc/skiff/node/id /etc/skiff/node/password";
    let script = format!(
        "put {kept} /etc/skiff/node/data-disk.json /etc/skiff/config.yaml /etc/skiff/.token; skiff-uninstall.sh; list /etc/skiff"
    );
    assert_eq!(after_install("", &script), kept);
}

#[test]
fn uninstalling_leaves_the_data_directory_of_k3s_that_the_server_refused() {
    let kept = "/k3s/agent/etc/containerd/config.toml /k3s/agent/images/own.tar /k3s/server/db/state.db";
    assert_eq!(after_install("--data-dir /k3s", &format!("put {kept}; skiff-uninstall.sh; list /k3s")), kept);
}

#[test]
fn the_reset_playbook_deletes_volumes_and_nothing_beside_them() {
    let script = "put /mnt/precious /opt/storage/photos/1 /opt/storage/pvc-1_a_b/data /opt/agent/images/a.tar
        bind /mnt /opt/server/manifests; bind /mnt /opt/storage/pvc-2_a_b/disk
        sh -s /opt </srv/remove-data.sh
        umount /opt/server/manifests /opt/storage/pvc-2_a_b/disk
        list /mnt /opt";
    assert_eq!(after_install("", script), "/mnt/precious /opt/storage/photos/1");
}
