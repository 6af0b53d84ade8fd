//! The type checker. Upstream: cel-go's `checker`.

mod call_cost;
mod cost;
mod declarations;
mod literals;
mod macros;
mod size;
mod types;

use std::collections::HashMap;

pub(crate) use declarations::{AUTHORIZER, QUANTITY, RESOURCE_CHECK};
use declarations::{FUNCTIONS, Overload, TYPE_PARAMETERS, instantiate, primitive};
pub(crate) use size::Sizes;
use types::Substitutions;
pub(crate) use types::{Decl, Generic, Type};

use crate::issue::{Issue, MAX_ISSUES};
use crate::parse::{self, RESERVED};
use crate::scope::VARIABLES;
use crate::syntax::{Call, Kind, Node};
use crate::value::Value;

/// What an expression may refer to. Upstream: `cel.Env`.
#[derive(Debug, Default)]
pub(crate) struct Env<'a> {
    /// A name may be qualified, as `authorizer.requestResource` is.
    pub(crate) variables: Vec<(&'static str, Type)>,
    /// The fields of `variables`, where that is declared.
    pub(crate) composition: Option<&'a HashMap<String, Type>>,
    /// Whether `cel.bind` is declared.
    pub(crate) has_bindings: bool,
    /// Whether `Object`, `JSONPatch` and `jsonpatch.escapeKey` are declared.
    pub(crate) has_patch_types: bool,
}

/// A well-typed expression.
pub(crate) struct Checked {
    root: Node,
    /// By the position of the node.
    types: HashMap<usize, Type>,
    overloads: HashMap<usize, Vec<&'static Overload>>,
}

impl Checked {
    fn type_of(&self, node: &Node) -> &Type {
        self.types.get(&node.at).unwrap_or(&Type::Dyn)
    }

    pub(crate) fn result(&self) -> &Type {
        self.type_of(&self.root)
    }

    pub(crate) fn uses(&self, name: &str) -> bool {
        self.root.uses(name)
    }
}

/// Parses and checks an expression.
pub(crate) fn check(text: &str, env: &Env<'_>) -> Result<Checked, Vec<Issue>> {
    let names: Vec<&str> = env.variables.iter().map(|(name, _)| *name).collect();
    let root = parse::expression(text, &names).map_err(|issue| vec![issue])?.root;
    let mut checker = Checker {
        env,
        locals: Vec::new(),
        substitutions: Substitutions::default(),
        types: HashMap::new(),
        overloads: HashMap::new(),
        issues: Vec::new(),
    };
    checker.check(&root);
    let Checker { substitutions, mut types, overloads, issues, .. } = checker;
    if !issues.is_empty() {
        return Err(issues);
    }
    types.values_mut().for_each(|ty| *ty = substitutions.finish(ty));
    let checked = Checked { root, types, overloads };
    let issues = literals::validate(&checked);
    if issues.is_empty() { Ok(checked) } else { Err(issues) }
}

const VARIABLES_TYPE: Type = Type::Opaque("kubernetes.variables");

struct Checker<'a> {
    env: &'a Env<'a>,
    /// The variables of enclosing macros, the innermost last.
    locals: Vec<(&'a str, Type)>,
    substitutions: Substitutions,
    types: HashMap<usize, Type>,
    overloads: HashMap<usize, Vec<&'static Overload>>,
    issues: Vec<Issue>,
}

impl<'a> Checker<'a> {
    fn check(&mut self, node: &'a Node) -> Type {
        let at = node.at;
        let ty = match &node.kind {
            Kind::Literal(value) => literal_type(value),
            Kind::Name(name) => self.variable(name).unwrap_or_else(|| self.fail(Issue::undeclared(at, name))),
            Kind::Select { of, field, optional } => self.select(at, of, field, *optional),
            Kind::Has { of, field } => {
                self.select(at, of, field, false);
                Type::Bool
            }
            Kind::Index { of, index, optional } => {
                self.operator(at, if *optional { "_[?_]" } else { "_[_]" }, &[of, index])
            }
            Kind::Call(call) => self.call(at, call),
            Kind::Not(of) => self.operator(at, "!_", &[of]),
            Kind::Negate(of) => self.operator(at, "-_", &[of]),
            Kind::Binary { operator, left, right } => self.operator(at, operator.function(), &[left, right]),
            Kind::And(terms) | Kind::Or(terms) => self.logical(terms),
            Kind::Choice { condition, yes, no } => self.operator(at, "_?_:_", &[condition, yes, no]),
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) => self.map(entries),
            Kind::Message(name, fields) => self.message(at, name, fields),
            Kind::Each(each) => self.comprehension(at, each),
            Kind::Bind { name, value, then } => self.bind(at, name, value, then),
            Kind::Opt { of, name, then, flat } => self.opt_map(at, of, name, then, *flat),
        };
        let ty = self.substitutions.resolve(&ty);
        self.types.insert(at, ty.clone());
        ty
    }

    fn fail(&mut self, issue: Issue) -> Type {
        if self.issues.len() < MAX_ISSUES {
            self.issues.push(issue);
        }
        Type::Error
    }

    fn fresh(&mut self) -> Type {
        Type::Variable(self.substitutions.declare(1))
    }

    fn is_assignable(&mut self, from: &Type, to: &Type) -> bool {
        self.substitutions.assign(std::slice::from_ref(from), std::slice::from_ref(to))
    }

    fn variable(&self, name: &str) -> Option<Type> {
        let mut declared = self.locals.iter().rev().chain(&self.env.variables);
        let found = declared.find(|(known, _)| *known == name).map(|(_, ty)| ty.clone());
        found.or_else(|| (name == VARIABLES && self.env.composition.is_some()).then_some(VARIABLES_TYPE))
    }

    fn select(&mut self, at: usize, of: &'a Node, field: &str, optional: bool) -> Type {
        if let Kind::Name(name) = &of.kind
            && let Some(qualified) = self.variable(&format!("{name}.{field}"))
        {
            return qualified;
        }
        let operand = self.check(of);
        let inner = operand.inside(Generic::Optional);
        let found = self.field(at, inner.unwrap_or(&operand), field);
        if optional || inner.is_some() { Type::optional(found) } else { found }
    }

    fn field(&mut self, at: usize, of: &Type, field: &str) -> Type {
        let found = match of {
            Type::Object(object) => {
                let keyword =
                    || object.fields.get(&format!("__{field}__")).filter(|_| RESERVED.contains(&field));
                object.fields.get(field).or_else(keyword).map(|decl| decl.ty.clone())
            }
            Type::Message(name) if &**name == "JSONPatch" => match field {
                "op" | "path" | "from" => Some(Type::String),
                _ => (field == "value").then_some(Type::Dyn),
            },
            Type::Generic(Generic::Map, parameters) => parameters.last().cloned(),
            Type::Message(_) | Type::Dyn | Type::Any | Type::Error => Some(Type::Dyn),
            Type::Variable(_) => self.is_assignable(&Type::Dyn, of).then_some(Type::Dyn),
            _ if *of == VARIABLES_TYPE => self.env.composition.and_then(|fields| fields.get(field)).cloned(),
            _ => {
                self.fail(Issue::new(at, format_args!("type '{of}' does not support field selection")));
                Some(Type::Dyn)
            }
        };
        found.unwrap_or_else(|| self.fail(Issue::new(at, format_args!("undefined field '{field}'"))))
    }

    fn operator(&mut self, at: usize, name: &str, operands: &[&'a Node]) -> Type {
        let operands: Vec<Type> = operands.iter().map(|operand| self.check(operand)).collect();
        self.resolve(at, name, false, &operands)
    }

    fn call(&mut self, at: usize, call: &'a Call) -> Type {
        let arguments: Vec<Type> = call.arguments.iter().map(|argument| self.check(argument)).collect();
        let name = call.name.as_str();
        if FUNCTIONS.contains_key(name) && (self.env.has_patch_types || name != "jsonpatch.escapeKey") {
            return self.resolve(at, name, call.is_method, &arguments);
        }
        self.undeclared_function(at, name)
    }

    /// Of `math.abs(x)`, both the namespace and the function are reported.
    fn undeclared_function(&mut self, at: usize, name: &str) -> Type {
        let Some((namespace, function)) = name.split_once('.') else {
            return self.fail(Issue::undeclared(at, name));
        };
        self.fail(Issue::undeclared(at.saturating_sub(name.len()), namespace));
        self.fail(Issue::undeclared(at, function))
    }

    /// The result of the overloads that accept the arguments; `dyn` if they disagree.
    fn resolve(&mut self, at: usize, name: &str, is_method: bool, arguments: &[Type]) -> Type {
        let (mut result, mut matching) = (None, Vec::new());
        for overload in FUNCTIONS.get(name).into_iter().flatten().filter(|o| o.is_method == is_method) {
            let first = self.substitutions.declare(TYPE_PARAMETERS);
            let parameters: Vec<Type> = overload.parameters.iter().map(|ty| instantiate(ty, first)).collect();
            if self.substitutions.assign(arguments, &parameters) {
                let own = self.substitutions.resolve(&instantiate(&overload.result, first));
                result = Some(match result {
                    Some(Type::Any) => Type::Any,
                    Some(other) if other != own => Type::Dyn,
                    _ => own,
                });
                matching.push(overload);
            }
        }
        self.overloads.insert(at, matching);
        result.unwrap_or_else(|| self.no_overload(at, name, is_method, arguments))
    }

    fn no_overload(&mut self, at: usize, name: &str, is_method: bool, arguments: &[Type]) -> Type {
        let mut names = arguments.iter().take(MAX_ISSUES).map(|ty| self.substitutions.finish(ty).to_string());
        let receiver = if is_method { names.next().unwrap_or_default() + "." } else { String::new() };
        let signature = format!("{receiver}({})", names.collect::<Vec<_>>().join(", "));
        self.fail(Issue::new(
            at,
            format_args!("found no matching overload for '{name}' applied to '{signature}'"),
        ))
    }

    fn logical(&mut self, terms: &'a [Node]) -> Type {
        let mut result = Type::Bool;
        for term in terms {
            let ty = self.check(term);
            if !self.is_assignable(&ty, &Type::Bool) {
                result = self.fail(mismatch(term.at, &Type::Bool, &ty));
            }
        }
        result
    }

    /// The type that an element, entry or field contributes: with `?`, that inside the optional.
    fn entry(&mut self, optional: bool, node: &'a Node) -> Type {
        let ty = self.check(node);
        match ty.inside(Generic::Optional) {
            Some(inner) if optional => return inner.clone(),
            None if optional && !ty.is_dynamic() => {
                self.fail(mismatch(node.at, &Type::optional(ty.clone()), &ty));
            }
            _ => {}
        }
        ty
    }

    fn join(&mut self, previous: Option<Type>, next: Type) -> Option<Type> {
        Some(match previous {
            None => next,
            Some(previous) if self.is_assignable(&previous, &next) => previous.most_general(next),
            Some(_) => Type::Dyn,
        })
    }

    fn list(&mut self, elements: &'a [(bool, Node)]) -> Type {
        let mut joined = None;
        for (optional, element) in elements {
            let ty = self.entry(*optional, element);
            joined = self.join(joined, ty);
        }
        Type::list(joined.unwrap_or_else(|| self.fresh()))
    }

    fn map(&mut self, entries: &'a [(bool, Node, Node)]) -> Type {
        let (mut keys, mut values) = (None, None);
        for (optional, key, value) in entries {
            let (key, value) = (self.check(key), self.entry(*optional, value));
            (keys, values) = (self.join(keys, key), self.join(values, value));
        }
        Type::map(keys.unwrap_or_else(|| self.fresh()), values.unwrap_or_else(|| self.fresh()))
    }

    fn message(&mut self, at: usize, name: &str, fields: &'a [(bool, Node, Node)]) -> Type {
        let is_patch_type = name == "JSONPatch" || name.split('.').next() == Some("Object");
        if !is_patch_type || !self.env.has_patch_types {
            return self.fail(Issue::undeclared(at, name));
        }
        let message = Type::Message(name.into());
        for (optional, key, value) in fields {
            let Kind::Literal(Value::Text(field)) = &key.kind else { continue };
            let (found, expected) = (self.entry(*optional, value), self.field(key.at, &message, field));
            if !self.is_assignable(&expected, &found) {
                let field = &**field;
                let why = format!(
                    "expected type of field '{field}' is '{expected}' but provided type is '{found}'"
                );
                self.fail(Issue::new(key.at, why));
            }
        }
        message
    }
}

fn mismatch(at: usize, expected: &Type, found: &Type) -> Issue {
    Issue::new(at, format_args!("expected type '{expected}' but found '{found}'"))
}

fn literal_type(value: &Value<'_>) -> Type {
    let named = |name| match name {
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        name => primitive(name).unwrap_or(Type::Opaque(name)),
    };
    match value {
        Value::Type(name) => Type::Generic(Generic::Type, [named(name)].into()),
        value => named(value.type_name()),
    }
}
