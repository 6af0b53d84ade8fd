//! The flags that snapshots record, and their values from a restored one: see [`skiff_control_plane::reset::settings`].

use skiff_control_plane::layout::Layout;
use skiff_control_plane::reset::settings::{PER_SERVER, ServerSettings, command_line, kept, kept_path};

use super::cluster::{CRITICAL, CRITICAL_LISTS, PACKAGED};
use super::network::default_dns;
use crate::cli::flag::{Flag, Kind};
use crate::cli::server::SERVER;
use crate::cli::{Settings, value};

fn flags() -> impl Iterator<Item = &'static Flag> {
    CRITICAL.iter().chain(CRITICAL_LISTS).chain(&PER_SERVER).filter_map(|name| SERVER.find(name))
}

/// This server's values, in a form that does not depend on the order of a set.
pub(super) fn of_server(settings: &Settings) -> Result<ServerSettings, String> {
    let mut recorded = ServerSettings::default();
    for &Flag { name, kind, default, .. } in flags() {
        let mut items = settings.list(name);
        if name == "disable" {
            items.retain(|item| PACKAGED.contains(&item.as_str()));
            items.sort();
            items.dedup();
        }
        let value = match kind {
            Kind::List => items.join(","),
            Kind::Bool => settings.bool(name).to_string(),
            _ => settings.text(name).to_owned(),
        };
        let default = if name == "cluster-dns" { default_dns(settings)? } else { default.to_owned() };
        if value != default {
            recorded.flags.insert(name.to_owned(), value);
        }
        if settings.origin(name).is_some() {
            recorded.given.insert(name.to_owned());
        }
    }
    Ok(recorded)
}

/// Replaces defaults by the settings that a restore has kept.
pub(super) fn with_restored(settings: &Settings, layout: &Layout) -> Result<Settings, String> {
    let (mut settings, path) = (settings.clone(), kept_path(layout));
    let mut restored = kept(layout)?;
    restored.retain(|name, _| !settings.given(name) && flags().any(|flag| flag.name == name));
    for (flag, text) in flags().filter_map(|flag| Some((flag, restored.get(flag.name)?))) {
        value::check(flag.kind, text)
            .map_err(|problem| format!("{0} in {1}: {problem}; set --{0}", flag.name, path.display()))?;
        settings.derive_default(flag.name, text.clone());
    }
    if !restored.is_empty() && !settings.bool("cluster-reset") {
        settings.warnings.push(format!(
            "using settings of the restored snapshot, from {}; put them into the config file of every server: {}",
            path.display(),
            command_line(&restored)
        ));
    }
    Ok(settings)
}
