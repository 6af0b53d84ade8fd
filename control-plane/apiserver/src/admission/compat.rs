//! The plugin trait of earlier releases, which took the engine. The server calls only [`AdmissionPlugin`].

use async_trait::async_trait;

use super::{AdmissionPlugin, MutableAttributes};
use crate::error::Result;
use crate::lister::Listers;

/// Lets the engine, a layer above, supply the type in the signature of [`Admission::admit`].
pub trait Host {
    /// `engine::Engine`.
    type Engine: Listers;
}

/// An admission plugin with a single phase.
#[async_trait]
pub trait Admission: Send + Sync {
    /// Admits a write, possibly mutating its object.
    ///
    /// # Errors
    /// The write is denied.
    async fn admit(&self, engine: &<() as Host>::Engine, attrs: MutableAttributes<'_>) -> Result<()>;
}

#[async_trait]
impl<T: AdmissionPlugin> Admission for T {
    async fn admit(&self, engine: &<() as Host>::Engine, mut attrs: MutableAttributes<'_>) -> Result<()> {
        AdmissionPlugin::admit(self, engine, attrs.reborrow()).await?;
        self.validate(engine, attrs.attributes()).await
    }
}
