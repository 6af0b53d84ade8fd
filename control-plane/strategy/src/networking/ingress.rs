//! Ingresses.

use skiff_kube::api::networking::v1::{
    HTTPIngressPath, Ingress, IngressBackend, IngressLoadBalancerIngress, IngressRule, IngressServiceBackend,
    IngressSpec,
};

use super::validate_typed_reference;
use crate::core::service::validate_ingress_hostname;
use crate::prelude::*;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

impl Strategy for Ingress {
    fn validate(&self, errors: &mut ErrorList) {
        validate_spec(self.spec.as_ref(), errors);
        if let (Some(annotated), Some(class)) = classes(self)
            && annotated != class
        {
            let detail = "must match `ingressClassName` when both are specified";
            errors.invalid(Path::new("annotations").child(CLASS_ANNOTATION), annotated, detail);
        }
    }

    fn validate_update(&self, _old: &Self, errors: &mut ErrorList) {
        validate_spec(self.spec.as_ref(), errors);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        for (path, ingress) in ingresses(self) {
            if let Some(address) = &ingress.ip {
                validation::validate_legacy_ip(address, path.child("ip"), errors);
            }
            validate_ingress_hostname(ingress.hostname.as_deref(), &path.child("hostname"), errors);
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        match (old, classes(self)) {
            (None, (Some(_), None)) => {
                vec![format!(
                    "annotation {CLASS_ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead"
                )]
            }
            _ => Vec::new(),
        }
    }

    fn subresource_warnings(&self, _old: &Self, _subresource: Subresource) -> Vec<String> {
        ingresses(self)
            .filter_map(|(path, ingress)| validation::ip_warnings(ingress.ip.text(), path))
            .collect()
    }
}

/// The class in the annotation, and that in the spec.
fn classes(ingress: &Ingress) -> (Option<&str>, Option<&str>) {
    let class = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
    let annotated = ingress.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
    (annotated.map(String::as_str), class)
}

/// The ingress points in the status, each with its path.
fn ingresses(ingress: &Ingress) -> impl Iterator<Item = (Path, &IngressLoadBalancerIngress)> {
    let load_balancer = ingress.status.iter().filter_map(|status| status.load_balancer.as_ref());
    load_balancer.flat_map(|status| Path::new("status.loadBalancer").items("ingress", &status.ingress))
}

fn validate_spec(spec: Option<&IngressSpec>, errors: &mut ErrorList) {
    let Some(spec) = spec else { return };
    let path = Path::new("spec");
    match (&spec.default_backend, &spec.rules) {
        (None, None) => errors.invalid(&path, (), "either `defaultBackend` or `rules` must be specified"),
        (Some(backend), _) => validate_backend(backend, &path.child("defaultBackend"), errors),
        (None, Some(_)) => {}
    }
    path.items("rules", &spec.rules).for_each(|(path, rule)| validate_rule(rule, &path, errors));
    for (path, tls) in path.items("tls", &spec.tls) {
        path.items("hosts", &tls.hosts)
            .for_each(|(path, host)| errors.invalid_each(path, host, host_problems(host)));
        if let Some(name) = &tls.secret_name {
            errors.invalid_each(path.child("secretName"), name, validation::dns1123_subdomain(name));
        }
    }
    if let Some(class) = &spec.ingress_class_name {
        errors.invalid_each(path.child("ingressClassName"), class, validation::dns1123_subdomain(class));
    }
}

fn host_problems(host: &str) -> Vec<String> {
    if host.contains('*') {
        validation::wildcard_dns1123_subdomain(host)
    } else {
        validation::dns1123_subdomain(host)
    }
}

fn validate_rule(rule: &IngressRule, path: &Path, errors: &mut ErrorList) {
    if let Some(host) = &rule.host {
        if validation::parse_ip_sloppy(host).is_some() {
            errors.invalid(path.child("host"), host, "must be a DNS name, not an IP address");
        }
        errors.invalid_each(path.child("host"), host, host_problems(host));
    }
    let Some(http) = &rule.http else { return };
    if http.paths.is_empty() {
        errors.required(path.child("http.paths"), "");
    }
    path.each("http.paths", &http.paths).for_each(|(path, http)| validate_http_path(http, &path, errors));
}

fn validate_http_path(http: &HTTPIngressPath, path: &Path, errors: &mut ErrorList) {
    let url = http.path.text();
    let relative = (!url.starts_with('/')).then(|| "must be an absolute path".to_owned());
    let problems = match http.path_type.as_str() {
        "" => return errors.required(path.child("pathType"), "pathType must be specified"),
        "Exact" | "Prefix" => {
            let parts = ["//", "/./", "/../", "%2f", "%2F"].into_iter().filter(|part| url.contains(part));
            let ends = ["/..", "/."].into_iter().filter(|end| url.ends_with(end));
            (relative.into_iter())
                .chain(parts.map(|part| format!("must not contain '{part}'")))
                .chain(ends.map(|end| format!("cannot end with '{end}'")))
                .collect()
        }
        "ImplementationSpecific" => relative.into_iter().filter(|_| !url.is_empty()).collect(),
        other => {
            errors.not_supported(
                path.child("pathType"),
                other,
                &["Exact", "ImplementationSpecific", "Prefix"],
            );
            Vec::new()
        }
    };
    errors.invalid_each(path.child("path"), url, problems);
    validate_backend(&http.backend, &path.child("backend"), errors);
}

fn validate_backend(backend: &IngressBackend, path: &Path, errors: &mut ErrorList) {
    match (&backend.resource, &backend.service) {
        (Some(_), Some(_)) => errors.invalid(path, "", "cannot set both resource and service backends"),
        (None, None) => errors.invalid(path, "", "resource or service backend is required"),
        (Some(to), None) => validate_typed_reference(
            to.api_group.as_deref(),
            &to.kind,
            &to.name,
            &path.child("resource"),
            errors,
        ),
        (None, Some(service)) => validate_service_backend(service, path, errors),
    }
}

/// `path` is that of the backend.
fn validate_service_backend(service: &IngressServiceBackend, path: &Path, errors: &mut ErrorList) {
    errors.required_valid(path.child("service.name"), &service.name, validation::dns1123_label);
    match service.port.as_ref().map_or((None, None), |port| (port.name.as_ref(), port.number)) {
        (Some(_), Some(_)) => errors.invalid(path, "", "cannot set both port name & port number"),
        (None, None) => errors.required(path, "port name or number is required"),
        (Some(name), None) => {
            errors.invalid_each(path.child("service.port.name"), name, validation::port_name(name))
        }
        (None, Some(number)) => {
            errors.invalid_each(path.child("service.port.number"), number, validation::port_number(number))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, create_with, update};

    const INGRESS: &str = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a},
        spec: {defaultBackend: {service: {name: s, port: {number: 80}}}}}";

    #[test]
    fn hosts_and_backends_are_validated() {
        assert_errors(
            INGRESS,
            &[
                ("{spec: {defaultBackend: null}}", "spec: FieldValueInvalid"),
                (
                    "{spec: {defaultBackend: {service: {port: null}}}}",
                    "spec.defaultBackend: FieldValueRequired",
                ),
                (
                    "{spec: {defaultBackend: {service: {port: {name: web}}}}}",
                    "spec.defaultBackend: FieldValueInvalid",
                ),
                ("{spec: {rules: [{host: '*.example.com'}]}}", ""),
                ("{spec: {rules: [{host: 192.0.2.1}]}}", "spec.rules[0].host: FieldValueInvalid"),
                ("{spec: {rules: [{http: {}}]}}", "spec.rules[0].http.paths: FieldValueRequired"),
                ("{spec: {tls: [{hosts: ['a.*.com']}]}}", "spec.tls[0].hosts[0]: FieldValueInvalid"),
            ],
        );
    }

    #[test]
    fn a_path_fits_its_type() {
        for (fields, expected) in [
            ("path: /", Some("pathType: FieldValueRequired")),
            ("path: /, pathType: prefix", Some("pathType: FieldValueNotSupported")),
            ("pathType: Prefix", Some("path: FieldValueInvalid")),
            ("path: /a/../b, pathType: Exact", Some("path: FieldValueInvalid")),
            ("pathType: ImplementationSpecific", None),
        ] {
            let path = format!("{{{fields}, backend: {{resource: {{kind: K, name: a}}}}}}");
            let errors =
                create_with(INGRESS, &format!("{{spec: {{rules: [{{http: {{paths: [{path}]}}}}]}}}}")).errors;
            assert_eq!(
                errors,
                Vec::from_iter(expected.map(|error| format!("spec.rules[0].http.paths[0].{error}")))
            );
        }
    }

    #[test]
    fn the_class_annotation_matters_only_on_create() {
        let both = "{metadata: {annotations: {kubernetes.io/ingress.class: a}}, spec: {ingressClassName: b}}";
        assert_eq!(
            create_with(INGRESS, both).errors,
            ["annotations.kubernetes.io/ingress.class: FieldValueInvalid"]
        );
        assert_eq!(update(INGRESS, both).errors, [""; 0]);
    }
}
