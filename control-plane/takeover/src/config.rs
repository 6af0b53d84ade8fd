//! Skiff's config file: K3s's settings, without those that point at K3s's own data.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skiff_control_plane::files;
use skiff_flags::flag::Kind;
use skiff_flags::{Settings, value};
use skiff_token::{Credentials, Token};

use crate::k3s::{self, Flags, K3s};
use crate::options::Options;
use crate::survey::Survey;

/// The settings of the whole cluster, which a snapshot on a new host must get too.
const CLUSTER_WIDE: [&str; 14] = [
    "cluster-cidr",
    "service-cidr",
    "service-node-port-range",
    "cluster-dns",
    "cluster-domain",
    "flannel-backend",
    "flannel-ipv6-masq",
    "flannel-external-ip",
    "egress-selector-mode",
    "disable",
    "disable-cloud-controller",
    "disable-kube-proxy",
    "disable-network-policy",
    "disable-helm-controller",
];
const DROPPED: [&str; 8] = [
    "config",
    "data-dir",
    "token",
    "token-file",
    "datastore-endpoint",
    "cluster-init",
    "cluster-reset",
    "cluster-reset-restore-path",
];

/// The settings that are written.
pub struct ConfigFile<'a> {
    k3s: &'a K3s,
    flags: Flags,
    /// What the user has to know of them.
    pub notes: Vec<String>,
}

impl<'a> ConfigFile<'a> {
    /// K3s's settings for the target that `options` name. `joins` is set where the datastore is left out.
    pub fn new(k3s: &'a K3s, options: &Options, joins: bool) -> Result<ConfigFile<'a>, String> {
        let mut file = ConfigFile { k3s, flags: Vec::new(), notes: Vec::new() };
        for flag in k3s.table.flags.iter().filter(|flag| k3s.settings.given(flag.name)) {
            let is_removed = k3s.overrides.contains(&(flag.name, flag.default.to_owned()));
            let is_unused = match flag.name {
                "server" => !k3s.is_agent,
                name => name.starts_with("datastore-") && options.datastore_endpoint.is_none(),
            };
            if !is_removed && !is_unused && !DROPPED.contains(&flag.name) {
                let values = match flag.kind {
                    Kind::List => k3s.settings.list(flag.name),
                    Kind::Strings => k3s.settings.strings(flag.name),
                    _ => vec![k3s.settings.text(flag.name).to_owned()],
                };
                file.flags.extend(values.into_iter().map(|value| (flag.name, value)));
            }
        }
        let is_k3s = |text: &str| {
            [&k3s.data_dir, &k3s.config_dir].iter().any(|dir| text.contains(&format!("{}/", dir.display())))
        };
        // Skiff would overwrite K3s's kubeconfig, and prune its snapshots.
        file.flags.retain(|(name, value)| {
            !(["write-kubeconfig", "etcd-snapshot-dir"].contains(name) && is_k3s(value))
        });
        for (name, value) in &file.flags {
            if ["etcd-snapshot-dir", "etcd-s3-bucket", "etcd-s3-config-secret"].contains(name) {
                file.notes.push(format!(
                    "{name} is K3s's too: retention will prune its snapshots; keep a copy of one"
                ));
            } else if is_k3s(value) && *name != "default-local-storage-path" {
                file.notes.push(format!(
                    "{name} names a file in K3s's directories: move it before you remove them"
                ));
            }
        }
        file.set("data-dir", &options.data_dir.to_string_lossy());
        for (name, value) in
            [("server", &options.server), ("datastore-endpoint", &options.datastore_endpoint)]
        {
            if let Some(value) = value {
                k3s.table
                    .find(name)
                    .ok_or_else(|| format!("--{name} is for servers, and this is an agent"))?;
                file.set(name, value);
            }
        }
        if joins {
            let token = k3s.tokens(options)?.into_iter().next();
            let token = token.ok_or("K3s's token was not found: pass --token or --token-file")?;
            if matches!(token.parse(), Ok(Token { credentials: Credentials::Bootstrap(_), .. })) {
                file.notes.push(
                    "the node joins again, with a bootstrap token: if that has expired, pass another with --token"
                        .to_owned(),
                );
            }
            file.set("token", &token);
        }
        Ok(file)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    fn set(&mut self, name: &'static str, value: &str) {
        self.flags.retain(|(known, _)| *known != name);
        self.flags.push((name, value.to_owned()));
    }

    /// Adds what the cluster's objects say, where the settings say nothing.
    pub fn complete(&mut self, survey: &Survey) {
        let is_overridden = |name: &str| self.k3s.overrides.iter().any(|(other, _)| *other == name);
        let (mut recorded, _) = k3s::split(self.k3s.table, &survey.server_args);
        recorded.retain(|(name, _)| {
            CLUSTER_WIDE.contains(name) && self.get(name).is_none() && !is_overridden(name)
        });
        self.flags.extend(recorded);
        for name in survey.tls_sans.iter().filter(|_| !is_overridden("tls-san")) {
            if !self.flags.contains(&("tls-san", name.clone())) {
                self.flags.push(("tls-san", name.clone()));
            }
        }
        if let (None, Some(path)) = (self.get("default-local-storage-path"), &survey.local_storage_path) {
            self.set("default-local-storage-path", path);
        }
        if survey.has_custom_coredns && self.get("cluster-dns-provider") != Some("coredns") {
            self.notes.push(
                "the built-in DNS reads the ConfigMap coredns-custom, and reports in an event what it cannot follow: for \
                 that, set cluster-dns-provider to coredns on every server"
                    .to_owned(),
            );
        }
    }

    /// Leaves the cluster's DNS address to the CoreDNS that a `.skip` file has kept, unless `--set` says otherwise.
    pub fn keep_coredns(&mut self) {
        const PROVIDER: &str = "cluster-dns-provider";
        if !self.k3s.is_agent && !self.k3s.settings.given(PROVIDER) {
            self.set(PROVIDER, "coredns");
            self.notes.push(format!(
                "coredns.yaml.skip keeps your CoreDNS in charge: every server needs {PROVIDER}: coredns"
            ));
        }
    }

    /// Keeps K3s's directory of local-path volumes: only volumes below a configured one are ever reclaimed.
    pub fn keep_storage_path(&mut self) {
        let default = self.k3s.data_dir.join("storage").display().to_string();
        let path = self.get("default-local-storage-path").map_or(default, str::to_owned);
        if Path::new(&path).starts_with(&self.k3s.data_dir) {
            self.notes
                .push(format!("local-path volumes stay in {path}, which K3s's uninstall script DELETES"));
        }
        if !self.k3s.is_agent {
            self.set("default-local-storage-path", &path);
        }
    }

    /// The node's password and ID, and registries.yaml, by their new paths. Adds the setting for the last.
    pub fn host_files(
        &mut self,
        options: &Options,
        password: PathBuf,
        id: PathBuf,
    ) -> Result<Vec<(PathBuf, Vec<u8>)>, String> {
        let mut copies = vec![("../node/password", password), ("../node/id", id)];
        if self.get("private-registry").is_none() && self.k3s.config_dir.join("registries.yaml").exists() {
            let path = options.config.with_file_name("registries.yaml");
            self.set("private-registry", &path.to_string_lossy());
            copies.push(("registries.yaml", path));
        }
        let mut found = Vec::new();
        for (name, path) in copies {
            // An agent without a config file has no directory for `..` to pass through.
            let original = match name.strip_prefix("../") {
                Some(name) => {
                    std::path::absolute(&self.k3s.config_dir).unwrap_or_default().with_file_name(name)
                }
                None => self.k3s.config_dir.join(name),
            };
            found.extend(files::read(&original)?.map(|contents| (path, contents)));
        }
        Ok(found)
    }

    /// The names of its keys.
    pub fn keys(&self) -> Vec<&'static str> {
        self.k3s.table.flags.iter().map(|flag| flag.name).filter(|name| self.get(name).is_some()).collect()
    }

    /// Its text. JSON values are YAML.
    pub fn text(&self) -> String {
        let mut text = "# Written by skiff takeover from K3s's settings.\n".to_owned();
        for flag in self.k3s.table.flags {
            let values = self.flags.iter().filter(|(name, _)| *name == flag.name).map(|(_, value)| value);
            let values: Vec<&String> = values.collect();
            let value: Value = match (flag.kind, values.last()) {
                (_, None) => continue,
                (Kind::List | Kind::Strings, _) => json!(values),
                (Kind::Bool, Some(last)) => value::bool(last).map_or_else(|_| json!(last), Value::from),
                (_, Some(last)) => json!(last),
            };
            text.push_str(&format!("{}: {value}\n", flag.name));
        }
        text
    }

    /// The settings that the server or agent will read from it. Writes a copy below `scratch`.
    pub fn settings(&self, scratch: &Path) -> Result<Settings, String> {
        let path = scratch.join("config.yaml");
        files::write(&path, self.text().as_bytes())?;
        k3s::parse(self.k3s.table, &vec![("config", path.display().to_string())], Vec::new())
    }
}
