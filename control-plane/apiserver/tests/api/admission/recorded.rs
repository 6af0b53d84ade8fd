//! Requests that are answered as kube-apiserver 1.34 answered them; `cases/record.py` records its answers.
//!
//! A case has the server's admission flags (see [`start`]) and `steps`. A step has `do` (see [`send_as`]), and may have
//! `body`, `as` (a user), `show` (JSON pointers into the answer, to compare) and `message: false` (the wording of an
//! error is not compared). Other keys of a case only hold YAML anchors.

use serde_json::{Value, json};
use skiff_schema::decode::{Document, Syntax};

use super::{send_as, start};
use crate::client::Reply;

/// What is compared of an answer.
fn summary(step: &Value, reply: &Reply) -> Value {
    let mut summary = json!({ "code": reply.code });
    if reply.code >= 400 && step["message"] != false {
        summary["message"] = reply.body["message"].clone();
    }
    let warning = |header: &hyper::header::HeaderValue| -> String {
        serde_json::from_str(header.to_str().unwrap().strip_prefix("299 - ").unwrap()).unwrap()
    };
    let mut warnings: Vec<String> = reply.headers.get_all("warning").iter().map(warning).collect();
    // Warnings about fields come from strategies, not admission, and are not recorded.
    warnings.retain(|warning| !warning.starts_with("spec.") && !warning.starts_with("metadata."));
    if !warnings.is_empty() {
        summary["warnings"] = warnings.into();
    }
    if let Some(pointers) = step["show"].as_array() {
        let shown = pointers
            .iter()
            .map(|pointer| reply.body.pointer(pointer.as_str().unwrap()).cloned().unwrap_or_default());
        summary["shown"] = shown.collect();
    }
    summary
}

/// Three of upstream's denials are plain errors, and so 500. Here they are 403, with the same reason.
fn is_same_denial(expected: &Value, found: &Value) -> bool {
    let reason = format!(" is forbidden: {}", expected["message"].as_str().unwrap_or_default());
    expected["code"] == 500
        && found["code"] == 403
        && found["message"].as_str().is_some_and(|own| own.ends_with(&reason))
}

async fn replay(case: &str, answers: &str) {
    let case = Document::parse(case.as_bytes(), Syntax::Yaml).unwrap().into_value();
    let (server, steps) = (start(&case).await, case["steps"].as_array().unwrap());
    assert_eq!(steps.len(), answers.lines().count(), "record the answers again");
    let mut differences = Vec::new();
    for (index, (step, expected)) in steps.iter().zip(answers.lines()).enumerate() {
        let request = step["do"].as_str().unwrap();
        let found = summary(step, &send_as(&server, step["as"].as_str(), request, &step["body"]).await);
        let expected: Value = serde_json::from_str(expected).unwrap();
        if found != expected && !is_same_denial(&expected, &found) {
            differences
                .push(format!("step {}: {request}\n expected {expected}\n found    {found}", index + 1));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn pod_security_answers_as_upstream() {
    replay(include_str!("cases/pod-security.yaml"), include_str!("cases/pod-security.answers.jsonl")).await;
}

#[tokio::test]
async fn quotas_and_limit_ranges_answer_as_upstream() {
    replay(include_str!("cases/quota.yaml"), include_str!("cases/quota.answers.jsonl")).await;
}

#[tokio::test]
async fn default_plugins_answer_as_upstream() {
    replay(include_str!("cases/defaults.yaml"), include_str!("cases/defaults.answers.jsonl")).await;
}

#[tokio::test]
async fn optional_plugins_answer_as_upstream() {
    replay(include_str!("cases/optional.yaml"), include_str!("cases/optional.answers.jsonl")).await;
}
