//! A recursive descent parser for cel-spec's grammar. Macros get dedicated AST nodes. Upstream: cel-go's
//! `parser`.

use skiff_apimachinery::limits::CEL_CHARACTERS;

use crate::functions::{self, Function};
use crate::scope::VARIABLES;
use crate::syntax::{Each, Kind, MAX_DEPTH, Node, Operator, What};
use crate::token::{Token, Word, place, tokens};
use crate::value::{TYPES, Text, Value, plain_name};

/// Words that no name may be.
const RESERVED: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Reads a whole text.
///
/// # Errors
/// Says what is wrong, and where.
pub(crate) fn expression(text: &str, names: &[&str]) -> Result<Node, String> {
    let size = text.chars().count();
    if size > CEL_CHARACTERS {
        return Err(format!(
            "1:1: expression code point size exceeds limit: size: {size}, limit {CEL_CHARACTERS}"
        ));
    }
    let tokens = tokens(text)?;
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parser = Parser { text, tokens: &tokens, at: 0, depth: 0, names };
    let read = parser.choice();
    let read = read.and_then(|node| match parser.peek() {
        None => Ok(node),
        Some(_) => Err("Syntax error: unexpected input after the expression".to_owned()),
    });
    read.map_err(|why| {
        let at = tokens.get(parser.at).map_or(text.len(), |token| token.at);
        format!("{}: {why}", place(parser.text, at))
    })
}

struct Parser<'a> {
    text: &'a str,
    tokens: &'a [Token],
    at: usize,
    /// Brackets and operators that are open.
    depth: u16,
    /// What may be named here.
    names: Vec<String>,
}

type Read = Result<Node, String>;

impl Parser<'_> {
    fn peek(&self) -> Option<&Word> {
        self.tokens.get(self.at).map(|token| &token.word)
    }

    fn is_next(&self, sign: &str) -> bool {
        matches!(self.peek(), Some(Word::Sign(next)) if *next == sign)
    }

    /// Takes a sign, if it is next.
    fn takes(&mut self, sign: &str) -> bool {
        let is_next = self.is_next(sign);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        if self.takes(sign) { Ok(()) } else { Err(format!("Syntax error: expecting '{sign}'")) }
    }

    /// Reads something within something else.
    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth >= MAX_DEPTH {
            return Err(format!("expression nesting exceeds {MAX_DEPTH} levels"));
        }
        self.depth += 1;
        let done = read(self);
        self.depth -= 1;
        done
    }

    fn choice(&mut self) -> Read {
        self.within(|parser| {
            let condition = parser.chain("||", Self::all, Kind::Or)?;
            if !parser.takes("?") {
                return Ok(condition);
            }
            let yes = parser.chain("||", Self::all, Kind::Or)?;
            parser.expect(":")?;
            let no = parser.choice()?;
            Node::new(Kind::Choice { condition: condition.into(), yes: yes.into(), no: no.into() })
        })
    }

    fn all(&mut self) -> Read {
        self.chain("&&", Self::relation, Kind::And)
    }

    /// Parts with the same sign between them.
    fn chain(&mut self, sign: &str, part: fn(&mut Self) -> Read, join: fn(Vec<Node>) -> Kind) -> Read {
        let first = part(self)?;
        if !self.is_next(sign) {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.takes(sign) {
            parts.push(part(self)?);
        }
        Node::new(join(parts))
    }

    /// Parts joined from the left by operators.
    fn binary(&mut self, part: fn(&mut Self) -> Read, operator: fn(&Word) -> Option<Operator>) -> Read {
        let mut left = part(self)?;
        while let Some(operator) = self.peek().and_then(operator) {
            self.at += 1;
            let right = part(self)?;
            left = Node::new(Kind::Binary { operator, left: left.into(), right: right.into() })?;
        }
        Ok(left)
    }

    fn relation(&mut self) -> Read {
        self.binary(Self::sum, |word| {
            Some(match word {
                Word::Sign("==") => Operator::Equal,
                Word::Sign("!=") => Operator::NotEqual,
                Word::Sign("<") => Operator::Less,
                Word::Sign("<=") => Operator::LessOrEqual,
                Word::Sign(">") => Operator::Greater,
                Word::Sign(">=") => Operator::GreaterOrEqual,
                Word::Name(name) if name == "in" => Operator::In,
                _ => return None,
            })
        })
    }

    fn sum(&mut self) -> Read {
        self.binary(Self::product, |word| match word {
            Word::Sign("+") => Some(Operator::Add),
            Word::Sign("-") => Some(Operator::Subtract),
            _ => None,
        })
    }

    fn product(&mut self) -> Read {
        self.binary(Self::unary, |word| match word {
            Word::Sign("*") => Some(Operator::Multiply),
            Word::Sign("/") => Some(Operator::Divide),
            Word::Sign("%") => Some(Operator::Remainder),
            _ => None,
        })
    }

    fn unary(&mut self) -> Read {
        if self.takes("!") {
            let of = self.within(Self::unary)?;
            return Node::new(Kind::Not(of.into()));
        }
        if !self.takes("-") {
            return self.member();
        }
        // The smallest number has no positive one.
        if let Some(Word::Int(number)) = self.peek()
            && *number == i64::MIN.unsigned_abs()
        {
            self.at += 1;
            return Node::new(Kind::Literal(Value::Int(i64::MIN)));
        }
        let of = self.within(Self::unary)?;
        Node::new(Kind::Negate(of.into()))
    }

    fn member(&mut self) -> Read {
        let mut node = self.primary()?;
        loop {
            if self.takes(".") {
                let optional = self.takes("?");
                let name = self.name("a field")?;
                node = match self.takes("(") {
                    true if optional => return Err("a method cannot be optional".to_owned()),
                    true => self.method(node, &name)?,
                    false => Node::new(Kind::Select { of: node.into(), field: name, optional })?,
                };
            } else if self.takes("[") {
                let optional = self.takes("?");
                let index = self.choice()?;
                self.expect("]")?;
                node = Node::new(Kind::Index { of: node.into(), index: index.into(), optional })?;
            } else if self.is_next("{") {
                return Err("message construction is not supported".to_owned());
            } else {
                return Ok(node);
            }
        }
    }

    fn name(&mut self, what: &str) -> Result<String, String> {
        match self.peek() {
            Some(Word::Name(name)) => {
                let name = name.clone();
                self.at += 1;
                Ok(name)
            }
            _ => Err(format!("Syntax error: expecting {what}")),
        }
    }

    fn primary(&mut self) -> Read {
        let word = self.peek().ok_or("Syntax error: unexpected end of input")?.clone();
        self.at += 1;
        let value = match word {
            Word::Int(number) => {
                Value::Int(i64::try_from(number).map_err(|_| "numeric literal out of range")?)
            }
            Word::Uint(number) => Value::Uint(number),
            Word::Double(number) => Value::Double(number),
            Word::Text(text) => Value::Text(Text::from(text)),
            Word::Bytes(bytes) => Value::Bytes(bytes.into()),
            Word::Sign("(") => {
                let inner = self.choice()?;
                self.expect(")")?;
                return Ok(inner);
            }
            Word::Sign("[") => return self.list(),
            Word::Sign("{") => return self.map(),
            Word::Sign(".") => {
                let name = self.name("an identifier")?;
                return self.named(name);
            }
            Word::Name(name) => match name.as_str() {
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                "null" => Value::Null,
                _ => return self.named(name),
            },
            Word::Sign(sign) => {
                self.at -= 1;
                return Err(format!("Syntax error: unexpected '{sign}'"));
            }
        };
        Node::new(Kind::Literal(value))
    }

    fn list(&mut self) -> Read {
        let mut elements = Vec::new();
        while !self.takes("]") {
            let optional = self.takes("?");
            elements.push((optional, self.choice()?));
            if !self.takes(",") {
                self.expect("]")?;
                break;
            }
        }
        Node::new(Kind::List(elements))
    }

    fn map(&mut self) -> Read {
        let mut entries = Vec::new();
        while !self.takes("}") {
            let optional = self.takes("?");
            let key = self.choice()?;
            self.expect(":")?;
            entries.push((optional, key, self.choice()?));
            if !self.takes(",") {
                self.expect("}")?;
                break;
            }
        }
        Node::new(Kind::Map(entries))
    }

    /// What begins with a name: a call, a macro, or a value.
    fn named(&mut self, name: String) -> Read {
        if self.takes("(") {
            return match name.as_str() {
                "has" => self.has(),
                _ => self.call(&name, Vec::new(), false),
            };
        }
        if self.names.contains(&name) {
            return Node::new(Kind::Name(name));
        }
        if self.names.iter().any(|known| known.strip_suffix("{}") == Some(&name)) {
            return self.message();
        }
        if let Some(kind) = TYPES.iter().find(|kind| **kind == name) {
            return Node::new(Kind::Literal(Value::Type(kind)));
        }
        // As in `sets.contains(a, b)`.
        if functions::is_space(&name) && self.takes(".") {
            let function = self.name("a function")?;
            self.expect("(")?;
            if name == "cel" && function == "bind" {
                return self.bind();
            }
            return self.call(&format!("{name}.{function}"), Vec::new(), false);
        }
        if RESERVED.contains(&name.as_str()) {
            return Err(format!("reserved identifier: {name}"));
        }
        Err(format!("undeclared reference to '{name}' (in container '')"))
    }

    /// A message: `Object.spec{replicas: 3}`. Of what type it is follows from where it is used; it becomes a map.
    fn message(&mut self) -> Read {
        while self.takes(".") {
            self.name("a field")?;
        }
        self.expect("{")?;
        let mut fields = Vec::new();
        while !self.takes("}") {
            let optional = self.takes("?");
            let name = self.name("a field")?;
            self.expect(":")?;
            let name = Node::new(Kind::Literal(Value::Text(Text::from(plain_name(name)))))?;
            fields.push((optional, name, self.choice()?));
            if !self.takes(",") {
                self.expect("}")?;
                break;
            }
        }
        Node::new(Kind::Map(fields))
    }

    fn has(&mut self) -> Read {
        let of = self.choice()?;
        self.expect(")")?;
        match of.kind {
            Kind::Select { of, field, optional: false } => Node::new(Kind::Has { of, field }),
            _ => Err("invalid argument to has() macro".to_owned()),
        }
    }

    /// Reads what is in the brackets of a call, and finds the function.
    fn call(&mut self, name: &str, mut arguments: Vec<Node>, is_method: bool) -> Read {
        while !self.takes(")") {
            arguments.push(self.choice()?);
            if !self.takes(",") {
                self.expect(")")?;
                break;
            }
        }
        let function: &'static Function = functions::find(name, is_method, arguments.len())?;
        Node::new(Kind::Call { function, arguments })
    }

    /// A method, or a macro that looks like one.
    fn method(&mut self, of: Node, name: &str) -> Read {
        let what = match name {
            "all" => What::All,
            "exists" => What::Exists,
            "exists_one" | "existsOne" => What::ExistsOne,
            "filter" => What::Filter,
            "map" | "transformList" => What::List,
            "transformMap" => What::Map,
            "transformMapEntry" => What::Entries,
            "sortBy" => What::SortBy,
            "optMap" | "optFlatMap" => {
                let bound = self.name("a variable name")?;
                self.expect(",")?;
                let then = self.with_names(&[&bound], Self::choice)?;
                self.expect(")")?;
                let flat = name == "optFlatMap";
                return Node::new(Kind::Opt { of: of.into(), name: bound, then: then.into(), flat });
            }
            _ => return self.call(name, vec![of], true),
        };
        self.each(what, name, of)
    }

    fn each(&mut self, what: What, macro_name: &str, over: Node) -> Read {
        let first = self.name("an iteration variable name")?;
        self.expect(",")?;
        // A second name, where another comma follows it.
        let second = match (self.peek(), self.tokens.get(self.at + 1).map(|token| &token.word)) {
            (Some(Word::Name(name)), Some(Word::Sign(","))) if macro_name != "map" => Some(name.clone()),
            _ => None,
        };
        let needs_two = macro_name.starts_with("transform");
        if needs_two && second.is_none() || second.is_some() && matches!(what, What::Filter | What::SortBy) {
            return Err(format!("invalid arguments to {macro_name}()"));
        }
        self.at += if second.is_some() { 2 } else { 0 };
        let (key, item) = match second {
            Some(second) => (Some(first), second),
            None => (None, first),
        };
        let names: Vec<&str> = key.iter().chain([&item]).map(String::as_str).collect();
        let mut parts = self.with_names(&names, |parser| {
            let mut parts = vec![parser.choice()?];
            while parser.takes(",") {
                parts.push(parser.choice()?);
            }
            Ok(parts)
        })?;
        self.expect(")")?;
        let body = parts.pop().ok_or("the macro is missing its expression argument")?;
        let filter = parts.pop();
        let may_filter = macro_name == "map" || needs_two;
        if !parts.is_empty() || filter.is_some() && !may_filter {
            return Err(format!("invalid arguments to {macro_name}()"));
        }
        Node::new(Kind::Each(Box::new(Each { what, over, key, item, filter, body })))
    }

    fn bind(&mut self) -> Read {
        let name = self.name("a variable name")?;
        self.expect(",")?;
        let value = self.choice()?;
        self.expect(",")?;
        let then = self.with_names(&[&name], Self::choice)?;
        self.expect(")")?;
        Node::new(Kind::Bind { name, value: value.into(), then: then.into() })
    }

    /// Reads something that may use more names.
    fn with_names<T>(
        &mut self,
        names: &[&str],
        read: impl FnOnce(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        for name in names {
            if RESERVED.contains(name) || *name == VARIABLES {
                return Err(format!("{name:?} is not a valid iteration variable name"));
            }
            self.names.push((*name).to_owned());
        }
        let done = read(self);
        self.names.truncate(self.names.len() - names.len());
        done
    }
}
