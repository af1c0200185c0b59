//! Failures from panics that were caught.

use std::any::Any;

use super::Failure;

impl Failure {
    /// Converts a caught panic, keeping its message.
    pub fn panicked(what: impl Into<String>, panic: Box<dyn Any + Send>) -> Self {
        let text = match panic.downcast::<String>() {
            Ok(text) => *text,
            Err(other) => other
                .downcast::<&'static str>()
                .map_or_else(|_| "no message".to_owned(), |text| (*text).to_owned()),
        };
        Self::internal(what, format!("it panicked: {text}"))
    }
}
