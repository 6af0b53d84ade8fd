//! The pods of which something is left on the node. Upstream: `HandlePodCleanups`.
//!
//! A pod's directory is made before anything else of it, and it or a sandbox is removed last, so these two
//! find all that is this kubelet's, and nothing that is another's.

use std::collections::HashMap;

use skiff_cri::labels;
use skiff_kube::core::Pod;
use skiff_kube::meta::ObjectMeta;

use crate::context::Context;
use crate::job::blocking;
use crate::names::{is_dns_subdomain, is_uid};

/// A pod without a spec for each one that has a sandbox or a directory.
pub(super) async fn find(context: &Context) -> skiff_cri::Result<Vec<Pod>> {
    let dir = context.config.root_dir.join("pods");
    let mut found: HashMap<String, ObjectMeta> = blocking(move || {
        let folders = std::fs::read_dir(dir).into_iter().flatten().flatten();
        folders
            .filter(|folder| folder.file_type().is_ok_and(|kind| kind.is_dir()))
            .filter_map(|folder| Some((folder.file_name().into_string().ok()?, ObjectMeta::default())))
            .collect()
    })
    .await;
    for mut sandbox in context.cri.sandboxes(None).await? {
        if let Some(uid) = sandbox.labels.remove(labels::POD_UID) {
            let mut name = |label| sandbox.labels.remove(label).filter(|name| is_dns_subdomain(name));
            let (name, namespace) = (name(labels::POD_NAME), name(labels::POD_NAMESPACE));
            found.insert(uid, ObjectMeta { name, namespace, ..ObjectMeta::default() });
        }
    }
    let pod = |(uid, metadata)| Pod { metadata: ObjectMeta { uid: Some(uid), ..metadata }, ..Pod::default() };
    Ok(found.into_iter().filter(|(uid, _)| is_uid(uid)).map(pod).collect())
}
