//! containerd's hosts.toml files, one for each registry. It reads them at every pull.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use sha2::{Digest, Sha256};

use super::redirector::{Redirector, Route, Routes};
use super::{DOCKER_HUB, DOCKER_HUB_HOST, Registries, RegistriesError, Tls, WILDCARD, rewrite, spegel};
use crate::files::{self, quoted, quoted_path};
use crate::{Config, Error};

/// By this a file is known as ours; the user's own are never removed.
const HEADER: &str = "# Written by skiff from registries.yaml.\n";
const FILE: &str = "hosts.toml";
/// Stands for the redirector's address while it has none.
const NO_REDIRECTOR: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);

/// The hosts.toml files of a registries.yaml, by directory. Does no I/O.
pub fn render_registries(source: &str) -> Result<BTreeMap<String, String>, RegistriesError> {
    Ok(render(&Registries::parse(source)?, &Config::new(Path::new("/")), NO_REDIRECTOR.into()).0)
}

/// Writes the files, and removes those of registries that are no longer named. Blocks.
pub(crate) fn write_hosts(
    registries: &Registries,
    config: &Config,
    redirector: &Redirector,
) -> Result<(), Error> {
    let dir = config.hosts_dir();
    let (mut wanted, routes) = render(registries, config, NO_REDIRECTOR.into());
    if !routes.is_empty() {
        let listener =
            redirector.listen().map_err(Error::io("open a loopback port for", &config.private_registry))?;
        files::replace(&config.redirector_certificate(), &listener.certificate)?;
        wanted = render(registries, config, listener.address).0;
    }
    redirector.set_routes(routes);
    for (folder, text) in &wanted {
        files::replace(&dir.join(folder).join(FILE), text)?;
    }
    for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
        let path = entry.path().join(FILE);
        let is_wanted = entry.file_name().to_str().is_some_and(|name| wanted.contains_key(name));
        if !is_wanted && fs::read_to_string(&path).is_ok_and(|text| text.starts_with(HEADER)) {
            fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            // An empty directory would hide the one for all registries.
            let _ = fs::remove_dir(entry.path());
        }
    }
    Ok(())
}

/// The texts by directory, and the routes by which they lead through the redirector.
pub(super) fn render(
    registries: &Registries,
    config: &Config,
    redirector: SocketAddr,
) -> (BTreeMap<String, String>, Routes) {
    let names: BTreeSet<&str> =
        registries.mirrors.keys().chain(registries.tls.keys()).map(String::as_str).collect();
    let (mut files, mut routes) = (BTreeMap::new(), Routes::new());
    for name in names {
        let mirrors = mirrors_of(registries, name, config, |key, route| {
            // The same after a reload, for the pulls that are under way.
            let id = format!("{:.16x}", Sha256::digest(format!("{name} {key}")));
            let url = format!("https://{redirector}/{id}");
            routes.insert(id, route);
            url
        });
        let own = tls_of(registries, if name == DOCKER_HUB { DOCKER_HUB_HOST } else { name });
        let dir = if name == WILDCARD { "_default" } else { name };
        files.insert(
            dir.to_owned(),
            render_one(&mirrors, &render_tls(&own, None), config.disable_default_registry_endpoint),
        );
    }
    (files, routes)
}

/// The URL and the settings of each mirror of a registry. `redirect` gives the URL of a route.
fn mirrors_of(
    registries: &Registries,
    name: &str,
    config: &Config,
    mut redirect: impl FnMut(&str, Route) -> String,
) -> Vec<(String, String)> {
    let settings = |overrides_path: bool, tls: &str| {
        let path = if overrides_path { "override_path = true\n" } else { "" };
        format!("capabilities = [\"pull\", \"resolve\"]\n{path}{tls}")
    };
    let redirected = |tls: &Tls| settings(true, &render_tls(tls, Some(&config.redirector_certificate())));
    let mut mirrors = Vec::new();
    let Some(mirror) = registries.mirrors.get(name).or_else(|| registries.mirrors.get(WILDCARD)) else {
        return mirrors;
    };
    if config.embedded_registry && spegel::is_shared(name) {
        mirrors.push((redirect("", Route::EmbeddedRegistry), redirected(&Tls::default())));
    }
    let prefix = rewrite::as_prefix(&mirror.rules);
    for endpoint in &mirror.endpoints {
        let (tls, endpoint) = (tls_of(registries, &endpoint.host), endpoint.clone().with_prefix(prefix));
        let url = endpoint.to_string();
        mirrors.push(match mirror.rules.is_empty() || prefix.is_some() {
            true => (url, settings(endpoint.overrides_path(), &render_tls(&tls, None))),
            false => (redirect(&url, Route::Rewrite(endpoint, mirror.rules.clone())), redirected(&tls)),
        });
    }
    mirrors
}

fn tls_of(registries: &Registries, host: &str) -> Tls {
    let alias = if host == DOCKER_HUB_HOST { DOCKER_HUB } else { host };
    [host, alias, WILDCARD].iter().find_map(|key| registries.tls.get(*key)).cloned().unwrap_or_default()
}

fn render_one(mut mirrors: &[(String, String)], own_tls: &str, disable_default_endpoint: bool) -> String {
    // The top of the file describes the last resort: without `server`, the registry itself.
    let mut text = HEADER.to_owned();
    match mirrors.split_last() {
        Some(((url, settings), others)) if disable_default_endpoint => {
            text += &format!("server = {}\n{settings}", quoted(url));
            mirrors = others;
        }
        _ => text += own_tls,
    }
    for (url, settings) in mirrors {
        text += &format!("\n[host.{}]\n{settings}", quoted(url));
    }
    if mirrors.is_empty() {
        // containerd 1.x rejects a file without this table.
        text += "\n[host]\n";
    }
    text
}

/// containerd trusts the CAs in addition to the system's.
fn render_tls(tls: &Tls, extra_ca: Option<&Path>) -> String {
    let mut text = match (tls.ca_file.as_deref().map(quoted), extra_ca.map(quoted_path)) {
        (Some(own), Some(extra)) => format!("ca = [{own}, {extra}]\n"),
        (Some(ca), None) | (None, Some(ca)) => format!("ca = {ca}\n"),
        (None, None) => String::new(),
    };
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
