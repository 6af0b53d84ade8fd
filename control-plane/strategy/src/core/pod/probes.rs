//! Validation of probes and lifecycle hooks.
//!
//! Upstream: `validateProbe` and `validateLifecycle` in `pkg/apis/core/validation`.

use skiff_kube::IntOrString;
use skiff_kube::core::{Container, ExecAction, HTTPGetAction, LifecycleHandler, Probe};

use crate::prelude::*;

/// What a probe or a hook does.
enum Action<'a> {
    Exec(&'a ExecAction),
    HttpGet(&'a HTTPGetAction),
    TcpSocket(&'a IntOrString),
    Grpc(i32),
    Sleep { seconds: i64, grace_period: i64 },
}

/// Validates the hooks and probes of the container at `path`.
pub(super) fn validate(
    container: &Container,
    grace_period: Option<i64>,
    path: &Path,
    errors: &mut ErrorList,
) {
    if let Some(lifecycle) = &container.lifecycle {
        for (name, hook) in [("postStart", &lifecycle.post_start), ("preStop", &lifecycle.pre_stop)] {
            if let Some(hook) = hook {
                validate_hook(hook, grace_period, &path.child("lifecycle").child(name), errors);
            }
        }
    }
    for (name, probe) in probes(container) {
        let path = path.child(name);
        validate_probe(probe, &path, errors);
        let successes = probe.success_threshold.unwrap_or_default();
        match (name, probe.termination_grace_period_seconds) {
            ("readinessProbe", None) => {}
            ("readinessProbe", Some(seconds)) => {
                let detail = "must not be set for readinessProbes";
                errors.invalid(path.child("terminationGracePeriodSeconds"), seconds, detail);
            }
            _ if successes != 1 => errors.invalid(path.child("successThreshold"), successes, "must be 1"),
            _ => {}
        }
    }
}

/// The probes that a container has, with their field names.
pub(super) fn probes(container: &Container) -> impl Iterator<Item = (&'static str, &Probe)> {
    let all = [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ];
    all.into_iter().filter_map(|(name, probe)| Some((name, probe.as_ref()?)))
}

fn validate_hook(hook: &LifecycleHandler, grace_period: Option<i64>, path: &Path, errors: &mut ErrorList) {
    let grace_period = grace_period.unwrap_or(i64::MAX);
    let actions = [
        hook.exec.as_ref().map(Action::Exec),
        hook.http_get.as_ref().map(Action::HttpGet),
        hook.tcp_socket.as_ref().map(|action| Action::TcpSocket(&action.port)),
        hook.sleep.as_ref().map(|sleep| Action::Sleep { seconds: sleep.seconds, grace_period }),
    ];
    validate_handler(actions, path, errors);
}

fn validate_probe(probe: &Probe, path: &Path, errors: &mut ErrorList) {
    let actions = [
        probe.exec.as_ref().map(Action::Exec),
        probe.http_get.as_ref().map(Action::HttpGet),
        probe.tcp_socket.as_ref().map(|action| Action::TcpSocket(&action.port)),
        probe.grpc.as_ref().map(|action| Action::Grpc(action.port)),
    ];
    validate_handler(actions, path, errors);
    for (name, value) in [
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ] {
        errors.nonnegative(path.child(name), value.unwrap_or_default());
    }
    if let Some(seconds @ ..=0) = probe.termination_grace_period_seconds {
        errors.invalid(path.child("terminationGracePeriodSeconds"), seconds, "must be greater than 0");
    }
}

fn validate_handler(actions: [Option<Action>; 4], path: &Path, errors: &mut ErrorList) {
    let mut actions = actions.into_iter().flatten();
    match actions.next() {
        Some(action) => action.validate(&path.child(action.name()), errors),
        None => errors.required(path, "must specify a handler type"),
    }
    for action in actions {
        errors.forbidden(path.child(action.name()), "may not specify more than 1 handler type");
    }
}

impl Action<'_> {
    fn name(&self) -> &'static str {
        match self {
            Action::Exec(_) => "exec",
            Action::HttpGet(_) => "httpGet",
            Action::TcpSocket(_) => "tcpSocket",
            Action::Grpc(_) => "grpc",
            Action::Sleep { .. } => "sleep",
        }
    }

    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        match *self {
            Action::Exec(exec) if exec.command.items().is_empty() => {
                errors.required(path.child("command"), "")
            }
            Action::HttpGet(http) => {
                validate_port(&http.port, path, errors);
                errors.one_of(path.child("scheme"), http.scheme.text(), &["HTTP", "HTTPS"]);
                for header in http.http_headers.items() {
                    let problems = validation::http_header_name(&header.name);
                    errors.invalid_each(path.child("httpHeaders"), &header.name, problems);
                }
            }
            Action::TcpSocket(port) => validate_port(port, path, errors),
            Action::Grpc(port) => validate_port(&IntOrString::Int(port), path, errors),
            Action::Sleep { seconds, grace_period } if !(0..=grace_period).contains(&seconds) => {
                let rule = "must be non-negative and less than terminationGracePeriodSeconds";
                errors.invalid(path, seconds, format!("{rule} ({grace_period})"));
            }
            Action::Exec(_) | Action::Sleep { .. } => {}
        }
    }
}

fn validate_port(port: &IntOrString, action: &Path, errors: &mut ErrorList) {
    let problems = match port {
        IntOrString::Int(number) => validation::port_number(*number),
        IntOrString::String(name) => validation::port_name(name),
    };
    errors.invalid_each(action.child("port"), port, problems);
}
