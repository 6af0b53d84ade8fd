//! The accumulator of a comprehension. Upstream: `evalFold` in cel-go's `interpreter`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Outcome;
use crate::budget::Budget;
use crate::fault::Fault;
use crate::runtime_cost;
use crate::syntax::What;
use crate::value::{Key, Value};

/// What a macro has made so far.
pub(super) struct Accumulator<'a> {
    what: What,
    found: usize,
    failed: Option<Fault>,
    values: Vec<Value<'a>>,
    /// What the values are sorted by.
    by: Vec<Value<'a>>,
    map: BTreeMap<Key<'a>, Value<'a>>,
}

impl<'a> Accumulator<'a> {
    pub(super) fn new(what: What) -> Accumulator<'a> {
        Accumulator { what, found: 0, failed: None, values: Vec::new(), by: Vec::new(), map: BTreeMap::new() }
    }

    /// Takes what came of an element; answers whether the others do not matter any more.
    pub(super) fn add(
        &mut self,
        key: Value<'a>,
        item: Value<'a>,
        made: Outcome<'a>,
        budget: &Budget,
    ) -> Result<bool, Fault> {
        let decides = match self.what {
            What::All => Some(false),
            What::Exists => Some(true),
            _ => None,
        };
        if let Some(decides) = decides {
            return match made {
                Ok(Value::Bool(value)) => {
                    self.found += usize::from(value == decides);
                    Ok(value == decides)
                }
                Ok(_) => Err(Fault::no_overload()),
                Err(fault) if fault.limit.is_some() => Err(fault),
                // Another element may make up for it.
                Err(fault) => {
                    self.failed = self.failed.take().or(Some(fault));
                    Ok(false)
                }
            };
        }
        let made = made?;
        match self.what {
            What::ExistsOne | What::Filter => {
                let Value::Bool(holds) = made else { return Err(Fault::no_overload()) };
                self.found += usize::from(holds);
                self.values.extend(holds.then_some(item));
            }
            What::Map => {
                budget.pay(key.weight())?;
                let key = key.key().ok_or_else(Fault::no_overload)?;
                self.map.insert(key, made);
            }
            What::Entries => {
                let Value::Map(entries) = &made else { return Err(Fault::no_overload()) };
                for (key, value) in entries.iter() {
                    budget.pay(3 + key.value().weight())?;
                    if self.map.insert(key.clone(), value.clone()).is_some() {
                        return Err(Fault::new("insert failed: key already exists"));
                    }
                }
            }
            What::SortBy => {
                self.by.push(made);
                self.values.push(item);
            }
            _ => self.values.push(made),
        }
        Ok(false)
    }

    pub(super) fn finish(self, budget: &Budget) -> Outcome<'a> {
        if let Some(fault) = self.failed.filter(|_| self.found == 0) {
            return Err(fault);
        }
        Ok(match self.what {
            What::All => Value::Bool(self.found == 0),
            What::Exists => Value::Bool(self.found > 0),
            What::ExistsOne => Value::Bool(self.found == 1),
            What::Filter | What::List => Value::list(self.values),
            What::Map | What::Entries => Value::Map(Arc::new(self.map)),
            What::SortBy => {
                budget.charge(runtime_cost::of_sort(self.by.len() as u64))?;
                let pairs: Vec<_> = self.by.into_iter().zip(self.values).collect();
                let pairs = crate::functions::sort(pairs, &|(by, _)| by, budget)?;
                Value::list(pairs.into_iter().map(|(_, value)| value).collect())
            }
        })
    }
}
