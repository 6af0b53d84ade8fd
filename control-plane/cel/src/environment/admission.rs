//! The expressions of admission policies and of webhooks' match conditions. Upstream:
//! `k8s.io/apiserver/pkg/admission/plugin/cel`.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value as Json;

use super::schema::declare;
use super::{CompileError, compile};
use crate::checker::{AUTHORIZER, Env, Generic, RESOURCE_CHECK, Type};

/// What an expression is for, which decides its type and what it may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultType {
    /// A validation or a match condition: a bool.
    Condition,
    /// A `messageExpression`: a string, without `authorizer`.
    Message,
    /// The value of an audit annotation: a string or null.
    AuditAnnotation,
    /// An `Object`.
    ApplyConfiguration,
    /// A list of `JSONPatch`.
    JsonPatch,
}

/// Type-checks the expressions of one policy or webhook, its variables first.
#[derive(Debug)]
pub struct AdmissionCompiler {
    object: Type,
    params: Option<Type>,
    variables: Option<HashMap<String, Type>>,
}

impl AdmissionCompiler {
    /// A compiler for which `object`, and `params` if there are any, are `dyn`.
    #[must_use]
    pub fn new(has_params: bool) -> AdmissionCompiler {
        AdmissionCompiler { object: Type::Dyn, params: has_params.then_some(Type::Dyn), variables: None }
    }

    /// Declares `variables`, as yet without fields.
    #[must_use]
    pub fn with_variables(self) -> AdmissionCompiler {
        AdmissionCompiler { variables: Some(HashMap::new()), ..self }
    }

    /// Gives `object` and `oldObject` the type of an OpenAPI schema without references.
    #[must_use]
    pub fn with_object(self, kind: &str, schema: &Json) -> AdmissionCompiler {
        AdmissionCompiler { object: resource_type(kind, schema), ..self }
    }

    /// The same for `params`.
    #[must_use]
    pub fn with_params(self, kind: &str, schema: &Json) -> AdmissionCompiler {
        AdmissionCompiler { params: Some(resource_type(kind, schema)), ..self }
    }

    /// Checks a variable and declares it; as `dyn` if it does not compile.
    ///
    /// # Errors
    /// It does not compile.
    pub fn declare_variable(&mut self, name: &str, expression: &str) -> Result<(), CompileError> {
        let checked = compile(expression, &self.env(true, false));
        let ty = checked.as_ref().map_or(Type::Dyn, |checked| variable_type(checked.result()));
        self.variables.get_or_insert_default().insert(name.to_owned(), ty);
        checked.map(drop)
    }

    /// Checks an expression.
    ///
    /// # Errors
    /// It does not compile, or its result has another type.
    pub fn check(&self, expression: &str, result: ResultType) -> Result<(), CompileError> {
        let has_patch_types = matches!(result, ResultType::ApplyConfiguration | ResultType::JsonPatch);
        let checked = compile(expression, &self.env(result != ResultType::Message, has_patch_types))?;
        let allowed = match result {
            ResultType::Condition => vec![Type::Bool],
            ResultType::Message => vec![Type::String],
            ResultType::AuditAnnotation => vec![Type::String, Type::Null],
            ResultType::ApplyConfiguration => vec![Type::Message("Object".into())],
            ResultType::JsonPatch => vec![Type::list(Type::Message("JSONPatch".into()))],
        };
        if allowed.contains(checked.result()) {
            return Ok(());
        }
        let names = allowed.iter().map(Type::declared_name).collect::<Vec<_>>().join(" ");
        let expected = if allowed.len() > 1 { format!("one of [{names}]") } else { names };
        Err(CompileError::ResultType { expected, found: checked.result().declared_name() })
    }

    fn env(&self, has_authorizer: bool, has_patch_types: bool) -> Env<'_> {
        let mut variables = vec![
            ("object", self.object.clone()),
            ("oldObject", self.object.clone()),
            ("request", REQUEST.clone()),
            ("namespaceObject", NAMESPACE.clone()),
        ];
        variables.extend(self.params.clone().map(|params| ("params", params)));
        if has_authorizer {
            variables.push(("authorizer", Type::Opaque(AUTHORIZER)));
            variables.push(("authorizer.requestResource", Type::Opaque(RESOURCE_CHECK)));
        }
        Env { variables, composition: self.variables.as_ref(), has_bindings: false, has_patch_types }
    }
}

fn resource_type(kind: &str, schema: &Json) -> Type {
    declare(schema, true, kind, 0).map_or(Type::Dyn, |(decl, _)| decl.ty)
}

/// A variable keeps primitive, list and map types; any other becomes `dyn`.
fn variable_type(ty: &Type) -> Type {
    match ty {
        Type::Generic(generic @ (Generic::List | Generic::Map), parameters) => {
            Type::Generic(*generic, parameters.iter().map(variable_type).collect())
        }
        Type::Generic(..) | Type::Opaque(_) | Type::Object(_) | Type::Message(_) => Type::Dyn,
        _ => ty.clone(),
    }
}

/// An object type with these string fields and some others.
fn object<const N: usize>(name: &str, strings: &[&'static str], others: [(&'static str, Type); N]) -> Type {
    let strings = strings.iter().map(|field| (*field, Type::String));
    Type::object(&format!("kubernetes.{name}"), strings.chain(others))
}

static REQUEST: LazyLock<Type> = LazyLock::new(|| {
    let strings = Type::list(Type::String);
    let kind = object("GroupVersionKind", &["group", "version", "kind"], []);
    let resource = object("GroupVersionResource", &["group", "version", "resource"], []);
    let user = [("groups", strings.clone()), ("extra", Type::map(Type::String, strings))];
    let fields = [
        ("kind", kind.clone()),
        ("requestKind", kind),
        ("resource", resource.clone()),
        ("requestResource", resource),
        ("userInfo", object("UserInfo", &["username", "uid"], user)),
        ("dryRun", Type::Bool),
        ("options", Type::Dyn),
    ];
    object(
        "AdmissionRequest",
        &["subResource", "requestSubResource", "name", "namespace", "operation"],
        fields,
    )
});

static NAMESPACE: LazyLock<Type> = LazyLock::new(|| {
    let finalizers = ("finalizers", Type::list(Type::String));
    let metadata = [
        ("labels", Type::map(Type::String, Type::String)),
        ("annotations", Type::map(Type::String, Type::String)),
        ("creationTimestamp", Type::Timestamp),
        ("deletionTimestamp", Type::Timestamp),
        ("deletionGracePeriodSeconds", Type::Int),
        ("generation", Type::Int),
        finalizers.clone(),
    ];
    let names = ["name", "generateName", "namespace", "UID", "resourceVersion"];
    let time = [("lastTransitionTime", Type::Timestamp)];
    let condition = object("NamespaceCondition", &["status", "type", "message", "reason"], time);
    let fields = [
        ("metadata", object("NamespaceMetadata", &names, metadata)),
        ("spec", object("NamespaceSpec", &[], [finalizers])),
        ("status", object("NamespaceStatus", &["phase"], [("conditions", Type::list(condition))])),
    ];
    object("Namespace", &[], fields)
});
