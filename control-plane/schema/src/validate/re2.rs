//! Translates Go's regular expressions to those of the `regex` crate. The two differ in what they accept (`a{`,
//! `[a&&b]`, `\Q`, `(?x)`) and in what they match: Go's `\d`, `\s`, `\w` and `\b` are ASCII only.
//!
//! Upstream: Go's `regexp/syntax`.

use std::fmt::Write;

use skiff_apimachinery::limits::quoted;

/// The largest repeat count, also of nested repeats together.
const MAX_REPEAT: u32 = 1000;
const MAX_UNICODE_CLASSES: usize = 1000;
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "word", "xdigit",
];
const CLASS_RANGE: &str = "invalid character class range";

/// Why Go rejects a pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {problem}: `{expression}`")]
pub struct Error {
    problem: &'static str,
    expression: String,
}

fn error<T>(problem: &'static str, expression: &str) -> Result<T, Error> {
    Err(Error { problem, expression: quoted(expression) })
}

/// Refuses a pattern with too many Unicode classes. Each takes kilobytes before the compiler's size limit applies.
pub(super) fn check_size(pattern: &str) -> Result<(), Error> {
    match pattern.matches(r"\p").count() + pattern.matches(r"\P").count() > MAX_UNICODE_CLASSES {
        true => error("expression too large", pattern),
        false => Ok(()),
    }
}

/// The equivalent of a Go pattern, without capture groups.
pub fn translate(pattern: &str) -> Result<String, Error> {
    check_size(pattern)?;
    let mut translator = Translator { rest: pattern, out: String::new(), operand: None, groups: Vec::new() };
    let mut repeat_start = None;
    loop {
        let start = translator.rest;
        if let Some((min, max)) = translator.repeat_operator() {
            translator.repeat(min, max, start, repeat_start.replace(start))?;
            continue;
        }
        repeat_start = None;
        match translator.next() {
            None if translator.groups.is_empty() => return Ok(translator.out),
            None => return error("missing closing )", pattern),
            Some(')') => {
                let Some(repeats) = translator.groups.pop() else { return error("unexpected )", pattern) };
                translator.out.push(')');
                translator.set_operand(repeats);
            }
            Some('(') => translator.open_group(start)?,
            Some('|') => {
                translator.out.push('|');
                translator.operand = None;
            }
            Some('[') => translator.class(start)?,
            Some('\\') => translator.escape(start)?,
            Some(special @ ('.' | '^' | '$')) => translator.atom(special),
            Some(character) => translator.atom(literal(character)),
        }
    }
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    /// The product of the repeat counts in what an operator would repeat; `None` if there is nothing to repeat.
    operand: Option<u32>,
    /// The largest such product in each open group.
    groups: Vec<u32>,
}

fn literal(character: char) -> String {
    regex::escape(character.encode_utf8(&mut [0; 4]))
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next();
        self.rest = characters.as_str();
        next
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// The text up to `end`, which is consumed too.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// What was consumed since the rest was `start`.
    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    fn set_operand(&mut self, repeats: u32) {
        self.operand = Some(repeats);
        if let Some(group) = self.groups.last_mut() {
            *group = repeats.max(*group);
        }
    }

    fn atom(&mut self, text: impl std::fmt::Display) {
        let _ = write!(self.out, "{text}");
        self.set_operand(1);
    }

    /// Consumes an operator and returns its bounds. A brace that starts none is a literal.
    fn repeat_operator(&mut self) -> Option<(u32, Option<u32>)> {
        let simple = [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))];
        if let Some((_, bounds)) = simple.into_iter().find(|(operator, _)| self.eat(operator)) {
            return Some(bounds);
        }
        let inside = self.rest.strip_prefix('{')?;
        let (counts, rest) = inside.split_at(inside.find(|c: char| !c.is_ascii_digit() && c != ',')?);
        let count = |text: &str| {
            let is_count = !text.is_empty() && !text.contains(',') && (text == "0" || !text.starts_with('0'));
            is_count.then(|| text.parse().unwrap_or(u32::MAX))
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let bounds = (count(min)?, if max.is_empty() { None } else { Some(count(max)?) });
        self.rest = rest.strip_prefix('}')?;
        Some(bounds)
    }

    fn repeat(
        &mut self,
        min: u32,
        max: Option<u32>,
        start: &'a str,
        previous: Option<&'a str>,
    ) -> Result<(), Error> {
        let count = max.unwrap_or(min);
        if count > MAX_REPEAT || min > count {
            return error("invalid repeat count", self.since(start));
        }
        self.eat("?");
        if let Some(previous) = previous {
            return error("invalid nested repetition operator", self.since(previous));
        }
        let operator = self.since(start);
        let Some(inner) = self.operand else {
            return error("missing argument to repetition operator", operator);
        };
        let repeats = inner * count.max(1);
        if repeats > MAX_REPEAT {
            return error("invalid repeat count", operator);
        }
        self.out.push_str(operator);
        self.set_operand(repeats);
        Ok(())
    }

    fn open_group(&mut self, start: &'a str) -> Result<(), Error> {
        let mut flags = "";
        if self.eat("?P<") || self.eat("?<") {
            let Some(name) = self.until(">") else { return error("invalid named capture", start) };
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                return error("invalid named capture", self.since(start));
            }
        } else if self.eat("?") {
            let after = self.rest.trim_start_matches(['i', 'm', 's', 'U', '-']);
            flags = &self.rest[..self.rest.len() - after.len()];
            self.rest = after;
            let end = self.next();
            if !matches!(end, Some(':' | ')')) || flags.ends_with('-') || flags.matches('-').count() > 1 {
                return error("invalid or unsupported Perl syntax", self.since(start));
            }
            if end == Some(')') {
                if !flags.is_empty() {
                    let _ = write!(self.out, "(?{flags})");
                }
                return Ok(());
            }
        }
        let _ = write!(self.out, "(?{flags}:");
        self.groups.push(1);
        self.operand = None;
        Ok(())
    }

    fn escape(&mut self, start: &'a str) -> Result<(), Error> {
        let assertions = [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")];
        if let Some((_, assertion)) = assertions.into_iter().find(|(name, _)| self.eat(name)) {
            self.atom(assertion);
        } else if self.eat("Q") {
            let text = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            text.chars().for_each(|character| self.atom(literal(character)));
        } else if let Some(class) = self.class_escape(start)? {
            self.atom(class);
        } else {
            let character = self.character_escape(start)?;
            self.atom(literal(character));
        }
        Ok(())
    }

    /// After a backslash: a Perl or Unicode class, if one follows.
    fn class_escape(&mut self, start: &'a str) -> Result<Option<String>, Error> {
        let Some(letter) = self.rest.chars().next().filter(|letter| "dDsSwWpP".contains(*letter)) else {
            return Ok(None);
        };
        self.next();
        let mut negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            _ => {
                let name = if self.eat("{") {
                    let Some(name) = self.until("}") else { return error(CLASS_RANGE, start) };
                    name.to_owned()
                } else {
                    self.next().map(String::from).unwrap_or_default()
                };
                negated ^= name.starts_with('^');
                let Some(class) = unicode_class(name.strip_prefix('^').unwrap_or(&name)) else {
                    return error(CLASS_RANGE, self.since(start));
                };
                class
            }
        };
        Ok(Some(format!("[{}{members}]", if negated { "^" } else { "" })))
    }

    /// After a backslash: one character.
    fn character_escape(&mut self, start: &'a str) -> Result<char, Error> {
        let hex = |digits: &str| u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
        let octal = |rest: &str| rest.chars().next().and_then(|digit| digit.to_digit(8));
        let code = match self.next() {
            None => return error("trailing backslash at end of expression", ""),
            // A single digit other than 0 would be a backreference.
            Some(first @ '0'..='7') if first == '0' || octal(self.rest).is_some() => {
                let mut code = u32::from(first) - u32::from('0');
                for _ in 0..2 {
                    let Some(digit) = octal(self.rest) else { break };
                    code = code * 8 + digit;
                    self.next();
                }
                Some(code)
            }
            Some('x') if self.eat("{") => self.until("}").and_then(hex),
            Some('x') => self.next().zip(self.next()).and_then(|(high, low)| hex(&format!("{high}{low}"))),
            Some(other) if other.is_ascii() && !other.is_ascii_alphanumeric() => Some(other.into()),
            Some(other) => "atnvfr"
                .chars()
                .zip([7, 9, 10, 11, 12, 13])
                .find(|(name, _)| *name == other)
                .map(|found| found.1),
        };
        code.and_then(char::from_u32).map_or_else(|| error("invalid escape sequence", self.since(start)), Ok)
    }

    fn class(&mut self, start: &'a str) -> Result<(), Error> {
        let mut class = String::from(if self.eat("^") { "[^" } else { "[" });
        // The first member may be `]`.
        loop {
            self.class_member(start, &mut class)?;
            if self.eat("]") {
                self.atom(class + "]");
                return Ok(());
            }
        }
    }

    fn class_member(&mut self, class_start: &'a str, class: &mut String) -> Result<(), Error> {
        let start = self.rest;
        if let Some(name) = start.strip_prefix("[:") {
            let after = name.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '^');
            if let Some(rest) = after.strip_prefix(":]") {
                self.rest = rest;
                let name = &name[..name.len() - after.len()];
                if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                    return error(CLASS_RANGE, self.since(start));
                }
                class.push_str(self.since(start));
                return Ok(());
            }
        }
        if self.eat("\\")
            && let Some(members) = self.class_escape(start)?
        {
            class.push_str(&members);
            return Ok(());
        }
        self.rest = start;
        let low = self.class_character(class_start)?;
        class.push_str(&literal(low));
        if self.rest != "-" && !self.rest.starts_with("-]") && self.eat("-") {
            let high = self.class_character(class_start)?;
            if high < low {
                return error(CLASS_RANGE, self.since(start));
            }
            let _ = write!(class, "-{}", literal(high));
        }
        // `[:` would start a POSIX class.
        if class.starts_with("[:") {
            class.replace_range(..2, r"[\x3A");
        }
        Ok(())
    }

    fn class_character(&mut self, class_start: &'a str) -> Result<char, Error> {
        let start = self.rest;
        match self.next() {
            None => error("missing closing ]", class_start),
            Some('\\') => self.character_escape(start),
            Some(character) => Ok(character),
        }
    }
}

/// The class of a Unicode category or script. Go knows no other properties.
fn unicode_class(name: &str) -> Option<String> {
    if !name.chars().all(|c| c.is_ascii_alphabetic() || "_- ".contains(c)) {
        return None;
    }
    // Compiling would be the expensive part; only an unknown name is a syntax error.
    let is_known = |class: &String| {
        !matches!(regex::RegexBuilder::new(class).size_limit(0).build(), Err(regex::Error::Syntax(_)))
    };
    ["gc", "sc"].into_iter().map(|property| format!(r"\p{{{property}={name}}}")).find(is_known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, matching, other) in [
            (r"^\d+$", "12", "١٢"),
            (r"^[\w-.]+$", "a-b.c", "é"),
            (r"^a{,2}{x}$", "a{,2}{x}", "aa"),
            (r"^[a&&b[]+$", "a&[", "c"),
            (r"^[]:-]{2,3}?$", "]:-", "a"),
            (r"^[:a:]$", ":", "b"),
            (r"^\Q.*\E\101\x41\_\<$", ".*AA_<", "xAA_<"),
            (r"(?i)^(?P<n>a|b)[[:digit:]]\b", "B1 ", "B1x"),
            (r"^\pL\p{^Greek}\p{Any}$", "éa1", "éα1"),
        ] {
            let regex = regex::Regex::new(&translate(pattern).unwrap()).unwrap();
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn errors_read_as_gos() {
        for (pattern, expected) in [
            ("^(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
            ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
            ("(?<=a)b", "invalid named capture: `(?<=a)b`"),
            (r"(a)\1", r"invalid escape sequence: `\1`"),
            (r"\u0041", r"invalid escape sequence: `\u`"),
            ("a++", "invalid nested repetition operator: `++`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("(a{100}){11}", "invalid repeat count: `{11}`"),
            ("x[z-a]", "invalid character class range: `z-a`"),
            (r"\p{Alphabetic}", r"invalid character class range: `\p{Alphabetic}`"),
            ("x[a", "missing closing ]: `[a`"),
            ("(a", "missing closing ): `(a`"),
            ("a)", "unexpected ): `a)`"),
        ] {
            assert_eq!(
                translate(pattern).unwrap_err().to_string(),
                format!("error parsing regexp: {expected}")
            );
        }
    }
}
