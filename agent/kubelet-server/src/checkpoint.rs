//! `/checkpoint/NAMESPACE/POD/CONTAINER`: has the runtime archive a running container's memory and files.
//!
//! Upstream: `checkpoint` in `pkg/kubelet/server`.

use serde_json::json;
use skiff_kube::Object;

use crate::pods;
use crate::request::Query;
use crate::response::{HttpError, JSON, Result, whole};
use crate::routes::Server;
use crate::streams::Target;

pub(crate) async fn post(server: &Server, target: Target<'_>, container: &str, query: &Query) -> Result {
    let pod = target.find_pod(server)?;
    if pods::container_tty(&pod, container).is_none() {
        return Err(HttpError::not_found(format!("container {container} does not exist")));
    }
    let timeout = query.get("timeout").unwrap_or("0").parse::<u32>();
    let timeout = timeout.map_err(|_| HttpError::bad_request("timeout must be a number of seconds"))?;
    let dir = server.host.checkpoints_dir().ok_or_else(HttpError::no_route)?;
    let id = target.find_container(server, &pod).await?;
    // An archive has all secrets that are in the container's memory.
    tokio::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&dir)
        .await
        .map_err(HttpError::internal)?;
    let (namespace, name) = (pod.namespace(), pod.name());
    let archive = dir.join(format!("checkpoint-{name}_{namespace}-{container}-{}.tar", skiff_kube::now().0));
    server.cri.checkpoint_container(&id, &archive, timeout).await.map_err(|error| {
        HttpError::internal(format!("checkpointing of {namespace}/{name}/{container} failed ({error})"))
    })?;
    Ok(whole(JSON, json!({ "items": [archive.display().to_string()] }).to_string()))
}
