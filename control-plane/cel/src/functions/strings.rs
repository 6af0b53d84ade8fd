//! The `strings` extension. Upstream: cel-go's `ext.Strings`.

use super::{Function, index, int, made, method, plain, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::functions::format::fill;
use crate::value::{Text, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    method("startsWith", 1, |values, budget| test(values, budget, |text, part| text.starts_with(part))),
    method("endsWith", 1, |values, budget| test(values, budget, |text, part| text.ends_with(part))),
    method("contains", 1, |values, budget| test(values, budget, |text, part| text.contains(part))),
    method("charAt", 1, char_at),
    method("indexOf", 1, |values, budget| find(values, budget, false)).or(1),
    method("lastIndexOf", 1, |values, budget| find(values, budget, true)).or(1),
    method("lowerAscii", 0, |values, budget| change(values, budget, |text| text.to_ascii_lowercase())),
    method("upperAscii", 0, |values, budget| change(values, budget, |text| text.to_ascii_uppercase())),
    method("trim", 0, |values, budget| change(values, budget, |text| text.trim().to_owned())),
    method("reverse", 0, reverse),
    method("replace", 2, replace).or(1),
    method("split", 1, split).or(1),
    method("substring", 1, substring).or(1),
    method("join", 0, join).or(1),
    method("format", 1, fill),
    plain("strings.quote", 1, quote),
    // A key, as the path of a JSON patch has it (RFC 6901).
    plain("jsonpatch.escapeKey", 1, |values, budget| {
        change(values, budget, |key| key.replace('~', "~0").replace('/', "~1"))
    }),
];

fn test<'a>(
    values: &[Value<'a>],
    budget: &Budget,
    holds: fn(&str, &str) -> bool,
) -> Result<Value<'a>, Fault> {
    let (whole, part) = (text(values, 0)?, text(values, 1)?);
    budget.pay_bytes(whole.len() + part.len())?;
    Ok(Value::Bool(holds(whole, part)))
}

fn change<'a>(values: &[Value<'a>], budget: &Budget, change: fn(&str) -> String) -> Result<Value<'a>, Fault> {
    let text = text(values, 0)?;
    budget.pay_bytes(text.len())?;
    Ok(Value::Text(change(text).into()))
}

/// Where the character of this number begins; the end of the text for the one after the last.
fn place(text: &str, number: usize) -> Option<usize> {
    text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(number)
}

fn char_at<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let text = text(values, 0)?;
    budget.pay_bytes(text.len())?;
    let number = index(values, 1, text.len())?;
    let out_of_range = || Fault::new(format!("index out of range: {number}"));
    let at = place(text, number).ok_or_else(out_of_range)?;
    Ok(Value::Text(text[at..].chars().next().map(String::from).unwrap_or_default().into()))
}

/// The place of a part, or of an element in a list; -1 where there is none.
fn find<'a>(values: &[Value<'a>], budget: &Budget, from_the_end: bool) -> Result<Value<'a>, Fault> {
    if values[0].type_name() == "list" {
        return super::lists::find(values, budget, from_the_end);
    }
    let (whole, part) = (text(values, 0)?, text(values, 1)?);
    // It may be looked for at every place.
    budget.pay_bytes(whole.len() + part.len())?;
    let bound = match values.get(2) {
        Some(_) => Some(
            place(whole, index(values, 2, whole.len())?).ok_or_else(|| Fault::new("index out of range"))?,
        ),
        None => None,
    };
    let found = match (from_the_end, bound) {
        (false, bound) => {
            let from = bound.unwrap_or(0);
            whole[from..].find(&**part).map(|at| at + from)
        }
        (true, None) => whole.rfind(&**part),
        (true, Some(last)) => {
            let end = (last + part.len()).min(whole.len());
            let end = (end..=whole.len()).find(|end| whole.is_char_boundary(*end)).unwrap_or(whole.len());
            whole[..end].rfind(&**part).filter(|at| *at <= last)
        }
    };
    Ok(Value::Int(found.map_or(-1, |at| whole[..at].chars().count() as i64)))
}

fn reverse<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    if values[0].type_name() == "list" {
        let mut elements = values[0].elements(budget)?;
        elements.reverse();
        return Ok(Value::list(elements));
    }
    change(values, budget, |text| text.chars().rev().collect())
}

fn replace<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (whole, old, new) = (text(values, 0)?, text(values, 1)?, text(values, 2)?);
    let most = match values.get(3) {
        Some(_) => usize::try_from(int(values, 3)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    budget.pay_bytes(whole.len())?;
    // Paid for before it is made: it may be much longer.
    let count = whole.matches(&**old).take(most).count();
    budget.pay_bytes(count.saturating_mul(new.len()))?;
    Ok(Value::Text(whole.replacen(&**old, new, count).into()))
}

fn split<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (whole, by) = (text(values, 0)?, text(values, 1)?);
    let most = match values.get(2) {
        Some(_) => usize::try_from(int(values, 2)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    budget.pay(whole.len() + 1)?;
    if most == 0 {
        return Ok(Value::list(Vec::new()));
    }
    budget.pay_list(whole.matches(&**by).take(most).count())?;
    let parts: Vec<&str> = match by.is_empty() {
        // Go has nothing before the first character, nor after the last.
        true => {
            let mut rest = &**whole;
            let mut parts = Vec::new();
            while let Some(first) = rest.chars().next() {
                let end = if parts.len() + 1 == most { rest.len() } else { first.len_utf8() };
                parts.push(&rest[..end]);
                rest = &rest[end..];
            }
            parts
        }
        false => whole.splitn(most, &**by).collect(),
    };
    Ok(Value::list(parts.into_iter().map(|part| Value::Text(Text::from(part.to_owned()))).collect()))
}

fn substring<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let whole = text(values, 0)?;
    budget.pay_bytes(whole.len())?;
    let out_of_range = || Fault::new("index out of range");
    let start = place(whole, index(values, 1, whole.len())?).ok_or_else(out_of_range)?;
    let end = match values.get(2) {
        Some(_) => place(whole, index(values, 2, whole.len())?).ok_or_else(out_of_range)?,
        None => whole.len(),
    };
    let part = whole.get(start..end).ok_or_else(|| Fault::new("invalid substring range"))?;
    Ok(Value::Text(part.to_owned().into()))
}

fn join<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let between = match values.get(1) {
        Some(_) => text(values, 1)?.to_string(),
        None => String::new(),
    };
    let mut joined = String::new();
    for (at, element) in values[0].elements(budget)?.iter().enumerate() {
        let Value::Text(text) = element else { return Err(Fault::no_overload()) };
        budget.pay_bytes(text.len() + between.len())?;
        if at > 0 {
            joined.push_str(&between);
        }
        joined.push_str(text);
    }
    Ok(Value::Text(joined.into()))
}

fn quote<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let text = text(values, 0)?;
    budget.pay_bytes(text.len() * 2)?;
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            '\\' => quoted.push_str("\\\\"),
            '"' => quoted.push_str("\\\""),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    made(quoted, budget)
}
