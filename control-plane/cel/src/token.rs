//! The lexer. Upstream: the generated lexer in cel-go's `parser/gen`.

use crate::issue::Issue;

/// A word, and where it begins and ends.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Token {
    pub(crate) at: usize,
    pub(crate) end: usize,
    pub(crate) word: Word,
}

/// A word.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Word {
    Name(String),
    Int(u64),
    Uint(u64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    /// An operator or a bracket.
    Sign(&'static str),
}

/// The longer ones first.
const SIGNS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "-", "*", "/", "%", "!", "?", ":", "(", ")", "[", "]",
    "{", "}", ".", ",",
];

/// Splits a text into words.
///
/// # Errors
/// Says what cannot be one, and where.
pub(crate) fn tokens(text: &str) -> Result<Vec<Token>, Issue> {
    let mut lexer = Lexer { text, at: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_blanks();
        let at = lexer.at;
        if lexer.rest().is_empty() {
            return Ok(tokens);
        }
        let word = lexer.word().map_err(|why| Issue::new(at, format_args!("Syntax error: {why}")))?;
        tokens.push(Token { at, end: lexer.at, word });
    }
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl Lexer<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn skip_blanks(&mut self) {
        loop {
            let rest = self.rest();
            let trimmed = rest.trim_start();
            let skipped = rest.len() - trimmed.len();
            let comment = match trimmed.starts_with("//") {
                true => trimmed.find('\n').unwrap_or(trimmed.len()),
                false => 0,
            };
            self.at += skipped + comment;
            if comment == 0 {
                return;
            }
        }
    }

    fn word(&mut self) -> Result<Word, String> {
        if let Some(literal) = self.literal()? {
            return Ok(literal);
        }
        let rest = self.rest();
        let first = rest.chars().next().unwrap_or_default();
        if first.is_ascii_digit() || (first == '.' && rest[1..].starts_with(|c: char| c.is_ascii_digit())) {
            return self.number();
        }
        if first.is_ascii_alphabetic() || first == '_' {
            let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
            let name = rest[..end].to_owned();
            self.at += end;
            return Ok(Word::Name(name));
        }
        if let Some(quoted) = rest.strip_prefix('`') {
            let end = quoted.find('`').ok_or("unterminated quoted identifier")?;
            let name = quoted[..end].to_owned();
            self.at += end + 2;
            return Ok(Word::Name(name));
        }
        let sign = SIGNS.iter().find(|sign| rest.starts_with(**sign));
        // Half of `==`, `&&` or `||` is reported with the character that should have completed it.
        let shown = || rest.chars().take(if "=&|".contains(first) { 2 } else { 1 }).collect::<String>();
        let sign = sign.ok_or_else(|| format!("token recognition error at: '{}'", shown()))?;
        self.at += sign.len();
        Ok(Word::Sign(sign))
    }

    fn number(&mut self) -> Result<Word, String> {
        let rest = self.rest();
        let hex = rest.strip_prefix("0x").or_else(|| rest.strip_prefix("0X"));
        if let Some(digits) = hex {
            let end = digits.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(digits.len());
            let number =
                u64::from_str_radix(&digits[..end], 16).map_err(|_| "invalid hexadecimal literal")?;
            let is_unsigned = digits[end..].starts_with(['u', 'U']);
            self.at += 2 + end + usize::from(is_unsigned);
            return Ok(if is_unsigned { Word::Uint(number) } else { Word::Int(number) });
        }
        let digits = |text: &str| text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let mut end = digits(rest);
        let mut is_whole = true;
        if rest[end..].starts_with('.') && rest[end + 1..].starts_with(|c: char| c.is_ascii_digit()) {
            end += 1 + digits(&rest[end + 1..]);
            is_whole = false;
        }
        if let Some(exponent) = rest[end..].strip_prefix(['e', 'E']) {
            let sign = usize::from(exponent.starts_with(['+', '-']));
            let length = digits(&exponent[sign..]);
            if length > 0 {
                end += 1 + sign + length;
                is_whole = false;
            }
        }
        let text = &rest[..end];
        let is_unsigned = is_whole && rest[end..].starts_with(['u', 'U']);
        let word = match (is_whole, is_unsigned) {
            (false, _) => Word::Double(text.parse().map_err(|_| "invalid numeric literal")?),
            (true, true) => Word::Uint(text.parse().map_err(|_| "numeric literal out of range")?),
            (true, false) => Word::Int(text.parse().map_err(|_| "numeric literal out of range")?),
        };
        self.at += end + usize::from(is_unsigned);
        Ok(word)
    }

    /// A text or bytes, if there are any here.
    fn literal(&mut self) -> Result<Option<Word>, String> {
        let rest = self.rest();
        let prefix = rest.len() - rest.trim_start_matches(['r', 'R', 'b', 'B']).len();
        if prefix > 2 || !rest[prefix..].starts_with(['"', '\'']) {
            return Ok(None);
        }
        let marks = rest[..prefix].to_ascii_lowercase();
        let (is_raw, is_bytes) = (marks.contains('r'), marks.contains('b'));
        if marks == "rr" || marks == "bb" {
            return Ok(None);
        }
        let body = &rest[prefix..];
        let quote = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| body.starts_with(quote));
        let quote = quote.unwrap_or("\"");
        let inner = &body[quote.len()..];
        let end = end_of(inner, quote, is_raw).ok_or("unterminated string literal")?;
        let content = &inner[..end];
        let bytes = if is_raw { content.as_bytes().to_vec() } else { unescape(content, is_bytes)? };
        self.at += prefix + quote.len() * 2 + end;
        if is_bytes {
            return Ok(Some(Word::Bytes(bytes)));
        }
        let text = String::from_utf8(bytes).map_err(|_| "invalid UTF-8 in string literal")?;
        Ok(Some(Word::Text(text)))
    }
}

/// Where a text ends.
fn end_of(inner: &str, quote: &str, is_raw: bool) -> Option<usize> {
    let mut at = 0;
    while at < inner.len() {
        let rest = &inner[at..];
        if rest.starts_with(quote) {
            return Some(at);
        }
        let first = rest.chars().next()?;
        if first == '\n' && quote.len() == 1 {
            return None;
        }
        at += first.len_utf8();
        if first == '\\' && !is_raw {
            at += inner[at..].chars().next()?.len_utf8();
        }
    }
    None
}

/// Resolves what stands behind backslashes.
fn unescape(text: &str, is_bytes: bool) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        let escaped = &rest[at + 1..];
        let first = escaped.chars().next().ok_or("incomplete escape sequence after backslash")?;
        let simple = match first {
            'a' => Some(7),
            'b' => Some(8),
            'f' => Some(12),
            'n' => Some(b'\n'),
            'r' => Some(b'\r'),
            't' => Some(b'\t'),
            'v' => Some(11),
            '\\' | '\'' | '"' | '`' | '?' => Some(first as u8),
            _ => None,
        };
        if let Some(byte) = simple {
            out.push(byte);
            rest = &escaped[1..];
            continue;
        }
        let (skip, length, radix) = match first {
            'x' | 'X' => (1, 2, 16),
            'u' => (1, 4, 16),
            'U' => (1, 8, 16),
            '0'..='3' => (0, 3, 8),
            _ => return Err(format!("invalid escape sequence \\{first}")),
        };
        let digits = escaped.get(skip..skip + length).ok_or("truncated escape sequence")?;
        let number = u32::from_str_radix(digits, radix)
            .map_err(|_| format!("invalid character escape \\{first}{digits}"))?;
        match u8::try_from(number) {
            Ok(byte) if is_bytes && length < 4 => out.push(byte),
            _ => {
                let character = char::from_u32(number).ok_or("invalid Unicode code point")?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        rest = &escaped[skip + length..];
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}
