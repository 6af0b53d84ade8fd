//! Envelope round trips.

use std::io::Cursor;
use std::os::unix::fs::PermissionsExt;

use futures::TryStreamExt;
use proptest::prelude::*;

use super::seal::{CHUNK, HEADER, TAG};
use super::*;
use crate::{ByteStream, Error, Result};

const ALL: [Compression; 3] = [Compression::None, Compression::Zip, Compression::Zstd];

fn key(byte: u8) -> Key {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    std::fs::write(&path, [byte; 32]).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    Key::from_file(&path).unwrap()
}

fn stream(content: &[u8]) -> ByteStream {
    let pieces: Vec<_> = content.chunks(100_000).map(|piece| Ok(piece.to_vec().into())).collect();
    Box::pin(futures::stream::iter(pieces))
}

fn wrapped(content: &[u8], compression: Compression, key: Option<Key>) -> Vec<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let base = "a-node-1700000000".to_owned();
        let wrapping =
            Wrapping { base, compression, key, size: content.len() as u64, done: Default::default() };
        let (file, sums) = wrap(stream(content), wrapping);
        let pieces: Vec<_> = file.try_collect().await.unwrap();
        let file = pieces.concat();
        assert_eq!(sums.await.unwrap().unwrap().size, file.len() as u64);
        file
    })
}

fn opened(file: &[u8], keys: &[Key]) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    unwrap("it", Cursor::new(file), keys, &std::env::temp_dir(), &mut out).map(|()| out)
}

/// Moderately compressible bytes.
fn content(len: usize) -> Vec<u8> {
    (0..len as u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8 & 0x3f).collect()
}

#[test]
fn what_went_in_comes_out() {
    for len in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK, 700_000] {
        let content = content(len);
        for compression in ALL {
            for keys in [vec![], vec![key(1)]] {
                let file = wrapped(&content, compression, keys.first().cloned());
                assert!(opened(&file, &keys).unwrap() == content, "{len} {compression:?} {keys:?}");
            }
        }
    }
}

#[test]
fn an_encrypted_file_shows_nothing_of_its_content() {
    let content = [b'a'; 1000];
    let (one, other) = (
        wrapped(&content, Compression::None, Some(key(1))),
        wrapped(&content, Compression::None, Some(key(1))),
    );
    assert!(!one.windows(4).any(|bytes| bytes == b"aaaa"));
    assert_ne!(one[HEADER..], other[HEADER..], "each file has a key of its own");
}

#[test]
fn an_encrypted_file_that_is_cut_is_refused() {
    let file = wrapped(&content(3 * CHUNK + 10), Compression::None, Some(key(1)));
    let sealed = CHUNK + TAG;
    let edges = [HEADER, HEADER + sealed, HEADER + 2 * sealed, HEADER + 3 * sealed];
    let cuts =
        edges.iter().flat_map(|edge| [edge - 1, *edge, edge + 1]).chain([8, 20, 100_000, file.len() - 1]);
    for cut in cuts {
        let error = opened(&file[..cut], &[key(1)]).unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }), "{cut}: {error}");
    }
}

#[test]
fn chunks_that_are_swapped_repeated_left_out_or_added_are_found() {
    let file = wrapped(&content(3 * CHUNK), Compression::None, Some(key(1)));
    let other = wrapped(&content(3 * CHUNK), Compression::None, Some(key(1)));
    let (file, other) = (&file[..], &other[..]);
    let chunk = |file: &[u8], number: usize| file[HEADER..].chunks(CHUNK + TAG).nth(number).unwrap().to_vec();
    let made = |chunks: &[(&[u8], usize)]| {
        let chunks: Vec<_> = chunks.iter().map(|(file, number)| chunk(file, *number)).collect();
        opened(&[&file[..HEADER], &chunks.concat()].concat(), &[key(1)])
    };
    assert!(made(&[(file, 0), (file, 1), (file, 2)]).is_ok());
    for wrong in [
        &[(file, 1), (file, 0), (file, 2)][..],
        &[(file, 0), (file, 2)],
        &[(file, 0), (file, 0), (file, 1), (file, 2)],
        &[(file, 0), (file, 1), (file, 2), (file, 2)],
        &[(file, 0), (other, 1), (file, 2)],
    ] {
        assert!(matches!(made(wrong), Err(Error::Damaged { .. })));
    }
    let more = [file, b"x"].concat();
    assert!(matches!(opened(&more, &[key(1)]), Err(Error::Damaged { .. })));
}

#[test]
fn every_bit_of_an_encrypted_file_counts() {
    let keys = [key(1)];
    for compression in ALL {
        let file = wrapped(&content(50), compression, Some(key(1)));
        for bit in 0..file.len() * 8 {
            let mut bad = file.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // Without its magic bytes it passes as an unwrapped file, which snapshot readers reject.
            let opened = opened(&bad, &keys);
            assert!(opened.is_err() || bit < 64 && opened.unwrap() == bad, "{compression:?}, bit {bit}");
        }
    }
}

#[test]
fn a_compressed_file_is_opened_whole_or_not_at_all() {
    let content = content(200);
    for compression in [Compression::Zip, Compression::Zstd] {
        let file = wrapped(&content, compression, None);
        for bit in 32..file.len() * 8 {
            let mut bad = file.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // Not every bit affects the content, e.g. a time.
            let opened = opened(&bad, &[]);
            assert!(opened.is_err() || opened.unwrap() == content, "{compression:?}, bit {bit}");
        }
        for cut in 4..file.len() {
            let opened = opened(&file[..cut], &[]);
            assert!(opened.is_err() || opened.unwrap() == content, "{compression:?} cut at {cut}");
        }
    }
}

#[test]
fn the_wrong_key_is_told_at_once() {
    let file = wrapped(b"x", Compression::None, Some(key(1)));
    let error = opened(&file, &[]).unwrap_err().to_string();
    assert_eq!(error, format!("it is encrypted with key {}; no key was given", key(1).id()));
    let error = opened(&file, &[key(2)]).unwrap_err().to_string();
    assert_eq!(error, format!("it is encrypted with key {}; keys given: {}", key(1).id(), key(2).id()));
    assert_eq!(opened(&file, &[key(2), key(1)]).unwrap(), b"x");
}

#[test]
fn a_key_is_for_its_owner_alone_and_as_long_as_it_must_be() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let read = |content: &[u8], mode| {
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        Key::from_file(&path).map(|key| key.id()).map_err(|error| error.to_string())
    };
    let text = b"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n";
    assert_eq!(read(text, 0o600), read(&[1; 32], 0o400));
    assert_eq!(read(text, 0o600), Ok(key(1).id()));
    assert!(read(text, 0o640).unwrap_err().contains("chmod 600"));
    for bad in [&[1; 31][..], &[1; 33], b"", b"AQEB\n", &[b'A'; 5000]] {
        assert!(read(bad, 0o600).unwrap_err().contains("32 random bytes"));
    }
    assert!(!format!("{:?}", key(1)).contains("[1, 1"));
}

#[test]
fn a_stream_whose_source_ends_early_fails() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for compression in ALL {
        runtime.block_on(async {
            let wrapping = Wrapping {
                base: "a".to_owned(),
                compression,
                key: Some(key(1)),
                size: 1001,
                done: Default::default(),
            };
            let (file, sums) = wrap(stream(&content(1000)), wrapping);
            let file: Result<Vec<_>> = file.try_collect().await;
            assert!(file.unwrap_err().to_string().contains("1000 bytes of a snapshot of 1001"));
            assert!(sums.await.unwrap().is_err());
        });
    }
}

#[test]
fn names_tell_the_envelope() {
    for compression in ALL {
        for encrypted in [false, true] {
            let name = compression.name("a.b-1", encrypted);
            assert_eq!(Compression::of_name(&name), ("a.b-1", compression, encrypted));
        }
    }
    assert_eq!(Compression::Zip.name("a", true), "a.zip.enc");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Arbitrary input must never cause a panic or be accepted as a snapshot.
    #[test]
    fn odd_files_are_refused(head in 0..3_usize, rest in proptest::collection::vec(any::<u8>(), 0..300)) {
        let head: &[u8] = [&b"skiffenc\0\0\0\x01"[..], b"PK\x03\x04", b"\x28\xb5\x2f\xfd"][head];
        prop_assert!(opened(&[head, &rest].concat(), &[key(1)]).is_err());
    }
}
