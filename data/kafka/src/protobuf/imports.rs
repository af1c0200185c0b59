//! Resolves the files of a Protobuf schema: itself, its references, and the common types that serializers do not register.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::Error;
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::{common_types, editions};
use crate::logical::from_base64;

/// Schemas by file name. Nothing is read from disk.
pub(super) struct Imports(pub(super) BTreeMap<String, String>);

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Ok(well_known) = GoogleFileResolver::new().open_file(name) {
            return Ok(well_known);
        }
        let mut file = match self.0.get(name) {
            Some(text) => parse(name, text)?,
            None => parse(
                name,
                &common_types::source(name).ok_or_else(|| Error::file_not_found(name))?,
            )?,
        };
        remove_annotations(&mut file);
        Ok(File::from_file_descriptor_proto(file))
    }
}

/// Parses a `.proto` file, or the descriptor in base64 that some registries return as it was registered.
fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, Error> {
    let from_source =
        |text: &str| Ok::<_, Error>(File::from_source(name, text)?.file_descriptor_proto().clone());
    if !text.contains(' ')
        && let Some(bytes) = from_base64(&text.into())
    {
        let mut file = FileDescriptorProto::decode(&*bytes).map_err(Error::new)?;
        file.name = Some(name.to_owned());
        editions::lower_descriptor(&mut file, &bytes).map_err(Error::new)?;
        return Ok(file);
    }
    let Some(proto3) = editions::as_proto3(text) else {
        return from_source(text);
    };
    let mut file = from_source(&proto3)?;
    editions::lower_source(&mut file);
    Ok(file)
}

/// Removes everything that does not affect decoding. Registries do not check that options are defined, but the compiler does.
fn remove_annotations(file: &mut FileDescriptorProto) {
    file.options = None;
    file.source_code_info = None;
    file.service.clear();
    file.extension.clear();
    file.message_type.iter_mut().for_each(remove_from_message);
    file.enum_type.iter_mut().for_each(remove_from_enum);
}

fn remove_from_message(message: &mut DescriptorProto) {
    if let Some(options) = &mut message.options {
        retain(&mut options.uninterpreted_option, "map_entry");
    }
    message.extension.clear();
    message.extension_range.clear();
    message.field.iter_mut().for_each(|field| field.options = None);
    message
        .oneof_decl
        .iter_mut()
        .for_each(|oneof| oneof.options = None);
    message.nested_type.iter_mut().for_each(remove_from_message);
    message.enum_type.iter_mut().for_each(remove_from_enum);
}

fn remove_from_enum(symbols: &mut EnumDescriptorProto) {
    if let Some(options) = &mut symbols.options {
        retain(&mut options.uninterpreted_option, "allow_alias");
    }
    symbols.value.iter_mut().for_each(|value| value.options = None);
}

fn retain(options: &mut Vec<UninterpretedOption>, name: &str) {
    options
        .retain(|option| matches!(&option.name[..], [part] if part.name_part == name && !part.is_extension));
}
