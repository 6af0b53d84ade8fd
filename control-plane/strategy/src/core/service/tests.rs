use serde_json::Value;
use skiff_kube::core::ServiceSpec;

use super::{IpFamily, init_ip_families};
use crate::Subresource::Status;
use crate::testing::{assert_errors, create_with, update, update_subresource, yaml};

const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80}]}}";
const LOAD_BALANCER: &str = "{apiVersion: v1, kind: Service, metadata: {name: a},
    spec: {type: LoadBalancer, clusterIP: 10.43.0.9, clusterIPs: [10.43.0.9], ipFamilies: [IPv4],
        ipFamilyPolicy: SingleStack, externalTrafficPolicy: Local, healthCheckNodePort: 30001,
        ports: [{name: a, port: 80, nodePort: 30000}]},
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}";

#[test]
fn a_new_service_is_validated() {
    assert_errors(
        SERVICE,
        &[
            ("{metadata: {name: 1a}}", ""),
            ("{spec: {ports: null}}", "spec.ports: FieldValueRequired"),
            ("{spec: {ports: null, clusterIP: None}}", ""),
            ("{spec: {type: NodePort, clusterIP: None}}", "spec.clusterIPs[0]: FieldValueInvalid"),
            ("{spec: {type: ExternalName, externalName: example.com.}}", ""),
            (
                "{spec: {type: ExternalName, clusterIP: None}}",
                "spec.clusterIPs: FieldValueForbidden; spec.externalName: FieldValueRequired",
            ),
            (
                "{spec: {ports: [{port: 80, protocol: tcp}]}}",
                "spec.ports[0].protocol: FieldValueNotSupported",
            ),
            (
                "{spec: {ports: [{port: 80, targetPort: '80'}]}}",
                "spec.ports[0].targetPort: FieldValueInvalid",
            ),
            ("{spec: {ports: [{port: 80, nodePort: 30000}]}}", "spec.ports[0].nodePort: FieldValueForbidden"),
            ("{spec: {ports: [{port: 80}, {port: 81, name: b}]}}", "spec.ports[0].name: FieldValueRequired"),
            ("{spec: {clusterIPs: [10.43.0.9]}}", "spec.clusterIPs: FieldValueInvalid"),
            ("{spec: {clusterIP: 10.43.0.9, ipFamilies: [IPv6]}}", "spec.clusterIPs[0]: FieldValueInvalid"),
            ("{spec: {externalIPs: [127.0.0.1]}}", "spec.externalIPs[0]: FieldValueInvalid"),
            ("{spec: {externalTrafficPolicy: Local}}", "spec.externalTrafficPolicy: FieldValueInvalid"),
            (
                "{spec: {loadBalancerSourceRanges: [10.0.0.0/8]}}",
                "spec.LoadBalancerSourceRanges: FieldValueForbidden",
            ),
            (
                "{spec: {sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 0}}}}",
                "spec.sessionAffinityConfig.clientIP.timeoutSeconds: FieldValueInvalid",
            ),
        ],
    );
    assert_eq!(
        create_with(SERVICE, "{spec: {clusterIP: None, externalIPs: [192.0.2.1]}}").warnings,
        ["spec.externalIPs is ignored for headless services"]
    );
}

#[test]
fn an_update_keeps_allocated_values() {
    let omitted = "{spec: {clusterIP: null, clusterIPs: null, healthCheckNodePort: null, ports: [{port: 80, nodePort: null}]}}";
    assert_eq!(update(LOAD_BALANCER, omitted).object, update(LOAD_BALANCER, "{}").object);
    for (change, expected) in [
        ("{spec: {clusterIP: 10.43.0.10}}", "spec.clusterIPs[0]: FieldValueInvalid"),
        ("{spec: {healthCheckNodePort: 30002}}", "spec.healthCheckNodePort: FieldValueForbidden"),
        ("{spec: {loadBalancerClass: a.io/b}}", "spec.loadBalancerClass: FieldValueInvalid"),
    ] {
        assert_eq!(update(LOAD_BALANCER, change).errors, [expected]);
    }
}

#[test]
fn a_port_does_not_keep_a_node_port_that_another_now_has() {
    let moved = "{spec: {ports: [{port: 80, nodePort: null}, {name: b, port: 81, nodePort: 30000}]}}";
    assert_eq!(update(LOAD_BALANCER, moved).object["spec"]["ports"][0]["nodePort"], Value::Null);
}

#[test]
fn a_change_of_type_drops_the_fields_of_the_old_type() {
    let changed = update(LOAD_BALANCER, "{spec: {type: ExternalName, externalName: example.com}}");
    let spec = "{type: ExternalName, externalName: example.com, sessionAffinity: None,
        ports: [{name: a, port: 80, protocol: TCP, targetPort: 80}]}";
    assert_eq!((changed.errors.len(), &changed.object["spec"]), (0, &yaml(spec)));
    assert_eq!(changed.object["status"], yaml("{loadBalancer: {}}"));
}

#[test]
fn only_load_balancers_have_ingress_points() {
    let status = "{status: {loadBalancer: {ingress: [{hostname: 192.0.2.1}]}}}";
    assert_eq!(
        update_subresource(SERVICE, status, Status).errors,
        ["status.loadBalancer.ingress: FieldValueForbidden"]
    );
    assert_eq!(
        update_subresource(LOAD_BALANCER, status, Status).errors,
        ["status.loadBalancer.ingress[0].hostname: FieldValueInvalid"]
    );
    assert_eq!(update(LOAD_BALANCER, "{}").object["status"]["loadBalancer"]["ingress"][0]["ipMode"], "VIP");
}

/// The policy and the families, or the fields of the errors.
fn families(spec: &str, old: Option<&str>, configured: &[IpFamily]) -> String {
    let decode = |spec| serde_json::from_value::<ServiceSpec>(yaml(spec)).unwrap();
    let mut spec = decode(spec);
    match init_ip_families(&mut spec, old.map(decode).as_ref(), configured) {
        Ok(()) => format!("{} {}", spec.ip_family_policy.unwrap(), spec.ip_families.unwrap().join(" ")),
        Err(errors) => errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>().join(" "),
    }
}

#[test]
fn families_follow_the_cluster() {
    for (spec, expected) in [
        ("{}", "SingleStack IPv4"),
        ("{ipFamilyPolicy: PreferDualStack}", "PreferDualStack IPv4"),
        ("{ipFamilyPolicy: RequireDualStack}", "spec.ipFamilyPolicy"),
        ("{ipFamilies: [IPv6]}", "spec.ipFamilies[0]"),
        ("{ipFamilies: [IPv4, IPv6]}", "spec.ipFamilyPolicy"),
        ("{clusterIP: 'fd00::9', clusterIPs: ['fd00::9']}", "spec.clusterIPs[0]"),
        ("{clusterIP: None, clusterIPs: [None]}", "RequireDualStack IPv4 IPv6"),
        ("{clusterIP: None, clusterIPs: [None], selector: {a: b}}", "SingleStack IPv4"),
    ] {
        assert_eq!(families(spec, None, &[IpFamily::V4]), expected, "{spec}");
    }
    let dual_stack = [IpFamily::V6, IpFamily::V4];
    assert_eq!(families("{ipFamilyPolicy: PreferDualStack}", None, &dual_stack), "PreferDualStack IPv6 IPv4");
}

#[test]
fn stored_families_that_the_cluster_lacks_can_stay() {
    let spec = "{clusterIP: None, clusterIPs: [None], selector: {a: b}, ipFamilyPolicy: SingleStack, ipFamilies: [IPv6]}";
    assert_eq!(families(spec, Some(spec), &[IpFamily::V4]), "SingleStack IPv6");
}
