//! Variable bindings. Upstream: cel-go's `interpreter.Activation`.

use std::sync::Arc;

use crate::fault::Fault;
use crate::value::Value;

/// Names and their values; one may have none, and says why where it is used.
#[derive(Debug, Default)]
pub struct Scope<'a> {
    names: Vec<(&'a str, Value<'a>)>,
    variables: Vec<(&'a str, Result<Value<'a>, Fault>)>,
    /// The maps in which every missing key has an empty map.
    defaulted: Vec<Value<'a>>,
}

/// Where policies keep values that several of their expressions use.
pub(crate) const VARIABLES: &str = "variables";

impl<'a> Scope<'a> {
    /// Without any names.
    #[must_use]
    pub fn new() -> Scope<'a> {
        Scope::default()
    }

    /// Adds a name.
    #[must_use]
    pub fn with(mut self, name: &'a str, value: Value<'a>) -> Scope<'a> {
        self.names.push((name, value));
        self
    }

    /// Adds a field of `variables`, with what came of its expression.
    pub fn set_variable(&mut self, name: &'a str, value: Result<Value<'a>, Fault>) {
        self.variables.push((name, value));
    }

    pub(crate) fn default_to_empty_maps(&mut self, map: Value<'a>) {
        self.defaulted.push(map);
    }

    /// The value of the keys that a map lacks.
    pub(crate) fn default_in(&self, map: &Value<'a>) -> Option<Value<'a>> {
        let is_same =
            |known: &Value<'a>| matches!((known, map), (Value::Map(a), Value::Map(b)) if Arc::ptr_eq(a, b));
        self.defaulted.iter().any(is_same).then(|| Value::Map(Arc::default()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Value<'a>> {
        self.names.iter().rev().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&Result<Value<'a>, Fault>> {
        self.variables.iter().rev().find(|(known, _)| *known == name).map(|(_, value)| value)
    }
}
