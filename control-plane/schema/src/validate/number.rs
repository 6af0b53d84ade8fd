//! The keywords of numbers. As in Go, a number is an `int64` if it is written as one, or else a `float64`.
//!
//! Upstream: `numberValidator` in `k8s.io/kube-openapi/pkg/validation/validate`.

use std::cmp::Ordering;

use serde_json::Value;

use super::Node;
use super::check::Check;

/// Whether a float is an integer that JSON can hold exactly, apart from a rounding error.
pub(super) fn is_integer(number: f64) -> bool {
    number.abs() < 2f64.powi(53) && (number - number.round()).abs() <= 1e-9 * number.round().abs()
}

/// Whether a number is in the range of a type and format.
fn fits(number: &Value, type_: &str, format: &str) -> bool {
    let float = number.as_f64().unwrap_or_default();
    match (type_, format) {
        ("integer", "int32") => f64::from(float as i32) == float,
        ("integer", _) => number.is_i64() || float.fract() == 0.0 && float.abs() < 2f64.powi(63),
        ("number", "float") => (float as f32).is_finite(),
        _ => true,
    }
}

/// A float as Go's `%v` prints it.
fn go_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific
        .split_once('e')
        .and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)))
    {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

impl Check<'_> {
    pub(super) fn number(&mut self, value: &Value, schema: Node<'_>, format: &str) {
        let type_ = if schema.is_int_or_string() { "" } else { schema.type_() };
        let float = value.as_f64().unwrap_or_default();
        self.range(value, "Checked", type_, format);
        if let Some(factor) = schema.get("multipleOf") {
            let is_in_range = self.range(factor, "MultipleOf", type_, format);
            let integer = value.as_i64().filter(|_| is_in_range);
            self.multiple_of(value, integer, factor.as_f64().unwrap_or_default());
        }
        for (keyword, exclusive, name, beyond, relation) in [
            ("minimum", "exclusiveMinimum", "Minimum boundary", Ordering::Less, "greater"),
            ("maximum", "exclusiveMaximum", "Maximum boundary", Ordering::Greater, "less"),
        ] {
            let Some(bound) = schema.get(keyword) else { continue };
            let is_in_range = self.range(bound, name, type_, format);
            let bound = bound.as_f64().unwrap_or_default();
            // Upstream truncates the bound of an integer.
            let integer = value.as_i64().filter(|_| is_in_range);
            let order =
                integer.map_or(float.partial_cmp(&bound), |integer| Some(integer.cmp(&(bound as i64))));
            let exclusive = schema.flag(exclusive);
            if order == Some(beyond) || exclusive && order == Some(Ordering::Equal) {
                let bound = if integer.is_some() { (bound as i64).to_string() } else { go_float(bound) };
                let or_equal = if exclusive { "" } else { "or equal to " };
                self.invalid(value, format_args!("should be {relation} than {or_equal}{bound}"));
            }
        }
    }

    fn range(&mut self, number: &Value, name: &str, type_: &str, format: &str) -> bool {
        let fits = fits(number, type_, format);
        if !fits {
            let format =
                if format.is_empty() { "(default format)".into() } else { format!("with format {format}") };
            self.add_to_root(|place| format!("{name} value must be of type {type_} {format} in {place}"));
        }
        fits
    }

    fn multiple_of(&mut self, value: &Value, integer: Option<i64>, factor: f64) {
        let float = value.as_f64().unwrap_or_default();
        let (factor, is_multiple) = match integer {
            Some(integer) => (factor.trunc(), integer.checked_rem(factor as i64) == Some(0)),
            None => (factor, is_integer(if factor < 1.0 { 1.0 / factor * float } else { float / factor })),
        };
        let shown = || if integer.is_some() { (factor as i64).to_string() } else { go_float(factor) };
        if factor <= 0.0 {
            let factor = if factor.fract() == 0.0 { Value::from(factor as i64) } else { factor.into() };
            self.add_value(&factor, |place| {
                format!("factor MultipleOf declared for {place} must be positive: {}", shown())
            });
        } else if !is_multiple {
            self.invalid(value, format_args!("should be a multiple of {}", shown()));
        }
    }
}
