//! Go's `text/template`, as far as templates in configuration files use it.
//!
//! Not implemented: `block`, `break`, `continue`, methods, order comparisons, and flags of `printf` verbs. Each is
//! an error that names its line.

mod functions;
mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;

use functions::{is_true, print};
use parse::{Control, Node, Operand, Pipeline};

/// How deep actions, parentheses and calls of templates may nest.
const MAX_DEPTH: usize = 32;
const MAX_OUTPUT: usize = 1 << 20;
const MAX_STEPS: usize = 100_000;

/// Why a template cannot be rendered. It quotes no text of the template, which may hold passwords.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TemplateError {
    line: usize,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{0}")]
    Syntax(&'static str),
    #[error("{0} {1:?} is not defined")]
    Undefined(&'static str, String),
    #[error("wrong arguments for {0}")]
    Arguments(String),
    #[error("the template exceeds {MAX_DEPTH} levels, {MAX_STEPS} steps or {MAX_OUTPUT} bytes")]
    TooLarge,
}

/// Renders a template.
pub fn render(source: &str, data: &Value) -> Result<String, TemplateError> {
    let (nodes, templates) = parse::parse(source)?;
    let variables = vec![("$".to_owned(), data.clone())];
    let mut state = State { templates: &templates, variables, output: String::new(), line: 1, steps: 0 };
    match state.walk(&nodes, data, 0) {
        Ok(()) => Ok(state.output),
        Err(problem) => Err(TemplateError { line: state.line, problem }),
    }
}

struct State<'a> {
    templates: &'a BTreeMap<String, Vec<Node>>,
    /// The innermost last.
    variables: Vec<(String, Value)>,
    output: String,
    line: usize,
    steps: usize,
}

impl State<'_> {
    fn walk(&mut self, nodes: &[Node], dot: &Value, depth: usize) -> Result<(), Problem> {
        for node in nodes {
            self.steps += 1;
            if depth > MAX_DEPTH || self.steps > MAX_STEPS || self.output.len() > MAX_OUTPUT {
                return Err(Problem::TooLarge);
            }
            match node {
                Node::Text(text) => self.output += text,
                Node::Action(pipeline) => {
                    let value = self.evaluate(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.output += &print(&value);
                    }
                    self.bind(pipeline, [value])?;
                }
                Node::Template(name, pipeline) => {
                    let (dot, templates) = (self.evaluate(pipeline, dot)?, self.templates);
                    let body =
                        templates.get(name).ok_or_else(|| Problem::Undefined("template", name.clone()))?;
                    let outer = std::mem::replace(&mut self.variables, vec![("$".to_owned(), dot.clone())]);
                    self.walk(body, &dot, depth + 1)?;
                    self.variables = outer;
                }
                Node::Control { kind, pipeline, body, otherwise } => {
                    let (scope, value) = (self.variables.len(), self.evaluate(pipeline, dot)?);
                    self.bind(pipeline, [value.clone()])?;
                    match kind {
                        _ if !is_true(&value) => self.walk(otherwise, dot, depth + 1)?,
                        Control::If => self.walk(body, dot, depth + 1)?,
                        Control::With => self.walk(body, &value, depth + 1)?,
                        Control::Range => {
                            for (key, item) in elements(value)? {
                                self.variables.truncate(scope);
                                self.bind(pipeline, [key, item.clone()])?;
                                self.walk(body, &item, depth + 1)?;
                            }
                        }
                    }
                    self.variables.truncate(scope);
                }
            }
        }
        Ok(())
    }

    /// Gives the pipeline's last variables the last values.
    fn bind<const N: usize>(&mut self, pipeline: &Pipeline, values: [Value; N]) -> Result<(), Problem> {
        for (name, value) in pipeline.variables.iter().rev().zip(values.into_iter().rev()) {
            match pipeline.declares {
                true => self.variables.push((name.clone(), value)),
                false => *self.variable(name)? = value,
            }
        }
        Ok(())
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value, Problem> {
        let found = self.variables.iter_mut().rfind(|(known, _)| known == name);
        found.map(|(_, value)| value).ok_or_else(|| Problem::Undefined("variable", name.to_owned()))
    }

    fn evaluate(&mut self, pipeline: &Pipeline, dot: &Value) -> Result<Value, Problem> {
        self.line = pipeline.line;
        let mut piped: Option<Value> = None;
        for command in &pipeline.commands {
            piped = Some(match (&command[..], piped) {
                ([Operand::Function(name), operands @ ..], piped) => {
                    let arguments = operands.iter().map(|operand| self.operand(operand, dot));
                    functions::call(name, &arguments.chain(piped.map(Ok)).collect::<Result<Vec<_>, _>>()?)?
                }
                ([operand], None) => self.operand(operand, dot)?,
                _ => return Err(Problem::Syntax("only a function takes arguments")),
            });
        }
        Ok(piped.unwrap_or_default())
    }

    fn operand(&mut self, operand: &Operand, dot: &Value) -> Result<Value, Problem> {
        match operand {
            Operand::Constant(value) => Ok(value.clone()),
            Operand::Function(name) => functions::call(name, &[]),
            Operand::Fields(path) => fields(dot, path),
            Operand::Variable(name, path) => fields(self.variable(name)?, path),
            Operand::Group(pipeline, path) => fields(&self.evaluate(pipeline, dot)?, path),
        }
    }
}

/// Follows a path such as `.A.B`. A struct's field, which is capitalized, must exist; a map's key need not.
fn fields(mut value: &Value, path: &str) -> Result<Value, Problem> {
    for name in path.split('.').filter(|name| !name.is_empty()) {
        value = match value.get(name) {
            Some(inner) => inner,
            None if value.is_null() || !name.starts_with(char::is_uppercase) => return Ok(Value::Null),
            None => return Err(Problem::Undefined("field", name.to_owned())),
        };
    }
    Ok(value.clone())
}

fn elements(value: Value) -> Result<Vec<(Value, Value)>, Problem> {
    match value {
        Value::Array(items) => {
            Ok(items.into_iter().enumerate().map(|(at, item)| (at.into(), item)).collect())
        }
        Value::Object(entries) => {
            Ok(BTreeMap::from_iter(entries).into_iter().map(|(key, item)| (key.into(), item)).collect())
        }
        _ => Err(Problem::Arguments("range".to_owned())),
    }
}
