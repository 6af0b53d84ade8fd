//! PodSandboxStatus with `verbose`, which the public messages lack.

use std::time::Instant;

use prost::Message;

use crate::reply::{self, Field};
use crate::{Cri, MAX_MESSAGE, Result, TIMEOUT, metrics};

#[derive(Message)]
struct Request {
    #[prost(string, tag = "1")]
    pod_sandbox_id: String,
    #[prost(bool, tag = "2")]
    verbose: bool,
}

/// An entry of the map `info`, field 2 of the response.
#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

impl Cri {
    /// The JSON document that `crictl inspectp` shows under `info`. Its fields are the runtime's own.
    pub async fn sandbox_info(&self, sandbox: &str) -> Result<Option<String>> {
        let request = Request { pod_sandbox_id: sandbox.to_owned(), verbose: true }.encode_to_vec();
        let (mut info, began) = (None, Instant::now());
        let visit = |number: u64, field: Field| {
            if let (2, Field::Bytes(bytes)) = (number, field)
                && let Ok(entry) = Entry::decode(&*bytes)
                && entry.key == "info"
            {
                info = Some(entry.value);
            }
            Ok(())
        };
        let result =
            Box::pin(reply::call(&self.runtime, "PodSandboxStatus", request, TIMEOUT, MAX_MESSAGE, visit))
                .await;
        metrics::record("pod_sandbox_status", began, result)?;
        Ok(info)
    }
}
