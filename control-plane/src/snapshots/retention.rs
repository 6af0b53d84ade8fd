//! Snapshot retention. Increments are deleted with the full snapshot that they build on. K3s:
//! `snapshotRetention` of `pkg/etcd/snapshot.go`.

use std::collections::BTreeSet;

use skiff_backup::place::Backend;
use skiff_backup::{Info, Kind, Result};

use super::now;

/// Deletes the oldest full snapshots selected by `chosen` in one backend, until `keep` are left. Returns
/// their names.
///
/// # Errors
/// The backend failed; some may have been deleted.
pub(super) async fn prune_oldest(
    place: &dyn Backend,
    keep: usize,
    chosen: impl Fn(&Info) -> bool,
) -> Result<Vec<String>> {
    let listed = place.list().await?;
    let whole = listed.iter().filter(|info| is_full(info) && chosen(info));
    let surplus = surplus(whole.collect(), keep, now());
    remove(place, &listed, &surplus).await?;
    Ok(surplus)
}

/// Prunes the full snapshots at the base of a node's archives. One without increments was taken at a start
/// and is superseded by the next, so those go first. Orphaned increments are deleted too.
///
/// # Errors
/// The backend failed; some may have been deleted.
pub(super) async fn prune_archives(place: &dyn Backend, keep: usize, node: &str) -> Result<()> {
    let listed = place.list().await?;
    let names: BTreeSet<&str> = listed.iter().map(|info| info.name.as_str()).collect();
    let parents: BTreeSet<&str> = listed.iter().filter_map(|info| info.parent.as_deref()).collect();
    let ours = || listed.iter().filter(|info| info.kind == Kind::Archive && info.node == node);
    let whole: Vec<&Info> = ours().filter(|info| is_full(info)).collect();
    // The base of the next increments.
    let newest = by_age(whole.clone(), now()).last().map(|info| info.name.clone());
    let (used, lonely): (Vec<&Info>, Vec<&Info>) =
        whole.into_iter().partition(|info| parents.contains(info.name.as_str()));
    let lost = ours().filter(|info| info.parent.as_deref().is_some_and(|parent| !names.contains(parent)));
    let mut to_delete: Vec<String> = lost.map(|info| info.name.clone()).collect();
    if keep > 0 {
        to_delete.extend(lonely.into_iter().map(|info| info.name.clone()));
        to_delete.extend(surplus(used, keep, now()));
    }
    to_delete.retain(|name| Some(name) != newest.as_ref());
    remove(place, &listed, &to_delete).await
}

/// Names of all but the newest ones.
fn surplus(whole: Vec<&Info>, keep: usize, now: i64) -> Vec<String> {
    let surplus = whole.len().saturating_sub(keep);
    by_age(whole, now).into_iter().take(surplus).map(|info| info.name.clone()).collect()
}

/// Oldest first. Snapshots dated in the future come from a wrong clock and must not displace later ones.
fn by_age(mut whole: Vec<&Info>, now: i64) -> Vec<&Info> {
    whole.sort_by_key(|info| (info.created <= now, info.created));
    whole
}

/// Deletes the named snapshots and all increments that build on them.
///
/// # Errors
/// The backend failed; some may have been deleted.
pub(super) async fn remove(place: &dyn Backend, listed: &[Info], names: &[String]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let mut to_delete: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut order: Vec<&str> = to_delete.iter().copied().collect();
    loop {
        let goes_on = |info: &&Info| {
            info.parent.as_deref().is_some_and(|parent| to_delete.contains(parent))
                && !to_delete.contains(info.name.as_str())
        };
        let more: Vec<&str> = listed.iter().filter(goes_on).map(|info| info.name.as_str()).collect();
        if more.is_empty() {
            break;
        }
        to_delete.extend(&more);
        order.extend(more);
    }
    // Children first, so that what remains after a failure can still be restored.
    for name in order.into_iter().rev() {
        place.delete(name).await?;
    }
    Ok(())
}

/// Not an increment.
pub(super) fn is_full(info: &Info) -> bool {
    info.since.is_none() && info.parent.is_none()
}

#[cfg(test)]
mod tests {
    use skiff_backup::envelope::Compression;
    use skiff_backup::place::Folder;

    use super::*;

    fn info(name: &str, created: i64) -> Info {
        Info {
            name: name.to_owned(),
            location: String::new(),
            node: "s1".to_owned(),
            kind: Kind::Archive,
            created,
            revision: 1,
            since: None,
            parent: None,
            size: 1,
            compression: Compression::None,
            encrypted: false,
            sums: Vec::new(),
        }
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_cost_the_newest() {
        let all = [info("future-1", 900), info("old", 10), info("new", 20), info("future-2", 950)];
        assert_eq!(surplus(all.iter().collect(), 2, 100), ["future-1", "future-2"]);
        assert_eq!(surplus(all.iter().collect(), 9, 100), [""; 0]);
    }

    /// Writes a file and its sidecar to a directory.
    async fn put(folder: &Folder, info: Info) {
        let content = futures::stream::iter([Ok(bytes::Bytes::from_static(b"x"))]);
        let told = info.clone();
        folder.write(&info.name, Box::pin(content), Box::pin(async move { Ok(told) })).await.unwrap();
    }

    #[tokio::test]
    async fn starts_do_not_push_out_what_was_archived() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path());
        put(&folder, info("history", 1)).await;
        put(&folder, Info { parent: Some("history".into()), since: Some(1), ..info("more", 2) }).await;
        put(&folder, Info { parent: Some("gone".into()), since: Some(1), ..info("lost", 2) }).await;
        put(&folder, Info { node: "s2".into(), ..info("other", 2) }).await;
        for start in 3..9 {
            put(&folder, info(&format!("start-{start}"), start)).await;
            prune_archives(&folder, 2, "s1").await.unwrap();
        }
        let left: Vec<String> = folder.list().await.unwrap().into_iter().map(|info| info.name).collect();
        assert_eq!(left, ["history", "more", "other", "start-8"]);
    }
}
