//! Which part of the checkpoint a request reads.

use serde::{Deserialize, Serialize};
use skiff_kube::api::authentication::v1::TokenRequest;
use skiff_kube::core::Pod;
use skiff_kube::{Method, Object, Request, Resource, escape};

/// The resource of service account tokens, which are named by the UID of their pod.
pub(super) const TOKENS: &str = "tokens";
const BY_NAME: &str = "fieldSelector=metadata.name%3D";

/// Objects of one resource. An empty namespace or name stands for all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Target {
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verb {
    Get,
    /// With its selectors, other than one by name.
    List(String),
    /// With the request's body.
    Token(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) target: Target,
    pub(super) verb: Verb,
}

impl Target {
    pub(super) fn new(resource: &str, namespace: &str, name: &str) -> Target {
        Target { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(super) fn of<K: Resource>(namespace: &str, name: &str) -> Target {
        Target::new(K::URL_PATH_SEGMENT, namespace, name)
    }

    pub(super) fn is<K: Resource>(&self) -> bool {
        self.resource == K::URL_PATH_SEGMENT
    }

    pub(super) fn get(&self) -> Key {
        Key { target: self.clone(), verb: Verb::Get }
    }

    pub(super) fn list(&self) -> Key {
        Key { target: self.clone(), verb: Verb::List(String::new()) }
    }
}

impl Key {
    pub(super) fn pods_of(node: &str) -> Key {
        let selector = format!("fieldSelector=spec.nodeName%3D{}", escape(node));
        Key { target: Target::of::<Pod>("", ""), verb: Verb::List(selector) }
    }

    /// Where the response to a request is recorded; `None` if it is not.
    pub(super) fn of_request(request: &Request) -> Option<Key> {
        match request.method {
            Method::GET => Key::of_path(&request.path),
            // A driver can register only if the CSINode has it, which is not read again after it was written.
            Method::PATCH => Key::of_path(&request.path).filter(|key| key.target.resource == "csinodes"),
            Method::POST if request.path.ends_with("/token") => {
                let pod = TokenRequest::decode(&request.body).ok()?.spec?.bound_object_ref?.uid?;
                let verb = Verb::Token(String::from_utf8(request.body.clone()).ok()?);
                Some(Key { target: Target::new(TOKENS, "", &pod), verb })
            }
            _ => None,
        }
    }

    /// The same for a get, a list or a watch.
    pub(super) fn of_path(path: &str) -> Option<Key> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let segments: Vec<&str> = path.split('/').collect();
        let (["", "api", _, rest @ ..] | ["", "apis", _, _, rest @ ..]) = &segments[..] else { return None };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            _ => ("", rest),
        };
        let selectors: Vec<&str> = query.split('&').filter(|part| part.contains("Selector=")).collect();
        let selectors = selectors.join("&");
        match (rest, selectors.strip_prefix(BY_NAME)) {
            (["leases" | "events", ..], _) => None,
            // This list is how a new pod makes sure that its policies are current.
            (["networkpolicies"], _) if !namespace.is_empty() => None,
            ([resource, name], _) => Some(Target::new(resource, namespace, name).get()),
            ([resource], Some(name)) => Some(Target::new(resource, namespace, name).list()),
            ([resource], None) => {
                Some(Key { target: Target::new(resource, namespace, ""), verb: Verb::List(selectors) })
            }
            _ => None,
        }
    }
}
