//! The abstract syntax tree. Upstream: cel-go's `common/ast`.

use crate::functions::Function;
use crate::issue::Issue;
use crate::value::Value;

/// How deep expressions may be nested, chains of operators included.
pub(crate) const MAX_DEPTH: u16 = skiff_apimachinery::limits::CEL_DEPTH;

/// A part of an expression.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    /// The byte offset that its errors point at. No two nodes of an expression have the same.
    pub(crate) at: usize,
    /// Parts within parts.
    pub(crate) depth: u16,
    /// It is a literal, or a list or map of literals, which cel-go builds only once.
    pub(crate) is_constant: bool,
}

/// What a part does.
#[derive(Debug)]
pub(crate) enum Kind {
    Literal(Value<'static>),
    Name(String),
    /// A field of an object or a map; `?.` where it may be missing.
    Select {
        of: Box<Node>,
        field: String,
        optional: bool,
    },
    /// `has()`.
    Has {
        of: Box<Node>,
        field: String,
    },
    Index {
        of: Box<Node>,
        index: Box<Node>,
        optional: bool,
    },
    Call(Box<Call>),
    Not(Box<Node>),
    Negate(Box<Node>),
    Binary {
        operator: Operator,
        left: Box<Node>,
        right: Box<Node>,
    },
    And(Vec<Node>),
    Or(Vec<Node>),
    Choice {
        condition: Box<Node>,
        yes: Box<Node>,
        no: Box<Node>,
    },
    /// Elements; those after `?` are left out where they are missing.
    List(Vec<(bool, Node)>),
    Map(Vec<(bool, Node, Node)>),
    /// An object of a named type; the keys are string literals.
    Message(String, Vec<(bool, Node, Node)>),
    Each(Box<Each>),
    /// A value with a name.
    Bind {
        name: String,
        value: Box<Node>,
        then: Box<Node>,
    },
    /// What is made of an optional value, if there is one; `flat` where that is optional itself.
    Opt {
        of: Box<Node>,
        name: String,
        then: Box<Node>,
        flat: bool,
    },
}

/// A call of a function.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) name: String,
    /// The first argument is the receiver.
    pub(crate) is_method: bool,
    /// None only in an expression that is never evaluated.
    pub(crate) function: Option<&'static Function>,
    pub(crate) arguments: Vec<Node>,
}

/// An operator between two values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Operator {
    /// The name of its function.
    pub(crate) fn function(self) -> &'static str {
        match self {
            Operator::Equal => "_==_",
            Operator::NotEqual => "_!=_",
            Operator::Less => "_<_",
            Operator::LessOrEqual => "_<=_",
            Operator::Greater => "_>_",
            Operator::GreaterOrEqual => "_>=_",
            Operator::In => "@in",
            Operator::Add => "_+_",
            Operator::Subtract => "_-_",
            Operator::Multiply => "_*_",
            Operator::Divide => "_/_",
            Operator::Remainder => "_%_",
        }
    }
}

/// What is done with each element.
#[derive(Debug)]
pub(crate) struct Each {
    pub(crate) what: What,
    pub(crate) over: Node,
    /// The name of the index or key, where it is wanted.
    pub(crate) key: Option<String>,
    pub(crate) item: String,
    /// Elements for which this does not hold are left out.
    pub(crate) filter: Option<Node>,
    pub(crate) body: Node,
}

/// The macros over elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum What {
    All,
    Exists,
    ExistsOne,
    Filter,
    List,
    /// A map with the same keys.
    Map,
    /// A map of what each element makes.
    Entries,
    /// The elements in the order of what is made of them.
    SortBy,
}

impl Node {
    /// A part; its depth follows from those in it.
    ///
    /// # Errors
    /// It is nested too deeply.
    pub(crate) fn new(at: usize, kind: Kind) -> Result<Node, Issue> {
        let mut depth = 0;
        let mut is_constant = matches!(kind, Kind::Literal(_) | Kind::List(_) | Kind::Map(_));
        kind.parts(&mut |part| {
            depth = depth.max(part.depth);
            is_constant &= part.is_constant;
        });
        if depth >= MAX_DEPTH {
            return Err(Node::too_deep(at));
        }
        Ok(Node { kind, at, depth: depth + 1, is_constant })
    }

    pub(crate) fn too_deep(at: usize) -> Issue {
        Issue::new(at, format_args!("expression nesting exceeds {MAX_DEPTH} levels"))
    }

    /// Whether it uses a name. Names that are bound within may hide it, which is not looked at.
    pub(crate) fn uses(&self, name: &str) -> bool {
        let mut found = matches!(&self.kind, Kind::Name(known) if known == name);
        self.kind.parts(&mut |part| found |= part.uses(name));
        found
    }
}

impl Kind {
    /// Shows each part within this one.
    pub(crate) fn parts(&self, see: &mut dyn FnMut(&Node)) {
        match self {
            Kind::Literal(_) | Kind::Name(_) => {}
            Kind::Select { of, .. } | Kind::Has { of, .. } | Kind::Not(of) | Kind::Negate(of) => see(of),
            Kind::Index { of, index, .. } => [of, index].into_iter().for_each(|part| see(part)),
            Kind::Call(call) => call.arguments.iter().for_each(see),
            Kind::Binary { left, right, .. } => [left, right].into_iter().for_each(|part| see(part)),
            Kind::And(parts) | Kind::Or(parts) => parts.iter().for_each(see),
            Kind::Choice { condition, yes, no } => {
                [condition, yes, no].into_iter().for_each(|part| see(part))
            }
            Kind::List(elements) => elements.iter().for_each(|(_, part)| see(part)),
            Kind::Map(entries) | Kind::Message(_, entries) => entries.iter().for_each(|(_, key, value)| {
                see(key);
                see(value);
            }),
            Kind::Each(each) => {
                see(&each.over);
                each.filter.iter().for_each(&mut *see);
                see(&each.body);
            }
            Kind::Bind { value: of, then, .. } | Kind::Opt { of, then, .. } => {
                [of, then].into_iter().for_each(|part| see(part));
            }
        }
    }
}
