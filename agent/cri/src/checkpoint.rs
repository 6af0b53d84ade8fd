//! CheckpointContainer.

use std::path::Path;

use prost::Message;

use crate::{Cri, Result, TIMEOUT, reply, seconds};

#[derive(Message)]
struct Request {
    #[prost(string, tag = "1")]
    container_id: String,
    #[prost(string, tag = "2")]
    location: String,
    #[prost(int64, tag = "3")]
    timeout: i64,
}

impl Cri {
    /// Has the runtime archive a running container's state, within so many seconds; 0 for the usual deadline.
    pub async fn checkpoint_container(&self, container: &str, archive: &Path, timeout: u32) -> Result<()> {
        let timeout = if timeout == 0 { TIMEOUT.as_secs() as i64 } else { i64::from(timeout) };
        let request =
            Request { container_id: container.to_owned(), location: archive.display().to_string(), timeout };
        let call = reply::call(
            &self.runtime,
            "CheckpointContainer",
            request.encode_to_vec(),
            seconds(timeout),
            0,
            |_, _| Ok(()),
        );
        Ok(Box::pin(call).await?)
    }
}
