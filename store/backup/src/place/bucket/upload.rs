//! Multipart uploads to a bucket.

use bytes::Bytes;
use chrono::{TimeDelta, Utc};
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartId, ObjectStoreExt, PutPayload};

use super::{Bucket, PARTS, last};
use crate::place::Told;
use crate::{ByteStream, Error, Info, Origin, Result, sidecar};

/// S3's limit on parts per file.
const MOST_PARTS: usize = 10_000;
/// Age after which an upload counts as abandoned.
const LEFT: TimeDelta = TimeDelta::days(1);

/// Cuts a stream into parts of [`Bucket::PART`] bytes; the last one may be shorter.
struct Cut {
    content: Fuse<ByteStream>,
    /// Of the next part.
    rest: Bytes,
}

impl Cut {
    /// The next part; empty at the end.
    async fn next(&mut self) -> Result<Vec<Bytes>> {
        let (mut part, mut missing) = (Vec::new(), Bucket::PART);
        while missing > 0 {
            if self.rest.is_empty() {
                match self.content.next().await.transpose()? {
                    Some(piece) => self.rest = piece,
                    None => break,
                }
            }
            let piece = self.rest.split_to(missing.min(self.rest.len()));
            missing -= piece.len();
            part.push(piece);
        }
        Ok(part)
    }
}

fn len(part: &[Bytes]) -> usize {
    part.iter().map(Bytes::len).sum()
}

impl Bucket {
    /// Uploads a file under an unused name.
    pub(super) async fn upload(
        &self,
        name: &str,
        content: ByteStream,
        told: Told,
        origin: Option<&Origin>,
    ) -> Result<Info> {
        let path = self.path(name);
        let mut cut = Cut { content: content.fuse(), rest: Bytes::new() };
        let first = cut.next().await?;
        if len(&first) < Self::PART {
            let info = self.describe(name, told, origin).await?;
            let payload = PutPayload::from_iter(first);
            let put = self.within(self.s3.put(&path, payload)).await;
            return put.map(|_| info).map_err(|fault| self.failed("upload", &path, fault));
        }
        self.give_up_others(&path).await;
        let id = self
            .within(self.s3.create_multipart(&path))
            .await
            .map_err(|fault| self.failed("upload", &path, fault))?;
        let sent = async {
            let parts = self.send(&path, &id, first, cut).await?;
            let info = self.describe(name, told, origin).await?;
            match self.within(self.s3.complete_multipart(&path, &id, parts)).await {
                Ok(_) => Ok(info),
                // If the response was lost, the retry no longer finds the upload.
                Err(fault) => match self.head(name).await {
                    Ok(Some(found)) if found.size == info.size => Ok(info),
                    _ => Err(self.failed("upload", &path, fault)),
                },
            }
        };
        let sent = sent.await;
        if sent.is_err() {
            self.give_up(&path, &id).await;
        }
        sent
    }

    /// Sends all parts, a few at once.
    async fn send(&self, path: &Path, id: &MultipartId, first: Vec<Bytes>, cut: Cut) -> Result<Vec<PartId>> {
        let parts = futures::stream::try_unfold((Some(first), cut), |(first, mut cut)| async {
            let part = match first {
                Some(first) => first,
                None => cut.next().await?,
            };
            Ok((!part.is_empty()).then_some((part, (None, cut))))
        });
        let send = |(number, part): (usize, Result<Vec<Bytes>>)| async move {
            let part = part?;
            if number == MOST_PARTS {
                let most = MOST_PARTS * Self::PART;
                return Err(Error::place(
                    &self.shown,
                    format_args!("the file exceeds the upload limit of {most} bytes"),
                ));
            }
            let put = self.s3.put_part(path, id, number, PutPayload::from_iter(part));
            self.within(put).await.map_err(|fault| self.failed("upload", path, fault))
        };
        parts.enumerate().map(send).buffered(PARTS).try_collect().await
    }

    /// Writes the sidecar, before the file appears so that it never lacks one.
    async fn describe(&self, name: &str, told: Told, origin: Option<&Origin>) -> Result<Info> {
        let info = Info { location: self.shown.clone() + name, ..told.await? };
        let path = self.sidecar(name);
        let put = self.s3.put(&path, sidecar::encode(&info, origin).into());
        self.within(put).await.map_err(|fault| self.failed("upload", &path, fault))?;
        Ok(info)
    }

    /// Aborts an upload, deleting its parts.
    async fn give_up(&self, path: &Path, id: &MultipartId) {
        if let Err(error) = self.within(self.s3.abort_multipart(path, id)).await {
            tracing::warn!(%path, %error, "failed to abort an incomplete multipart upload; its parts remain in the bucket for now");
        }
    }

    /// Aborts abandoned uploads: those of this file, and old ones of snapshots. They use storage,
    /// and no object listing shows them.
    async fn give_up_others(&self, path: &Path) {
        let uploads = match self.api.uploads(self.folder.as_ref()).await {
            Ok(uploads) => uploads,
            Err(error) => {
                // Not every service or user can list incomplete uploads.
                tracing::debug!(%error, "failed to list incomplete multipart uploads");
                return;
            }
        };
        for upload in uploads {
            let name = last(&upload.key).unwrap_or_default();
            let of = self.path(name);
            // The folder may be shared; never abort other programs' uploads.
            let is_ours = of.as_ref() == upload.key && Info::has_time(name);
            if of == *path || is_ours && Utc::now() - upload.initiated > LEFT {
                self.give_up(&of, &upload.upload_id).await;
            }
        }
    }
}
