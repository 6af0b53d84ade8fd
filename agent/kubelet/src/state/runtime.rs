//! The container runtime's version, health and features. Upstream: `pkg/kubelet/runtime.go`.

use skiff_cri::{Cri, pb};

/// What the runtime says of itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RuntimeState {
    /// As `containerRuntimeVersion` shows it.
    pub(crate) version: String,
    /// Why no container can run.
    pub(crate) problem: Option<String>,
    /// Why no pod can get an address.
    pub(crate) network_problem: Option<String>,
    pub(crate) handlers: Vec<pb::RuntimeHandler>,
    pub(crate) features: Option<pb::RuntimeFeatures>,
}

impl RuntimeState {
    pub(crate) async fn read(cri: &Cri) -> skiff_cri::Result<RuntimeState> {
        let (version, status) = tokio::try_join!(cri.version(), cri.status())?;
        let conditions = status.status.unwrap_or_default().conditions;
        let problem =
            |kind: &str, what: &str| match conditions.iter().find(|condition| condition.r#type == kind) {
                Some(condition) if condition.status => None,
                Some(pb::RuntimeCondition { reason, message, .. }) => {
                    Some(format!("{what} not ready: {kind}=false reason:{reason} message:{message}"))
                }
                None => Some(format!("{what} not ready: it does not report {kind}")),
            };
        let mut handlers = status.runtime_handlers;
        handlers.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(RuntimeState {
            version: format!(
                "{}://{}",
                version.runtime_name,
                version.runtime_version.trim_start_matches('v')
            ),
            problem: problem("RuntimeReady", "container runtime"),
            network_problem: problem("NetworkReady", "container runtime network"),
            handlers,
            features: status.features,
        })
    }

    /// CRI has no feature flag for them, and containerd has them from 2.1 on.
    pub(crate) fn has_image_volumes(&self) -> bool {
        let Some(version) = self.version.strip_prefix("containerd://") else { return true };
        version
            .split(|c: char| !c.is_ascii_digit())
            .map(|part| part.parse().unwrap_or(0_u32))
            .take(2)
            .ge([2, 1])
    }

    /// What a handler can do; the default one has the empty name.
    pub(crate) fn handler_features(&self, name: &str) -> pb::RuntimeHandlerFeatures {
        self.handlers
            .iter()
            .find(|handler| handler.name == name)
            .and_then(|handler| handler.features)
            .unwrap_or_default()
    }
}
