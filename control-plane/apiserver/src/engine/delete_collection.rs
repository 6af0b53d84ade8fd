//! The verb `deletecollection`.
//!
//! Upstream: `Store.DeleteCollection`.

use std::sync::Arc;

use super::read::{ListQuery, Listed};
use super::{DeleteOptions, Engine, RequestContext, Target};
use crate::error::Result;
use crate::resource::Resource;

impl Engine {
    /// Lists the objects, deletes them one by one and returns the list. Concurrent deletions are not errors.
    /// Unreadable objects are deleted only if there is no selector.
    ///
    /// # Errors
    /// Those of list and delete. Some objects may already have been deleted.
    pub async fn delete_collection(
        &self,
        ctx: &RequestContext,
        resource: &Arc<Resource>,
        query: &ListQuery,
        options: &DeleteOptions,
    ) -> Result<Listed> {
        crate::admission::verb::set_collection(resource);
        let mut unreadable = Vec::new();
        let listed = self.list_reporting_unreadable(resource, query, &mut unreadable).await?;
        let unreadable = unreadable.iter().filter(|_| query.selector.is_everything());
        let unreadable = unreadable.map(|key| key.split_once('/').unwrap_or(("", key)));
        let names = listed.objects.iter().map(|object| (object.namespace(), object.name()));
        let targets: Vec<Target> =
            names.chain(unreadable).map(|(namespace, name)| Target::new(resource, namespace, name)).collect();
        for target in &targets {
            match self.delete_any(ctx, target, options).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(listed)
    }
}
