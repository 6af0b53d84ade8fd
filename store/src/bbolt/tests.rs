//! What is written is read; what is damaged is refused and does no harm.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;

use proptest::prelude::*;
use skiff_test_support::settings::scaled;

use super::*;
use crate::conformance::fuzz::mutated;
use crate::error::Result;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;
type Buckets = BTreeMap<String, Pairs>;

/// The database that `tell` gives.
pub(crate) fn file_with(tell: impl Fn(&mut Writer<'_>) -> Result<()>) -> File {
    let mut file = tempfile::tempfile().unwrap();
    let layout = Layout::of(&tell).unwrap();
    layout.write(&mut file, &tell).unwrap();
    assert_eq!(file.metadata().unwrap().len(), layout.size());
    file
}

fn tell(buckets: &Buckets, out: &mut Writer<'_>) -> Result<()> {
    buckets.iter().try_for_each(|(name, pairs)| {
        out.bucket(name, |bucket| pairs.iter().try_for_each(|(key, value)| bucket.put(key, value)))
    })
}

fn written(buckets: &Buckets) -> File {
    file_with(|out| tell(buckets, out))
}

fn open(file: File) -> Result<Database> {
    let len = file.metadata().unwrap().len();
    Database::open(file, len)
}

/// Everything in a file, each bucket as deep as `depth` levels.
fn read(file: File) -> Result<Buckets> {
    let database = open(file)?;
    let mut buckets = database.buckets()?;
    let mut all = Buckets::new();
    while let Some(item) = buckets.next()? {
        let Value::Bucket(bucket) = item.value else { continue };
        let mut cursor = database.cursor(&bucket)?;
        let mut pairs = Pairs::new();
        while let Some(item) = cursor.next()? {
            if let Value::Bytes(value) = item.value {
                pairs.insert(item.key.to_vec(), value.to_vec());
            }
        }
        all.insert(String::from_utf8_lossy(&item.key).into_owned(), pairs);
    }
    Ok(all)
}

fn bytes_of(file: File) -> Vec<u8> {
    let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut bytes, 0).unwrap();
    bytes
}

fn file_of(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

/// Pairs enough for two levels of branches.
fn many(count: u32) -> Pairs {
    (0..count).map(|n| (format!("{n:0>40}").into_bytes(), vec![n as u8; n as usize % 90])).collect()
}

fn any_buckets() -> impl Strategy<Value = Buckets> {
    let value = prop_oneof![
        4 => prop::collection::vec(any::<u8>(), 0..60),
        1 => (0usize..20_000).prop_map(|len| vec![7; len]),
    ];
    let pairs = prop::collection::btree_map(prop::collection::vec(any::<u8>(), 1..200), value, 0..120);
    prop::collection::btree_map("[a-z]{1,12}", pairs, 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: scaled(48, 64), ..ProptestConfig::default() })]
    #[test]
    fn what_is_written_is_read(buckets in any_buckets()) {
        prop_assert_eq!(read(written(&buckets)).unwrap(), buckets);
    }

    #[test]
    fn strange_files_never_panic_nor_go_on_for_ever(buckets in any_buckets(), seed in any::<u64>()) {
        let _ = read(file_of(&mutated(&bytes_of(written(&buckets)), seed)));
    }

    /// Damage to the first bytes of a page: to what says where things are.
    #[test]
    fn strange_pages_never_panic_nor_go_on_for_ever(
        page in 2usize..40, at in 0usize..200, byte in prop_oneof![Just(0u8), Just(1), Just(2), Just(0xff), any::<u8>()],
    ) {
        let mut bytes = bytes_of(written(&[("key".to_owned(), many(600))].into()));
        let at = page * 4096 + at;
        if at < bytes.len() {
            bytes[at] = byte;
            let _ = read(file_of(&bytes));
        }
    }
}

#[test]
fn trees_of_several_levels_and_large_values() {
    let mut pairs = many(30_000);
    pairs.insert(b"zz".to_vec(), vec![9; 3 << 20]);
    pairs.insert(b"zzz".to_vec(), vec![]);
    let buckets = Buckets::from([("key".to_owned(), pairs), ("empty".to_owned(), Pairs::new())]);
    assert_eq!(read(written(&buckets)).unwrap(), buckets);
}

/// Elements of each branch page.
fn branches(file: File) -> Vec<u16> {
    let bytes = bytes_of(file);
    let (mut at, mut counts) = (2 * 4096, Vec::new());
    while let Some(header) = bytes.get(at..at + 16) {
        let number = |range: std::ops::Range<usize>| u16::from_le_bytes(header[range].try_into().unwrap());
        if number(8..10) == 1 {
            counts.push(number(10..12));
        }
        at += 4096 * (1 + usize::from(number(12..14)));
    }
    counts
}

/// etcd would end itself while it compacts, at each start.
#[test]
fn no_branch_has_a_single_child() {
    // One leaf each.
    let leaves =
        |count: u32| -> Pairs { (0..count).map(|n| (n.to_be_bytes().to_vec(), vec![0; 4000])).collect() };
    for count in 1..300 {
        let buckets = Buckets::from([("key".to_owned(), leaves(count))]);
        let counts = branches(written(&buckets));
        assert_eq!(counts.is_empty(), count == 1, "{count} leaves");
        assert!(counts.iter().all(|count| *count >= 2), "{count} leaves: {counts:?}");
    }
    let long: Pairs = (0..9).map(|n| (vec![n; 3000], vec![])).collect();
    let buckets = Buckets::from([("key".to_owned(), long)]);
    assert!(branches(written(&buckets)).iter().all(|count| *count >= 2));
    assert_eq!(read(written(&buckets)).unwrap(), buckets);
}

#[test]
fn keys_out_of_order_are_not_written() {
    let twice = Layout::of(|out| {
        out.bucket("b", |bucket| {
            bucket.put(b"k", b"")?;
            bucket.put(b"k", b"")
        })
    });
    assert!(twice.unwrap_err().to_string().contains("out of order"));
}

#[test]
fn what_is_not_what_was_measured_is_an_error() {
    let measured = Layout::of(|out| tell(&[("key".to_owned(), many(100))].into(), out)).unwrap();
    let other = [("key".to_owned(), many(200))].into();
    let error = measured.write(&mut std::io::sink(), |out| tell(&other, out)).unwrap_err();
    assert!(error.to_string().contains("changed between"), "{error}");
}

#[test]
fn the_newer_meta_page_counts_and_a_damaged_one_does_not() {
    let buckets = Buckets::from([("key".to_owned(), many(10))]);
    let whole = bytes_of(written(&buckets));
    for page in [0, 1] {
        let mut bytes = whole.clone();
        bytes[page * 4096 + 40] ^= 1;
        assert_eq!(read(file_of(&bytes)).unwrap(), buckets, "meta page {page} damaged");
        bytes[(1 - page) * 4096 + 40] ^= 1;
        let error = read(file_of(&bytes)).unwrap_err().to_string();
        assert!(error.contains("meta pages are corrupt"), "{error}");
    }
}

#[test]
fn a_file_that_is_cut_off_is_refused() {
    let whole = bytes_of(written(&[("key".to_owned(), many(1000))].into()));
    let error = read(file_of(&whole[..whole.len() - 1])).unwrap_err().to_string();
    assert!(error.contains("truncated"), "{error}");
}

/// The page of the first element of a branch.
fn first_child(bytes: &mut [u8], page: usize) -> &mut [u8] {
    let at = page * 4096 + 16 + 8;
    &mut bytes[at..at + 8]
}

#[test]
fn a_page_that_leads_to_itself_or_twice_to_another_is_refused() {
    let whole = bytes_of(written(&[("key".to_owned(), many(600))].into()));
    let pages = whole.len() / 4096;
    let branch = (2..pages).find(|page| whole[page * 4096 + 8] == 1).unwrap();
    let mut bytes = whole.clone();
    first_child(&mut bytes, branch).copy_from_slice(&(branch as u64).to_le_bytes());
    let error = read(file_of(&bytes)).unwrap_err().to_string();
    assert!(error.contains("deeper than"), "{error}");

    let mut bytes = whole.clone();
    let second = 3u64;
    first_child(&mut bytes, branch).copy_from_slice(&second.to_le_bytes());
    let error = read(file_of(&bytes)).unwrap_err().to_string();
    assert!(error.contains("out of order"), "{error}");

    // Leaves without keys, which would be met again and again.
    let mut bytes = whole;
    bytes[2 * 4096 + 10..2 * 4096 + 12].fill(0);
    let error = read(file_of(&bytes)).unwrap_err().to_string();
    assert!(error.contains("no elements"), "{error}");
}

#[test]
fn a_declared_length_is_not_believed() {
    let whole = bytes_of(written(&[("key".to_owned(), many(600))].into()));
    let mut overflow = whole.clone();
    overflow[2 * 4096 + 12..2 * 4096 + 16].fill(0xff);
    let mut count = whole.clone();
    count[2 * 4096 + 10..2 * 4096 + 12].fill(0xff);
    let mut length = whole;
    length[2 * 4096 + 16 + 12..2 * 4096 + 16 + 16].fill(0xff);
    for bytes in [overflow, count, length] {
        assert!(matches!(read(file_of(&bytes)), Err(crate::Error::Corruption(_))));
    }
}
