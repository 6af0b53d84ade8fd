use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use futures::TryStreamExt;
use sha2::{Digest, Sha256};
use tar::EntryType;

use super::{Checkpoint, is_native, unpack};
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::etcd_snapshot::{Checksum, EtcdSnapshot};
use crate::mvcc::{Entry, Mvcc, MvccConfig, audit};
use crate::pb::etcdserverpb::PutRequest;
use crate::pb::skiff::v1::command::Op;
use crate::{Error, Result, SnapshotFormat, SnapshotSpec};

fn store(dir: &Path) -> Arc<Mvcc> {
    let engine = RocksEngine::open(&dir.join("db"), &RocksOptions::default()).unwrap();
    Mvcc::open(Arc::new(engine), MvccConfig::default()).unwrap()
}

fn put(mvcc: &Mvcc) {
    let index = mvcc.applied_index() + 1;
    let put = PutRequest { key: index.to_string().into(), value: "value".into(), ..Default::default() };
    let commands = vec![Op::Put(put).into()];
    mvcc.apply(&[Entry { term: 1, index, position: Default::default(), commands }]).unwrap();
}

async fn saved(mvcc: &Arc<Mvcc>) -> Vec<u8> {
    let spec = SnapshotSpec { format: SnapshotFormat::Native, ..Default::default() };
    let stream = mvcc.save(spec).await.unwrap();
    let bytes = stream.chunks.try_collect::<Vec<_>>().await.unwrap().concat();
    assert_eq!(bytes.len() as u64, stream.size);
    bytes
}

fn file_of(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

/// The revision of the store that a snapshot holds, all of which agrees.
fn restored(bytes: &[u8], checksum: Checksum) -> Result<i64> {
    let dir = tempfile::tempdir().unwrap();
    unpack(&file_of(bytes), checksum, dir.path())?;
    Ok(audit(&RocksEngine::open(dir.path(), &RocksOptions::default())?, None)?.revision)
}

#[tokio::test]
async fn it_is_one_state_while_others_write() {
    let dir = tempfile::tempdir().unwrap();
    let mvcc = store(dir.path());
    let written = mvcc.clone();
    let writer = std::thread::spawn(move || (0..5000).for_each(|_| put(&written)));
    loop {
        let (is_last, before) = (writer.is_finished(), mvcc.revision());
        assert!(restored(&saved(&mvcc).await, Checksum::Compare).unwrap() >= before);
        if is_last {
            break;
        }
    }
    writer.join().unwrap();
}

#[test]
fn files_of_any_length_come_out_as_they_went_in() {
    let contents = |len: usize| (0..len).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    let files = [("skiff-snapshot-1", 0), ("a", (9 << 20) + 1), ("b", 0), ("c", 1 << 20), ("d", 511)];
    let mut archive = tar::Builder::new(Vec::new());
    for (name, len) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(len as u64);
        archive.append_data(&mut header, name, &contents(len)[..]).unwrap();
    }
    let mut bytes = archive.into_inner().unwrap();
    bytes.extend(Sha256::digest(&bytes));
    for checksum in [Checksum::Compare, Checksum::Ignore] {
        let dir = tempfile::tempdir().unwrap();
        unpack(&file_of(&bytes), checksum, dir.path()).unwrap();
        for (name, len) in &files[1..] {
            assert!(fs::read(dir.path().join(name)).unwrap() == contents(*len), "{name}");
        }
    }
}

#[test]
fn a_checkpoint_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let folders = || fs::read_dir(dir.path()).unwrap().count();
    let checkpoint = Checkpoint::of(store(dir.path()).export_view().engine.as_ref()).unwrap();
    assert_eq!(folders(), 2);
    drop(checkpoint);
    assert_eq!(folders(), 1);
}

#[tokio::test]
async fn damage_is_found_wherever_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let mvcc = store(dir.path());
    put(&mvcc);
    let bytes = saved(&mvcc).await;
    assert!(is_native(&file_of(&bytes)));
    let other_form = EtcdSnapshot::open(file_of(&bytes), Checksum::Compare).unwrap_err();
    assert!(other_form.to_string().contains("snapshot export"), "{other_form}");
    for at in (0..bytes.len()).step_by(bytes.len() / 40) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 4;
        for damaged in [&flipped, &bytes[..at]] {
            assert!(matches!(restored(damaged, Checksum::Compare), Err(Error::Corruption(_))), "{at}");
        }
    }
}

#[test]
fn an_archive_writes_nothing_but_plain_files_into_its_directory() {
    let file = |name| (name, EntryType::Regular);
    let mark = file("skiff-snapshot-1");
    let table: [(&[_], _); 7] = [
        (&[mark, file("../outside")], "invalid store file name"),
        (&[mark, file("/outside")], "invalid store file name"),
        (&[mark, file("a/../../outside")], "invalid store file name"),
        (&[mark, ("CURRENT", EntryType::Symlink)], "invalid store file name"),
        (&[mark], "contains no files"),
        (&[file("CURRENT")], "invalid header"),
        (&[file("skiff-snapshot-2"), file("CURRENT")], "format 2 by a newer skiff"),
    ];
    for (entries, why) in table {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, kind) in entries {
            let mut header = tar::Header::new_ustar();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, std::io::empty()).unwrap();
        }
        let error = restored(&archive.into_inner().unwrap(), Checksum::Ignore).unwrap_err();
        assert!(error.to_string().contains(why), "{entries:?}: {error}");
    }
}
