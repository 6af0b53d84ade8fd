//! The formats of names, ports and addresses. A function that returns strings returns the problems of its
//! argument, and none if it is valid.
//!
//! Upstream: `k8s.io/apimachinery/pkg/util/validation` and `pkg/api/validate/content`.

mod ip;
mod names;

pub use ip::{
    cidr_warnings, ip_warnings, parse_cidr_sloppy, parse_ip_sloppy, validate_cidr,
    validate_interface_address, validate_ip, validate_legacy_cidr, validate_legacy_ip,
};
pub use ipnet::IpNet;
pub use names::{
    c_identifier, config_map_key, dns1035_label, dns1123_label, dns1123_subdomain,
    dns1123_subdomain_with_underscore, http_header_name, label_value, path_segment_name, percent, port_name,
    qualified_name, regex_error, relaxed_env_var_name, validate_domain_prefixed_key,
    validate_domain_prefixed_path, validate_fully_qualified_domain_name, validate_fully_qualified_name,
    wildcard_dns1123_subdomain,
};

/// The problem of a number outside `min..=max`.
pub fn in_range(value: impl Into<i64>, min: i64, max: i64) -> Vec<String> {
    match (min..=max).contains(&value.into()) {
        true => Vec::new(),
        false => vec![format!("must be between {min} and {max}, inclusive")],
    }
}

/// A port number.
pub fn port_number(port: i32) -> Vec<String> {
    in_range(port, 1, 65535)
}

/// A Unix user or group ID.
pub fn unix_id(id: i64) -> Vec<String> {
    in_range(id, 0, i32::MAX.into())
}
