use std::fs;
use std::path::Path;

use toml::Table;

use super::*;
use crate::programs::Runtime;

const V2: &str = "io.containerd.grpc.v1.cri";
const IMAGES: &str = "io.containerd.cri.v1.images";
const RUNTIME: &str = "io.containerd.cri.v1.runtime";

/// config.toml of a node with these files in `etc/containerd`.
fn written(snapshotter: &str, own: &[(&str, &str)]) -> Result<Table, Error> {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(dir.path());
    own.iter().for_each(|(name, text)| assert!(files::replace(&config.etc_dir().join(name), text).unwrap()));
    let runtime =
        |handler| Runtime { handler, runtime_type: "io.containerd.runc.v2", program: handler.into() };
    let programs = Programs {
        containerd: dir.path().join("containerd"),
        ctr: PathBuf::new(),
        runtimes: vec![runtime("runc"), runtime("nvidia")],
        default_runtime: "runc",
        cni_bin_dir: "/cni".into(),
        path: Default::default(),
    };
    let host = Host {
        snapshotter: snapshotter.to_owned(),
        systemd_cgroup: true,
        in_user_namespace: false,
        restrict_oom_score_adj: false,
        disable_apparmor: false,
    };
    let setup = Setup {
        config,
        programs,
        host,
        setpriv: None,
        redirector: Arc::default(),
        applied: Mutex::default(),
    };
    setup.write("configs: {a.test: {auth: {username: me}}}")?;
    Ok(fs::read_to_string(setup.config.config_file()).unwrap().parse().unwrap())
}

#[test]
fn layers_are_synced_to_disk_and_a_remote_snapshotter_is_a_proxy_plugin() {
    let config = written("stargz", &[]).unwrap();
    let plugins = &config["plugins"];
    assert_eq!(plugins[V2]["image_pull_with_sync_fs"].as_bool(), Some(true));
    assert_eq!(plugins["io.containerd.service.v1.diff-service"]["sync_fs"].as_bool(), Some(true));
    assert_eq!(plugins[V2]["containerd"]["disable_snapshot_annotations"].as_bool(), Some(false));
    assert_eq!(config["proxy_plugins"]["stargz"]["type"].as_str(), Some("snapshot"));
}

#[test]
fn a_template_and_drop_ins_of_both_versions_extend_the_base() {
    let template = format!(
        "{{{{ template \"base\" . }}}}\n[plugins.'{RUNTIME}'.containerd.runtimes.nvidia.options]\n\
         NoPivotRoot = {{{{ .SystemdCgroup }}}}\n"
    );
    let old = format!("version = 2\n[plugins.'{V2}']\nmax_concurrent_downloads = 9\nenable_cdi = false\n");
    let new = format!("version = 3\n[plugins.'{RUNTIME}']\nenable_cdi = true\ncni.bin_dirs = ['/own']\n");
    let own = [
        ("config-v3.toml.tmpl", &*template),
        ("config.toml.tmpl", "not read"),
        ("config.toml.d/z.toml", &*old),
        ("config-v3.toml.d/a.toml", &*new),
    ];
    let config = written("overlayfs", &own).unwrap();
    let (images, runtime) = (&config["plugins"][IMAGES], &config["plugins"][RUNTIME]);
    assert_eq!(config["version"].as_integer(), Some(3));
    let options = &runtime["containerd"]["runtimes"]["nvidia"]["options"];
    assert_eq!(
        (options["NoPivotRoot"].as_bool(), options["BinaryName"].as_str()),
        (Some(true), Some("nvidia"))
    );
    assert_eq!((runtime["enable_cdi"].as_bool(), runtime["cni"].get("bin_dir")), (Some(true), None));
    assert_eq!(images["max_concurrent_downloads"].as_integer(), Some(9));
    assert_eq!(images["snapshotter"].as_str(), Some("overlayfs"));
    assert_eq!(images["registry"]["configs"]["a.test"]["auth"]["username"].as_str(), Some("me"));
    assert!(images["pinned_images"]["sandbox"].as_str().unwrap().starts_with("localhost/skiff/pause"));
}

#[test]
fn an_edited_copy_of_an_old_k3s_config_keeps_its_edits_and_loses_its_paths() {
    let template = "state = '/run/k3s/containerd'\n\
        [plugins.cri.cni]\nbin_dir = '/var/lib/rancher/k3s/data/0123/bin'\nconf_dir = '/etc/own'\n\
        [plugins.cri.containerd]\ndefault_runtime_name = 'nvidia'\n\
        [plugins.cri.registry.mirrors.'a.test']\nendpoint = ['http://b.test']\n";
    let config = written("overlayfs", &[("config.toml.tmpl", template)]).unwrap();
    let cri = &config["plugins"][V2];
    assert_eq!(config["state"].as_str().map(Path::new), Some(&*Config::new(Path::new("/")).state_dir));
    assert_eq!(
        [&cri["cni"]["bin_dir"], &cri["cni"]["conf_dir"]].map(|dir| dir.as_str().unwrap()),
        ["/cni", "/etc/own"]
    );
    assert_eq!(cri["containerd"]["default_runtime_name"].as_str(), Some("nvidia"));
    assert_eq!(cri["registry"]["config_path"].as_str(), Some(""));
}

#[test]
fn a_broken_file_is_named_with_its_line_and_without_its_text() {
    for (name, text) in
        [("config.toml.tmpl", "\n{{ .Nothing }} s3cret"), ("config.toml.d/a.toml", "\na = s3cret")]
    {
        let error = written("overlayfs", &[(name, text)]).unwrap_err().to_string();
        assert!(error.contains(name) && error.contains("line 2") && !error.contains("s3cret"), "{error}");
    }
}
