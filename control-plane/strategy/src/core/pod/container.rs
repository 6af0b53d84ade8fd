//! Validation of regular, init and ephemeral containers.
//!
//! Upstream: `validateContainers`, `validateInitContainers` and `validateEphemeralContainers` in
//! `pkg/apis/core/validation`.

use std::collections::HashSet;

use skiff_kube::core::{Container, PodSpec, ResourceRequirements};
use skiff_kube::pod::is_sidecar;

use super::mounts::{self, Volumes};
use super::resources::{self, ClaimNames};
use super::{containers, env, probes, security, validate_enum};
use crate::prelude::*;

const MAX_RESTART_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

/// What the containers of a pod may refer to.
pub(super) struct Scope<'a> {
    pub(super) spec: &'a PodSpec,
    pub(super) volumes: Volumes<'a>,
    pub(super) claims: ClaimNames<'a>,
}

impl Scope<'_> {
    /// Validates all containers of the spec at `path`.
    pub(super) fn validate_containers(&self, path: &Path, errors: &mut ErrorList) {
        let mut names = HashSet::new();
        if self.spec.containers.is_empty() {
            errors.required(path.child("containers"), "");
        }
        for (path, container) in path.each("containers", &self.spec.containers) {
            self.validate_common(container, &path, errors);
            if !names.insert(&container.name) {
                errors.duplicate(path.child("name"), &container.name);
            }
            probes::validate(container, self.spec.termination_grace_period_seconds, &path, errors);
            validate_restart_policy(container, &path, errors);
        }
        validate_host_ports(&self.spec.containers, &path.child("containers"), errors);
        for (item, container) in path.items("initContainers", &self.spec.init_containers) {
            self.validate_common(container, &item, errors);
            validate_restart_policy(container, &item, errors);
            if names.contains(&container.name) {
                errors.duplicate(item.child("name"), &container.name);
            } else if !container.name.is_empty() {
                names.insert(&container.name);
            }
            // Init containers run one at a time, so each may use the same host ports. Upstream reports index 0.
            validate_host_ports(std::slice::from_ref(container), &path.child("initContainers"), errors);
            match is_sidecar(container) {
                true => {
                    probes::validate(container, self.spec.termination_grace_period_seconds, &item, errors)
                }
                false => validate_runs_once(container, &item, errors),
            }
        }
        let mut ephemeral_names = HashSet::new();
        for (path, ephemeral) in path.items("ephemeralContainers", &self.spec.ephemeral_containers) {
            let container = containers::from_ephemeral(ephemeral);
            self.validate_common(&container, &path, errors);
            validate_image_is_trimmed(&container, &path, errors);
            if names.contains(&ephemeral.name) || !ephemeral_names.insert(&ephemeral.name) {
                errors.duplicate(path.child("name"), &ephemeral.name);
            }
            if let Some(target) =
                ephemeral.target_container_name.as_ref().filter(|name| !names.contains(name))
            {
                errors.not_found(path.child("targetContainerName"), target);
            }
            validate_ephemeral_fields(&container, &path, errors);
        }
    }

    fn validate_common(&self, container: &Container, path: &Path, errors: &mut ErrorList) {
        errors.required_valid(path.child("name"), &container.name, validation::dns1123_label);
        if container.image.text().is_empty() {
            errors.required(path.child("image"), "");
        }
        errors.required_one_of(
            path.child("terminationMessagePolicy"),
            container.termination_message_policy.text(),
            &["File", "FallbackToLogsOnError"],
        );
        validate_ports(container, path, errors);
        env::validate(container, path, errors);
        mounts::validate(container, &self.volumes, path, errors);
        let pull_policy = container.image_pull_policy.text();
        errors.required_one_of(
            path.child("imagePullPolicy"),
            pull_policy,
            &["Always", "IfNotPresent", "Never"],
        );
        resources::validate_container_resources(
            &container.resources,
            &self.claims,
            &path.child("resources"),
            errors,
        );
        self.validate_resize_policy(container, &path.child("resizePolicy"), errors);
        if let Some(context) = &container.security_context {
            security::validate_container_context(context, self.spec, &path.child("securityContext"), errors);
        }
    }

    fn validate_resize_policy(&self, container: &Container, path: &Path, errors: &mut ErrorList) {
        let mut resources = HashSet::new();
        for (index, policy) in container.resize_policy.items().iter().enumerate() {
            if !resources.insert(&policy.resource_name) {
                errors.duplicate(path.index(index), &policy.resource_name);
            }
            errors.required_one_of(path, &policy.resource_name, &["cpu", "memory"]);
            errors.required_one_of(path, &policy.restart_policy, &["NotRequired", "RestartContainer"]);
            if self.spec.restart_policy.text() == "Never" && policy.restart_policy != "NotRequired" {
                let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
                errors.invalid(path, &policy.restart_policy, detail);
            }
        }
    }
}

/// A template's image may be blank, for a tool to fill in; a pod's may not.
pub(super) fn validate_image_is_trimmed(container: &Container, path: &Path, errors: &mut ErrorList) {
    let image = container.image.text();
    if image != image.trim() {
        errors.invalid(path.child("image"), image, "must not have leading or trailing whitespace");
    }
}

fn validate_ports(container: &Container, path: &Path, errors: &mut ErrorList) {
    let mut names = HashSet::new();
    for (path, port) in path.items("ports", &container.ports) {
        if let Some(name) = &port.name {
            let problems = validation::port_name(name);
            if problems.is_empty() && !names.insert(name) {
                errors.duplicate(path.child("name"), name);
            }
            errors.invalid_each(path.child("name"), name, problems);
        }
        match port.container_port {
            0 => errors.required(path.child("containerPort"), ""),
            number => {
                errors.invalid_each(path.child("containerPort"), number, validation::port_number(number))
            }
        }
        if let Some(number) = port.host_port {
            errors.invalid_each(path.child("hostPort"), number, validation::port_number(number));
        }
        errors.required_one_of(path.child("protocol"), port.protocol.text(), &["SCTP", "TCP", "UDP"]);
    }
}

fn validate_host_ports(containers: &[Container], path: &Path, errors: &mut ErrorList) {
    let mut taken = HashSet::new();
    for (index, container) in containers.iter().enumerate() {
        for (path, port) in path.index(index).items("ports", &container.ports) {
            let (protocol, address) = (port.protocol.text(), port.host_ip.text());
            if let Some(number) = port.host_port.filter(|number| !taken.insert((protocol, address, *number)))
            {
                errors.duplicate(path.child("hostPort"), format!("{protocol}/{address}/{number}"));
            }
        }
    }
}

fn validate_restart_policy(container: &Container, path: &Path, errors: &mut ErrorList) {
    let rules = container.restart_policy_rules.items();
    validate_enum(
        path,
        "restartPolicy",
        &container.restart_policy,
        &["Always", "Never", "OnFailure"],
        errors,
    );
    if container.restart_policy.is_none() && !rules.is_empty() {
        errors
            .required(path.child("restartPolicy"), "must specify restartPolicy when restart rules are used");
    }
    if rules.len() > MAX_RESTART_RULES {
        errors.too_many(path.child("restartPolicyRules"), rules.len(), MAX_RESTART_RULES);
    }
    for (path, rule) in path.each("restartPolicyRules", rules) {
        errors.one_of(path.child("action"), &rule.action, &["Restart", "RestartAllContainers"]);
        let Some(codes) = &rule.exit_codes else {
            errors.required(path.child("exitCodes"), "must be specified");
            continue;
        };
        errors.one_of(path.child("exitCodes.operator"), &codes.operator, &["In", "NotIn"]);
        if codes.values.items().len() > MAX_EXIT_CODES {
            errors.too_many(path.child("exitCodes.values"), codes.values.items().len(), MAX_EXIT_CODES);
        }
    }
}

/// The rules for an init container that is no sidecar.
fn validate_runs_once(container: &Container, path: &Path, errors: &mut ErrorList) {
    let lifecycle = container.lifecycle.as_ref().map(|_| "lifecycle");
    for name in lifecycle.into_iter().chain(probes::probes(container).map(|(name, _)| name)) {
        errors.forbidden(path.child(name), "may not be set for init containers without restartPolicy=Always");
    }
    for (path, policy) in path.items("resizePolicy", &container.resize_policy) {
        if policy.restart_policy == "RestartContainer" {
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            errors.invalid(path.child("restartPolicy"), &policy.restart_policy, detail);
        }
    }
}

fn validate_ephemeral_fields(container: &Container, path: &Path, errors: &mut ErrorList) {
    let mut forbid = |path: &Path, fields: &[(&str, bool)]| {
        for (name, _) in fields.iter().filter(|(_, is_set)| *is_set) {
            errors.forbidden(path.child(name), "cannot be set for an Ephemeral Container");
        }
    };
    let has_resources =
        container.resources.as_ref().is_some_and(|set| *set != ResourceRequirements::default());
    let fields = [
        ("ports", container.ports.is_some()),
        ("resources", has_resources),
        ("resizePolicy", container.resize_policy.is_some()),
        ("restartPolicy", container.restart_policy.is_some()),
        ("restartPolicyRules", container.restart_policy_rules.is_some()),
        ("livenessProbe", container.liveness_probe.is_some()),
        ("readinessProbe", container.readiness_probe.is_some()),
        ("startupProbe", container.startup_probe.is_some()),
        ("lifecycle", container.lifecycle.is_some()),
    ];
    forbid(path, &fields);
    for (path, mount) in path.items("volumeMounts", &container.volume_mounts) {
        forbid(
            &path,
            &[("subPath", mount.sub_path.is_some()), ("subPathExpr", mount.sub_path_expr.is_some())],
        );
    }
}
