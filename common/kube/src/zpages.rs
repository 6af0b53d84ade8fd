//! A component's `/statusz` and `/flagz`, as text or as objects of `config.k8s.io`.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/{statusz,flagz}`.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::{Value, json};

use crate::meta::Time;

const WARNING: &str = "Warning: This endpoint is not meant to be machine parseable; its format may change.";

/// The form of a page that a client asks for.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    content_type: &'static str,
    /// Of `config.k8s.io`; `None` for text.
    version: Option<&'static str>,
}

impl Format {
    const TEXT: Format = Format { content_type: "text/plain; charset=utf-8", version: None };

    /// The first one in an `Accept` header that `statusz` or `flagz` has.
    pub fn negotiate(page: &str, accept: &str) -> Option<Format> {
        accept.split(',').find_map(|media| {
            let has = |part: &str| media.split(';').any(|given| given.trim().eq_ignore_ascii_case(part));
            if accept.is_empty() || ["text/plain", "text/*", "*/*"].into_iter().any(has) {
                return Some(Format::TEXT);
            }
            // JSON is YAML too.
            let content_type = ["application/json", "application/yaml"].into_iter().find(|name| has(name))?;
            let version = ["v1beta1", "v1alpha1"].into_iter().find(|version| has(&format!("v={version}")))?;
            (has("g=config.k8s.io") && has(&format!("as={page}")))
                .then_some(Format { content_type, version: Some(version) })
        })
    }

    /// Whether a newer version replaces it.
    pub fn is_deprecated(self) -> bool {
        self.version == Some("v1alpha1")
    }
}

/// What the two pages show.
#[derive(Debug, Clone)]
pub struct ZPages {
    component: &'static str,
    version: String,
    flags: BTreeMap<String, String>,
    started: (Time, Instant),
}

impl ZPages {
    /// For a component that starts now. The values of a repeated flag are joined with commas.
    pub fn new(component: &'static str, version: &str, given: Vec<(String, String)>) -> ZPages {
        let mut flags = BTreeMap::<String, String>::new();
        for (name, value) in given {
            flags.entry(name).and_modify(|all| *all = format!("{all},{value}")).or_insert(value);
        }
        let version = version.trim_start_matches('v').to_owned();
        ZPages { component, version, flags, started: (crate::now(), Instant::now()) }
    }

    /// The content type and the body of `/statusz` for an `Accept` header; `paths` are the component's other pages.
    pub fn statusz(&self, accept: &str, paths: &[&str]) -> (&'static str, String) {
        let (started, up) = (self.started.0.0.to_string(), self.started.1.elapsed().as_secs());
        let emulated = self.version.split('.').take(2).collect::<Vec<_>>().join(".");
        let lines = [
            format!("Started: {started}"),
            format!("Up: {} hr {:02} min {:02} sec", up / 3600, up / 60 % 60, up % 60),
            format!("Binary version: {}", self.version),
            format!("Emulation version: {emulated}"),
            format!("Paths: {}", paths.join(" ")),
        ];
        let fields = json!({
            "startTime": started,
            "uptimeSeconds": up,
            "binaryVersion": self.version,
            "emulationVersion": emulated,
            "paths": paths,
        });
        self.render("Statusz", accept, fields, &lines)
    }

    /// The same for `/flagz`.
    pub fn flagz(&self, accept: &str) -> (&'static str, String) {
        let lines: Vec<String> = self.flags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        self.render("Flagz", accept, json!({ "flags": self.flags }), &lines)
    }

    fn render(
        &self,
        kind: &str,
        accept: &str,
        mut object: Value,
        lines: &[String],
    ) -> (&'static str, String) {
        let Format { content_type, version } = Format::negotiate(kind, accept).unwrap_or(Format::TEXT);
        let Some(version) = version else {
            let text =
                format!("\n{} {}\n{WARNING}\n\n{}\n", self.component, kind.to_lowercase(), lines.join("\n"));
            return (content_type, text);
        };
        object["kind"] = kind.into();
        object["apiVersion"] = format!("config.k8s.io/{version}").into();
        object["metadata"] = json!({ "name": self.component });
        (content_type, object.to_string())
    }
}
