//! Versions put in the order of revisions, with bounded memory: the key space is kept in
//! the order of keys. What does not fit goes to files in sorted runs, which are read
//! side by side in the end.
//!
//! Pairs stay as they are stored: nobody decodes them on their way.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::error::{Error, Result};
use crate::scratch::{ScratchDir, ScratchFile};

/// Bytes written at a time.
const BUFFER: usize = 256 << 10;
/// Bytes read at a time of each run, at least.
const MIN_BUFFER: usize = 16 << 10;
/// Bytes of a [`Head`] in a file.
const HEAD: usize = 17;

/// Which version it is, and how long its pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Head {
    pub(crate) revision: i64,
    /// Which of the changes of its revision, from 0.
    pub(crate) sub: u32,
    /// The key was deleted: the pair has nothing but the key.
    pub(crate) deleted: bool,
    /// Bytes of the encoded pair. No pair is longer than a request.
    pub(crate) len: u32,
}

impl Head {
    fn encode(self) -> [u8; HEAD] {
        let mut out = [0; HEAD];
        let mut rest = &mut out[..];
        rest.put_i64(self.revision);
        rest.put_u32(self.sub);
        rest.put_u8(u8::from(self.deleted));
        rest.put_u32(self.len);
        out
    }

    fn decode(mut from: &[u8]) -> Self {
        Self {
            revision: from.get_i64(),
            sub: from.get_u32(),
            deleted: from.get_u8() == 1,
            len: from.get_u32(),
        }
    }
}

/// Takes versions in any order.
pub(super) struct Sorter<'a> {
    scratch: &'a ScratchDir,
    /// Bytes of memory to use, about.
    room: usize,
    pairs: Vec<u8>,
    /// Each head, and where its pair begins.
    places: Vec<(Head, usize)>,
    /// What did not fit: heads with their pairs, and heads alone.
    files: Option<[Runs; 2]>,
}

/// Versions in the order of revisions. Needs the state no more that they are of.
pub(crate) struct Sorted {
    room: usize,
    pairs: Bytes,
    places: Vec<(Head, usize)>,
    files: Option<[Runs; 2]>,
}

/// A file of sorted runs.
struct Runs {
    file: ScratchFile,
    runs: Vec<Range<u64>>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(scratch: &'a ScratchDir, room: usize) -> Self {
        Self { scratch, room, pairs: Vec::new(), places: Vec::new(), files: None }
    }

    /// Takes a version; the length is told by the pair.
    pub(super) fn add(&mut self, head: Head, pair: &[u8]) -> Result<()> {
        self.places.push((Head { len: pair.len() as u32, ..head }, self.pairs.len()));
        self.pairs.extend_from_slice(pair);
        let used = self.pairs.len() + self.places.len() * size_of::<(Head, usize)>();
        if used < self.room { Ok(()) } else { self.write_run() }
    }

    /// Moves what is in memory to the files.
    fn write_run(&mut self) -> Result<()> {
        self.places.sort_unstable();
        let [whole, heads] = match &mut self.files {
            Some(files) => files,
            None => self.files.insert([Runs::new(self.scratch)?, Runs::new(self.scratch)?]),
        };
        let places = &self.places;
        whole.write(places.iter().flat_map(|(head, at)| {
            [Part::Head(head.encode()), Part::Pair(&self.pairs[*at..*at + head.len as usize])]
        }))?;
        heads.write(places.iter().map(|(head, _)| Part::Head(head.encode())))?;
        self.places.clear();
        self.pairs.clear();
        Ok(())
    }

    /// Takes no more.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails.
    pub(super) fn finish(mut self) -> Result<Sorted> {
        if self.files.is_some() {
            self.write_run()?;
            (self.pairs, self.places) = (Vec::new(), Vec::new());
        }
        self.places.sort_unstable();
        let Self { room, pairs, places, files, .. } = self;
        Ok(Sorted { room, pairs: pairs.into(), places, files })
    }
}

impl Sorted {
    /// Gives all of them to `visit`, but not their pairs.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; what `visit` fails with.
    pub(crate) fn heads(&self, visit: &mut dyn FnMut(Head) -> Result<()>) -> Result<()> {
        match &self.files {
            Some([_, heads]) => heads.merge(false, self.room, &mut |head, _| visit(head)),
            None => self.places.iter().try_for_each(|(head, _)| visit(*head)),
        }
    }

    /// Gives all of them to `visit`.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; what `visit` fails with.
    pub(crate) fn each(&self, visit: &mut dyn FnMut(Head, Bytes) -> Result<()>) -> Result<()> {
        match &self.files {
            Some([whole, _]) => whole.merge(true, self.room, visit),
            None => self
                .places
                .iter()
                .try_for_each(|(head, at)| visit(*head, self.pairs.slice(*at..*at + head.len as usize))),
        }
    }
}

/// What a run consists of.
enum Part<'a> {
    Head([u8; HEAD]),
    Pair(&'a [u8]),
}

impl Runs {
    fn new(scratch: &ScratchDir) -> Result<Self> {
        Ok(Self { file: scratch.file()?, runs: Vec::new() })
    }

    /// Writes a run behind the others.
    fn write<'a>(&mut self, mut parts: impl Iterator<Item = Part<'a>>) -> Result<()> {
        let start = self.runs.last().map_or(0, |run| run.end);
        let mut end = start;
        let mut out = BufWriter::with_capacity(BUFFER, &mut self.file);
        let written = parts.try_for_each(|part| {
            let bytes = match &part {
                Part::Head(head) => &head[..],
                Part::Pair(pair) => pair,
            };
            end += bytes.len() as u64;
            out.write_all(bytes)
        });
        written.and_then(|()| out.flush()).map_err(failed)?;
        drop(out);
        self.runs.push(start..end);
        Ok(())
    }

    /// Gives the versions of all runs to `visit`, the lowest revision first.
    fn merge(
        &self,
        pairs: bool,
        room: usize,
        visit: &mut dyn FnMut(Head, Bytes) -> Result<()>,
    ) -> Result<()> {
        let buffer = (room / self.runs.len().max(1)).clamp(MIN_BUFFER, BUFFER);
        let parts = self.runs.iter().map(|run| Run {
            file: &self.file.file,
            rest: run.clone(),
            buffer,
            read: Bytes::new(),
        });
        let mut runs: Vec<_> = parts.collect();
        let mut order = BinaryHeap::with_capacity(runs.len());
        for (index, run) in runs.iter_mut().enumerate() {
            order.extend(run.head()?.map(|head| Reverse((head, index))));
        }
        while let Some(Reverse((head, index))) = order.pop() {
            let run = &mut runs[index];
            // The pairs stay in the file until it is their turn: there may be hundreds of runs.
            let pair = if pairs { run.take(head.len as usize)? } else { Bytes::new() };
            visit(head, pair)?;
            order.extend(run.head()?.map(|head| Reverse((head, index))));
        }
        Ok(())
    }
}

/// A run that is being read.
struct Run<'a> {
    file: &'a File,
    rest: Range<u64>,
    /// Bytes to read at a time.
    buffer: usize,
    read: Bytes,
}

impl Run<'_> {
    /// The next head; `None` behind the last one.
    fn head(&mut self) -> Result<Option<Head>> {
        if self.read.is_empty() && self.rest.is_empty() {
            return Ok(None);
        }
        self.take(HEAD).map(|bytes| Some(Head::decode(&bytes)))
    }

    /// The next `len` bytes, which share what was read at once.
    fn take(&mut self, len: usize) -> Result<Bytes> {
        if self.read.len() < len {
            let more = self.buffer.max(len - self.read.len()).min((self.rest.end - self.rest.start) as usize);
            let mut read = BytesMut::with_capacity(self.read.len() + more);
            read.extend_from_slice(&self.read);
            read.resize(self.read.len() + more, 0);
            self.file.read_exact_at(&mut read[self.read.len()..], self.rest.start).map_err(failed)?;
            self.rest.start += more as u64;
            self.read = read.freeze();
        }
        match self.read.len() < len {
            true => Err(failed(io::ErrorKind::UnexpectedEof.into())),
            false => Ok(self.read.split_to(len)),
        }
    }
}

fn failed(error: io::Error) -> Error {
    Error::Storage(format!("failed to sort key versions: {error}"))
}
