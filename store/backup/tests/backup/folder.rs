//! Folders.

use std::fs;
use std::process::Command;

use skiff_backup::envelope::Compression;
use skiff_backup::{Change, Error, Kind, Silent, Target};
use skiff_store::conformance::support::{delete, put};
use skiff_test_support::Rng;
use skiff_test_support::needs::Need;

use crate::support::*;

#[tokio::test]
async fn a_snapshot_is_kept_in_every_place_and_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let (one, two) = (folder(&dir.path().join("one")), folder(&dir.path().join("two")));
    let plain = over([one.clone(), two.clone()]);
    for repository in [plain.clone(), plain.with_keys(vec![key(dir.path())])] {
        for (number, compression) in COMPRESSIONS.into_iter().enumerate() {
            let encrypted =
                repository.save(store.as_ref(), &save("probe", compression), &Silent).await.unwrap();
            let [first, second] = &encrypted.kept[..] else { panic!("{encrypted:?}") };
            assert!(encrypted.failed.is_empty());
            // A second encryption would have had another key.
            assert_eq!(first.sums, second.sums, "one snapshot in both places");
            assert_eq!((first.compression, first.kind, first.revision), (compression, Kind::OnDemand, 21));
            assert_eq!(one.find(&first.name).await.unwrap().as_ref(), Some(first));

            let report = repository.verify(&first.name, &Silent).await.unwrap();
            assert_eq!((report.revision, report.copies.len()), (21, 2));
            let into = dir.path().join(format!("back-{number}"));
            repository.fetch(&first.name, &into, &Silent).await.unwrap();
            assert_eq!(fs::metadata(&into).unwrap().len(), report.total_size + 32);
            let error = repository.fetch(&first.name, &into, &Silent).await.unwrap_err();
            assert!(matches!(error, Error::Refused(_)), "a file is never replaced: {error}");
            fs::remove_file(into).unwrap();
            repository.delete(&first.name).await.unwrap();
            assert!(names(two.as_ref()).await.is_empty());
        }
    }
}

#[tokio::test]
async fn a_place_that_fails_does_not_lose_the_snapshot_in_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    fs::write(dir.path().join("file"), "").unwrap();
    let bad = folder(&dir.path().join("file"));
    let good = folder(&dir.path().join("good"));
    for places in [[bad.clone(), good.clone()], [good.clone(), bad.clone()]] {
        let saved = over(places.clone())
            .save(store.as_ref(), &save("probe", Compression::None), &Silent)
            .await
            .unwrap();
        assert_eq!((saved.kept.len(), saved.failed.len()), (1, 1));
        assert!(saved.failed[0].location.ends_with("/file/probe"), "{saved:?}");
        over([good.clone()]).verify("probe", &Silent).await.unwrap();
        good.delete("probe").await.unwrap();
    }
    let error =
        over([bad]).save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap_err();
    assert!(matches!(error, Error::Place { .. }), "{error}");
}

#[tokio::test]
async fn any_damage_is_found_and_the_other_place_helps() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let (one, two) = (dir.path().join("one"), dir.path().join("two"));
    // A bit of the key's id, say, makes it another key's.
    let is_told = |error: &Error| matches!(error, Error::Damaged { .. } | Error::Refused(_));
    let mut rng = Rng::new(1);
    let keys = [vec![], vec![key(dir.path())]];
    let wrapped =
        COMPRESSIONS.into_iter().flat_map(|compression| keys.clone().map(|keys| (compression, keys)));
    for (compression, keys) in wrapped {
        let both = over([folder(&one), folder(&two)]).with_keys(keys.clone());
        let alone = over([folder(&one)]).with_keys(keys);
        let saved = both.save(store.as_ref(), &save("probe", compression), &Silent).await.unwrap();
        let name = &saved.kept[0].name;
        let whole = fs::read(one.join(name)).unwrap();
        let mut damaged: Vec<Vec<u8>> = [0, 1, 100, whole.len() - 1].map(|cut| whole[..cut].to_vec()).into();
        damaged.push([&whole[..], b"x"].concat());
        for _ in 0..20 {
            let mut bad = whole.clone();
            bad[rng.below(whole.len() as u64) as usize] ^= 1 << rng.below(8);
            damaged.push(bad);
        }
        for bad in damaged {
            fs::write(one.join(name), &bad).unwrap();
            let error = both.verify(name, &Silent).await.unwrap_err();
            assert!(is_told(&error), "{error}");
            let into = dir.path().join("back");
            let error = alone.fetch(name, &into, &Silent).await.unwrap_err();
            assert!(is_told(&error), "{error}");
            assert!(!into.exists(), "no half file gets a name");
            both.fetch(name, &into, &Silent).await.unwrap();
            fs::remove_file(into).unwrap();
        }
        both.delete(name).await.unwrap();
    }
    let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), 3, "{left:?}");
}

#[tokio::test]
async fn a_file_that_was_copied_by_hand_works_without_what_is_kept_beside_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let repository = over([folder(dir.path())]);
    for compression in COMPRESSIONS {
        let saved = repository.save(store.as_ref(), &save("probe", compression), &Silent).await.unwrap();
        let copied = dir.path().join(saved.kept[0].name.replace("probe", "etcd-snapshot-n1-1600000000"));
        fs::copy(dir.path().join(&saved.kept[0].name), &copied).unwrap();
        let name = copied.file_name().unwrap().to_str().unwrap();
        let report = repository.verify(name, &Silent).await.unwrap();
        let [info] = &report.copies[..] else { panic!("{report:?}") };
        assert_eq!((info.created, info.compression), (1_600_000_000_000, compression));
        assert_eq!(repository.chain(&Target::Snapshot(name.to_owned())).await.unwrap(), report.copies);
        // One bit of it, without a checksum beside it.
        let mut bad = fs::read(&copied).unwrap();
        let middle = bad.len() / 2;
        bad[middle] ^= 1;
        fs::write(&copied, bad).unwrap();
        let error = repository.verify(name, &Silent).await.unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }), "{error}");
    }
}

#[tokio::test]
async fn damage_beside_a_file_is_none_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let repository = over([folder(dir.path())]);
    let saved = repository.save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap();
    let beside = dir.path().join(".metadata").join("probe");
    let whole = fs::read(&beside).unwrap();
    for byte in 0..whole.len() {
        let mut bad = whole.clone();
        bad[byte] ^= 1;
        fs::write(&beside, bad).unwrap();
        let found = repository.list().await.found;
        let [info] = &found[..] else { panic!("{found:?}") };
        // A space for another, say, changes nothing.
        assert!(info.sums.is_empty() || *info == saved.kept[0], "byte {byte}");
    }
    repository.verify("probe", &Silent).await.unwrap();
}

#[tokio::test]
async fn a_snapshot_tells_what_changed_since_another() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let repository = over([folder(dir.path())]).with_scratch(dir.path());
    let _ = repository.save(store.as_ref(), &save("first", Compression::Zstd), &Silent).await.unwrap();
    put(store.as_ref(), "key-1", "another").await;
    delete(store.as_ref(), "key-2").await;
    put(store.as_ref(), "new", "value").await;
    put(store.as_ref(), "gone", "value").await;
    delete(store.as_ref(), "gone").await;
    let _ = repository.save(store.as_ref(), &save("second", Compression::None), &Silent).await.unwrap();
    for (from, to, expected) in [
        ("first.zst", "second", vec!["~key-1", "-key-2", "+new"]),
        ("second", "first.zst", vec!["~key-1", "+key-2", "-new"]),
        ("first.zst", "first.zst", vec![]),
    ] {
        let mut changes = Vec::new();
        let mut visit = |change| {
            let (sign, pair) = match change {
                Change::Added(pair) => ("+", pair),
                Change::Removed(pair) => ("-", pair),
                Change::Changed { after, .. } => ("~", after),
            };
            changes.push(format!("{sign}{}", String::from_utf8_lossy(&pair.key)));
            Ok(())
        };
        repository.diff(from, to, &Silent, &mut visit).await.unwrap();
        assert_eq!(changes, expected, "{from} {to}");
    }
}

/// Runs a program of Python's own zip library with some paths.
fn python(program: &str, paths: &[&std::path::Path]) -> Vec<u8> {
    let output = Command::new(Need::Python.program("python3"))
        .arg("-c")
        .arg(program)
        .args(paths)
        .output()
        .expect("python3 starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[tokio::test]
async fn zip_files_go_both_ways() {
    let dir = tempfile::tempdir().unwrap();
    let store = store().await;
    let repository = over([folder(dir.path())]);
    let _ = repository.save(store.as_ref(), &save("probe", Compression::Zip), &Silent).await.unwrap();
    let plain = dir.path().join("plain");
    repository.fetch("probe.zip", &plain, &Silent).await.unwrap();
    let read = "import sys, zipfile\n\
                archive = zipfile.ZipFile(sys.argv[1])\n\
                assert archive.namelist() == ['probe'], archive.namelist()\n\
                sys.stdout.buffer.write(archive.read('probe'))";
    assert!(python(read, &[&dir.path().join("probe.zip")]) == fs::read(&plain).unwrap());

    // To a pipe it writes sizes behind the content, as K3s does.
    let write = "import sys, zipfile\n\
                 archive = zipfile.ZipFile(sys.stdout.buffer, 'w', zipfile.ZIP_DEFLATED)\n\
                 archive.write(sys.argv[1], 'etcd-snapshot-n1-1600000000')\n\
                 archive.close()";
    let name = "etcd-snapshot-n1-1600000000.zip";
    fs::write(dir.path().join(name), python(write, &[&plain])).unwrap();
    assert_eq!(repository.verify(name, &Silent).await.unwrap().revision, 21);
}

#[tokio::test]
async fn a_plain_file_is_verified_without_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let repository = over([folder(dir.path())]).with_scratch(dir.path().join("missing"));
    drop(repository.save(store().await.as_ref(), &save("plain", Compression::None), &Silent).await.unwrap());
    repository.verify("plain", &Silent).await.unwrap();
}

#[tokio::test]
async fn a_file_of_another_cluster_is_neither_a_copy_nor_a_parent() {
    let (dir, store) = (tempfile::tempdir().unwrap(), store().await);
    let [own, other] = ["own", "other"].map(|name| folder(&dir.path().join(name)));
    let mut revision = 0;
    for (place, cluster, name) in [(&own, "own", "base"), (&other, "other", "base"), (&other, "own", "next")]
    {
        let mut save = save(name, Compression::None);
        save.notes.origin = Some(skiff_backup::Origin::new(cluster, 1, ""));
        (save.notes.parent, save.since) = (name == "next").then(|| ("base".to_owned(), revision)).unzip();
        revision = over([place.clone()]).save(store.as_ref(), &save, &Silent).await.unwrap().kept[0].revision;
    }
    let both = over([own, other.clone()]).with_cluster(Some("own"));
    assert_eq!(both.copy("base", &Silent).await.unwrap().failed.len(), 1);
    assert_eq!(both.verify("base", &Silent).await.unwrap().copies.len(), 1);
    let next = skiff_backup::Target::Snapshot("next".to_owned());
    assert_eq!(both.chain(&next).await.unwrap().len(), 2);
    assert!(over([other]).chain(&next).await.is_err());
}
