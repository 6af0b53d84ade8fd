//! Identifiers, calls, messages and macros. Upstream: cel-go's `parser/macro.go`.

use super::{Parser, RESERVED, Read};
use crate::functions;
use crate::issue::Issue;
use crate::syntax::{Call, Each, Kind, Node, What};
use crate::token::Word;
use crate::value::{TYPES, Text, Value, plain_name};

impl Parser<'_> {
    /// What begins with the identifier at `at`: a call, a macro, a message, a type or a variable.
    pub(super) fn named(&mut self, at: usize, name: String) -> Read {
        if RESERVED.contains(&name.as_str()) {
            return Err(Issue::new(at, format_args!("reserved identifier: {name}")));
        }
        let open = self.position();
        if self.takes("(") {
            return if name == "has" { self.has(open) } else { self.call(open, name, Vec::new(), false) };
        }
        let is_variable = self.names.contains(&name);
        let (qualified, length) = self.qualified(&name);
        let follows = |sign| self.word(self.at + length) == Some(&Word::Sign(sign));
        // A namespaced function, as in `sets.contains(a, b)`, takes precedence over a variable.
        if length == 2 && follows("(") && (qualified == "cel.bind" || functions::is_global(&qualified)) {
            self.at += length;
            let open = self.position();
            self.at += 1;
            return match qualified.as_str() {
                "cel.bind" => self.bind(open),
                _ => self.call(open, qualified, Vec::new(), false),
            };
        }
        if !is_variable && follows("{") {
            self.at += length;
            if !self.names.iter().any(|known| known.strip_suffix("{}") == Some(&name)) {
                self.unresolved.get_or_insert_with(|| Issue::undeclared(at, &name));
            }
            return self.message(qualified);
        }
        if !is_variable && let Some(kind) = TYPES.iter().find(|kind| **kind == qualified) {
            self.at += length;
            return Node::new(at, Kind::Literal(Value::Type(kind)));
        }
        if !is_variable {
            self.unresolved.get_or_insert_with(|| Issue::undeclared(at, &name));
        }
        Node::new(at, Kind::Name(name))
    }

    /// An identifier with the `.name`s that follow it, and how many tokens those are.
    fn qualified(&self, first: &str) -> (String, usize) {
        let (mut name, mut length) = (first.to_owned(), 0);
        while let (Some(Word::Sign(".")), Some(Word::Name(next))) =
            (self.word(self.at + length), self.word(self.at + length + 1))
        {
            name.extend([".", next]);
            length += 2;
        }
        (name, length)
    }

    /// A message: `Object.spec{replicas: 3}`. It evaluates to a map.
    fn message(&mut self, name: String) -> Read {
        let at = self.position();
        self.expect("{")?;
        let fields = self.separated("}", |parser| {
            let optional = parser.takes("?");
            let field = Value::Text(Text::from(plain_name(parser.name()?)));
            let field = Node::new(parser.position(), Kind::Literal(field))?;
            parser.expect(":")?;
            Ok((optional, field, parser.choice()?))
        })?;
        Node::new(at, Kind::Message(name, fields))
    }

    fn has(&mut self, at: usize) -> Read {
        let of = self.choice()?;
        self.expect(")")?;
        match of.kind {
            Kind::Select { of, field, optional: false } => Node::new(at, Kind::Has { of, field }),
            _ => Err(Issue::new(of.at, "invalid argument to has() macro")),
        }
    }

    /// Reads the arguments of a call, and finds the function.
    fn call(&mut self, at: usize, name: String, mut arguments: Vec<Node>, is_method: bool) -> Read {
        arguments.extend(self.separated(")", Self::choice)?);
        let function = functions::find(&name, is_method, arguments.len());
        if let Err(why) = &function {
            self.unresolved.get_or_insert_with(|| Issue::new(at, why));
        }
        Node::new(at, Kind::Call(Box::new(Call { name, is_method, function: function.ok(), arguments })))
    }

    /// A method, or a macro that looks like one.
    pub(super) fn method(&mut self, at: usize, of: Node, name: String) -> Read {
        let what = match name.as_str() {
            "all" => What::All,
            "exists" => What::Exists,
            "exists_one" | "existsOne" => What::ExistsOne,
            "filter" => What::Filter,
            "map" | "transformList" => What::List,
            "transformMap" => What::Map,
            "transformMapEntry" => What::Entries,
            "sortBy" => What::SortBy,
            "optMap" | "optFlatMap" => return self.opt_map(at, of, name == "optFlatMap"),
            _ => return self.call(at, name, vec![of], true),
        };
        self.each(at, what, &name, of)
    }

    fn opt_map(&mut self, at: usize, of: Node, flat: bool) -> Read {
        let name = self.variable()?;
        let then = self.with_names(&[&name], Self::choice)?;
        self.expect(")")?;
        Node::new(at, Kind::Opt { of: of.into(), name, then: then.into(), flat })
    }

    fn each(&mut self, at: usize, what: What, macro_name: &str, over: Node) -> Read {
        let first = self.variable()?;
        let has_second = macro_name != "map"
            && matches!((self.peek(), self.word(self.at + 1)), (Some(Word::Name(_)), Some(Word::Sign(","))));
        let needs_two = macro_name.starts_with("transform");
        // With other arguments it is not the macro, and no function has its name.
        if needs_two && !has_second || has_second && matches!(what, What::Filter | What::SortBy) {
            return Err(Issue::undeclared(at, macro_name));
        }
        let (key, item) = if has_second { (Some(first), self.variable()?) } else { (None, first) };
        let names: Vec<&str> = key.iter().chain([&item]).map(String::as_str).collect();
        let mut parts = self.with_names(&names, |parser| parser.separated(")", Self::choice))?;
        let (body, filter) = (parts.pop(), parts.pop());
        let may_filter = macro_name == "map" || needs_two;
        let Some(body) = body.filter(|_| parts.is_empty() && (may_filter || filter.is_none())) else {
            return Err(Issue::undeclared(at, macro_name));
        };
        Node::new(at, Kind::Each(Box::new(Each { what, over, key, item, filter, body })))
    }

    fn bind(&mut self, at: usize) -> Read {
        let name = self.variable()?;
        let value = self.choice()?;
        self.expect(",")?;
        let then = self.with_names(&[&name], Self::choice)?;
        self.expect(")")?;
        Node::new(at, Kind::Bind { name, value: value.into(), then: then.into() })
    }

    /// The variable that a macro binds, and the comma after it.
    fn variable(&mut self) -> Result<String, Issue> {
        let at = self.position();
        match self.name() {
            Ok(name) if RESERVED.contains(&name.as_str()) => {
                Err(Issue::new(at, format_args!("reserved identifier: {name}")))
            }
            Ok(name) if self.takes(",") => Ok(name),
            _ => Err(Issue::new(at, "argument must be a simple name")),
        }
    }

    /// Reads something that may use more names.
    fn with_names<T>(&mut self, names: &[&str], read: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.names.len();
        self.names.extend(names.iter().map(|name| (*name).to_owned()));
        let done = read(self);
        self.names.truncate(before);
        done
    }
}
