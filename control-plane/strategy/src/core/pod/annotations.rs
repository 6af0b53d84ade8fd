//! The annotations that mean something on a pod: mirror pods, deletion cost, and the predecessors of the
//! tolerations, seccomp and AppArmor fields.
//!
//! Upstream: `ValidatePodSpecificAnnotations` in `pkg/apis/core/validation`, and `applyAppArmorVersionSkew`.

use std::collections::HashSet;

use skiff_kube::core::{AppArmorProfile, Container, Pod, PodSpec, SeccompProfile, Toleration};
use skiff_kube::meta::ObjectMeta;

use super::{containers, os, security};
use crate::core::scheduling;
use crate::core::volume::validate_local_descending_path;
use crate::prelude::*;

const MIRROR: &str = "kubernetes.io/config.mirror";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
pub(super) const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// A container's name follows these two.
pub(super) const SECCOMP_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
pub(super) const APP_ARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

pub(super) fn get<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

pub(super) fn is_mirror(metadata: &ObjectMeta) -> bool {
    get(metadata, MIRROR).is_some()
}

/// Validates the annotations of the metadata at `path`.
pub(super) fn validate(metadata: &ObjectMeta, spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let Some(annotations) = &metadata.annotations else { return };
    let path = path.child("annotations");
    let ephemeral = spec.ephemeral_containers.items().iter().map(|container| container.name.as_str());
    let names: HashSet<_> =
        containers::declared(spec).map(|declared| declared.name.as_str()).chain(ephemeral).collect();
    for (key, value) in annotations {
        match key.as_str() {
            MIRROR if spec.node_name.text().is_empty() => {
                errors.invalid(
                    path.key(key),
                    value,
                    "must set spec.nodeName if mirror pod annotation is set",
                );
            }
            TOLERATIONS if !value.is_empty() => {
                match serde_json::from_str::<Option<Vec<Toleration>>>(value) {
                    Ok(tolerations) => {
                        scheduling::validate_tolerations(tolerations.items(), &path.child(key), errors)
                    }
                    Err(error) => errors.invalid(&path, key, error),
                }
            }
            DELETION_COST if !is_deletion_cost(value) => {
                errors.invalid(path.key(key), value, "must be a 32bit integer");
            }
            _ if key == SECCOMP_POD || key.starts_with(SECCOMP_PREFIX) => match seccomp_profile(value) {
                Some((_, Some(file))) => validate_local_descending_path(file, &path.child(key), errors),
                Some(_) => {}
                None => errors.invalid(path.child(key), value, "must be a valid seccomp profile"),
            },
            _ => {
                let Some(container) = key.strip_prefix(APP_ARMOR_PREFIX) else { continue };
                if !names.contains(container) {
                    errors.invalid(path.key(key), container, "container not found");
                }
                if !value.is_empty() && profile(value).is_none() {
                    errors.invalid(path.key(key), value, format!("invalid AppArmor profile name: {value:?}"));
                }
            }
        }
    }
}

fn is_deletion_cost(text: &str) -> bool {
    text == "0" || !text.starts_with(['+', '0']) && text.parse::<i32>().is_ok()
}

/// The mirror pod and AppArmor annotations are immutable.
pub(super) fn validate_update(new: &ObjectMeta, old: &ObjectMeta, errors: &mut ErrorList) {
    let changed = old.annotations.iter().flatten().filter(|(key, value)| get(new, key) != Some(value));
    let added = new.annotations.iter().flatten().filter(|(key, _)| get(old, key).is_none());
    for (key, verb) in
        changed.map(|(key, _)| (key, "remove or update")).chain(added.map(|(key, _)| (key, "add")))
    {
        let what = match key.as_str() {
            MIRROR => "mirror pod annotation",
            _ if key.starts_with(APP_ARMOR_PREFIX) => "AppArmor annotations",
            _ => continue,
        };
        errors.forbidden(Path::new("metadata.annotations").key(key), format!("may not {verb} {what}"));
    }
}

/// The `type` and `localhostProfile` of a seccomp or AppArmor profile.
type Profile<'a> = (&'a str, Option<&'a str>);

fn profile(annotation: &str) -> Option<Profile<'_>> {
    match annotation {
        "unconfined" => Some(("Unconfined", None)),
        "runtime/default" => Some(("RuntimeDefault", None)),
        _ => annotation.strip_prefix("localhost/").map(|name| ("Localhost", Some(name))),
    }
}

fn seccomp_profile(annotation: &str) -> Option<Profile<'_>> {
    profile(if annotation == "docker/default" { "runtime/default" } else { annotation })
}

/// The field that an AppArmor annotation stands for, if that would be valid.
pub(super) fn app_armor_field(annotation: &str) -> Option<AppArmorProfile> {
    let (type_, name) = profile(annotation)?;
    let field = Some(AppArmorProfile { type_: type_.to_owned(), localhost_profile: name.map(str::to_owned) });
    let mut errors = ErrorList::default();
    security::validate_app_armor(&field, &Path::default(), &mut errors);
    field.filter(|_| errors.is_empty())
}

pub(super) fn pod_app_armor(spec: &PodSpec) -> Option<&AppArmorProfile> {
    spec.security_context.as_ref()?.app_armor_profile.as_ref()
}

pub(super) fn container_app_armor(container: &Container) -> Option<&AppArmorProfile> {
    container.security_context.as_ref()?.app_armor_profile.as_ref()
}

/// Gives each container without an AppArmor profile the one in its annotation, unless that is the pod's.
pub(super) fn copy_app_armor_to_fields(pod: &mut Pod) {
    let Some(spec) = pod.spec.as_mut().filter(|spec| !os::is_windows(spec)) else { return };
    let of_pod = pod_app_armor(spec).cloned();
    containers::edit_all(spec, |container| {
        let field =
            get(&pod.metadata, &[APP_ARMOR_PREFIX, &container.name].concat()).and_then(app_armor_field);
        if field.is_some() && field != of_pod && container_app_armor(container).is_none() {
            container.security_context.get_or_insert_default().app_armor_profile = field;
        }
    });
}

/// Where the spec at `path` has a seccomp or AppArmor profile both in a field and in an annotation, they agree.
pub(super) fn validate_profiles_match(
    metadata: &ObjectMeta,
    spec: &PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    if metadata.annotations.is_none() {
        return;
    }
    let mut seccomp = |key: &str, field: Option<&SeccompProfile>, owner: &Path| {
        if let Some((annotation, field)) = get(metadata, key).zip(field) {
            let field = (field.type_.as_str(), field.localhost_profile.as_deref());
            let path = owner.child("securityContext.seccompProfile");
            validate_match("seccomp", seccomp_profile(annotation), field, &path, errors);
        }
    };
    seccomp(
        SECCOMP_POD,
        spec.security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref()),
        path,
    );
    for (path, container) in containers::all(spec, path) {
        let field = container.security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref());
        seccomp(&[SECCOMP_PREFIX, &container.name].concat(), field, &path);
    }
    for (path, container) in containers::all(spec, path).filter(|_| !os::is_windows(spec)) {
        let annotation = get(metadata, &[APP_ARMOR_PREFIX, &container.name].concat());
        if let Some((annotation, field)) =
            annotation.zip(container_app_armor(&container).or(pod_app_armor(spec)))
        {
            let field = (field.type_.as_str(), field.localhost_profile.as_deref());
            let path = path.child("securityContext.appArmorProfile");
            validate_match("apparmor", profile(annotation), field, &path, errors);
        }
    }
}

fn validate_match(
    module: &str,
    annotated: Option<Profile>,
    field: Profile,
    path: &Path,
    errors: &mut ErrorList,
) {
    let (name, what) = match (field, annotated) {
        (("Localhost", name), Some(("Localhost", annotated))) if name != annotated => {
            ("localhostProfile", "profile")
        }
        ((type_, _), Some((annotated, _))) if type_ == annotated => return,
        (("Localhost" | "RuntimeDefault" | "Unconfined", _), _) => ("type", "type"),
        _ => return,
    };
    errors.forbidden(path.child(name), format!("{module} {what} in annotation and field must match"));
}
