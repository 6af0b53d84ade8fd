//! What a restore does with one object.

use serde_json::Value;
use skiff_kube::meta::OwnerReference;

use crate::rules::Policy;
use crate::{Error, Saved, fields, volumes};

/// What happens to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// It is missing.
    Create,
    /// It differs, or an earlier restore of it is incomplete.
    Update,
    /// It stays as it is.
    Unchanged,
    /// It is left out; a note or the error says why.
    Skip,
}

impl Action {
    /// Its name in output.
    pub fn name(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Update => "update",
            Action::Unchanged => "unchanged",
            Action::Skip => "skip",
        }
    }
}

/// What a restore does with one object.
pub struct Step {
    /// What is planned.
    pub action: Action,
    /// What the user should know.
    pub notes: Vec<String>,
    /// Why it cannot be done, or has failed.
    pub error: Option<Error>,
    /// What stays undone even if the step succeeds.
    pub(crate) shortfall: Option<Error>,
    pub(crate) saved: Saved,
    /// The object when the plan was made.
    pub(crate) live: Option<Value>,
    pub(crate) desired: Value,
    /// The owners to add, with their old UIDs.
    pub(crate) owners: Vec<OwnerReference>,
    /// A volume whose directory must be moved back.
    pub(crate) has_kept_data: bool,
    /// A Service that gets new addresses. It follows the others, so that it takes none of theirs.
    pub(crate) allocates: bool,
    is_create_only: bool,
}

impl Step {
    pub(crate) fn new(saved: Saved, policy: Policy) -> Step {
        let mut step = Step {
            action: Action::Create,
            notes: Vec::new(),
            error: None,
            shortfall: None,
            saved,
            live: None,
            desired: Value::Null,
            owners: Vec::new(),
            has_kept_data: false,
            allocates: false,
            is_create_only: policy == Policy::Create,
        };
        if let Policy::Skip(reason) = policy {
            step.skip(reason);
        }
        step
    }

    /// Empty for a cluster-scoped object.
    pub fn namespace(&self) -> &str {
        &self.saved.key.namespace
    }

    /// The object as kubectl names it, such as `deployment.apps/web`.
    pub fn object(&self) -> String {
        let (group, kind) = self.saved.group_kind();
        let dot = if group.is_empty() { "" } else { "." };
        format!("{}{dot}{group}/{}", kind.to_lowercase(), self.saved.key.name)
    }

    /// Whether it changes the cluster, and has not failed.
    pub fn writes(&self) -> bool {
        matches!(self.action, Action::Create | Action::Update) && self.error.is_none()
    }

    /// Why the result is not what was asked for: the error, or what even a successful step leaves undone.
    pub fn problem(&self) -> Option<&Error> {
        self.error.as_ref().or(self.shortfall.as_ref())
    }

    /// The object before and after, without status and system fields, but with the values of a Secret.
    pub fn contents(&self) -> (Option<Value>, Value) {
        let content = |version: &Value| fields::content(&self.saved, version);
        (self.live.as_ref().map(content), content(&self.desired))
    }

    pub(crate) fn skip(&mut self, reason: String) {
        (self.action, self.notes) = (Action::Skip, vec![reason]);
    }

    /// Starts planning from the live object.
    pub(crate) fn observe(&mut self, live: Option<Value>) -> Result<(), Error> {
        self.desired = match &live {
            Some(live) if fields::is_deleting(live) => {
                return Err(volumes::volume_of(&self.saved)
                    .filter(|name| live["spec"]["volumeName"] == *name)
                    .map_or(Error::Terminating, Error::ClaimTerminating));
            }
            Some(live) if self.is_create_only => live.clone(),
            _ => fields::for_create(&self.saved),
        };
        self.live = live;
        Ok(())
    }
}
