//! The behaviour of one kind.
//!
//! Upstream: `RESTCreateStrategy` and `RESTUpdateStrategy` in `k8s.io/apiserver/pkg/registry/rest`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skiff_apimachinery::field::ErrorList;
use skiff_apimachinery::validation;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Metadata, Resource};

/// Returns the problems of an object's name.
pub(crate) type NameFormat = fn(&str) -> Vec<String>;

/// Decodes a spec into its object.
pub(crate) type SpecDecoder<T> = fn(&Map<String, Value>, &mut T) -> serde_json::Result<()>;

/// Validates a new object against the old one.
pub(crate) type UpdateValidator<T> = fn(&T, &T, &mut ErrorList);

/// A subresource that writes a part of its object and has rules of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subresource {
    /// `status`.
    Status,
    /// `finalize`, of a Namespace.
    Finalize,
    /// `approval`, of a CertificateSigningRequest.
    Approval,
    /// `ephemeralcontainers`, of a Pod.
    EphemeralContainers,
    /// `resize`, of a Pod.
    Resize,
}

/// A write calls, in order: `set_defaults`, mutating admission, a `prepare` method, a `validate` method, and if
/// there is no error a `warnings` method.
///
/// Objects are as Go would encode them: a field with `omitempty` that is no pointer is `None` if it is empty or
/// zero, and a struct that is no pointer is always `Some`. They have no `managedFields`.
///
/// The caller validates `metadata`, resets the status on create and update, keeps what a subresource may not write,
/// and increments the generation when the spec changes. It also ratchets: an error that validating the old object
/// against itself gives is dropped, so no rule needs to check whether the old object broke it too.
pub(crate) trait Strategy:
    Resource + Metadata<Ty = ObjectMeta> + Clone + PartialEq + Serialize + DeserializeOwned + Send + 'static
{
    /// The format of its names.
    const NAME: NameFormat = validation::dns1123_subdomain;
    /// Whether a finalizer without a domain is an error, unless Kubernetes defines it.
    const STANDARD_FINALIZERS: bool = true;
    /// Sets the defaults that `prepare_for_create` sets, and that the creator manages all the same.
    const MANAGED_DEFAULTS: Option<fn(&mut Self)> = None;
    /// Decodes the part of a spec that the defaults and rules of a status update read; `None` for all of it.
    const DECODE_SPEC_FOR_STATUS: Option<SpecDecoder<Self>> = None;
    /// The rules of `validate_update` that read metadata other than the name. If set, an update that changes neither
    /// name, spec nor status is decoded as a status update is, is not prepared, and gets only these rules: ratcheting
    /// would drop the errors of all others.
    const VALIDATE_METADATA_UPDATE: Option<UpdateValidator<Self>> = None;

    /// Sets defaults. It runs on every write and on reads of stored objects, so it must be idempotent.
    fn set_defaults(&mut self) {}

    /// Both sides of an edit as JSON. They may lack large fields that it left alone; `after` ends as it was.
    fn encode_edit(before: Self, after: &mut Self) -> [serde_json::Result<String>; 2] {
        [&before, &*after].map(serde_json::to_string)
    }

    /// The warnings about a new object as it is before `prepare_for_create`; an invalid one gets them too.
    fn prepare_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Sets the fields that the server owns, and drops those of disabled features.
    fn prepare_for_create(&mut self) {}

    /// The same for an update.
    fn prepare_for_update(&mut self, _old: &Self) {}

    /// The same for an update through a subresource.
    fn prepare_for_subresource(&mut self, _old: &Self, _subresource: Subresource) {}

    /// Validates a new object.
    fn validate(&self, errors: &mut ErrorList);

    /// Validates an update.
    fn validate_update(&self, _old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
    }

    /// Validates an update through a subresource.
    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, _errors: &mut ErrorList) {}

    /// The warnings about a valid object; `old` is set for an update.
    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        Vec::new()
    }

    /// The warnings about a valid update through a subresource.
    fn subresource_warnings(&self, _old: &Self, _subresource: Subresource) -> Vec<String> {
        Vec::new()
    }
}
