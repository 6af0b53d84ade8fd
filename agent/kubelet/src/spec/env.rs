//! A container's environment. Upstream: `makeEnvironmentVariables` and `pkg/kubelet/envvars`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::core::{ConfigMap, EnvFromSource, EnvVarSource, Pod, Secret, Service};
use skiff_kube::pod::spec;
use skiff_kube::{Object, downward};
use skiff_volumes::{Sources, Volume};

use super::container::Setting;
use super::expand::{Expander, VARIABLE_BYTES};
use super::{SpecError, env_file};
use crate::job::blocking;
use crate::state::is_static;

/// How long a container waits for the first list of services.
const SERVICES_WAIT: Duration = Duration::from_secs(2);

pub(super) type Environment = BTreeMap<String, String>;

/// Of two definitions `env` wins over `envFrom`, and that over the variables of services.
pub(super) async fn environment(
    setting: &Setting<'_>,
    expander: &mut Expander,
) -> Result<Environment, SpecError> {
    let Setting { context, pod, member, .. } = setting;
    if !is_static(pod) {
        context.services.wait_for_sync(SERVICES_WAIT).await.map_err(|_| SpecError::Services)?;
    }
    let mut variables = Environment::new();
    for (name, value) in linked(pod, &context.services.list()) {
        expander.spend(name.len() + value.len() + VARIABLE_BYTES)?;
        variables.insert(name, value);
    }
    for source in member.spec.env_from.iter().flatten() {
        for (key, value) in all_of(setting, source).await? {
            let name = format!("{}{key}", source.prefix.as_deref().unwrap_or_default());
            expander.spend(name.len() + value.len() + VARIABLE_BYTES)?;
            variables.insert(name, value);
        }
    }
    for variable in member.spec.env.iter().flatten() {
        let value = match (variable.value.as_deref().unwrap_or_default(), &variable.value_from) {
            ("", Some(source)) => match value_of(setting, source).await? {
                Some(value) => expander.spend(value.len()).map(|()| value)?,
                None => continue,
            },
            (value, _) => expander.expand(value, |name| variables.get(name).map(String::as_str))?,
        };
        variables.insert(variable.name.clone(), value);
    }
    Ok(variables)
}

fn required<K>(
    found: Result<Option<Arc<K>>, skiff_kube::Error>,
    kind: &'static str,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<Arc<K>>, SpecError> {
    match found.map_err(|error| SpecError::Cache(kind, error))? {
        None if optional != Some(true) => Err(SpecError::Missing { kind, name: name.to_owned() }),
        found => Ok(found),
    }
}

fn text(bytes: &skiff_kube::ByteString) -> String {
    String::from_utf8_lossy(&bytes.0).into_owned()
}

async fn all_of(setting: &Setting<'_>, source: &EnvFromSource) -> Result<Environment, SpecError> {
    let mut all = Environment::new();
    if let Some(from) = &source.config_map_ref {
        let found =
            required(setting.sources.config_map(&from.name).await, "configmap", &from.name, from.optional)?;
        all.extend(found.and_then(|map| map.data.clone()).unwrap_or_default());
    }
    if let Some(from) = &source.secret_ref {
        let found = required(setting.sources.secret(&from.name).await, "secret", &from.name, from.optional)?;
        all.extend(
            found
                .iter()
                .flat_map(|secret| secret.data.iter().flatten())
                .map(|(key, value)| (key.clone(), text(value))),
        );
    }
    Ok(all)
}

/// `None` for an optional value that is not there.
async fn value_of(setting: &Setting<'_>, source: &EnvVarSource) -> Result<Option<String>, SpecError> {
    let Setting { context, pod, member, sources, volumes, .. } = setting;
    let key_in = |value: Option<String>, kind, name: &String, key: &String, optional| match value {
        None if optional != Some(true) => Err(SpecError::MissingKey {
            kind,
            namespace: pod.namespace().to_owned(),
            name: name.clone(),
            key: key.clone(),
        }),
        value => Ok(value),
    };
    if let Some(field) = &source.field_ref {
        Ok(Some(downward::field(pod, &field.field_path)?))
    } else if let Some(resource) = &source.resource_field_ref {
        Ok(Some(downward::resource_field(pod, member.name(), resource, &context.machine.allocatable)?))
    } else if let Some(from) = &source.config_map_key_ref {
        let found = required(sources.config_map(&from.name).await, "configmap", &from.name, from.optional)?;
        let value = found.and_then(|map: Arc<ConfigMap>| map.data.as_ref()?.get(&from.key).cloned());
        key_in(value, "ConfigMap", &from.name, &from.key, from.optional)
    } else if let Some(from) = &source.secret_key_ref {
        let found = required(sources.secret(&from.name).await, "secret", &from.name, from.optional)?;
        let value = found.and_then(|secret: Arc<Secret>| secret.data.as_ref()?.get(&from.key).map(text));
        key_in(value, "Secret", &from.name, &from.key, from.optional)
    } else if let Some(from) = source.file_key_ref.clone() {
        let Some(Volume::Path { path: volume, .. }) = volumes.volume(&from.volume_name) else {
            return Err(SpecError::Volume(from.volume_name, member.name().to_owned()));
        };
        let volume = volume.clone();
        blocking(move || match env_file::lookup(&volume, &from.path, &from.key) {
            Err(error) => Err(SpecError::EnvFile(from.path, error)),
            Ok(None) if from.optional != Some(true) => Err(SpecError::EnvFileKey(from.key, from.path)),
            Ok(value) => Ok(value),
        })
        .await
    } else {
        Ok(Some(String::new()))
    }
}

/// Those of the pod's namespace unless it says no, and always that of the API server.
pub fn service_variables(pod: &Pod, services: &[Arc<Service>]) -> BTreeMap<String, String> {
    linked(pod, services).collect()
}

fn linked(pod: &Pod, services: &[Arc<Service>]) -> impl Iterator<Item = (String, String)> {
    let links = spec(pod).enable_service_links != Some(false);
    let api =
        services.iter().filter(|service| service.namespace() == "default" && service.name() == "kubernetes");
    let near = services.iter().filter(move |service| links && service.namespace() == pod.namespace());
    api.chain(near).filter_map(|service| variables_of(service)).flatten()
}

/// One port at a time, so that a limit ends the work.
fn variables_of(service: &Service) -> Option<impl Iterator<Item = (String, String)>> {
    let spec = service.spec.as_ref()?;
    let ip = spec.cluster_ip.as_deref().filter(|ip| !matches!(*ip, "" | "None"))?;
    let upper = |name: &str| name.replace('-', "_").to_uppercase();
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    let of_ports = spec.ports.iter().flatten().enumerate().flat_map(move |(at, port)| {
        let mut variables = Vec::new();
        let (number, protocol) = (port.port.to_string(), port.protocol.as_deref().unwrap_or("TCP"));
        let url = format!("{}://{host}:{number}", protocol.to_lowercase());
        if at == 0 {
            variables.extend([("SERVICE_PORT".to_owned(), number.clone()), ("PORT".to_owned(), url.clone())]);
        }
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            variables.push((format!("SERVICE_PORT_{}", upper(name)), number.clone()));
        }
        let link = [
            ("", url),
            ("_PROTO", protocol.to_lowercase()),
            ("_PORT", number.clone()),
            ("_ADDR", ip.to_owned()),
        ];
        variables.extend(link.map(|(suffix, value)| (format!("PORT_{number}_{protocol}{suffix}"), value)));
        variables
    });
    let all = [("SERVICE_HOST".to_owned(), ip.to_owned())].into_iter().chain(of_ports);
    let prefix = upper(service.name());
    Some(all.map(move |(suffix, value)| (format!("{prefix}_{suffix}"), value)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{object, pod};

    #[test]
    fn a_pod_has_the_variables_of_its_namespaces_services_and_of_the_api() {
        let service = |namespace: &str, name: &str, ip: &str| {
            let spec = json!({"clusterIP": ip, "ports": [{"name": "a-b", "port": 53, "protocol": "UDP"}]});
            Arc::new(object(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})))
        };
        let services = [
            service("default", "kubernetes", "10.43.0.1"),
            service("default", "far", "10.43.0.2"),
            service("ns", "my-dns", "fd00::3"),
            service("ns", "headless", "None"),
        ];
        let variables = service_variables(&pod(json!({})), &services);
        let own: Vec<_> = variables
            .iter()
            .filter(|(name, _)| !name.starts_with("KUBERNETES_"))
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let expected = [
            "MY_DNS_PORT=udp://[fd00::3]:53",
            "MY_DNS_PORT_53_UDP=udp://[fd00::3]:53",
            "MY_DNS_PORT_53_UDP_ADDR=fd00::3",
            "MY_DNS_PORT_53_UDP_PORT=53",
            "MY_DNS_PORT_53_UDP_PROTO=udp",
            "MY_DNS_SERVICE_HOST=fd00::3",
            "MY_DNS_SERVICE_PORT=53",
            "MY_DNS_SERVICE_PORT_A_B=53",
        ];
        assert_eq!(own, expected);
        let unlinked = service_variables(&pod(json!({"enableServiceLinks": false})), &services);
        assert_eq!((unlinked.len(), unlinked["KUBERNETES_SERVICE_HOST"].as_str()), (8, "10.43.0.1"));
    }
}
