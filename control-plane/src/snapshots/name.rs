//! Resolves the `NAME` of `save --name NAME` to a file `NAME-NODE-SECONDS`. K3s takes only the file's name.

use std::collections::BTreeSet;

use skiff_backup::{Error, Info, Repository, Result};

use super::Selection;
use super::retention::is_full;
use crate::reset::Until;

/// The snapshot of exactly this name, or else the newest that was saved under it. An unknown name is returned as it is.
///
/// # Errors
/// The name is ambiguous, or a backend that may have a newer snapshot cannot be listed.
pub async fn resolve_name(repository: &Repository, name: &str) -> Result<String> {
    let selection = Selection::new(repository, name, Until::End).await?;
    selection.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(selection.name)
}

/// `NAME-NODE` of a file `NAME-NODE-SECONDS`. One with an extension other than a snapshot's has none.
pub(super) fn stem(file: &str) -> Option<&str> {
    let file = file.strip_suffix(".enc").unwrap_or(file);
    let file = file.strip_suffix(".zip").or_else(|| file.strip_suffix(".zst")).unwrap_or(file);
    let (stem, time) = file.rsplit_once('-')?;
    (!time.is_empty() && time.bytes().all(|byte| byte.is_ascii_digit())).then_some(stem)
}

/// The node in the name of a full snapshot, if it may have been saved under `name`.
pub(super) fn saved_as<'a>(info: &'a Info, name: &str) -> Option<&'a str> {
    let node = stem(&info.name)?.strip_prefix(name)?.strip_prefix('-')?;
    (is_full(info) && (info.node.is_empty() || info.node == node)).then_some(node)
}

/// The last one in `listed` that was saved under `name`.
pub(super) fn select<'a>(listed: &'a [Info], name: &'a str) -> Result<&'a str> {
    if listed.iter().any(|info| info.name == name) {
        return Ok(name);
    }
    let candidates: Vec<_> = listed.iter().filter_map(|info| Some((info, saved_as(info, name)?))).collect();
    // Both a name and a node may contain dashes, and a file without its metadata does not say where the name ends.
    let nodes: BTreeSet<&str> = candidates.iter().map(|(_, node)| *node).collect();
    match candidates.last().copied() {
        Some((newest, node))
            if nodes.len() > 1 && node.contains('-') && !listed.iter().any(|info| info.node == node) =>
        {
            Err(Error::Refused(format!(
                "snapshot name {name} is ambiguous: specify a full name, such as {}",
                newest.name
            )))
        }
        newest => Ok(newest.map_or(name, |(info, _)| info.name.as_str())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn selected(files: &[(&str, &str)], name: &str) -> Option<String> {
        let infos = files.iter().zip(1..).map(|((name, node), created)| {
            json!({"name": name, "node": node, "kind": "on-demand", "created": created, "revision": 1, "size": 1})
        });
        let infos: Vec<Info> = serde_json::from_value(infos.collect()).unwrap();
        select(&infos, name).ok().map(str::to_owned)
    }

    #[test]
    fn a_name_selects_the_newest_snapshot_that_was_saved_under_it() {
        let files = [
            ("pre-s1-1", "s1"),
            ("pre-s-2-2.zst.enc", "s-2"),
            ("pre-upgrade-s1-3", "s1"),
            ("pre-s1-4.sha256", ""),
        ];
        for (name, file) in [("pre", 1), ("pre-upgrade", 2), ("pre-s1-1", 0)] {
            assert_eq!(selected(&files, name).unwrap(), files[file].0);
        }
        assert_eq!(selected(&files, "pr").unwrap(), "pr");
    }

    #[test]
    fn a_file_without_metadata_is_selected_unless_that_is_ambiguous() {
        let files = [("pre-s-1-1", ""), ("pre-upgrade-s-1-2.zip", "")];
        assert_eq!(selected(&files, "pre-upgrade").unwrap(), files[1].0);
        assert_eq!(selected(&files, "pre"), None);
    }
}
