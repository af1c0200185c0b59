//! Resolves the imports of a Protobuf schema: its references, and the common types that serializers do not register.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::Error;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::logical::from_base64;

/// The wire layouts of common types beyond Protobuf's well-known ones: file, package and definitions.
const COMMON_TYPES: [(&str, &str, &str); 7] = [
    (
        "confluent/meta.proto",
        "confluent",
        "import 'google/protobuf/descriptor.proto';
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    ("confluent/type/decimal.proto", "confluent.type", DECIMAL),
    ("confluent/types/decimal.proto", "confluent.type", DECIMAL),
    (
        "google/type/date.proto",
        "google.type",
        "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "google.type",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "google/type/latlng.proto",
        "google.type",
        "message LatLng { double latitude = 1; double longitude = 2; }",
    ),
    (
        "google/type/money.proto",
        "google.type",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
];
const DECIMAL: &str = "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }";

/// Schemas by file name. Nothing is read from disk.
pub(super) struct Imports(pub(super) BTreeMap<String, String>);

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Ok(well_known) = GoogleFileResolver::new().open_file(name) {
            return Ok(well_known);
        }
        if let Some(text) = self.0.get(name) {
            return parse(name, text);
        }
        let common = COMMON_TYPES.iter().find(|(file, ..)| *file == name);
        let (_, package, definitions) = common.ok_or_else(|| Error::file_not_found(name))?;
        File::from_source(
            name,
            &format!("syntax = 'proto3'; package {package}; {definitions}"),
        )
    }
}

/// Parses a `.proto` file, or the descriptor in base64 that some registries return as it was registered.
fn parse(name: &str, text: &str) -> Result<File, Error> {
    let bytes = (!text.contains(' ')).then(|| from_base64(&text.into())).flatten();
    let Some(bytes) = bytes else {
        return File::from_source(name, text);
    };
    let mut descriptor = FileDescriptorProto::decode(&*bytes).map_err(Error::new)?;
    descriptor.name = Some(name.to_owned());
    Ok(File::from_file_descriptor_proto(descriptor))
}
