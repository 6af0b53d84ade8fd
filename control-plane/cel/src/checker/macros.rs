//! The types of macros. Errors name the operators that cel-go expands a macro to. Upstream: cel-go's
//! `checkComprehension`.

use super::{Checker, Generic, Type, mismatch};
use crate::issue::Issue;
use crate::syntax::{Each, Node, What};

impl<'a> Checker<'a> {
    pub(super) fn comprehension(&mut self, at: usize, each: &'a Each) -> Type {
        let range = self.check(&each.over);
        let (key, value) = self.range(each.over.at, &range);
        // With one variable, a map is the list of its keys.
        let item =
            if each.key.is_none() && range.inside(Generic::Map).is_some() { key.clone() } else { value };
        let outer = self.locals.len();
        self.locals.extend(each.key.as_deref().map(|name| (name, key.clone())));
        self.locals.push((&each.item, item.clone()));
        let filter = each.filter.as_ref().map(|filter| self.check(filter));
        let body = self.check(&each.body);
        self.locals.truncate(outer);
        let result = match each.what {
            What::All | What::Exists if self.is_assignable(&body, &Type::Bool) => Type::Bool,
            What::All | What::Exists => {
                self.fail(mismatch(each.body.at, &Type::Bool, &body));
                Type::Bool
            }
            What::ExistsOne => {
                self.condition(at, body, &Type::Int);
                Type::Bool
            }
            What::Filter => {
                let list = Type::list(item);
                self.condition(at, body, &list);
                list
            }
            What::List => Type::list(body),
            What::Map => Type::map(key, body),
            What::Entries => {
                let entries = Type::map(self.fresh(), self.fresh());
                self.resolve(at, "cel.@mapInsert", false, &[entries, body])
            }
            What::SortBy => self.resolve(at, "@sortByAssociatedKeys", true, &[range, Type::list(body)]),
        };
        if let Some(filter) = filter {
            self.condition(at, filter, &result);
        }
        result
    }

    /// Checks a predicate that chooses between two values of the accumulator.
    fn condition(&mut self, at: usize, predicate: Type, accumulator: &Type) {
        if !self.is_assignable(&predicate, &Type::Bool) {
            self.no_overload(at, "_?_:_", false, &[predicate, accumulator.clone(), accumulator.clone()]);
        }
    }

    /// The types of the indexes or keys of a range, and of its values.
    fn range(&mut self, at: usize, range: &Type) -> (Type, Type) {
        match range {
            Type::Generic(generic, parameters) => match (generic, &**parameters) {
                (Generic::List, [element]) => return (Type::Int, element.clone()),
                (Generic::Map, [key, value]) => return (key.clone(), value.clone()),
                _ => {}
            },
            Type::Dyn | Type::Error | Type::Variable(_) => {
                self.is_assignable(&Type::Dyn, range);
                return (Type::Dyn, Type::Dyn);
            }
            _ => {}
        }
        let why = "cannot be range of a comprehension (must be list, map, or dynamic)";
        (self.fail(Issue::new(at, format_args!("expression of type '{range}' {why}"))), Type::Error)
    }

    pub(super) fn bind(&mut self, at: usize, name: &'a str, value: &'a Node, then: &'a Node) -> Type {
        if !self.env.has_bindings {
            return self.undeclared_function(at, "cel.bind");
        }
        let value = self.check(value);
        self.with_local(name, value, then)
    }

    pub(super) fn opt_map(
        &mut self,
        at: usize,
        of: &'a Node,
        name: &'a str,
        then: &'a Node,
        flat: bool,
    ) -> Type {
        let of = [self.check(of)];
        self.resolve(at, "hasValue", true, &of);
        let value = self.resolve(at, "value", true, &of);
        let made = self.with_local(name, value, then);
        let none = Type::optional(self.fresh());
        self.resolve(at, "_?_:_", false, &[Type::Bool, if flat { made } else { Type::optional(made) }, none])
    }

    fn with_local(&mut self, name: &'a str, ty: Type, node: &'a Node) -> Type {
        self.locals.push((name, ty));
        let result = self.check(node);
        self.locals.pop();
        result
    }
}
