//! Reads the history from a running server.

use hyper::StatusCode;
use skiff_control_plane::supervisor::history::ROUTE;
use skiff_history::text::printable;
use skiff_history::{Line, Listing, Point, Query, Request, Selector, State};
use skiff_token::wire::PREFIX;

use crate::cli::Settings;
use crate::remote;

const INCOMPLETE: &str = "the server closed the connection before finishing; check its log";

/// The selected objects at a point: all of them, or an error.
pub(super) async fn state(
    settings: &Settings,
    selectors: &[Selector],
    point: &Point,
) -> Result<State, String> {
    let mut objects = Vec::new();
    for line in call(settings, &Request::State(selectors.to_vec(), point.clone())).await? {
        match line {
            Line::Object(object) => objects.push(object),
            Line::State(state) => return Ok(State { objects, ..state }),
            _ => {}
        }
    }
    Err(INCOMPLETE.to_owned())
}

pub(super) async fn changes(settings: &Settings, query: Query) -> Result<Listing, String> {
    let mut changes = Vec::new();
    for line in call(settings, &Request::Changes(query)).await? {
        match line {
            Line::Change(change) => changes.push(change),
            Line::Listing(listing) => return Ok(Listing { changes, ..listing }),
            _ => {}
        }
    }
    Err(INCOMPLETE.to_owned())
}

async fn call(settings: &Settings, request: &Request) -> Result<Vec<Line>, String> {
    let body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    let client = remote::client(settings, "server", "token").await.map_err(|error| error.to_string())?;
    let (progress, mut lines) = (super::read_progress(), Vec::new());
    let mut on_line = |line: &[u8]| match serde_json::from_slice::<Line>(line) {
        Ok(Line::Progress(what, percent)) => progress(&what, percent),
        Ok(Line::Failed(error)) => lines.push(Err(printable(&error))),
        Ok(line) => lines.push(Ok(line)),
        // A keepalive.
        Err(_) if line.is_empty() => {}
        // serde's message could quote a Secret.
        Err(_) => lines.push(Err("invalid response from the server: use its version of skiff".to_owned())),
    };
    let refused = client.lines(&format!("{PREFIX}{ROUTE}"), body, &mut on_line).await;
    match refused.map_err(|error| error.to_string())? {
        None => lines.into_iter().collect(),
        // An older server passes the request on to its API server.
        Some(reply) if [StatusCode::UNAUTHORIZED, StatusCode::NOT_FOUND].contains(&reply.status) => Err(
            format!("{}; this needs the server token, and a server that has skiff history", reply.message()),
        ),
        Some(reply) => Err(reply.message()),
    }
}
