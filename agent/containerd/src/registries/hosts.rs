//! containerd's hosts.toml files, one for each registry. It reads them at every pull.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::endpoint::Endpoint;
use super::{DOCKER_HUB, DOCKER_HUB_HOST, Registries, Tls, WILDCARD};
use crate::files::{self, quoted};
use crate::{Config, Error};

/// By this a file is known as ours; the user's own are never removed.
const HEADER: &str = "# Written by skiff from registries.yaml.\n";
const FILE: &str = "hosts.toml";

/// Writes the files, and removes those of registries that are no longer named. Blocks.
pub(crate) fn write_hosts(registries: &Registries, config: &Config) -> Result<(), Error> {
    let dir = config.hosts_dir();
    let wanted = render(registries, config.disable_default_registry_endpoint);
    for (folder, text) in &wanted {
        files::replace(&dir.join(folder).join(FILE), text)?;
    }
    for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
        let path = entry.path().join(FILE);
        let is_wanted = entry.file_name().to_str().is_some_and(|name| wanted.contains_key(name));
        if !is_wanted && fs::read_to_string(&path).is_ok_and(|text| text.starts_with(HEADER)) {
            fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            // An empty folder would hide the one for all registries.
            let _ = fs::remove_dir(entry.path());
        }
    }
    Ok(())
}

/// The texts, by folder.
pub(super) fn render(registries: &Registries, disable_default_endpoint: bool) -> BTreeMap<&str, String> {
    let names: BTreeSet<&str> =
        registries.mirrors.keys().chain(registries.tls.keys()).map(String::as_str).collect();
    let file = |name| {
        let folder = if name == WILDCARD { "_default" } else { name };
        (folder, render_one(registries, name, disable_default_endpoint))
    };
    names.into_iter().map(file).collect()
}

fn render_one(registries: &Registries, name: &str, disable_default_endpoint: bool) -> String {
    let tls_of = |host: &str| {
        let alias = if host == DOCKER_HUB_HOST { DOCKER_HUB } else { host };
        [host, alias, WILDCARD].iter().find_map(|key| registries.tls.get(*key)).map(tls).unwrap_or_default()
    };
    let settings = |endpoint: &Endpoint| {
        let path = if endpoint.overrides_path() { "override_path = true\n" } else { "" };
        format!("capabilities = [\"pull\", \"resolve\"]\n{path}{}", tls_of(&endpoint.host))
    };
    let mirrors = registries.mirrors.get(name).or_else(|| registries.mirrors.get(WILDCARD));
    let mut mirrors = mirrors.map_or(&[][..], Vec::as_slice);

    // The top of the file describes the last resort: without `server`, the registry itself.
    let mut text = HEADER.to_owned();
    match mirrors.split_last() {
        Some((last, others)) if disable_default_endpoint => {
            text += &format!("server = {}\n{}", quoted(&last.to_string()), settings(last));
            mirrors = others;
        }
        _ => text += &tls_of(if name == DOCKER_HUB { DOCKER_HUB_HOST } else { name }),
    }
    for mirror in mirrors {
        text += &format!("\n[host.{}]\n{}", quoted(&mirror.to_string()), settings(mirror));
    }
    if mirrors.is_empty() {
        // containerd 1.x rejects a file without this table.
        text += "\n[host]\n";
    }
    text
}

fn tls(tls: &Tls) -> String {
    let mut text = String::new();
    if let Some(ca) = &tls.ca_file {
        text += &format!("ca = {}\n", quoted(ca));
    }
    match (&tls.cert_file, &tls.key_file) {
        (Some(cert), Some(key)) => text += &format!("client = [[{}, {}]]\n", quoted(cert), quoted(key)),
        (Some(both), None) => text += &format!("client = {}\n", quoted(both)),
        (None, _) => {}
    }
    if tls.insecure_skip_verify {
        text += "skip_verify = true\n";
    }
    text
}
