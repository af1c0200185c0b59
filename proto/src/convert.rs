//! Conversions: `TryFrom` from the wire to the domain, `From` from the domain to the wire; one file per service.
//!
//! These conversions check that a message is complete and well formed. The domain validates its semantics.

pub mod access;
mod alerting;
mod backup;
mod calendar;
pub mod cluster;
mod comparison;
mod dataset;
pub mod explanation;
pub mod expression;
mod features;
pub mod inference;
mod labels;
mod monitoring;
pub mod output;
pub mod packed;
mod pipeline;
mod program;
mod project;
mod registry;
mod serving;
mod source;
pub mod table;
pub mod tracking;
mod training;
mod typed_signature;
mod value;
pub mod vector_index;

pub use features::{declared_type, type_parameters};
pub use typed_signature::decode_typed_signature;
pub use value::{data_type, digest, value_unchecked};

/// A wire value that has no equivalent in the domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} is invalid: {reason}")]
pub struct InvalidField {
    /// The field's path, for instance `views[0].columns[2].data_type`.
    pub field: String,
    /// The offending value and why it is invalid.
    pub reason: String,
}

impl InvalidField {
    /// Creates an error for `field`.
    pub fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            reason: reason.into(),
        }
    }

    /// Prefixes the field path with `parent`.
    #[must_use]
    pub fn within(self, parent: &str) -> Self {
        let field = if self.field.is_empty() {
            parent.to_owned()
        } else {
            format!("{parent}.{}", self.field)
        };
        Self { field, ..self }
    }
}

/// The message in `field`, or an error if it is missing.
pub fn required<T>(message: Option<T>, field: &str) -> Result<T, InvalidField> {
    message.ok_or_else(|| InvalidField::new(field, "it is missing"))
}

/// Converts every item of a repeated field; an error names the item's position.
pub fn try_convert_all<W, D>(items: Vec<W>, field: &str) -> Result<Vec<D>, InvalidField>
where
    D: TryFrom<W, Error = InvalidField>,
{
    let convert = |(position, item)| {
        D::try_from(item).map_err(|error: InvalidField| error.within(&format!("{field}[{position}]")))
    };
    items.into_iter().enumerate().map(convert).collect()
}

/// Maps the empty string, which means unset on the wire, to `None`.
pub fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Converts every item to its wire type.
fn convert_all<D, W: From<D>>(items: Vec<D>) -> Vec<W> {
    items.into_iter().map(W::from).collect()
}
