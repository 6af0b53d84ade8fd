//! Size estimates, and the paths that look them up in a schema. Upstream: cel-go's `checker.SizeEstimate` and the
//! `sizeEstimator`s of CRDs and DRA.

use std::cell::RefCell;
use std::rc::Rc;

use super::{Decl, Type};

/// The bounds of a length.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) min: u64,
    pub(super) max: u64,
}

impl Size {
    pub(super) const UNKNOWN: Size = Size::at_most(u64::MAX);

    pub(super) const fn exactly(size: u64) -> Size {
        Size { min: size, max: size }
    }

    pub(super) const fn at_most(max: u64) -> Size {
        Size { min: 0, max }
    }

    pub(super) fn union(self, other: Size) -> Size {
        Size { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    pub(super) fn plus(self, other: Size) -> Size {
        Size { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }
}

/// The steps from a variable to a value: field names, `@items`, `@keys` and `@values`.
///
/// It shares its storage as a Go slice does, because cel-go's does: extending a path that has spare capacity
/// overwrites the last step of a sibling. That decides which size upstream takes for the range of a nested
/// comprehension, and so which rules it accepts.
#[derive(Debug, Clone, Default)]
pub(super) struct Path<'a> {
    storage: Rc<RefCell<Vec<&'a str>>>,
    length: usize,
}

impl<'a> Path<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn append(&self, step: &'a str) -> Path<'a> {
        let length = self.length + 1;
        if let Some(spare) = self.storage.borrow_mut().get_mut(self.length) {
            *spare = step;
            return Path { storage: self.storage.clone(), length };
        }
        let mut steps = self.steps();
        steps.resize(length.next_power_of_two(), step);
        Path { storage: Rc::new(RefCell::new(steps)), length }
    }

    pub(super) fn steps(&self) -> Vec<&'a str> {
        self.storage.borrow().iter().take(self.length).copied().collect()
    }
}

/// The declaration that bounds the sizes in an expression.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sizes<'a> {
    /// `self` of a validation rule. Every path is taken to begin there, whatever its first step.
    Rule(&'a Decl),
    /// `device` of a selector, where `.name` selects an attribute as `['name']` does.
    Device(&'a Decl),
}

impl Sizes<'_> {
    pub(super) fn at(self, steps: &[&str]) -> Option<Size> {
        let (first, steps) = steps.split_first()?;
        let mut decl = match self {
            Sizes::Rule(root) => root,
            Sizes::Device(root) => Some(root).filter(|_| *first == "device")?,
        };
        for step in steps {
            decl = match (*step, &decl.ty) {
                ("@items" | "@values", _) => decl.element.as_deref()?,
                ("@keys", _) => decl.key.as_deref()?,
                (field, Type::Object(object)) => object.fields.get(field)?,
                _ => decl.element.as_deref().filter(|element| element.ty == Type::Any)?,
            };
        }
        Some(Size::at_most(decl.max_elements))
    }
}
