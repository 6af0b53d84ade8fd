//! `/containerLogs`: which container a request means, and its log.
//!
//! Upstream: `getContainerLogs` and `validateContainerLogStatus`.

mod decoder;
mod file;
mod follow;
mod options;
mod reader;
mod watcher;

use std::path::Path;

use bytes::Bytes;
use futures::stream;
use skiff_kube::Object;
use skiff_kube::core::{ContainerState, Pod};

use crate::pods::container_tty;
use crate::request::Query;
use crate::response::{HttpError, Result, TEXT, streamed};
use crate::routes::Server;
use follow::Follow;
use options::LogOptions;
use reader::Reader;
pub use reader::tail;
pub(crate) use watcher::Watcher;

pub(crate) async fn get(
    server: &Server,
    namespace: &str,
    name: &str,
    container: &str,
    query: &Query,
) -> Result {
    let options = LogOptions::parse(query)?;
    let pod = server
        .host
        .pod(namespace, name)
        .ok_or_else(|| HttpError::not_found(format!("pod {name:?} does not exist")))?;
    if container_tty(&pod, container).is_none() {
        return Err(HttpError::not_found(format!("container {container:?} not found in pod {name:?}")));
    }
    let url = container_id(&pod, container, options.previous)?;
    let id = url.split_once("://").map_or(url, |(_, id)| id);
    let status = server.cri.container_status(id).await;
    let status = status.map_err(|error| {
        HttpError::bad_request(format!("unable to retrieve container logs for {url}: {error}"))
    })?;

    let path = Path::new(&status.log_path);
    let follow =
        options.follow.then(|| Follow::new(server.cri.clone(), id.to_owned(), &server.watcher, path));
    let reader = Reader::open(path, &options, follow).await;
    let reader = reader
        .map_err(|error| HttpError::bad_request(format!("failed to open log file {path:?}: {error}")))?;
    let text = stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|text| (Bytes::from(text), reader)))
    });
    Ok(streamed(TEXT, text))
}

/// The ID in the pod's status, as `RUNTIME://ID`. A container that waits to restart has the log of its last run.
fn container_id<'a>(pod: &'a Pod, name: &str, previous: bool) -> Result<&'a str> {
    let subject = format!("container {name:?} in pod {:?}", pod.name());
    let is = |what: &str| HttpError::bad_request(format!("{subject} is {what}"));
    let lists = pod
        .status
        .iter()
        .flat_map(|s| [&s.container_statuses, &s.init_container_statuses, &s.ephemeral_container_statuses]);
    let status =
        lists.flatten().flatten().find(|status| status.name == name).ok_or_else(|| is("not available"))?;

    let known = |id: &'a Option<String>| id.as_deref().filter(|id| !id.is_empty());
    let terminated = |state: &'a Option<ContainerState>| state.as_ref()?.terminated.as_ref();
    let (ended, last) = (terminated(&status.state), terminated(&status.last_state));
    let last_id = last.and_then(|last| known(&last.container_id));
    let state = status.state.as_ref();
    if previous {
        last_id.ok_or_else(|| HttpError::bad_request(format!("previous terminated {subject} not found")))
    } else if state.is_some_and(|state| state.running.is_some()) {
        known(&status.container_id).ok_or_else(|| is("not available"))
    } else if ended.is_some() || last.is_some() {
        ended.and_then(|ended| known(&ended.container_id)).or(last_id).ok_or_else(|| is("terminated"))
    } else {
        let waiting = state.and_then(|state| state.waiting.as_ref());
        Err(match waiting.map(|waiting| waiting.reason.as_deref().unwrap_or_default()) {
            Some("ErrImagePull") => is("waiting to start: image can't be pulled"),
            Some("ImagePullBackOff") => is("waiting to start: trying and failing to pull image"),
            Some(reason) => is(&format!("waiting to start: {reason}")),
            None => is("waiting to start - no logs yet"),
        })
    }
}
