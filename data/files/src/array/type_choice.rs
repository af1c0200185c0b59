//! Chooses the column type that an Arrow field is read as, from the field alone.

use arrow_schema::extension::EXTENSION_TYPE_NAME_KEY;
use arrow_schema::{DataType as ArrowType, Field, FieldRef};
use covey_values::DataType;
use covey_values::value::list::Element;

use super::{infer_type, is_binary};
use crate::parsing::sequence;

/// The extension type of UUIDs.
pub(super) const UUID: &str = "arrow.uuid";
/// The extension type of booleans that take a byte each.
pub(super) const BOOL8: &str = "arrow.bool8";
/// Extension types whose stored values do not mean what their storage type does.
const OPAQUE: [&str; 2] = ["arrow.opaque", "pandas.period"];

/// Marks a field of 16 bytes as a UUID.
pub(crate) fn as_uuid(field: &Field) -> Field {
    let mut field = field.clone();
    let name = (EXTENSION_TYPE_NAME_KEY.to_owned(), UUID.to_owned());
    field.metadata_mut().extend([name]);
    field
}

/// The type of a field for messages.
pub(crate) fn type_name(field: &Field) -> String {
    let name = field.extension_type_name();
    name.map_or_else(|| field.data_type().to_string(), str::to_owned)
}

/// The type of a file's undeclared column, if it has one.
pub fn file_type(field: &Field) -> Option<DataType> {
    match (field.extension_type_name(), field.data_type()) {
        (Some(UUID), ArrowType::FixedSizeBinary(16)) => Some(DataType::String),
        (Some(BOOL8), ArrowType::Int8) => Some(DataType::Bool),
        (Some(name), _) if OPAQUE.contains(&name) => None,
        (_, storage) => infer_type(storage),
    }
}

/// The type of a request's undeclared column, if it has one. Unlike in a file, narrow numbers, dates, bytes and lists keep theirs.
pub fn request_type(field: &Field) -> Option<DataType> {
    let storage = match field.data_type() {
        ArrowType::Dictionary(_, values) => values,
        other => other,
    };
    Some(match storage {
        ArrowType::FixedSizeList(item, length) if item.data_type().is_floating() && *length > 0 => {
            DataType::Vector(u16::try_from(*length).ok()?)
        }
        ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _) => {
            DataType::List(Element::new(request_type(item)?)?)
        }
        ArrowType::FixedSizeBinary(_) if field.extension_type_name().is_none() => DataType::Bytes,
        binary if is_binary(binary) => DataType::Bytes,
        ArrowType::Int32 => DataType::Int32,
        ArrowType::Float16 | ArrowType::Float32 => DataType::Float32,
        ArrowType::Date32 | ArrowType::Date64 => DataType::Date,
        _ => file_type(field)?,
    })
}

/// The type to read a model's own input as. A model knows only one spelling of a float, boolean or time as a category, so such a
/// column keeps its type, which the model rejects.
pub fn model_input_type(field: &Field, declared: DataType) -> DataType {
    let storage = match field.data_type() {
        ArrowType::Dictionary(_, values) => values,
        other => other,
    };
    let has_spellings =
        storage.is_floating() || storage.is_temporal() || file_type(field) == Some(DataType::Bool);
    match file_type(field) {
        Some(own) if declared == DataType::String && has_spellings => own,
        _ => declared,
    }
}

/// Whether any value of a field can be read as this type.
pub(crate) fn is_readable_as(field: &Field, target: DataType) -> bool {
    match (item_field(field.data_type()), field.data_type()) {
        (Some(item), _) => target.is_sequence() && is_readable_as(item, sequence::item_type(Some(target))),
        (None, ArrowType::FixedSizeBinary(_)) if field.extension_type_name().is_none() => {
            matches!(target, DataType::Bytes | DataType::String)
        }
        (None, _) => file_type(field).is_some(),
    }
}

/// Rejects a column of which no value can be read as `target`, or that has no type if `target` is `None`.
pub fn check_type(field: &Field, target: Option<DataType>) -> Result<(), String> {
    let name = field.name();
    let found = || type_name(field);
    match target {
        Some(target) if is_readable_as(field, target) => Ok(()),
        Some(target) => Err(format!(
            "column `{name}` is {}, which cannot be read as {target}; write it as {target}",
            found()
        )),
        None => Err(format!(
            "column `{name}` is {}, which is not supported; cast it to numbers, strings, bytes, timestamps, booleans or lists of these",
            found()
        )),
    }
}

/// The field of a list's items.
pub(super) fn item_field(arrow: &ArrowType) -> Option<&FieldRef> {
    match arrow {
        ArrowType::List(item) | ArrowType::LargeList(item) | ArrowType::FixedSizeList(item, _) => Some(item),
        _ => None,
    }
}
