//! Per-part checksums of a stored file.

use futures::StreamExt;
use sha2::{Digest, Sha256};

use crate::{ByteStream, Error, Info, Result};

/// The size and checksums in [`Info`].
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Sums {
    /// Size in bytes.
    pub(crate) size: u64,
    /// [`Info::sums`].
    pub(crate) parts: Vec<String>,
}

/// Hashes them.
#[derive(Default)]
pub(crate) struct Summing {
    sums: Sums,
    hash: Sha256,
    hashed: usize,
}

impl Summing {
    pub(crate) fn update(&mut self, mut piece: &[u8]) {
        self.sums.size += piece.len() as u64;
        while !piece.is_empty() {
            let (now, rest) = piece.split_at(piece.len().min(Info::SUMMED - self.hashed));
            self.hash.update(now);
            self.hashed += now.len();
            piece = rest;
            if self.hashed == Info::SUMMED {
                self.end_part();
            }
        }
    }

    fn end_part(&mut self) {
        self.sums.parts.push(hex(&self.hash.finalize_reset()));
        self.hashed = 0;
    }

    pub(crate) fn finish(mut self) -> Sums {
        if self.hashed > 0 {
            self.end_part();
        }
        self.sums
    }
}

/// As `sha256sum` prints it.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Wraps a stream to fail if it does not match the metadata. The last part is verified at the end,
/// so do not trust the data before then.
pub(crate) fn compared(content: ByteStream, info: &Info) -> ByteStream {
    let state = (content, Summing::default(), info.clone());
    Box::pin(futures::stream::try_unfold(state, |(mut content, mut summing, info)| async {
        let Some(piece) = content.next().await.transpose()? else {
            compare_all(&info, &summing.finish())?;
            return Ok(None);
        };
        let known = summing.sums.parts.len();
        summing.update(&piece);
        if summing.sums.parts.len() > known {
            compare(&info, &summing.sums.parts)?;
        }
        Ok(Some((piece, (content, summing, info))))
    }))
}

/// Fails if a whole file does not match the metadata.
pub(crate) fn compare_all(info: &Info, found: &Sums) -> Result<()> {
    compare(info, &found.parts)?;
    if found.size != info.size {
        let what = format!("size mismatch: found {} bytes, expected {}", found.size, info.size);
        return Err(Error::damaged(&info.location, what));
    }
    Ok(())
}

fn compare(info: &Info, found: &[String]) -> Result<()> {
    if info.sums.is_empty() {
        return Ok(());
    }
    let differs = (0..found.len()).find(|part| info.sums.get(*part) != Some(&found[*part]));
    match differs {
        Some(part) => {
            let from = part * Info::SUMMED;
            let what = format!("checksum mismatch from offset {from}");
            Err(Error::damaged(&info.location, what))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    const PART: usize = Info::SUMMED;

    async fn read(content: &[u8], info: &Info) -> Result<usize> {
        let pieces: Vec<_> = content.chunks(1_000_003).map(|piece| Ok(piece.to_vec().into())).collect();
        let stream: ByteStream = Box::pin(futures::stream::iter(pieces));
        compared(stream, info).try_fold(0, |read, piece| async move { Ok(read + piece.len()) }).await
    }

    #[tokio::test]
    async fn a_file_that_is_cut_changed_or_out_of_order_is_found() {
        let content: Vec<u8> = (0..2 * PART + 1000).map(|at| (at / 1000) as u8).collect();
        let mut summing = Summing::default();
        summing.update(&content);
        let sums = summing.finish();
        assert_eq!(sums.parts.len(), 3);
        let info = Info { size: sums.size, sums: sums.parts, ..Info::of_name("it", 0) };
        assert_eq!(read(&content, &info).await.unwrap(), content.len());

        let mut bad: Vec<Vec<u8>> = Vec::new();
        for edge in [0, PART, 2 * PART, content.len() - 1] {
            bad.extend(
                [edge.saturating_sub(1), edge, edge + 1]
                    .map(|cut| content[..cut.min(content.len() - 1)].to_vec()),
            );
            let mut changed = content.clone();
            changed[edge] ^= 1;
            bad.push(changed);
        }
        bad.push([&content[..], b"x"].concat());
        bad.push([&content[PART..2 * PART], &content[..PART], &content[2 * PART..]].concat());
        for (number, bad) in bad.iter().enumerate() {
            let error = read(bad, &info).await.unwrap_err();
            assert!(matches!(error, Error::Damaged { .. }), "{number}: {error}");
        }
    }
}
