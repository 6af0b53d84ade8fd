//! Writing a file.

use std::io::Write;

use super::io_failed;
use super::meta::Meta;
use super::tree::{PAGE, Pages, Tree};
use crate::error::{Error, Result};

/// Where everything of a database will be. A file begins with that: once it is known, the
/// file can be written from its beginning to its end, to whatever takes bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    /// Page of the tree of buckets.
    root: u64,
    /// Page of the list of free pages.
    freelist: u64,
    pages: u64,
}

impl Layout {
    /// Finds it out: `tell` gives the database, of whose values only the lengths count.
    ///
    /// # Errors
    /// [`Error::Other`] where names or keys are not sorted, or too long; what `tell` fails with.
    pub fn of(tell: impl FnOnce(&mut Writer<'_>) -> Result<()>) -> Result<Self> {
        Writer::run(None, tell)
    }

    /// Bytes of the file.
    pub fn size(&self) -> u64 {
        self.pages * PAGE as u64
    }

    /// Writes the file; `tell` gives the same database.
    ///
    /// # Errors
    /// As [`Layout::of`]; [`Error::Storage`] where `out` fails; [`Error::Other`] where it is
    /// another database, which `out` is then spoilt by.
    pub fn write(&self, out: &mut dyn Write, tell: impl FnOnce(&mut Writer<'_>) -> Result<()>) -> Result<()> {
        let Self { root, freelist, pages } = *self;
        for transaction in [0, 1] {
            let mut page = Meta { page_size: PAGE as u32, root, freelist, pages, transaction }.encode();
            page.resize(PAGE, 0);
            out.write_all(&page).map_err(io_failed)?;
        }
        match Writer::run(Some(out), tell)? == *self {
            true => Ok(()),
            false => Err(Error::Other(
                "the contents of a bbolt file changed between the sizing pass and the write pass".to_owned(),
            )),
        }
    }
}

/// Takes a database: bucket after bucket, in the order of their names. Holds one page of each
/// level of a tree.
pub struct Writer<'a> {
    pages: Pages<'a>,
    buckets: Tree,
}

impl Writer<'_> {
    fn run(out: Option<&mut dyn Write>, tell: impl FnOnce(&mut Writer<'_>) -> Result<()>) -> Result<Layout> {
        // Behind the two meta pages.
        let mut writer = Writer { pages: Pages { out, next: 2 }, buckets: Tree::default() };
        tell(&mut writer)?;
        let Writer { mut pages, buckets } = writer;
        let root = buckets.finish(&mut pages)?;
        let freelist = pages.write_freelist()?;
        Ok(Layout { root, freelist, pages: pages.next })
    }

    /// Takes the next bucket: `fill` gives its pairs in order.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; [`Error::Other`] where names or
    /// keys are not sorted, or too long; what `fill` fails with.
    pub fn bucket(
        &mut self,
        name: &str,
        fill: impl FnOnce(&mut BucketWriter<'_, '_>) -> Result<()>,
    ) -> Result<()> {
        let mut bucket = BucketWriter { pages: &mut self.pages, tree: Tree::default() };
        fill(&mut bucket)?;
        let header = bucket.tree.finish_bucket(&mut self.pages)?;
        self.buckets.put_bucket(&mut self.pages, name.as_bytes(), &header)
    }
}

/// Takes the pairs of a bucket.
pub struct BucketWriter<'a, 'b> {
    pages: &'a mut Pages<'b>,
    tree: Tree,
}

impl BucketWriter<'_, '_> {
    /// Adds a pair, whose key is above all others.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; [`Error::Other`] where the key
    /// is not above the last one, or something is too long.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.tree.put(self.pages, key, value)
    }
}
