//! Schemas of Kubernetes objects, and schema-driven decoding, merging and encoding. Upstream:
//! `runtime.Scheme` and the serializers of `k8s.io/apimachinery`.
//!
//! Objects are represented as [`serde_json::Value`]. A [`Schema`] describes a kind: built-in kinds come
//! from generated data ([`Schemas::builtin`]), custom resources from their CRD ([`Schema::custom`]).
//! Everything else is generic over the schema, with no per-kind code:
//!
//! - [`mod@decode`]: JSON and YAML, reporting unknown and duplicate fields as upstream does;
//! - [`protobuf`]: the binary encoding that client-go uses;
//! - [`yaml`]: YAML output;
//! - [`patch`]: JSON patch, merge patch, strategic merge patch;
//! - [`apply`]: server-side apply and field management;
//! - [`openapi`]: the OpenAPI documents that kubectl reads;
//! - [`validate`]: OpenAPI validation of custom resources.
//!
//! This crate does no I/O and is independent of HTTP and storage. Per-resource defaulting, validation and
//! admission are implemented with the resources.

pub mod apply;
mod builtin;
mod custom;
pub mod decode;
mod go;
pub mod openapi;
pub mod patch;
pub mod protobuf;
mod scalar;
mod schemas;
mod types;
pub mod validate;
pub mod yaml;

pub use decode::{FieldValidation, decode};
pub use scalar::{Quantity, QuantityError};
pub use schemas::{Gvk, Schema, SchemaError, Schemas};
pub use types::{Either, Field, List, ListKind, Map, Object, ObjectRef, Presence, Scalar, Strategy, Type};
