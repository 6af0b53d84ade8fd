//! The approval that a CRD needs in a group of the Kubernetes project.
//!
//! Upstream: `GetAPIApprovalState` in `k8s.io/apiextensions-apiserver/pkg/apihelpers`.

use std::fmt;
use std::mem::discriminant;

use skiff_schema::validate::format;

use super::Crd;
use crate::prelude::*;

const ANNOTATION: &str = "api-approved.kubernetes.io";
const SEE: &str = "see https://github.com/kubernetes/enhancements/pull/1111";

/// What the approval annotation says. It displays as the message of its condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Approval<'a> {
    /// There is none.
    Missing,
    /// It is neither of the following.
    Invalid(&'a str),
    /// The URL of the approval.
    Approved(&'a str),
    /// A reason that starts with `unapproved`.
    Bypassed(&'a str),
}

impl Crd {
    /// Its approval; `None` if its group needs none.
    pub fn approval(&self) -> Option<Approval<'_>> {
        let group = format!(".{}", self.spec.group);
        if !group.ends_with(".k8s.io") && !group.ends_with(".kubernetes.io") {
            return None;
        }
        let annotation =
            self.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
        Some(match annotation.map_or("", String::as_str) {
            "" => Approval::Missing,
            reason if reason.starts_with("unapproved") => Approval::Bypassed(reason),
            url if is_url_with_host(url) => Approval::Approved(url),
            other => Approval::Invalid(other),
        })
    }
}

fn is_url_with_host(text: &str) -> bool {
    let host =
        text.split_once(':').filter(|_| !text.starts_with('/')).and_then(|(_, rest)| rest.strip_prefix("//"));
    host.is_some_and(|host| !host.is_empty() && !host.starts_with(['/', '?']))
        && format::lookup("uri").is_some_and(|is_uri| is_uri(text))
}

impl fmt::Display for Approval<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = format_args!("protected groups must have approval annotation {ANNOTATION:?}");
        match self {
            Approval::Missing => write!(f, "{rule}, {SEE}"),
            Approval::Invalid(_) => {
                write!(f, "{rule} with either a URL or a reason starting with \"unapproved\", {SEE}")
            }
            Approval::Approved(url) => write!(f, "approved in {url}"),
            Approval::Bypassed(reason) => write!(f, "not approved: {reason:?}"),
        }
    }
}

pub(super) fn validate(crd: &Crd, old: Option<&Crd>, errors: &mut ErrorList) {
    if old.and_then(Crd::approval).as_ref().map(discriminant) == crd.approval().as_ref().map(discriminant) {
        return;
    }
    let path = Path::new("metadata.annotations").key(ANNOTATION);
    match crd.approval() {
        Some(approval @ Approval::Missing) => errors.required(path, approval),
        Some(approval @ Approval::Invalid(annotation)) => errors.invalid(path, annotation, approval),
        _ => {}
    }
}
