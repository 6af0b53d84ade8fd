//! Identities by verb, resource and form of request. The answers in the tables were recorded from a real
//! kube-apiserver by `record.sh`, which runs this same test against it. A table has these lines:
//!
//! * `as IDENTITY...`: the columns of the rows that follow.
//! * `METHOD PATH [HEADER:VALUE...] [show=POINTER] [BODY] => ANSWERS`: a row. Each answer is a status code, and
//!   after `=` the field that `show` points to (of a list, its length). Writes are dry runs.
//! * `differs => ANSWERS # WHY`: what Skiff answers to the row above instead, and why.
//! * `given REQUEST`: a write by the administrator. `until IDENTITY CODE REQUEST`: waits for that answer.
//!
//! In a body, `<uid:PATH>` is the UID of an object and `<csr:NAME>` a node's certificate request.

pub(crate) mod cluster;

use axum::body::Body;
use axum::http::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_test_support::wait::expect_eq;

use self::cluster::{Cluster, file, json, read};
use crate::client::text;
use crate::node::eventually;

const TABLES: [&str; 7] =
    ["setup.txt", "resources.txt", "forms.txt", "rbac.txt", "reviews.txt", "impersonation.txt", "nodes.txt"];

struct Row<'a> {
    method: &'a str,
    path: String,
    headers: Vec<(&'a str, &'a str)>,
    show: Option<&'a str>,
    body: String,
}

impl<'a> Row<'a> {
    async fn parse(cluster: &Cluster, line: &'a str, is_dry_run: bool) -> Row<'a> {
        let (head, body) = line.split_at(line.find(" {").or(line.find(" [")).unwrap_or(line.len()));
        let mut words = head.split(' ');
        let (method, mut path) = (words.next().unwrap(), words.next().unwrap().to_owned());
        if is_dry_run && !matches!(method, "GET" | "HEAD") {
            path += if path.contains('?') { "&dryRun=All" } else { "?dryRun=All" };
        }
        let (mut headers, mut show) = (Vec::new(), None);
        for word in words {
            match word.strip_prefix("show=") {
                Some(pointer) => show = Some(pointer),
                None => headers.push(word.split_once(':').unwrap_or_else(|| panic!("no header: {line}"))),
            }
        }
        if headers.iter().all(|(name, _)| *name != "content-type") {
            let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
            headers.push(("content-type", media));
        }
        Row { method, path, headers, show, body: substitute(cluster, body.trim_start()).await }
    }

    async fn answer(&self, cluster: &Cluster, identity: &str) -> String {
        let mut request = Request::builder().method(self.method).uri(&self.path);
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        let response = cluster.send(identity, request.body(Body::from(self.body.clone())).unwrap()).await;
        let code = response.status().as_u16();
        let Some(pointer) = self.show else { return code.to_string() };
        match json(response).await.pointer(pointer) {
            None => code.to_string(),
            Some(Value::Array(items)) => format!("{code}={}", items.len()),
            Some(value) => format!("{code}={value}"),
        }
    }
}

async fn substitute(cluster: &Cluster, mut body: &str) -> String {
    let mut done = String::new();
    while let Some((before, rest)) = body.split_once('<') {
        let (placeholder, after) = rest.split_once('>').unwrap();
        done += before;
        match placeholder.split_once(':') {
            Some(("uid", path)) => done += text(&cluster.get(path).await, "/metadata/uid"),
            Some(("csr", name)) => {
                let mut params = rcgen::CertificateParams::default();
                params.distinguished_name.push(rcgen::DnType::CommonName, name);
                params.distinguished_name.push(rcgen::DnType::OrganizationName, "system:nodes");
                let request = params.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap();
                done += &STANDARD.encode(request.pem().unwrap());
            }
            _ => panic!("unknown placeholder {placeholder}"),
        }
        body = after;
    }
    done + body
}

/// Runs a table; answers it with this cluster's answers in it, and the rows where they are not as expected.
async fn run(cluster: &Cluster, table: &str) -> (String, Vec<String>) {
    let (mut recorded, mut wrong, mut identities) = (String::new(), Vec::new(), Vec::new());
    let mut lines = table.lines().peekable();
    while let Some(line) = lines.next() {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("" | "#" | "differs", _) => {}
            ("as", columns) => identities = columns.split(' ').collect(),
            ("given", request) => {
                let code = Row::parse(cluster, request, false).await.answer(cluster, "root").await;
                assert!(code.starts_with("20"), "{code}: {line}");
            }
            ("until", rest) => {
                let [identity, code, request] = rest.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
                let row = Row::parse(cluster, request, true).await;
                eventually(rest, async || expect_eq(row.answer(cluster, identity).await, code)).await;
            }
            _ => {
                let (request, expected) = line.split_once(" =>").unwrap_or_else(|| panic!("no row: {line}"));
                let row = Row::parse(cluster, request, true).await;
                let mut answers = Vec::new();
                for identity in &identities {
                    answers.push(row.answer(cluster, identity).await);
                }
                let answers = answers.join(" ");
                let differs = lines.peek().and_then(|next| next.strip_prefix("differs => "));
                let expected =
                    differs.map_or(expected.trim(), |rest| rest.split_once(" # ").expect("a reason").0);
                if answers != expected {
                    let identities = identities.join(" ");
                    wrong.push(format!(
                        "{request}\n  as       {identities}\n  expected {expected}\n  answered {answers}"
                    ));
                }
                recorded += &format!("{request} => {answers}\n");
                continue;
            }
        }
        recorded += &format!("{line}\n");
    }
    (recorded, wrong)
}

#[tokio::test]
async fn every_identity_gets_the_answers_of_kube_apiserver() {
    let (cluster, mut wrong) = (Cluster::start().await, Vec::new());
    for name in TABLES {
        let (recorded, rows) = run(&cluster, &read(name)).await;
        if cluster.is_real() {
            std::fs::write(file(name), recorded).unwrap();
        } else {
            wrong.extend(rows.into_iter().map(|row| format!("{name}: {row}")));
        }
    }
    assert!(wrong.is_empty(), "{} rows differ:\n{}", wrong.len(), wrong.join("\n"));
}
