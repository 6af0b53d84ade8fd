//! Completes `ipFamilies` and `ipFamilyPolicy` from the families that the cluster has.
//!
//! Upstream: `initIPFamilyFields` in `pkg/registry/core/service/storage`.

use std::net::IpAddr;

use skiff_kube::core::ServiceSpec;

use super::{HEADLESS, ServiceNeeds, cluster_ips};
use crate::prelude::*;

pub(super) const SINGLE_STACK: &str = "SingleStack";
pub(super) const PREFER_DUAL_STACK: &str = "PreferDualStack";
pub(super) const REQUIRE_DUAL_STACK: &str = "RequireDualStack";
const POLICY: &str = "spec.ipFamilyPolicy";

/// An IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl IpFamily {
    /// The family of an address.
    pub fn of(address: IpAddr) -> IpFamily {
        if address.is_ipv4() { IpFamily::V4 } else { IpFamily::V6 }
    }

    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            IpFamily::V4 => "IPv4",
            IpFamily::V6 => "IPv6",
        }
    }

    pub(super) fn other(self) -> IpFamily {
        match self {
            IpFamily::V4 => IpFamily::V6,
            IpFamily::V6 => IpFamily::V4,
        }
    }
}

/// Sets the families and the policy of a prepared Service. `configured` has the families of the cluster's Service
/// CIDRs, the primary one first.
///
/// # Errors
/// The fields contradict each other or the cluster, unless an update leaves them as they were.
pub fn init_ip_families(
    spec: &mut ServiceSpec,
    old: Option<&ServiceSpec>,
    configured: &[IpFamily],
) -> Result<(), ErrorList> {
    let unchanged = old.filter(|old| {
        (&spec.type_, &spec.cluster_ips, &spec.ip_families, &spec.ip_family_policy)
            == (&old.type_, &old.cluster_ips, &old.ip_families, &old.ip_family_policy)
    });
    // Only a change of its own upgrades a Service in a cluster that has become dual-stack.
    if !spec.needs_cluster_ip() || unchanged.is_some() && spec.ip_family_policy.text() == PREFER_DUAL_STACK {
        return Ok(());
    }
    let is_ratcheted = unchanged.is_some_and(|old| old.selector.is_some() == spec.selector.is_some());
    match initialized(spec.clone(), old, configured) {
        Ok(initialized) => *spec = initialized,
        Err(_) if is_ratcheted => {}
        Err(errors) => return Err(errors),
    }
    Ok(())
}

fn initialized(
    mut spec: ServiceSpec,
    old: Option<&ServiceSpec>,
    configured: &[IpFamily],
) -> Result<ServiceSpec, ErrorList> {
    // Users write the endpoints of such a Service, in any family.
    let is_manual = spec.cluster_ip.text() == HEADLESS && spec.selector.is_none();
    let kept = old.and_then(|old| old.ip_family_policy.as_deref());
    spec.ip_family_policy.get_or_insert_with(|| {
        kept.unwrap_or(if is_manual { REQUIRE_DUAL_STACK } else { SINGLE_STACK }).to_owned()
    });
    check(|errors| cluster_ips::validate(&spec, errors))?;
    check(|errors| {
        apply_policy(&mut spec, old, errors);
        infer_families(&mut spec, configured, errors);
    })?;
    if !is_manual {
        check(|errors| validate_configured(&spec, configured, errors))?;
    }
    let is_dual_stack = spec.ip_family_policy.text() != SINGLE_STACK && (is_manual || configured.len() > 1);
    let families = spec.ip_families.get_or_insert_default();
    if families.is_empty() {
        families.extend(configured.first().map(|family| family.name().to_owned()));
    }
    if is_dual_stack && let [only] = &families[..] {
        let other = if only == IpFamily::V4.name() { IpFamily::V6 } else { IpFamily::V4 };
        families.push(other.name().to_owned());
    }
    Ok(spec)
}

fn check(validate: impl FnOnce(&mut ErrorList)) -> Result<(), ErrorList> {
    let mut errors = ErrorList::default();
    validate(&mut errors);
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// `SingleStack` releases unchanged secondary values and forbids new ones; no other policy releases them.
fn apply_policy(spec: &mut ServiceSpec, old: Option<&ServiceSpec>, errors: &mut ErrorList) {
    let policy = spec.ip_family_policy.text();
    for (values, old, one, many) in [
        (&mut spec.cluster_ips, old.map(|old| old.cluster_ips.items()), "cluster IP", "cluster IPs"),
        (&mut spec.ip_families, old.map(|old| old.ip_families.items()), "IP family", "IP families"),
    ] {
        let (Some(values), old) = (values, old.unwrap_or_default()) else { continue };
        if policy != SINGLE_STACK {
            if values.len() < old.len() {
                errors.invalid(
                    POLICY,
                    policy,
                    format!("must be 'SingleStack' to release the secondary {one}"),
                );
            }
        } else if values == old {
            values.truncate(1);
        } else if values.len() == 2 {
            let detail =
                format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {many} are specified");
            errors.invalid(POLICY, policy, detail);
        }
    }
}

/// Adds the families of the requested addresses.
fn infer_families(spec: &mut ServiceSpec, configured: &[IpFamily], errors: &mut ErrorList) {
    let addresses = spec.cluster_ips.items();
    for (path, address) in
        Path::new("spec").each("clusterIPs", addresses).skip(spec.ip_families.items().len())
    {
        match validation::parse_ip_sloppy(address).map(IpFamily::of) {
            Some(family) if configured.contains(&family) => {
                spec.ip_families.get_or_insert_default().push(family.name().to_owned());
            }
            Some(family) => errors.invalid(
                path,
                addresses,
                format!("{} is not configured on this cluster", family.name()),
            ),
            None => {}
        }
    }
}

fn validate_configured(spec: &ServiceSpec, configured: &[IpFamily], errors: &mut ErrorList) {
    if spec.ip_family_policy.text() == REQUIRE_DUAL_STACK && configured.len() < 2 {
        errors.invalid(POLICY, REQUIRE_DUAL_STACK, "this cluster is not configured for dual-stack services");
    }
    for (path, name) in Path::new("spec").items("ipFamilies", &spec.ip_families) {
        if !configured.iter().any(|family| family.name() == name) {
            errors.invalid(path, name, "not configured on this cluster");
        }
    }
}
