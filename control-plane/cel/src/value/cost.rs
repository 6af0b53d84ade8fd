//! Size-dependent runtime cost of values, on top of the cost per step. Upstream:
//! `k8s.io/apiserver/pkg/cel/library` (`CostEstimator`).

use skiff_apimachinery::limits;

use super::Value;
use crate::budget::Budget;
use crate::fault::Fault;

impl Value<'_> {
    /// Steps for reading or copying the text that it holds.
    pub(crate) fn weight(&self) -> usize {
        let bytes = match self {
            Value::Text(text) => text.len(),
            Value::Url(url) => url.text().len(),
            Value::Semver(version) => version.pre.len() + version.build.len(),
            Value::Authority(authority) => authority.bytes(),
            _ => 0,
        };
        bytes / 8
    }

    /// Bytes that were decoded from base64 to read it out of an object.
    pub(crate) fn decoded_bytes(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Optional(Some(value)) => value.decoded_bytes(),
            _ => 0,
        }
    }

    /// Refuses a value that an expression has nested too deeply: variables and macros can wrap a value again and
    /// again, and comparing or dropping it recurses.
    pub(crate) fn check_depth(&self, depth: usize, budget: &Budget) -> Result<(), Fault> {
        let inner = |value: &Value<'_>| {
            if depth >= limits::DEPTH {
                return Err(Fault::new(format!("a value is nested deeper than {} levels", limits::DEPTH)));
            }
            budget.pay(1)?;
            value.check_depth(depth + 1, budget)
        };
        match self {
            Value::List(values) => values.iter().try_for_each(inner),
            Value::Map(entries) => entries.values().try_for_each(inner),
            Value::Optional(Some(value)) => inner(value),
            _ => Ok(()),
        }
    }
}
