//! Versions put in the order of revisions, with bounded memory: the key space is kept in
//! the order of keys. What does not fit goes to files in sorted runs, which are read
//! side by side in the end. A thread sorts and writes one run while the next is collected.
//!
//! Pairs stay as they are stored: nobody decodes them on their way.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::thread::{Builder, JoinHandle};

use bytes::{Buf, BufMut};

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

/// Versions in memory.
#[derive(Default)]
struct Buffer {
    pairs: Vec<u8>,
    /// Each head, and where its pair begins.
    places: Vec<(Head, usize)>,
}

impl Buffer {
    fn bytes(&self) -> usize {
        self.pairs.len() + self.places.len() * size_of::<(Head, usize)>()
    }

    fn sort(&mut self) {
        self.places.sort_unstable_by_key(|(head, _)| (head.revision, head.sub));
    }

    fn iter(&self) -> impl Iterator<Item = (Head, &[u8])> {
        self.places.iter().map(|(head, at)| (*head, &self.pairs[*at..*at + head.len as usize]))
    }
}

/// What did not fit in memory.
struct Files {
    /// Heads with their pairs.
    whole: Runs,
    heads: Runs,
}

impl Files {
    /// Moves the contents of `buffer` to a new run.
    fn write(&mut self, buffer: &mut Buffer) -> Result<()> {
        buffer.sort();
        self.whole
            .write(buffer.iter().flat_map(|(head, pair)| [Part::Head(head.encode()), Part::Pair(pair)]))?;
        self.heads.write(buffer.iter().map(|(head, _)| Part::Head(head.encode())))?;
        buffer.places.clear();
        buffer.pairs.clear();
        Ok(())
    }
}

/// Takes versions in any order.
pub(super) struct Sorter<'a> {
    scratch: &'a ScratchDir,
    /// Bytes of memory to use, about. After the first run, two buffers share them.
    room: usize,
    buffer: Buffer,
    /// The files, unless `writing` has them.
    files: Option<Files>,
    /// Writes a run, and returns the files and the empty buffer.
    writing: Option<JoinHandle<Result<(Files, Buffer)>>>,
}

/// Versions in the order of revisions. Needs the state no more that they are of.
pub(crate) struct Sorted {
    room: usize,
    buffer: Buffer,
    files: Option<Files>,
}

/// Takes a version and its pair.
type Visit<'a> = dyn FnMut(Head, &[u8]) -> Result<()> + 'a;

/// A file of sorted runs.
struct Runs {
    file: ScratchFile,
    runs: Vec<Range<u64>>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(scratch: &'a ScratchDir, room: usize) -> Self {
        Self { scratch, room, buffer: Buffer::default(), files: None, writing: None }
    }

    /// Takes a version; the length is told by the pair.
    pub(super) fn add(&mut self, head: Head, pair: &[u8]) -> Result<()> {
        self.buffer.places.push((Head { len: pair.len() as u32, ..head }, self.buffer.pairs.len()));
        self.buffer.pairs.extend_from_slice(pair);
        let limit = if self.files.is_some() || self.writing.is_some() { self.room / 2 } else { self.room };
        if self.buffer.bytes() < limit { Ok(()) } else { self.write_run() }
    }

    /// Moves what is in memory to the files.
    fn write_run(&mut self) -> Result<()> {
        let spare = self.wait()?;
        let Some(mut files) = self.files.take() else {
            // The first run has all of the memory, so nothing can be collected meanwhile.
            let files = Files { whole: Runs::new(self.scratch)?, heads: Runs::new(self.scratch)? };
            self.files.insert(files).write(&mut self.buffer)?;
            self.buffer.pairs.shrink_to(self.room / 2);
            self.buffer.places.shrink_to_fit();
            return Ok(());
        };
        let mut full = std::mem::replace(&mut self.buffer, spare);
        self.buffer.pairs.reserve(self.room / 2);
        let write = move || files.write(&mut full).map(|()| (files, full));
        self.writing = Some(Builder::new().name("skiff-sort".into()).spawn(write).map_err(failed)?);
        Ok(())
    }

    /// Waits for the run that is being written, and returns an empty buffer.
    fn wait(&mut self) -> Result<Buffer> {
        let Some(writing) = self.writing.take() else { return Ok(Buffer::default()) };
        let (files, buffer) =
            writing.join().map_err(|_| failed(io::Error::other("a thread has panicked")))??;
        self.files = Some(files);
        Ok(buffer)
    }

    /// Takes no more.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails.
    pub(super) fn finish(mut self) -> Result<Sorted> {
        self.wait()?;
        let (mut buffer, mut files) = (std::mem::take(&mut self.buffer), self.files.take());
        match &mut files {
            Some(files) => files.write(&mut std::mem::take(&mut buffer))?,
            None => buffer.sort(),
        }
        Ok(Sorted { room: self.room, buffer, files })
    }
}

impl Drop for Sorter<'_> {
    fn drop(&mut self) {
        // The space of a canceled sort is free before the next one begins.
        let _ = self.wait();
    }
}

impl Sorted {
    /// Gives all of them to `visit`, but not their pairs.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; what `visit` fails with.
    pub(crate) fn heads(&self, visit: &mut dyn FnMut(Head) -> Result<()>) -> Result<()> {
        match &self.files {
            Some(files) => files.heads.merge(false, self.room, &mut |head, _| visit(head)),
            None => self.buffer.iter().try_for_each(|(head, _)| visit(head)),
        }
    }

    /// Gives all of them to `visit`.
    ///
    /// # Errors
    /// [`Error::Storage`] where the disk fails; what `visit` fails with.
    pub(crate) fn each(&self, visit: &mut Visit<'_>) -> Result<()> {
        match &self.files {
            Some(files) => files.whole.merge(true, self.room, visit),
            None => self.buffer.iter().try_for_each(|(head, pair)| visit(head, pair)),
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
    fn merge(&self, pairs: bool, room: usize, visit: &mut Visit<'_>) -> Result<()> {
        let buffer = (room / self.runs.len().max(1)).clamp(MIN_BUFFER, BUFFER);
        let parts = self.runs.iter().map(|run| Run {
            file: &self.file.file,
            rest: run.clone(),
            buffer,
            read: Vec::new(),
            taken: 0,
        });
        let mut runs: Vec<_> = parts.collect();
        let mut order = BinaryHeap::with_capacity(runs.len());
        for (index, run) in runs.iter_mut().enumerate() {
            order.extend(run.head()?.map(|head| Reverse((head, index))));
        }
        while let Some(mut lowest) = order.peek_mut() {
            let Reverse((head, index)) = *lowest;
            let run = &mut runs[index];
            // The pairs stay in the file until it is their turn: there may be hundreds of runs.
            visit(head, run.take(if pairs { head.len as usize } else { 0 })?)?;
            match run.head()? {
                Some(next) => *lowest = Reverse((next, index)),
                None => _ = PeekMut::pop(lowest),
            }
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
    read: Vec<u8>,
    /// Bytes of `read` that are used up.
    taken: usize,
}

impl Run<'_> {
    /// The next head; `None` behind the last one.
    fn head(&mut self) -> Result<Option<Head>> {
        if self.taken == self.read.len() && self.rest.is_empty() {
            (self.read, self.taken) = (Vec::new(), 0);
            return Ok(None);
        }
        self.take(HEAD).map(|bytes| Some(Head::decode(bytes)))
    }

    /// The next `len` bytes.
    fn take(&mut self, len: usize) -> Result<&[u8]> {
        if self.read.len() - self.taken < len {
            self.refill(len).map_err(failed)?;
        }
        self.taken += len;
        Ok(&self.read[self.taken - len..self.taken])
    }

    /// Reads until at least `len` bytes are unused.
    fn refill(&mut self, len: usize) -> io::Result<()> {
        let kept = self.read.len() - self.taken;
        let size = (self.buffer.max(len) as u64).min(kept as u64 + self.rest.end - self.rest.start) as usize;
        if size < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.read.copy_within(self.taken.., 0);
        self.read.resize(size, 0);
        // Otherwise every run would keep the memory of its largest pair.
        self.read.shrink_to_fit();
        self.taken = 0;
        self.file.read_exact_at(&mut self.read[kept..], self.rest.start)?;
        self.rest.start += (size - kept) as u64;
        Ok(())
    }
}

fn failed(error: io::Error) -> Error {
    Error::Storage(format!("failed to sort key versions: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::mem::MemEngine;

    #[test]
    fn pairs_smaller_and_larger_than_the_read_buffer_come_back_in_order() {
        let scratch = ScratchDir::beside(&MemEngine::new());
        let version = |n: u32| {
            let len = if n % 97 == 1 { 3 * MIN_BUFFER as u32 } else { n % 700 };
            let head = Head { revision: i64::from(n / 3), sub: n % 3, deleted: n % 5 == 1, len };
            (head, (0..len).map(|at| ((at + n) % 251) as u8).collect::<Vec<u8>>())
        };
        // Many runs, a first run and a rest, and none.
        for room in [100 << 10, 700 << 10, 8 << 20] {
            let mut sorter = Sorter::new(&scratch, room);
            for (head, pair) in (0..1000).map(|n| version(n * 617 % 1000)) {
                sorter.add(head, &pair).unwrap();
            }
            let sorted = sorter.finish().unwrap();
            let (mut heads, mut pairs) = (0, 0);
            let mut check_head = |head: Head| {
                assert_eq!(head, version(heads).0);
                heads += 1;
                Ok(())
            };
            sorted.heads(&mut check_head).unwrap();
            let mut check_pair = |head: Head, pair: &[u8]| {
                assert_eq!((head, pair.to_vec()), version(pairs));
                pairs += 1;
                Ok(())
            };
            sorted.each(&mut check_pair).unwrap();
            assert_eq!((heads, pairs), (1000, 1000), "{room}");
        }
    }
}
