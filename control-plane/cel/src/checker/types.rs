//! Static types and their unification. Upstream: cel-go's `checker/types.go` and `DeclType` in
//! `k8s.io/apiserver/pkg/cel`.

use std::collections::HashMap;
use std::fmt::{self, Display};
use std::sync::Arc;

/// The static type of an expression.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Type {
    Dyn,
    /// `google.protobuf.Any`, which is checked like `dyn`.
    Any,
    /// The type of an expression whose error is already reported.
    Error,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    /// A type of a library, such as `net.IP`.
    Opaque(&'static str),
    Generic(Generic, Arc<[Type]>),
    Object(Arc<Object>),
    /// A message type whose fields are not declared, such as `Object.spec`.
    Message(Arc<str>),
    /// A type parameter.
    Variable(usize),
}

/// The types that have parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Generic {
    List,
    Map,
    Optional,
    Type,
}

/// An object type. Objects of two schema nodes have different types, whatever their fields.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) name: String,
    pub(crate) fields: HashMap<String, Decl>,
}

impl PartialEq for Object {
    fn eq(&self, other: &Object) -> bool {
        std::ptr::eq(self, other)
    }
}

/// A declared type, with the bounds that cost estimation needs.
#[derive(Debug, Clone)]
pub(crate) struct Decl {
    pub(crate) ty: Type,
    /// The greatest length of a string, list or map; 0 for other types.
    pub(crate) max_elements: u64,
    pub(crate) key: Option<Arc<Decl>>,
    pub(crate) element: Option<Arc<Decl>>,
}

impl Decl {
    pub(crate) fn sized(ty: Type, max_elements: u64) -> Decl {
        Decl { ty, max_elements, key: None, element: None }
    }

    pub(crate) fn list(element: Decl, max_elements: u64) -> Decl {
        Decl { ty: Type::list(element.ty.clone()), max_elements, key: None, element: Some(element.into()) }
    }

    pub(crate) fn map(key: Decl, element: Decl, max_elements: u64) -> Decl {
        let ty = Type::map(key.ty.clone(), element.ty.clone());
        Decl { ty, max_elements, key: Some(key.into()), element: Some(element.into()) }
    }
}

impl From<Type> for Decl {
    fn from(ty: Type) -> Decl {
        Decl::sized(ty, 0)
    }
}

impl Type {
    pub(crate) fn list(element: Type) -> Type {
        Type::Generic(Generic::List, [element].into())
    }

    pub(crate) fn map(key: Type, value: Type) -> Type {
        Type::Generic(Generic::Map, [key, value].into())
    }

    pub(crate) fn optional(value: Type) -> Type {
        Type::Generic(Generic::Optional, [value].into())
    }

    pub(crate) fn object<N: Into<String>, D: Into<Decl>>(
        name: &str,
        fields: impl IntoIterator<Item = (N, D)>,
    ) -> Type {
        let fields = fields.into_iter().map(|(name, decl)| (name.into(), decl.into())).collect();
        Type::Object(Arc::new(Object { name: name.to_owned(), fields }))
    }

    /// Its last parameter, if it is of this generic type: the element of a list, the value of a map.
    pub(crate) fn inside(&self, generic: Generic) -> Option<&Type> {
        match self {
            Type::Generic(own, parameters) if *own == generic => parameters.last(),
            _ => None,
        }
    }

    /// Whether it is assignable to and from every type.
    pub(crate) fn is_dynamic(&self) -> bool {
        matches!(self, Type::Dyn | Type::Any | Type::Error)
    }

    fn is_nullable(&self) -> bool {
        use Type::{Duration, Message, Null, Opaque, Timestamp};
        matches!(self, Null | Duration | Timestamp | Opaque(_) | Type::Object(_) | Message(_))
            || self.inside(Generic::Optional).is_some()
    }

    fn is_as_general_as(&self, other: &Type) -> bool {
        match (self, other) {
            (Type::Dyn | Type::Any | Type::Variable(_), _) => true,
            (Type::Generic(Generic::Type, _), Type::Generic(Generic::Type, _)) => true,
            (Type::Generic(one, ones), Type::Generic(other, others)) => {
                one == other && ones.iter().zip(others.iter()).all(|(one, other)| one.is_as_general_as(other))
            }
            _ => self == other,
        }
    }

    pub(crate) fn most_general(self, other: Type) -> Type {
        if self.is_as_general_as(&other) { self } else { other }
    }

    /// Its name outside the checker's own errors, where well-known types have their protobuf names.
    pub(crate) fn declared_name(&self) -> String {
        match self {
            Type::Any => "google.protobuf.Any".to_owned(),
            Type::Null => "null_type".to_owned(),
            Type::Duration => "google.protobuf.Duration".to_owned(),
            Type::Timestamp => "google.protobuf.Timestamp".to_owned(),
            Type::Generic(generic, parameters) => generic.applied(parameters, Type::declared_name),
            _ => self.to_string(),
        }
    }
}

impl Generic {
    fn applied(self, parameters: &[Type], name: fn(&Type) -> String) -> String {
        let generic = match self {
            Generic::List => "list",
            Generic::Map => "map",
            Generic::Optional => "optional_type",
            Generic::Type => "type",
        };
        format!("{generic}({})", parameters.iter().map(name).collect::<Vec<_>>().join(", "))
    }
}

impl Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Dyn | Type::Variable(_) => "dyn",
            Type::Any => "any",
            Type::Error => "!error!",
            Type::Null => "null",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Duration => "duration",
            Type::Timestamp => "timestamp",
            Type::Opaque(name) => name,
            Type::Object(object) => &object.name,
            Type::Message(name) => name,
            Type::Generic(generic, parameters) => {
                return f.write_str(&generic.applied(parameters, Type::to_string));
            }
        })
    }
}

/// Parts of types that one operation visits. Macros can double a type at every level; the rest counts as `dyn`.
const MAX_PARTS: usize = 128;

/// What the type parameters of an expression are known to be.
#[derive(Debug, Default)]
pub(crate) struct Substitutions {
    bound: Vec<Option<Type>>,
    /// The previous bindings, to undo a failed unification.
    trail: Vec<(usize, Option<Type>)>,
}

impl Substitutions {
    /// Declares type parameters, and returns the index of the first.
    pub(crate) fn declare(&mut self, count: usize) -> usize {
        let first = self.bound.len();
        self.bound.resize(first + count, None);
        first
    }

    fn get(&self, variable: usize) -> Option<&Type> {
        self.bound.get(variable)?.as_ref()
    }

    /// The type with its bound parameters replaced.
    pub(crate) fn resolve(&self, ty: &Type) -> Type {
        self.substitute(ty, false, &mut { MAX_PARTS })
    }

    /// The same, with `dyn` for the parameters that are still free.
    pub(crate) fn finish(&self, ty: &Type) -> Type {
        self.substitute(ty, true, &mut { MAX_PARTS })
    }

    fn substitute(&self, ty: &Type, free_to_dyn: bool, parts: &mut usize) -> Type {
        let Some(left) = parts.checked_sub(1) else { return Type::Dyn };
        *parts = left;
        match ty {
            Type::Variable(variable) => match self.get(*variable) {
                Some(bound) => self.substitute(bound, free_to_dyn, parts),
                None if free_to_dyn => Type::Dyn,
                None => ty.clone(),
            },
            Type::Generic(generic, parameters) => {
                let parameters = parameters.iter().map(|ty| self.substitute(ty, free_to_dyn, parts));
                Type::Generic(*generic, parameters.collect())
            }
            _ => ty.clone(),
        }
    }

    /// Whether each type is assignable to its counterpart. Parameters are bound only if all are.
    pub(crate) fn assign(&mut self, from: &[Type], to: &[Type]) -> bool {
        let is_assignable = self.unify_all(from, to, &mut { MAX_PARTS });
        while let Some((variable, before)) = self.trail.pop() {
            if !is_assignable && let Some(slot) = self.bound.get_mut(variable) {
                *slot = before;
            }
        }
        is_assignable
    }

    fn unify_all(&mut self, from: &[Type], to: &[Type], parts: &mut usize) -> bool {
        from.len() == to.len() && from.iter().zip(to).all(|(from, to)| self.unify(from, to, parts))
    }

    fn unify(&mut self, from: &Type, to: &Type, parts: &mut usize) -> bool {
        let Some(left) = parts.checked_sub(1) else { return true };
        *parts = left;
        match (from, to) {
            (Type::Variable(one), Type::Variable(other)) if one == other => true,
            (Type::Variable(one), Type::Variable(other)) if self.get(*other).is_none() => {
                self.bind(*other, from, parts) || self.bind(*one, to, parts)
            }
            (ty, Type::Variable(variable)) | (Type::Variable(variable), ty) => {
                self.bind(*variable, ty, parts)
            }
            _ if from.is_dynamic() || to.is_dynamic() => true,
            (Type::Null, other) | (other, Type::Null) => other.is_nullable(),
            (Type::Generic(one, ones), Type::Generic(other, others)) => {
                one == other && (*one == Generic::Type || self.unify_all(ones, others, parts))
            }
            _ => from == to,
        }
    }

    /// Binds a parameter to a type, or widens its binding to include it.
    fn bind(&mut self, variable: usize, ty: &Type, parts: &mut usize) -> bool {
        let before = self.get(variable).cloned();
        let widened = match &before {
            Some(bound) if !self.unify(ty, bound, parts) => return false,
            Some(bound) => ty.clone().most_general(bound.clone()),
            None => ty.clone(),
        };
        if self.occurs(variable, &widened, &mut { MAX_PARTS }) {
            return before.is_some();
        }
        if let Some(slot) = self.bound.get_mut(variable) {
            *slot = Some(widened);
            self.trail.push((variable, before));
        }
        true
    }

    fn occurs(&self, variable: usize, ty: &Type, parts: &mut usize) -> bool {
        let Some(left) = parts.checked_sub(1) else { return false };
        *parts = left;
        match ty {
            Type::Variable(other) if *other == variable => true,
            Type::Variable(other) => self.get(*other).is_some_and(|ty| self.occurs(variable, ty, parts)),
            Type::Generic(_, parameters) => parameters.iter().any(|ty| self.occurs(variable, ty, parts)),
            _ => false,
        }
    }
}
