//! Field validators and rejection constructors.

use crate::access::project::{DEFAULT_PROJECT, SEPARATOR};
use crate::catalog::evolution::split_dropped;
use crate::catalog::rule_features::SUFFIX;
use crate::catalog::window::ALL_ROWS;
use crate::machine::rejection::Rejection;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::registry::component;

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
    check_single_underscores(field, name)
}

fn check_single_underscores(field: &str, name: &str) -> Result<(), Rejection> {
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

/// The prediction log and its exports have columns that begin with these.
const RESERVED_PREFIXES: [&str; 3] = ["covey.", "covey__", "asked__"];

/// Validates the name of a value in a row or request: a name, or since cluster version 4 any text that has no other meaning.
pub fn check_field_name(version: ClusterVersion, field: &str, name: &str) -> Result<(), Rejection> {
    if version.lacks(ClusterFeature::ColumnNames) {
        return check_name(field, name);
    }
    let is_unprintable = |c: char| c.is_control() && !c.is_ascii_whitespace();
    let problem = if name.is_empty() || name.len() > LABEL_BYTES_MAX {
        format!("must have 1 to {LABEL_BYTES_MAX} bytes")
    } else if name.contains(is_unprintable) {
        "has a control character".to_owned()
    } else if name == ALL_ROWS {
        "stands for all rows".to_owned()
    } else if names_components(name) {
        "is how a vector's component is named".to_owned()
    } else if split_dropped(name).is_some() {
        "is how a dropped column is named".to_owned()
    } else if name.ends_with(SUFFIX) {
        format!("has the reserved suffix `{SUFFIX}`")
    } else if let Some(prefix) = RESERVED_PREFIXES.into_iter().find(|it| name.starts_with(*it)) {
        format!("has the reserved prefix `{prefix}`")
    } else {
        return Ok(());
    };
    let reason = format!(
        "`{}` {problem}; rename the column",
        abbreviate(name).escape_debug()
    );
    Err(invalid(field, reason))
}

/// Whether a column's feature would be read as a vector's component, or as a range of them.
fn names_components(column: &str) -> bool {
    let names = component::expand(&[format!("view__{column}")]);
    names.iter().any(|it| component::split(it).is_some())
}

/// Validates the name of a join key. One with two underscores would refer to a feature.
pub fn check_key_name(version: ClusterVersion, field: &str, name: &str) -> Result<(), Rejection> {
    check_column_name(version, field, name)?;
    check_single_underscores(field, name)
}

/// Validates the name of a column or feature. The timestamp column names are reserved.
pub fn check_column_name(version: ClusterVersion, field: &str, name: &str) -> Result<(), Rejection> {
    check_field_name(version, field, name)?;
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
