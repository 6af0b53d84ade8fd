//! Reading a file once, from its beginning, while another thread hashes it: what is used is what was hashed, and a
//! slow disk or a share is neither read twice nor made to seek.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use rustix::fs::{Advice, fadvise};
use sha2::{Digest, Sha256};

use crate::aside::aside;
use crate::error::Result;

/// Bytes read at a time, and the pieces that may wait to be hashed.
const PIECE: u64 = 1 << 20;
const WAITING: usize = 4;
/// Bytes given back from the page cache at a time: a multiple of the largest pages, which go whole or not at all.
const FORGET: u64 = 4 << 20;

/// One pass over a file.
pub(super) struct Pass<'a> {
    file: &'a File,
    at: u64,
    full: SyncSender<Vec<u8>>,
    empty: Receiver<Vec<u8>>,
}

impl Pass<'_> {
    /// Answers the SHA-256 of what `read` has read.
    pub(super) fn over(file: &File, read: impl FnOnce(Pass<'_>) -> Result<()>) -> Result<[u8; 32]> {
        let ((full, pieces), (hashed, empty)) = (sync_channel(WAITING), sync_channel(WAITING));
        let hash = move || {
            let mut sum = Sha256::new();
            for piece in pieces {
                sum.update(&piece);
                let _ = hashed.try_send(piece);
            }
            sum.finalize().into()
        };
        let (sum, done) = aside("skiff-compare", hash, || read(Pass { file, at: 0, full, empty }))?;
        done.map(|()| sum)
    }

    /// Goes on to the offset `end`.
    pub(super) fn skip_to(&mut self, end: u64) -> io::Result<()> {
        self.read_to(end, |_| Ok(()))
    }

    /// Goes on to the offset `end`, and shows each piece on the way.
    pub(super) fn read_to(
        &mut self,
        end: u64,
        mut each: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        while self.at < end {
            let (from, to) = (self.at, end.min(self.at + PIECE));
            let mut piece = self.empty.try_recv().unwrap_or_default();
            piece.resize((to - from) as usize, 0);
            self.file.read_exact_at(&mut piece, from)?;
            each(&piece)?;
            self.full.send(piece).map_err(io::Error::other)?;
            if from / FORGET < to / FORGET {
                // It is not read again: its memory serves the copy, which is.
                let _ = fadvise(self.file, from - from % FORGET, NonZero::new(FORGET), Advice::DontNeed);
            }
            self.at = to;
        }
        Ok(())
    }
}
