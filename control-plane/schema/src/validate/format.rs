//! The formats of strings in a schema.
//!
//! Upstream: `k8s.io/kube-openapi/pkg/validation/strfmt`.

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use regex::Regex;
use skiff_apimachinery::validation;

/// Whether a text matches a constant pattern.
macro_rules! is_match {
    ($text:expr, $pattern:expr) => {{
        static REGEX: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new($pattern).ok());
        REGEX.as_ref().is_some_and(|regex| regex.is_match($text))
    }};
}

/// The check of a format. Dashes in its name do not count.
pub fn lookup(name: &str) -> Option<fn(&str) -> bool> {
    Some(match name.replace('-', "").as_str() {
        "bsonobjectid" => |text| is_hex(text, 24),
        "uri" => is_request_uri,
        "email" => is_email,
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && validation::parse_ip_sloppy(text).is_some(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => |text| validation::parse_cidr_sloppy(text).is_some(),
        "mac" => is_mac,
        "uuid" => |text| is_uuid(text, None),
        "uuid3" => |text| is_uuid(text, Some(b'3')),
        "uuid4" => |text| is_uuid(text, Some(b'4')),
        "uuid5" => |text| is_uuid(text, Some(b'5')),
        "isbn" => |text| is_isbn(text, 10) || is_isbn(text, 13),
        "isbn10" => |text| is_isbn(text, 10),
        "isbn13" => |text| is_isbn(text, 13),
        "creditcard" => is_credit_card,
        "ssn" => |text| is_match!(text, r"^(?-u)\d{3}[- ]\d{2}[- ]\d{4}$"),
        "hexcolor" => {
            |text| [3, 6].iter().any(|length| is_hex(text.strip_prefix('#').unwrap_or(text), *length))
        }
        "rgbcolor" => is_rgb_color,
        "byte" => |text| text.len().is_multiple_of(4) && is_match!(text, "^[A-Za-z0-9+/]+={0,2}$"),
        "password" => |_| true,
        "date" => is_date,
        "duration" => is_duration,
        "datetime" => is_date_time,
        "k8sshortname" => |text| validation::dns1123_label(text).is_empty(),
        "k8slongname" => |text| validation::dns1123_subdomain(text).is_empty(),
        _ => return None,
    })
}

/// Whether a format means anything for a type, which may be empty. Validation ignores the others.
pub fn is_recognized(type_: &str, format: &str) -> bool {
    match type_ {
        "" | "string" => lookup(format).is_some(),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    }
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// An absolute URI or an absolute path. Upstream: `url.ParseRequestURI`.
fn is_request_uri(text: &str) -> bool {
    if text.chars().any(|c| c.is_ascii_control()) {
        return false;
    }
    let unescapes =
        |text: &str| text.split('%').skip(1).all(|rest| rest.get(..2).is_some_and(|code| is_hex(code, 2)));
    let before_query = text.split('?').next().unwrap_or_default();
    let scheme =
        before_query.split_once(':').filter(|(scheme, _)| is_match!(scheme, "^[A-Za-z][A-Za-z0-9+.-]*$"));
    let Some((_, rest)) = scheme else {
        return text == "*" || text.starts_with('/') && unescapes(before_query);
    };
    let Some(rest) = rest.strip_prefix("//") else { return !rest.starts_with('/') || unescapes(rest) };
    unescapes(rest)
        && is_match!(
            rest,
            r#"^([A-Za-z0-9._:~!$&'()*+,;=%@-]*@)?(\[[0-9A-Fa-f:.]+(%25[^\]/]+)?\]|([^ :/@\[#%\\^`{|}]|%[89A-Fa-f])*)(:[0-9]*)?(/|$)"#
        )
}

/// One address of RFC 5322, with or without a display name. Upstream: `mail.ParseAddress`.
fn is_email(text: &str) -> bool {
    static ADDRESS: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let (atom, quoted) = (r#"[^\x00-\x20\x7F()<>\[\]:;@\\,".]+"#, r#""([^"\\\x00-\x08\x0A-\x1F]|\\.)+""#);
        let dot_atom = format!(r"{atom}(\.{atom})*");
        let address = format!(r"({dot_atom}|{quoted})@[ \t]*({dot_atom}|\[[0-9A-Fa-f:.]+\])");
        let name = format!(r"({atom}|{quoted}|[ \t.])*");
        Regex::new(&format!(r"^[ \t]*({address}|{name}<{address}>)([ \t]|\([^()]*\))*$")).ok()
    });
    ADDRESS.as_ref().is_some_and(|address| address.is_match(text))
}

fn is_hostname(text: &str) -> bool {
    // Only the second character of a name without dots may be a dash.
    text.len() <= 255
        && text.split('.').all(|label| label.len() <= 63)
        && is_match!(
            text,
            r"^([0-9\pS\pL]-?[0-9\pS\pL]*|([0-9\pS\pL]([-0-9\pS\pL]*[0-9\pS\pL])?\.)+\pL{2,})$"
        )
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, digits)| {
        let mut groups = text.split(separator);
        [12, 16, 40].contains(&(groups.clone().count() * digits)) && groups.all(|group| is_hex(group, digits))
    })
}

fn is_uuid(text: &str, version: Option<u8>) -> bool {
    let digit = |at| text.bytes().filter(|byte| *byte != b'-').nth(at).unwrap_or_default();
    is_match!(text, "^[[:xdigit:]]{8}(-?[[:xdigit:]]{4}){3}-?[[:xdigit:]]{12}$")
        && version
            .is_none_or(|version| digit(12) == version && (version == b'3' || b"89abAB".contains(&digit(16))))
}

fn is_isbn(text: &str, length: usize) -> bool {
    let characters = text.chars().filter(|c| !c.is_ascii_whitespace() && *c != '-').enumerate();
    let digit =
        |(at, c): (usize, char)| if (length, at, c) == (10, 9, 'X') { Some(10) } else { c.to_digit(10) };
    let digits: Option<Vec<u32>> = characters.take(length + 1).map(digit).collect();
    digits.filter(|digits| digits.len() == length).is_some_and(|digits| match length {
        10 => digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum::<u32>().is_multiple_of(11),
        _ => digits
            .iter()
            .zip([1, 3].iter().cycle())
            .map(|(digit, weight)| digit * weight)
            .sum::<u32>()
            .is_multiple_of(10),
    })
}

fn is_credit_card(text: &str) -> bool {
    let number: String = text.chars().filter(char::is_ascii_digit).collect();
    let digits = number.chars().rev().filter_map(|digit| digit.to_digit(10));
    let luhn =
        digits.zip([1, 2].iter().cycle()).map(|(digit, weight)| digit * weight / 10 + digit * weight % 10);
    is_match!(
        &number,
        r"^(4.{12}(...)?|5[1-5].{14}|6(011|5..).{12}|3[47].{13}|3(0[0-5]|[68].).{11}|(2131|1800|35...).{11})$"
    ) && luhn.sum::<u32>().is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let is_byte = |text: &str| text.parse::<u8>().is_ok_and(|byte| byte.to_string() == text);
    let inside = text.strip_prefix("rgb(").and_then(|text| text.strip_suffix(')'));
    inside.is_some_and(|inside| {
        inside.split(',').count() == 3 && inside.split(',').map(str::trim_ascii).all(is_byte)
    })
}

fn is_date(text: &str) -> bool {
    is_match!(text, r"^(?-u)\d{4}-\d\d-\d\d$") && text.parse::<chrono::NaiveDate>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let mut parts = text.split(['T', 't']);
    parts.next().is_some_and(is_date)
        && is_match!(
            parts.next().unwrap_or_default(),
            "^([01][0-9]|2[0-3])(:[0-5][0-9]){2}(.[0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})$"
        )
}

/// Go's syntax, or any text with a number and a unit in it: `22 ns`, `3 days`.
fn is_duration(text: &str) -> bool {
    is_match!(text, r"^[-+]?(0|(([0-9]+\.?[0-9]*|\.[0-9]+)([nuµμm]?s|m|h))+)$")
        || is_match!(
            text,
            r"[0-9][ \t\n\f\r]*(?i:nano|micro|milli|sec|min|hour|day|week|([nuµm]?s|m|hr?|d|wk?)([^a-zµ]|$))"
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_tells_valid_from_invalid() {
        for (format, valid, invalid) in [
            ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
            ("uri", "https://u@example.com:8/a%20b?%", "example.com/a"),
            ("uri", "/path", "http://a b/"),
            ("email", "Jo Doe <jo.doe@example.com>", "jo..doe@example.com"),
            ("hostname", "my-host.example.com", "my-host"),
            ("ipv4", "010.0.0.1", "1.2.3"),
            ("ipv6", "::1", "1.2.3.4"),
            ("cidr", "10.0.0.1/8", "10.0.0.1"),
            ("mac", "0000.5e00.5301", "00:00:5e:00:53"),
            ("uuid", "A8098C1AF86E11DABD1A00112444BE1E", "a8098c1a"),
            ("uuid4", "025b0d74-00a2-4048-bf57-227c5111bb34", "025b0d74-00a2-4048-7f57-227c5111bb34"),
            ("isbn10", "0321751043", "0321751044"),
            ("isbn", "978-0321751041", "978-0321751042"),
            ("creditcard", "4111-1111-1111-1111", "4111-1111-1111-1112"),
            ("ssn", "111-11-1111", "111111111"),
            ("hexcolor", "#fff", "#ffff"),
            ("rgbcolor", "rgb(0, 10,255)", "rgb(0,0,256)"),
            ("byte", "YQ==", ""),
            ("date", "2024-02-29", "2023-02-29"),
            ("duration", "3 days", "3 years"),
            ("duration", "1h1.5m", "5"),
            ("date-time", "2024-02-29T01:02:03.5+01:00", "2024-02-29T01:02:03"),
            ("k8s-short-name", "a-b", "a.b"),
            ("k8s-long-name", "a.b", "A"),
        ] {
            let check = lookup(format).unwrap();
            assert_eq!((check(valid), check(invalid)), (true, false), "{format}");
        }
    }
}
