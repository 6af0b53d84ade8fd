//! Parses a template. Upstream: `text/template/parse`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{MAX_DEPTH, Problem, TemplateError};

pub(super) enum Node {
    Text(String),
    Action(Pipeline),
    Template(String, Pipeline),
    Control { kind: Control, pipeline: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
}

#[derive(Clone, Copy)]
pub(super) enum Control {
    If,
    With,
    Range,
}

pub(super) struct Pipeline {
    pub(super) line: usize,
    pub(super) variables: Vec<String>,
    /// `:=`, not `=`.
    pub(super) declares: bool,
    pub(super) commands: Vec<Vec<Operand>>,
}

/// A last string is a path of fields, which may be empty.
pub(super) enum Operand {
    Constant(Value),
    Function(String),
    Fields(String),
    Variable(String, String),
    Group(Pipeline, String),
}

/// What ends a list of nodes.
#[derive(PartialEq)]
enum End {
    File,
    Keyword,
    /// The rest of its action is yet to be read.
    Else,
}

type Templates = BTreeMap<String, Vec<Node>>;

/// The template's nodes, and the templates that it defines.
pub(super) fn parse(source: &str) -> Result<(Vec<Node>, Templates), TemplateError> {
    let line_ends = source.match_indices('\n').map(|(at, _)| at).collect();
    let mut parser = Parser { rest: source, length: source.len(), line_ends, templates: Templates::new() };
    match parser.nodes_until(End::File, 0) {
        Ok(nodes) => Ok((nodes, parser.templates)),
        Err(problem) => Err(TemplateError { line: parser.line(), problem }),
    }
}

struct Parser<'a> {
    rest: &'a str,
    length: usize,
    line_ends: Vec<usize>,
    templates: Templates,
}

impl<'a> Parser<'a> {
    fn line(&self) -> usize {
        self.line_ends.partition_point(|end| *end < self.length - self.rest.len()) + 1
    }

    /// Skips white space, and the token if it is next.
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn word(&mut self) -> &'a str {
        let end = self.rest.find(|c: char| !c.is_alphanumeric() && !"_.$".contains(c));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        word
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let before = self.rest;
        let found = self.word() == keyword;
        if !found {
            self.rest = before;
        }
        found
    }

    fn control_keyword(&mut self) -> Option<Control> {
        let kinds = [("if", Control::If), ("with", Control::With), ("range", Control::Range)];
        kinds.into_iter().find(|(keyword, _)| self.keyword(keyword)).map(|(_, kind)| kind)
    }

    fn close(&mut self) -> Result<(), Problem> {
        if self.eat("-}}") {
            self.rest = self.rest.trim_start();
        } else if !self.eat("}}") {
            return Err(Problem::Syntax("unclosed action"));
        }
        Ok(())
    }

    fn nodes_until(&mut self, expected: End, depth: usize) -> Result<Vec<Node>, Problem> {
        let (nodes, end) = self.nodes(depth)?;
        if end == expected { Ok(nodes) } else { Err(Problem::Syntax("unbalanced {{end}} or {{else}}")) }
    }

    fn nodes(&mut self, depth: usize) -> Result<(Vec<Node>, End), Problem> {
        let mut nodes = Vec::new();
        while let Some((text, action)) = self.rest.split_once("{{") {
            let trimmed = action.strip_prefix('-').filter(|rest| rest.starts_with(char::is_whitespace));
            nodes.push(Node::Text(if trimmed.is_some() { text.trim_end() } else { text }.to_owned()));
            self.rest = trimmed.unwrap_or(action);
            if self.keyword("else") {
                return Ok((nodes, End::Else));
            } else if self.keyword("end") {
                return self.close().map(|()| (nodes, End::Keyword));
            } else if let Some(kind) = self.control_keyword() {
                nodes.push(self.control(kind, depth + 1)?);
                continue;
            } else if depth == 0 && self.keyword("define") {
                let name = self.string()?;
                self.close()?;
                let body = self.nodes_until(End::Keyword, 1)?;
                self.templates.insert(name, body);
                continue;
            }
            if self.eat("/*") {
                self.rest = self.rest.split_once("*/").ok_or(Problem::Syntax("unclosed comment"))?.1;
            } else if self.keyword("template") {
                nodes.push(Node::Template(self.string()?, self.pipeline(depth)?));
            } else {
                nodes.push(Node::Action(self.pipeline(depth)?));
            }
            self.close()?;
        }
        nodes.push(Node::Text(std::mem::take(&mut self.rest).to_owned()));
        Ok((nodes, End::File))
    }

    fn control(&mut self, kind: Control, depth: usize) -> Result<Node, Problem> {
        let pipeline = self.pipeline(depth)?;
        self.close()?;
        let (body, end) = self.nodes(depth)?;
        let otherwise = match end {
            End::File => return Err(Problem::Syntax("missing {{end}}")),
            End::Keyword => Vec::new(),
            End::Else => match self.control_keyword() {
                Some(kind) => vec![self.control(kind, depth + 1)?],
                None => self.close().and_then(|()| self.nodes_until(End::Keyword, depth))?,
            },
        };
        Ok(Node::Control { kind, pipeline, body, otherwise })
    }

    fn pipeline(&mut self, depth: usize) -> Result<Pipeline, Problem> {
        if depth > MAX_DEPTH {
            return Err(Problem::TooLarge);
        }
        let (line, start, mut variables) = (self.line(), self.rest, Vec::new());
        while (variables.is_empty() || self.eat(",")) && self.eat("$") {
            variables.push(format!("${}", self.word()));
        }
        let declares = self.eat(":=");
        if variables.is_empty() || !(declares || self.eat("=")) {
            (self.rest, variables) = (start, Vec::new());
        }
        let mut commands = Vec::new();
        loop {
            let mut command = Vec::new();
            while let Some(operand) = self.operand(depth)? {
                command.push(operand);
            }
            commands.extend((!command.is_empty()).then_some(command));
            if !self.eat("|") {
                return Ok(Pipeline { line, variables, declares, commands });
            }
        }
    }

    fn operand(&mut self, depth: usize) -> Result<Option<Operand>, Problem> {
        if self.eat("(") {
            let pipeline = self.pipeline(depth + 1)?;
            return match self.eat(")") {
                true => Ok(Some(Operand::Group(pipeline, self.word().to_owned()))),
                false => Err(Problem::Syntax("unclosed parenthesis")),
            };
        }
        if self.rest.starts_with(['"', '`']) {
            return Ok(Some(Operand::Constant(self.string()?.into())));
        }
        Ok(Some(match self.word() {
            "" => return Ok(None),
            "nil" => Operand::Constant(Value::Null),
            path if path.starts_with('.') => Operand::Fields(path.to_owned()),
            variable if variable.starts_with('$') => {
                let (name, path) = variable.split_once('.').unwrap_or((variable, ""));
                Operand::Variable(name.to_owned(), path.to_owned())
            }
            word => word.parse().map_or_else(|_| Operand::Function(word.to_owned()), Operand::Constant),
        }))
    }

    fn string(&mut self) -> Result<String, Problem> {
        let invalid = Problem::Syntax("invalid quoted string");
        if self.eat("`") {
            let (text, rest) = self.rest.split_once('`').ok_or(invalid)?;
            self.rest = rest;
            return Ok(text.to_owned());
        }
        // Go's common escapes are JSON's.
        let rest = self.rest;
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let text = strings.next().and_then(Result::ok).ok_or(invalid)?;
        self.rest = &rest[strings.byte_offset()..];
        Ok(text)
    }
}
