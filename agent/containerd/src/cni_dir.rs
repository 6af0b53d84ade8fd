//! A directory of CNI plugins that outlasts upgrades, into which Multus and others install theirs. K3s: `data/cni`.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Links the files of `source` into `dir`. A file that was installed there stays. Blocks.
pub(crate) fn link_plugins(source: &Path, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let draft = dir.join(".skiff-link");
    for entry in fs::read_dir(source)?.flatten().filter(|entry| entry.path().is_file()) {
        let link = dir.join(entry.file_name());
        let is_current = link.canonicalize().ok() == entry.path().canonicalize().ok();
        if !is_current && (link.is_symlink() || !link.exists()) {
            let _ = fs::remove_file(&draft);
            symlink(entry.path(), &draft)?;
            fs::rename(&draft, link)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_moves_the_links_and_keeps_installed_plugins() {
        let root = tempfile::tempdir().unwrap();
        let [old, new, dir] = ["old", "new", "cni"].map(|name| root.path().join(name));
        for (place, name, text) in
            [(&old, "bridge", "1"), (&new, "bridge", "2"), (&new, "macvlan", "2"), (&dir, "macvlan", "own")]
        {
            fs::create_dir_all(place).and(fs::write(place.join(name), text)).unwrap();
        }
        link_plugins(&old, &dir).and(link_plugins(&new, &dir)).unwrap();
        assert_eq!(
            ["bridge", "macvlan"].map(|name| fs::read_to_string(dir.join(name)).unwrap()),
            ["2", "own"]
        );
    }
}
