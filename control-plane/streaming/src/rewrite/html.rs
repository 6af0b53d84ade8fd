//! Finds the URL attributes of an HTML page. Every other byte stays as it is, whatever the charset.

use std::ops::Range;

use super::MAX_PAGE;

/// The largest page after rewriting.
const MAX_OUTPUT: usize = 4 * MAX_PAGE;

/// Elements whose content is text, even where it looks like a tag.
const RAW_TEXT: [&str; 9] =
    ["iframe", "noembed", "noframes", "noscript", "script", "style", "textarea", "title", "xmp"];

/// The attributes of an element that hold a URL.
fn url_attributes(element: &str) -> &'static [&'static str] {
    match element {
        "a" | "area" | "base" | "link" => &["href"],
        "applet" => &["codebase"],
        "audio" | "embed" | "script" | "source" => &["src"],
        "blockquote" | "del" | "ins" | "q" => &["cite"],
        "body" => &["background"],
        "button" => &["formaction"],
        "command" => &["icon"],
        "form" => &["action"],
        "frame" | "iframe" => &["longdesc", "src"],
        "head" => &["profile"],
        "html" => &["manifest"],
        "img" => &["longdesc", "src", "usemap"],
        "input" => &["formaction", "src", "usemap"],
        "object" => &["classid", "codebase", "data", "usemap"],
        "video" => &["poster", "src"],
        _ => &[],
    }
}

/// The page with each URL replaced for which `replace` has another; `None` where that grows beyond the limit.
pub(super) fn rewrite(page: &[u8], replace: impl Fn(&str) -> Option<String>) -> Option<Vec<u8>> {
    let (mut output, mut copied) = (Vec::with_capacity(page.len()), 0);
    let mut scanner = Scanner { page, at: 0 };
    while let Some(element) = scanner.start_tag() {
        while let Some((name, value)) = scanner.attribute() {
            if !url_attributes(&element).iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes())) {
                continue;
            }
            if let Some(url) = str::from_utf8(&page[value.clone()]).ok().and_then(&replace) {
                output.extend_from_slice(&page[copied..value.start]);
                output.extend_from_slice(url.as_bytes());
                copied = value.end;
            }
            if output.len() > MAX_OUTPUT {
                return None;
            }
        }
        if RAW_TEXT.contains(&element.as_str()) {
            scanner.skip_past(format!("</{element}").as_bytes());
        }
    }
    output.extend_from_slice(&page[copied..]);
    Some(output)
}

struct Scanner<'a> {
    page: &'a [u8],
    at: usize,
}

impl<'a> Scanner<'a> {
    fn peek(&self) -> Option<u8> {
        self.page.get(self.at).copied()
    }

    fn take_while(&mut self, wanted: impl Fn(u8) -> bool) -> Range<usize> {
        let start = self.at;
        self.at += self.page[start..].iter().take_while(|byte| wanted(**byte)).count();
        start..self.at
    }

    /// Goes behind the next occurrence, or to the end.
    fn skip_past(&mut self, text: &[u8]) {
        let found = self.page[self.at..].windows(text.len()).position(|here| here.eq_ignore_ascii_case(text));
        self.at = found.map_or(self.page.len(), |offset| self.at + offset + text.len());
    }

    /// Goes behind the name of the next start tag, and returns it in lower case.
    fn start_tag(&mut self) -> Option<String> {
        loop {
            self.skip_past(b"<");
            if self.peek()?.is_ascii_alphabetic() {
                let name = self.take_while(|byte| !byte.is_ascii_whitespace() && !b"/>".contains(&byte));
                return Some(String::from_utf8_lossy(&self.page[name]).to_ascii_lowercase());
            }
            if self.page[self.at..].starts_with(b"!--") {
                self.skip_past(b"-->");
            }
        }
    }

    /// The name of the tag's next attribute, and where its value is.
    fn attribute(&mut self) -> Option<(&'a [u8], Range<usize>)> {
        self.take_while(|byte| byte.is_ascii_whitespace() || byte == b'/');
        if self.peek()? == b'>' {
            return None;
        }
        // The first byte belongs to the name even where it is `=`.
        self.at += 1;
        let rest = self.take_while(|byte| !byte.is_ascii_whitespace() && !b"/>=".contains(&byte));
        let name = &self.page[rest.start - 1..rest.end];
        self.take_while(|byte| byte.is_ascii_whitespace());
        if self.peek()? != b'=' {
            return Some((name, self.at..self.at));
        }
        self.at += 1;
        self.take_while(|byte| byte.is_ascii_whitespace());
        let quote = self.peek()?;
        if !b"\"'".contains(&quote) {
            return Some((name, self.take_while(|byte| !byte.is_ascii_whitespace() && byte != b'>')));
        }
        self.at += 1;
        let value = self.take_while(|byte| byte != quote);
        self.peek()?;
        self.at += 1;
        Some((name, value))
    }
}
