//! Makes the packaged StorageClass the default, unless the cluster has one.
//!
//! K3s has the annotation in its manifest, which overrides another default class and a user's change at each start.

use futures::StreamExt;
use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::storage::{IS_DEFAULT_CLASS, is_default_class};
use skiff_kube::{Error, Object, ObjectKey};

use crate::COMPONENT;
use crate::controller::Provisioner;

const CLASS: &str = "local-path";
/// The annotation that names the Addon of an object.
const OWNER: &str = "objectset.rio.cattle.io/owner-name";

impl Provisioner {
    /// Waits for the deploy controller to create the class, and sets the annotation if it has none.
    pub(crate) async fn set_default_class(&self) -> Result<(), Error> {
        let mut events = self.classes.events_after(self.classes.snapshot().await?.1);
        let class = loop {
            match self.classes.get_decoded(&ObjectKey::new("", CLASS))? {
                Some(class) if class.annotation(OWNER) == Some(COMPONENT) => break class,
                _ => _ = events.next().await.ok_or(Error::NotSynced)??,
            }
        };
        if class.annotation(IS_DEFAULT_CLASS).is_some() {
            return Ok(());
        }
        let mut classes = self.classes.all().into_iter().filter_map(|class| class.decode().ok());
        let other = classes.find(|other| other.name() != CLASS && is_default_class(other));
        let annotate = |current: &mut StorageClass| {
            let annotations = current.metadata.annotations.get_or_insert_default();
            annotations.entry(IS_DEFAULT_CLASS.to_owned()).or_insert(other.is_none().to_string());
            Ok(())
        };
        let context = self.context();
        context.modify(&self.classes, &class, annotate).await?;
        if let Some(other) = other {
            context.normal(
                &class,
                "NotDefault",
                format!("StorageClass {:?} remains the default", other.name()),
            );
        }
        Ok(())
    }
}
