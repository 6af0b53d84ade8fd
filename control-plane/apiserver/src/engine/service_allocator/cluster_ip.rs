//! Allocates a ClusterIP by creating its IPAddress.
//!
//! If the server crashes before it stores the Service, the IPAddress leaks. The next Service that requests or draws
//! the address takes it over.
//!
//! Upstream: `pkg/registry/core/service/ipallocator`, and its repair controller.

use std::net::IpAddr;

use skiff_apimachinery::validation::parse_ip_sloppy;
use skiff_kube::api::networking::v1::{IPAddress, IPAddressSpec, ParentReference, ServiceCIDR};
use skiff_kube::core::ServiceSpec;
use skiff_kube::meta::ObjectMeta;
use skiff_strategy::core::service::{IpFamily, ServiceNeeds};

use super::{Network, Transaction};
use crate::engine::{DeleteOptions, ListQuery, RequestContext, Target};
use crate::error::{Error, Result};
use crate::selector::Selector;

/// Addresses tried before the range counts as full.
const MAX_ATTEMPTS: usize = 256;
/// Addresses tried in a nearly full range before the next range is.
const FIRST_ATTEMPTS: usize = 16;
/// The age below which an IPAddress without its Service may belong to a write in progress.
const LEAK_SECONDS: i64 = 60;
const FIELD: &str = "spec.clusterIPs";
const SERVICES: &str = "services";

impl Transaction<'_> {
    /// Allocates an address for each family that the Service had none of: the requested one, or any. Validation
    /// rejects a change of the others.
    pub(super) async fn allocate_cluster_ips(
        &mut self,
        spec: &mut ServiceSpec,
        old: Option<&ServiceSpec>,
    ) -> Result<()> {
        if spec.is_headless() || old.is_some_and(ServiceSpec::is_headless) {
            return Ok(());
        }
        let held =
            old.map_or(0, |old| old.cluster_ips.as_ref().map_or(old.cluster_ip.iter().len(), Vec::len));
        let families = spec.ip_families.clone().unwrap_or_default();
        let mut addresses = spec.cluster_ips.clone().unwrap_or_default();
        // Errors show an address that is still to be chosen as empty.
        let mut requested = addresses.clone();
        requested.resize(families.len().max(addresses.len()), String::new());
        for (index, family) in families.iter().enumerate().skip(held) {
            // An earlier release may have stored a family that the cluster lacks.
            let network = self.allocator.networks.iter().find(|network| network.family().name() == family);
            let Some(&network) = network else { break };
            match addresses.get(index).map(|address| parse_ip_sloppy(address)) {
                Some(Some(address)) => self.allocate_requested(network, address, &requested).await?,
                None if index == addresses.len() => {
                    addresses.push(self.allocate_any(network, &requested).await?.to_string());
                    (spec.cluster_ip, spec.cluster_ips) =
                        (addresses.first().cloned(), Some(addresses.clone()));
                }
                // Validation reports what is no address, or is missing.
                _ => break,
            }
        }
        Ok(())
    }

    async fn allocate_requested(
        &mut self,
        network: Network,
        address: IpAddr,
        requested: &[String],
    ) -> Result<()> {
        let is_in_range = network.has(address)
            || self.further_networks(network.family()).await?.iter().any(|further| further.has(address));
        let why = match (is_in_range, self.dry_run) {
            (true, true) => return Ok(()),
            (false, true) => {
                format!(
                    "the provided IP ({address}) is not in the valid range. The range of valid IPs is {network}"
                )
            }
            (false, false) => "the provided network does not match the current range".to_owned(),
            (true, false) => match self.claim(address).await {
                Ok(true) => return Ok(()),
                Ok(false) => "provided IP is already allocated".to_owned(),
                Err(error) if error.code() == 422 => error.to_string(),
                Err(error) => return Err(error),
            },
        };
        Err(self.refusal(FIELD, requested, format!("failed to allocate IP {address}: {why}")))
    }

    async fn allocate_any(&mut self, network: Network, requested: &[String]) -> Result<IpAddr> {
        if self.dry_run {
            return Ok(network.base());
        }
        // Deleting the default ServiceCIDR moves new Services to the others.
        let default = self.engine.caches.of(&self.allocator.service_cidrs)?.get("kubernetes").await?;
        let is_retired = default.is_some_and(|default| default.is_deleting());
        let mut all = vec![if is_retired { Vec::new() } else { network.candidates(MAX_ATTEMPTS) }];
        let first =
            |candidates: &[IpAddr]| candidates.iter().take(FIRST_ATTEMPTS).copied().collect::<Vec<_>>();
        if let Some(address) = self.claim_any(first(&all[0]), requested).await? {
            return Ok(address);
        }
        all.extend(
            self.further_networks(network.family())
                .await?
                .iter()
                .map(|further| further.candidates(MAX_ATTEMPTS)),
        );
        let mut candidates: Vec<IpAddr> = all[1..].iter().flat_map(|candidates| first(candidates)).collect();
        candidates.extend(all.iter().flat_map(|candidates| candidates.iter().skip(FIRST_ATTEMPTS)));
        self.claim_any(candidates, requested).await?.ok_or_else(|| {
            let name = &self.service.name;
            Error::internal(format!("failed to allocate a serviceIP for Service {name:?}: range is full"))
        })
    }

    /// The ranges of a family in the ServiceCIDRs besides the default one, unless they are terminating.
    async fn further_networks(&self, family: IpFamily) -> Result<Vec<Network>> {
        let all =
            self.engine.list(&self.allocator.service_cidrs, &ListQuery::newest(Selector::default())).await?;
        let mut networks = Vec::new();
        for stored in
            all.objects.iter().filter(|stored| stored.name() != "kubernetes" && !stored.is_deleting())
        {
            let ServiceCIDR { spec, .. } =
                serde_json::from_value(stored.value()?).map_err(Error::internal)?;
            let cidrs = spec.and_then(|spec| spec.cidrs).unwrap_or_default();
            // The controller reports a range of an unsupported size.
            let cidrs: Vec<Network> =
                cidrs.iter().map(|cidr| cidr.parse()).collect::<Result<_, _>>().unwrap_or_default();
            networks.extend(cidrs.into_iter().filter(|network| network.family() == family));
        }
        Ok(networks)
    }

    /// Allocates the first of these addresses that is free.
    async fn claim_any(&mut self, candidates: Vec<IpAddr>, requested: &[String]) -> Result<Option<IpAddr>> {
        for address in candidates {
            match self.claim(address).await {
                Ok(true) => return Ok(Some(address)),
                Ok(false) => {}
                // The IPAddress cannot name a Service whose name is invalid.
                Err(error) if error.code() == 422 => {
                    return Err(self.refusal(FIELD, requested, format!("failed to allocate IP: {error}")));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Allocates an address if it is free or has leaked.
    async fn claim(&mut self, address: IpAddr) -> Result<bool> {
        let is_claimed =
            self.create(address).await? || self.delete_leaked(address).await? && self.create(address).await?;
        if is_claimed {
            self.taken.addresses.insert(address);
        }
        Ok(is_claimed)
    }

    /// Creates an IPAddress; false if it exists.
    pub(super) async fn create(&self, address: IpAddr) -> Result<bool> {
        let labels = [
            ("ipaddress.kubernetes.io/ip-family", IpFamily::of(address).name()),
            ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io"),
        ];
        let metadata = ObjectMeta {
            name: Some(address.to_string()),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            ..ObjectMeta::default()
        };
        let parent_ref = ParentReference {
            group: None,
            resource: SERVICES.to_owned(),
            namespace: Some(self.service.namespace.clone()),
            name: self.service.name.clone(),
        };
        let object = serde_json::to_value(IPAddress { metadata, spec: IPAddressSpec { parent_ref } });
        let (ctx, object) = (RequestContext::server(), object.map_err(Error::internal)?);
        match self.engine.create(&ctx, &self.allocator.addresses, "", object).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes an IPAddress whose Service does not exist; returns whether the address may now be free.
    async fn delete_leaked(&self, address: IpAddr) -> Result<bool> {
        let target = Target::new(&self.allocator.addresses, "", &address.to_string());
        let IPAddress { metadata, spec: IPAddressSpec { parent_ref } } =
            match self.engine.get(&target, false).await {
                Ok(held) => serde_json::from_value(held.value()?).map_err(Error::internal)?,
                Err(error) if error.is_not_found() => return Ok(true),
                Err(error) => return Err(error),
            };
        let created = metadata.creation_timestamp.map_or(0, |time| time.0.as_second());
        let is_recent = skiff_kube::now_seconds().saturating_sub(created) < LEAK_SECONDS;
        if is_recent || parent_ref.group.is_some() || parent_ref.resource != SERVICES {
            return Ok(false);
        }
        let parent =
            Target::new(&self.service.resource, &parent_ref.namespace.unwrap_or_default(), &parent_ref.name);
        match self.engine.get(&parent, false).await {
            Ok(_) => return Ok(false),
            Err(error) if !error.is_not_found() => return Err(error),
            Err(_) => {}
        }
        // Conditional on the UID that was read, so that a rival's new IPAddress stays.
        let options = DeleteOptions { uid: metadata.uid.unwrap_or_default(), ..DeleteOptions::default() };
        match self.engine.delete_if_present(&target, &options).await {
            Err(error) if error.code() == 409 => Ok(false),
            deleted => deleted.map(|()| true),
        }
    }
}
