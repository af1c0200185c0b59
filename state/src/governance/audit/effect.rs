//! What a command does, and to which object, as its audit record names it.
//!
//! The proposing node puts the result into the log entry, so renaming an operation does not affect replay. An operation has the name
//! of its RPC where there is one, so that a change and a denied attempt at it match the same filter.

use super::Operation;
use crate::access::{Action, Object, ObjectKind};

/// The audited effect of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    pub operation: Operation,
    /// The action that it amounts to.
    pub action: Action,
    /// Its object; `None` if the command has only an ID, so that the request must supply the name.
    pub object: Option<Object>,
}

impl Effect {
    pub(crate) fn new(action: Action, operation: &str) -> Self {
        Self {
            operation: Operation::new(operation, ""),
            action,
            object: None,
        }
    }

    pub(crate) fn on(self, kind: ObjectKind, name: &str) -> Self {
        let object = Some(Object::named(kind, name));
        Self { object, ..self }
    }

    pub(crate) fn on_all(self, kind: ObjectKind) -> Self {
        let object = Some(Object::all(kind));
        Self { object, ..self }
    }

    /// Names an object that has no kind of its own, such as `access/token:ci`.
    pub(crate) fn on_part(self, kind: ObjectKind, part: &str, name: impl std::fmt::Display) -> Self {
        self.on(kind, &format!("{part}:{name}"))
    }

    pub(crate) fn detail(self, detail: impl AsRef<str>) -> Self {
        let operation = Operation::new(&self.operation.name, detail.as_ref());
        Self { operation, ..self }
    }
}

pub(crate) fn alter(operation: &str) -> Effect {
    Effect::new(Action::Alter, operation)
}

pub(crate) fn write(operation: &str) -> Effect {
    Effect::new(Action::Write, operation)
}
