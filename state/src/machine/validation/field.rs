//! Field validators and rejection constructors.

use crate::access::project::{DEFAULT_PROJECT, SEPARATOR};
use crate::machine::rejection::Rejection;
use crate::machine::version::{ClusterFeature, ClusterVersion};

pub const NAME_LENGTH_MAX: usize = 63;
/// Maximum length of an external name, such as a user name, in bytes.
const LABEL_BYTES_MAX: usize = 255;
/// Maximum length of a description, reason or address, in bytes.
pub const TEXT_BYTES_MAX: usize = 4_096;
/// Values in rejections are truncated to this many characters.
const QUOTED_MAX: usize = 80;

/// A rejection for an invalid field.
pub fn invalid(field: impl Into<String>, reason: impl Into<String>) -> Rejection {
    Rejection::Invalid {
        field: field.into(),
        reason: reason.into(),
    }
}

/// A rejection for an object whose state does not allow the operation.
pub fn wrong_state(kind: &str, name: &str, state: impl Into<String>, hint: impl Into<String>) -> Rejection {
    Rejection::WrongState {
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: state.into(),
        hint: hint.into(),
    }
}

/// A rejection for a concurrently modified object.
pub fn conflict(kind: &str, name: &str, expected: impl Into<String>, found: impl Into<String>) -> Rejection {
    Rejection::Conflict {
        kind: kind.to_owned(),
        name: name.to_owned(),
        expected: expected.into(),
        found: found.into(),
    }
}

/// Rejects a field whose condition does not hold.
pub fn ensure(condition: bool, field: &str, reason: impl FnOnce() -> String) -> Result<(), Rejection> {
    if condition { Ok(()) } else { Err(invalid(field, reason())) }
}

/// Rejects a `count` above `limit`.
#[inline]
pub fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Rejection> {
    if count <= limit {
        Ok(())
    } else {
        Err(Rejection::Limit {
            what: what.to_owned(),
            limit: limit as u64,
        })
    }
}

/// Validates a name: a lower-case letter, then lower-case letters, digits, `-` and single `_`.
///
/// Double underscores are rejected because features are called `view__feature`.
pub fn check_name(field: &str, name: &str) -> Result<(), Rejection> {
    let has_valid_start = name.starts_with(|first: char| first.is_ascii_lowercase());
    let has_valid_chars = name
        .chars()
        .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-');
    ensure(
        has_valid_start && has_valid_chars && name.len() <= NAME_LENGTH_MAX,
        field,
        || {
            format!(
                "`{}` is not a name: it must start with a lower-case letter, go on with lower-case letters, digits, \
             `_` and `-`, and have at most {NAME_LENGTH_MAX} characters",
                abbreviate(name)
            )
        },
    )?;
    ensure(!name.contains("__"), field, || {
        format!("`{name}` has two underscores in a row, which separate view and feature in feature names")
    })
}

/// Validates the stored name of an object that a project owns: a name, or since cluster version 3 also `PROJECT.NAME`.
pub fn check_object_name(version: ClusterVersion, field: &str, name: &str) -> Result<(), Rejection> {
    let is_project = |prefix: &str| prefix != DEFAULT_PROJECT && check_name(field, prefix).is_ok();
    match name.split_once(SEPARATOR) {
        Some((project, local)) if version.supports(ClusterFeature::Projects) && is_project(project) => {
            check_name(field, local)
        }
        Some(_) | None => check_name(field, name),
    }
}

/// The timestamp columns that every row has.
const TIME_COLUMNS: [&str; 2] = ["event_time", "created_time"];

/// Validates a column or join key name. The timestamp column names are reserved.
pub fn check_column_name(field: &str, name: &str) -> Result<(), Rejection> {
    check_name(field, name)?;
    ensure(!TIME_COLUMNS.contains(&name), field, || {
        format!("`{name}` is the name of one of the times that every row carries")
    })
}

/// Validates an id or address: short, printable and without spaces.
pub fn check_token(field: &str, token: &str) -> Result<(), Rejection> {
    let printable = token.chars().all(|c| c.is_ascii_graphic());
    ensure(
        !token.is_empty() && token.len() <= 255 && printable,
        field,
        || {
            format!(
                "`{}` must be 1 to 255 printable characters without spaces",
                abbreviate(token)
            )
        },
    )
}

/// Whether a string is a valid external name for a user, source or object: short and on one line.
pub fn is_label(text: &str) -> bool {
    text.len() <= LABEL_BYTES_MAX && !text.chars().any(char::is_control)
}

/// Validates an external name for a user, source or object.
pub fn check_label(field: &str, label: &str) -> Result<(), Rejection> {
    ensure(is_label(label), field, || {
        let label = abbreviate(label);
        format!(
            "`{}` must have at most {LABEL_BYTES_MAX} bytes and no control characters",
            label.escape_debug()
        )
    })
}

/// Validates free-form text.
pub fn check_text(field: &str, text: &str) -> Result<(), Rejection> {
    ensure(text.len() <= TEXT_BYTES_MAX, field, || {
        format!(
            "{} bytes are more than the {TEXT_BYTES_MAX} that are kept",
            text.len()
        )
    })
}

/// Rejects NaN and infinities.
pub fn check_finite(field: &str, number: f64) -> Result<(), Rejection> {
    ensure(number.is_finite(), field, || {
        format!("{number} is not a finite number")
    })
}

/// Truncates a string for use in a message.
pub fn abbreviate(text: &str) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
