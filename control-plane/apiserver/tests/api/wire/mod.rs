//! The wire protocol: options, encodings, headers and health checks. The expected answers are kube-apiserver's.

mod connections;
mod encodings;
mod field_validation;
mod health;
mod options;
mod requests;
mod tables;
mod webhooks;

use bytes::Bytes;

use crate::client::{Reply, Server};

const ADMIN: &str = "x-test-certificate: admin";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A GET as an administrator, with an `Accept` header.
async fn get_as(server: &Server, path: &str, accept: &str) -> Reply {
    server.call("GET", path, &[ADMIN, &format!("accept: {accept}")], Bytes::new()).await
}

fn warnings(reply: &Reply) -> Vec<String> {
    let headers = reply.headers.get_all("warning").iter();
    headers.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
}
