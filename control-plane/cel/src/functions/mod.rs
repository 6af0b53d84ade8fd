//! Function dispatch, grouped by library. Upstream: `k8s.io/apiserver/pkg/cel/environment`.

mod authority;
mod basic;
mod format;
mod lists;
mod network;
mod numbers;
mod optional;
mod patterns;
mod quantity;
mod semver;
mod strings;
mod time;
mod url;

pub use authority::{Ask, Authority, Authorizer, Decision};
pub(crate) use lists::sort;
pub use network::Cidr;
pub(crate) use numbers::arithmetic;
pub(crate) use patterns::is_malformed;
pub use time::parse_span;
pub(crate) use time::span_text;
pub use url::Url;

use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::{Text, Value};

/// What a function does with its arguments; of a method the first one is what stands before the dot.
pub(crate) type Body = for<'a> fn(&[Value<'a>], &Budget) -> Result<Value<'a>, Fault>;

/// A function.
#[derive(Debug)]
pub(crate) struct Function {
    name: &'static str,
    is_method: bool,
    /// How many arguments it takes, at least and at most.
    arguments: (usize, usize),
    pub(crate) body: Body,
}

/// A function that stands before its arguments.
const fn plain(name: &'static str, arguments: usize, body: Body) -> Function {
    Function { name, is_method: false, arguments: (arguments, arguments), body }
}

/// One that stands behind a value, with so many more in brackets.
const fn method(name: &'static str, more: usize, body: Body) -> Function {
    Function { name, is_method: true, arguments: (more + 1, more + 1), body }
}

impl Function {
    /// It may have one argument more, or several.
    const fn or(mut self, more: usize) -> Function {
        self.arguments.1 += more;
        self
    }
}

static LIBRARIES: [&[Function]; 12] = [
    basic::FUNCTIONS,
    strings::FUNCTIONS,
    lists::FUNCTIONS,
    numbers::FUNCTIONS,
    patterns::FUNCTIONS,
    time::FUNCTIONS,
    optional::FUNCTIONS,
    network::FUNCTIONS,
    url::FUNCTIONS,
    quantity::FUNCTIONS,
    semver::FUNCTIONS,
    format::FUNCTIONS,
];

fn all() -> impl Iterator<Item = &'static Function> {
    LIBRARIES.iter().copied().chain([authority::FUNCTIONS]).flatten()
}

/// The function that is called so.
///
/// # Errors
/// There is none, or it takes another number of arguments.
pub(crate) fn find(name: &str, is_method: bool, arguments: usize) -> Result<&'static Function, String> {
    let mut named =
        all().filter(|function| function.name == name && function.is_method == is_method).peekable();
    if named.peek().is_none() {
        return Err(format!("undeclared reference to '{name}' (in container '')"));
    }
    let fits = |function: &&Function| (function.arguments.0..=function.arguments.1).contains(&arguments);
    named
        .find(fits)
        .ok_or_else(|| format!("found no matching overload for '{name}' with {arguments} arguments"))
}

/// Whether a function that is no method has this name.
pub(crate) fn is_global(name: &str) -> bool {
    all().any(|function| function.name == name && !function.is_method)
}

/// An argument that has to be a text.
fn text<'v, 'a>(values: &'v [Value<'a>], at: usize) -> Result<&'v Text<'a>, Fault> {
    match values.get(at) {
        Some(Value::Text(text)) => Ok(text),
        _ => Err(Fault::no_overload()),
    }
}

/// An argument that has to be a whole number.
fn int(values: &[Value<'_>], at: usize) -> Result<i64, Fault> {
    match values.get(at) {
        Some(Value::Int(number)) => Ok(*number),
        _ => Err(Fault::no_overload()),
    }
}

/// An argument that has to be a place in something of this length, its end included.
fn index(values: &[Value<'_>], at: usize, length: usize) -> Result<usize, Fault> {
    let number = int(values, at)?;
    let place = usize::try_from(number).ok().filter(|place| *place <= length);
    place.ok_or_else(|| Fault::new(format!("index out of range: {number}")))
}

/// A text that was made, and is paid for.
fn made<'a>(text: String, budget: &Budget) -> Result<Value<'a>, Fault> {
    budget.pay_bytes(text.len())?;
    Ok(Value::Text(text.into()))
}
