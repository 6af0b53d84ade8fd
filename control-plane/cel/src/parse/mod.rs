//! A recursive descent parser for cel-spec's grammar. Macros get dedicated AST nodes. Upstream: cel-go's
//! `parser`.

mod calls;

use skiff_apimachinery::limits::CEL_CHARACTERS;

use crate::issue::Issue;
use crate::syntax::{Kind, MAX_DEPTH, Node, Operator};
use crate::token::{Token, Word, tokens};
use crate::value::{Text, Value};

/// Words that no name may be.
pub(crate) const RESERVED: [&str; 17] = [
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

/// Whether a word cannot be an identifier.
#[must_use]
pub fn is_reserved(word: &str) -> bool {
    RESERVED.contains(&word) || ["true", "false", "null", "in"].contains(&word)
}

/// The tokens that can begin an operand, as cel-go's generated parser lists them.
const OPERAND: &str = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, \
                       STRING, BYTES, IDENTIFIER}";

/// A syntactically valid expression.
pub(crate) struct Parsed {
    pub(crate) root: Node,
    /// The first variable or function that the interpreter does not know.
    pub(crate) unresolved: Option<Issue>,
}

/// Parses a whole text. A name that ends in `{}` is a message type.
pub(crate) fn expression(text: &str, names: &[&str]) -> Result<Parsed, Issue> {
    let size = text.chars().count();
    if size > CEL_CHARACTERS {
        let why = format!("expression code point size exceeds limit: size: {size}, limit {CEL_CHARACTERS}");
        return Err(Issue::new(0, why));
    }
    let tokens = tokens(text)?;
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parser = Parser { text, tokens: &tokens, at: 0, depth: 0, names, unresolved: None };
    let root = parser.choice()?;
    match tokens.len().saturating_sub(parser.at) {
        0 => Ok(Parsed { root, unresolved: parser.unresolved }),
        left => Err(parser.unexpected(left == 1, "<EOF>")),
    }
}

struct Parser<'a> {
    text: &'a str,
    tokens: &'a [Token],
    at: usize,
    /// Brackets and operators that are open.
    depth: u16,
    /// What may be named here.
    names: Vec<String>,
    unresolved: Option<Issue>,
}

type Read = Result<Node, Issue>;

impl Parser<'_> {
    fn word(&self, index: usize) -> Option<&Word> {
        self.tokens.get(index).map(|token| &token.word)
    }

    fn peek(&self) -> Option<&Word> {
        self.word(self.at)
    }

    /// The offset of the next token.
    fn position(&self) -> usize {
        self.tokens.get(self.at).map_or(self.text.len(), |token| token.at)
    }

    /// The source of the next token.
    fn source(&self) -> &str {
        self.tokens.get(self.at).and_then(|token| self.text.get(token.at..token.end)).unwrap_or("<EOF>")
    }

    fn syntax_error(&self, why: String) -> Issue {
        Issue::new(self.position(), format_args!("Syntax error: {why}"))
    }

    /// The next token is not the expected one; it is extraneous if the one after it is.
    fn unexpected(&self, is_extraneous: bool, expected: &str) -> Issue {
        let how = if is_extraneous { "extraneous" } else { "mismatched" };
        self.syntax_error(format!("{how} input '{}' expecting {expected}", self.source()))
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

    fn expect(&mut self, sign: &'static str) -> Result<(), Issue> {
        if self.takes(sign) {
            return Ok(());
        }
        Err(match self.peek() {
            None if sign != ":" => self.syntax_error(format!("missing '{sign}' at '<EOF>'")),
            _ => self.unexpected(self.word(self.at + 1) == Some(&Word::Sign(sign)), &format!("'{sign}'")),
        })
    }

    /// Reads something within something else.
    fn within(&mut self, read: impl FnOnce(&mut Self) -> Read) -> Read {
        if self.depth >= MAX_DEPTH {
            return Err(Node::too_deep(self.position()));
        }
        self.depth += 1;
        let done = read(self);
        self.depth -= 1;
        done
    }

    /// Items with commas between them, up to a closing bracket.
    fn separated<T>(
        &mut self,
        close: &'static str,
        item: fn(&mut Self) -> Result<T, Issue>,
    ) -> Result<Vec<T>, Issue> {
        let mut items = Vec::new();
        while !self.takes(close) {
            items.push(item(self)?);
            if !self.takes(",") {
                self.expect(close)?;
                break;
            }
        }
        Ok(items)
    }

    fn choice(&mut self) -> Read {
        self.within(|parser| {
            let condition = parser.chain("||", Self::all, Kind::Or)?;
            if parser.is_next("?") { parser.branches(condition) } else { Ok(condition) }
        })
    }

    fn branches(&mut self, condition: Node) -> Read {
        let at = self.position();
        self.expect("?")?;
        let yes = self.chain("||", Self::all, Kind::Or)?;
        self.expect(":")?;
        let no = self.choice()?;
        Node::new(at, Kind::Choice { condition: condition.into(), yes: yes.into(), no: no.into() })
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
        let (at, mut parts) = (self.position(), vec![first]);
        while self.takes(sign) {
            parts.push(part(self)?);
        }
        Node::new(at, join(parts))
    }

    /// Parts joined from the left by operators.
    fn binary(&mut self, part: fn(&mut Self) -> Read, operator: fn(&Word) -> Option<Operator>) -> Read {
        let mut left = part(self)?;
        while let Some(operator) = self.peek().and_then(operator) {
            let at = self.position();
            self.at += 1;
            let right = part(self)?;
            left = Node::new(at, Kind::Binary { operator, left: left.into(), right: right.into() })?;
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
        let at = self.position();
        if self.takes("!") {
            let of = self.within(Self::unary)?;
            return Node::new(at, Kind::Not(of.into()));
        }
        if self.negative_number().is_some() || !self.takes("-") {
            return self.member();
        }
        let of = self.within(Self::unary)?;
        Node::new(at, Kind::Negate(of.into()))
    }

    /// The literal that the next two tokens are: the sign is a part of it.
    fn negative_number(&self) -> Option<Value<'static>> {
        match self.word(self.at + 1).filter(|_| self.is_next("-"))? {
            Word::Int(number) => 0_i64.checked_sub_unsigned(*number).map(Value::Int),
            Word::Double(number) => Some(Value::Double(-number)),
            _ => None,
        }
    }

    fn member(&mut self) -> Read {
        let mut node = self.primary()?;
        loop {
            node = match self.peek() {
                Some(Word::Sign(".")) => self.select(node)?,
                Some(Word::Sign("[")) => self.index(node)?,
                Some(Word::Sign("{")) => {
                    return Err(Issue::new(self.position(), "message construction is not supported"));
                }
                _ => return Ok(node),
            };
        }
    }

    fn select(&mut self, of: Node) -> Read {
        let at = self.position();
        self.expect(".")?;
        let optional = self.takes("?");
        let field = self.name()?;
        let open = self.position();
        if !optional && self.takes("(") {
            return self.method(open, of, field);
        }
        Node::new(at, Kind::Select { of: of.into(), field, optional })
    }

    fn index(&mut self, of: Node) -> Read {
        let at = self.position();
        self.expect("[")?;
        let optional = self.takes("?");
        let index = self.choice()?;
        self.expect("]")?;
        Node::new(at, Kind::Index { of: of.into(), index: index.into(), optional })
    }

    fn name(&mut self) -> Result<String, Issue> {
        let Some(Word::Name(name)) = self.peek().cloned() else {
            let found = if self.peek().is_some() { self.source() } else { "" };
            return Err(self.syntax_error(format!("no viable alternative at input '.{found}'")));
        };
        self.at += 1;
        Ok(name)
    }

    fn primary(&mut self) -> Read {
        let at = self.position();
        if let Some(value) = self.literal()? {
            return Node::new(at, Kind::Literal(value));
        }
        if self.takes("(") {
            let inner = self.choice()?;
            self.expect(")")?;
            Ok(inner)
        } else if self.takes("[") {
            self.list(at)
        } else if self.takes("{") {
            self.map(at)
        } else if self.takes(".") || matches!(self.peek(), Some(Word::Name(_))) {
            let name = self.name()?;
            self.named(at, name)
        } else {
            let operand_follows = match self.word(self.at + 1) {
                Some(Word::Sign(sign)) => "[{(.-!".contains(sign),
                next => next.is_some(),
            };
            Err(self.unexpected(operand_follows, OPERAND))
        }
    }

    /// Takes a literal, if one is next.
    fn literal(&mut self) -> Result<Option<Value<'static>>, Issue> {
        if let Some(value) = self.negative_number() {
            self.at += 2;
            return Ok(Some(value));
        }
        let value = match self.peek() {
            Some(Word::Int(number)) => Value::Int(
                i64::try_from(*number).map_err(|_| Issue::new(self.position(), "invalid int literal"))?,
            ),
            Some(Word::Uint(number)) => Value::Uint(*number),
            Some(Word::Double(number)) => Value::Double(*number),
            Some(Word::Text(text)) => Value::Text(Text::from(text.clone())),
            Some(Word::Bytes(bytes)) => Value::Bytes(bytes.as_slice().into()),
            Some(Word::Name(name)) if name == "true" || name == "false" => Value::Bool(name == "true"),
            Some(Word::Name(name)) if name == "null" => Value::Null,
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(value))
    }

    fn list(&mut self, at: usize) -> Read {
        let elements = self.separated("]", |parser| Ok((parser.takes("?"), parser.choice()?)))?;
        Node::new(at, Kind::List(elements))
    }

    fn map(&mut self, at: usize) -> Read {
        let entries = self.separated("}", |parser| {
            let optional = parser.takes("?");
            let key = parser.choice()?;
            parser.expect(":")?;
            Ok((optional, key, parser.choice()?))
        })?;
        Node::new(at, Kind::Map(entries))
    }
}
