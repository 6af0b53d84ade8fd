//! The copies of Ingresses. Upstream: `ingress.go` of the syncers.

use async_trait::async_trait;
use skiff_kube::Object;

use super::syncer::Copied;
use super::translate::harmless_annotations;
use super::{Context, Refusal, Settings};
use crate::Error;
use crate::api::Ingress;
use crate::reconciler::modify;

#[async_trait]
impl Copied for Ingress {
    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal> {
        let config = &settings.sync.ingresses;
        if !config.selects(&self.metadata) {
            return Ok(Vec::new());
        }
        let mut spec = self.spec.clone();
        let paths =
            spec.rules.iter_mut().flatten().flat_map(|rule| &mut rule.http).flat_map(|http| &mut http.paths);
        for backend in paths.map(|path| &mut path.backend).chain(&mut spec.default_backend) {
            let (Some(service), None) = (&mut backend.service, &backend.resource) else {
                return Err(Refusal::Unsupported("a backend that is no Service".to_owned()));
            };
            service.name = settings.host_name(self.namespace(), &service.name);
        }
        if !config.disable_tls_secret_translation {
            for name in spec.tls.iter_mut().flatten().flat_map(|tls| &mut tls.secret_name) {
                *name = settings.host_name(self.namespace(), name);
            }
        }
        Ok(vec![Ingress {
            metadata: settings.host_metadata(self, harmless_annotations(&self.metadata)),
            spec,
            status: None,
        }])
    }

    fn update(&mut self, desired: &Self) {
        // The host may have filled in its default.
        let class = desired.spec.ingress_class_name.clone().or(self.spec.ingress_class_name.take());
        self.spec.clone_from(&desired.spec);
        self.spec.ingress_class_name = class;
    }

    async fn report(&self, context: &Context, copy: Option<&Self>) -> Result<(), Error> {
        let Some(copy) = copy else { return Ok(()) };
        modify(&context.inner, self, "status", |ingress| ingress.status.clone_from(&copy.status))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::{object, value};

    #[test]
    fn a_copy_names_no_service_or_secret_of_the_host() {
        let backend = json!({"service": {"name": "HOSTS"}});
        let ingress: Ingress = object(json!({
            "metadata": {"name": "web", "annotations": {"nginx.ingress.kubernetes.io/auth-secret": "HOSTS", "a/b": "c"}},
            "spec": {
                "defaultBackend": backend, "tls": [{"secretName": "HOSTS"}],
                "rules": [{"http": {"paths": [{"pathType": "Prefix", "backend": backend}]}}],
            },
        }));
        let copy = value(&ingress.to_host(&settings("a")).unwrap()[0]);
        assert!(!copy.to_string().contains("HOSTS"), "{copy}");
        assert_eq!(copy["metadata"]["annotations"]["a/b"], "c");
    }
}
