//! Strict decoding of a patch itself, whose duplicate fields leave no trace in the patched object.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/patch.go`.

use std::collections::HashSet;
use std::fmt;

use skiff_apimachinery::document::Node;
use skiff_apimachinery::limits::{self, quoted};

use super::Document;

const OPERATION_FIELDS: [&str; 4] = ["op", "path", "from", "value"];

impl Document {
    /// The duplicate fields of a merge patch or a strategic merge patch.
    pub fn merge_patch_problems(&self) -> Vec<String> {
        Walk::default().run(&self.root)
    }

    /// The unknown and duplicate fields of a JSON patch.
    pub fn json_patch_problems(&self) -> Vec<String> {
        Walk { is_json_patch: true, ..Walk::default() }.run(&self.root)
    }
}

enum Step<'a> {
    Field(&'a str),
    Index(usize),
}

#[derive(Default)]
struct Walk<'a> {
    is_json_patch: bool,
    path: Vec<Step<'a>>,
    /// Problems that were met, repeated ones too.
    met: usize,
    problems: Vec<String>,
}

impl<'a> Walk<'a> {
    fn run(mut self, root: &'a Node) -> Vec<String> {
        self.visit(root);
        self.problems
    }

    fn visit(&mut self, node: &'a Node) {
        match node {
            Node::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Index(index));
                    self.visit(item);
                    self.path.pop();
                }
            }
            Node::Object(fields) => {
                let is_operation = self.is_json_patch && self.path.len() == 1;
                let mut seen = HashSet::with_capacity(fields.len());
                for (name, value) in fields {
                    self.path.push(Step::Field(name));
                    if is_operation && !OPERATION_FIELDS.contains(&name.as_str()) {
                        self.report("unknown");
                    } else if !seen.insert(name) {
                        self.report("duplicate");
                    }
                    self.visit(value);
                    self.path.pop();
                }
            }
            _ => {}
        }
    }

    fn report(&mut self, what: &str) {
        self.met += 1;
        if self.met > limits::CAUSES {
            return;
        }
        let path = quoted(fmt::from_fn(|f| {
            self.path.iter().try_for_each(|step| match step {
                Step::Field(name) => write!(f, ".{name}"),
                Step::Index(index) => write!(f, "[{index}]"),
            })
        }));
        let prefix = if self.is_json_patch { "json patch " } else { "" };
        let problem = format!("{prefix}{what} field {:?}", path.trim_start_matches('.'));
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}
