//! A Corefile's words, lines and blocks. Upstream: `coredns/caddy/caddyfile`.

use super::Cause;

/// A server block, a plugin's options, and one more.
const MAX_DEPTH: usize = 3;

/// A line, with the block that it opens.
#[derive(Debug, Default)]
pub(super) struct Directive {
    pub(super) line: usize,
    words: Vec<String>,
    pub(super) block: Vec<Directive>,
}

impl Directive {
    pub(super) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }
}

/// An error has its line.
pub(super) fn parse(text: &str) -> Result<Vec<Directive>, (usize, Cause)> {
    let mut chars = text.trim_start_matches('\u{feff}').chars().peekable();
    let (mut outer, mut current) = (Vec::<Vec<Directive>>::new(), Vec::<Directive>::new());
    let (mut line, mut continues) = (1, false);
    while let Some(first) = chars.next() {
        let mut word = String::new();
        match first {
            '\n' => {
                line += 1;
                continues &=
                    current.last().and_then(|last| last.words.last()).is_some_and(|last| last.ends_with(','));
                continue;
            }
            '#' => {
                while chars.next_if(|next| *next != '\n').is_some() {}
                continue;
            }
            _ if first.is_whitespace() => continue,
            '"' => loop {
                match chars.next().ok_or((line, Cause::Form("a closing quote")))? {
                    '"' => break line += word.matches('\n').count(),
                    '\\' if chars.next_if_eq(&'"').is_some() => word.push('"'),
                    '\\' => word.extend(std::iter::once('\\').chain(chars.next())),
                    other => word.push(other),
                }
            },
            _ => {
                word.push(first);
                word.extend(std::iter::from_fn(|| {
                    chars.next_if(|next| !next.is_whitespace() && *next != '#')
                }));
            }
        }
        let is_brace = first != '"' && matches!(&*word, "{" | "}");
        if !is_brace {
            match current.last_mut().filter(|_| continues) {
                Some(last) => last.words.push(word),
                None => current.push(Directive { line, words: vec![word], block: Vec::new() }),
            }
        } else if first == '}' {
            let block = std::mem::replace(&mut current, outer.pop().ok_or((line, Cause::Unexpected('}')))?);
            if let Some(last) = current.last_mut() {
                last.block.extend(block);
            }
        } else if current.is_empty() || outer.len() == MAX_DEPTH {
            return Err((line, Cause::Unexpected('{')));
        } else {
            outer.push(std::mem::take(&mut current));
        }
        continues = !is_brace;
    }
    match outer.last().and_then(|open| open.last()) {
        Some(open) => Err((open.line, Cause::Form("a closing brace"))),
        None => Ok(current),
    }
}
