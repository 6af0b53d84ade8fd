//! The testbed itself: hosts are apart from the machine and leave nothing on it, and containerd takes the
//! images.

use std::path::Path;

use skiff_testbed::{Image, Lab, Registry, eventually, expect_eq};

#[test]
fn a_host_keeps_its_changes_to_itself_and_reaps() {
    let lab = Lab::start();
    let (host, other) = (lab.host(1, None), lab.host(2, Some(32)));
    for folder in ["/run", "/var/lib", "/var/log", "/etc", "/etc/skiff"] {
        let file = format!("{folder}/testbed-probe");
        host.write(&file, "mine");
        assert_eq!(host.script(&format!("cat {file}")), "mine");
        assert!(other.read(&file).is_err() && !Path::new(&file).exists(), "{file}");
    }
    host.script(
        "test ! -w /; test ! -w /proc/sys/vm/overcommit_memory; test -w /proc/sys/net/ipv4/ip_forward",
    );
    assert_eq!(host.script("hostname; ls /sys/class/net | grep -x -e eth0 -e br0"), "n1\neth0\n");
    assert!(other.try_script("head -c 40M /dev/zero > /var/lib/big").unwrap_err().contains("No space left"));

    let before = host.processes();
    host.end(host.daemon("sleep", &["sleep", "1000"]), "KILL");
    eventually("no zombie stays", || expect_eq(&host.processes(), &before));
}

#[test]
fn containerd_runs_the_images_and_all_goes_with_the_host() {
    let lab = Lab::start();
    let host = lab.host(1, None);
    host.write(
        "/etc/skiff/containerd.toml",
        "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n",
    );
    host.daemon("containerd", &["containerd", "--config=/etc/skiff/containerd.toml"]);
    eventually("containerd answers", || host.try_script("ctr version"));

    host.write("/run/image.tar", Image::busybox("images.test/imported:1").archive());
    host.script("ctr images import --local /run/image.tar");
    let registry = Registry::start(&lab, 5000);
    let name = format!("{}/private/app:1", registry.host());
    registry.push(&Image::busybox(&name).file("/www/index.html", "pulled\n"));
    let pull =
        |user: &str| host.try_script(&format!("ctr images pull --local --plain-http --user {user} {name}"));
    assert!(pull("puller:wrong").unwrap_err().contains("401"));
    pull(&format!("{}:{}", Registry::USER, Registry::PASSWORD)).unwrap();

    for (port, image, page) in [(81, "images.test/imported:1", "hello\n"), (82, &name, "pulled\n")] {
        let flags = format!("--detach --null-io --net-host --cgroup {}/c{port}", host.cgroup_root());
        host.script(&format!("ctr run {flags} {image} c{port} httpd -f -p {port} -h /www"));
        let url = format!("http://{}:{port}/", host.address());
        assert_eq!(eventually("the container answers", || lab.fetch(&url)), page);
    }

    let mut traces = host.cgroups();
    assert!(traces.iter().any(|dir| dir.ends_with("c82")), "{traces:?}");
    traces.push(host.path("/"));
    traces.extend(std::env::var_os("SKIFF_KEEP").is_none().then(|| host.dir().to_owned()));
    drop(host);
    traces.retain(|path| path.exists());
    assert!(traces.is_empty(), "{traces:?}");
}
