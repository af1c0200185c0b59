//! Opens the Avro files of a table.
//!
//! Writers name partition fields after their columns and keep letters that Avro does not allow, such as `ö`. The Avro library
//! rejects such a schema, so those names are replaced in the header. Partition values are read by position.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufReader, Chain, Cursor, Read as _};

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Avro;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Reader, Schema};
use serde_json::Value as Json;

use super::Defect;

/// The first bytes of an Avro file.
const MAGIC: &[u8; 4] = b"Obj\x01";
/// The maximum size of the header, which has the Avro schema and the table schema.
const HEADER_BYTES_MAX: u64 = 16 << 20;

/// The rewritten header, followed by the rest of the file.
type Input = Chain<Cursor<Vec<u8>>, BufReader<File>>;

pub(super) fn open(file: File) -> Result<Reader<'static, Input>, Defect> {
    let mut file = BufReader::new(file);
    let mut magic = [0; 4];
    if file.read_exact(&mut magic).is_err() || &magic != MAGIC {
        return Err(Defect::corrupt("it is not an Avro file"));
    }
    let layout = Schema::map(Schema::Bytes).build();
    let decoder = GenericDatumReader::builder(&layout)
        .build()
        .map_err(Defect::corrupt)?;
    let header = decoder.read_value(&mut file.by_ref().take(HEADER_BYTES_MAX));
    let mut header = header.map_err(Defect::corrupt)?;
    if let Avro::Map(entries) = &mut header
        && let Some(Avro::Bytes(text)) = entries.get_mut("avro.schema")
    {
        let mut schema: Json = serde_json::from_slice(text).map_err(Defect::corrupt)?;
        replace_names(&mut schema);
        *text = schema.to_string().into_bytes();
    }
    let encoder = GenericDatumWriter::builder(&layout)
        .build()
        .map_err(Defect::corrupt)?;
    let mut start = MAGIC.to_vec();
    encoder
        .write_value_ref(&mut start, &header)
        .map_err(Defect::corrupt)?;
    Reader::new(Cursor::new(start).chain(file)).map_err(Defect::corrupt)
}

fn replace_names(schema: &mut Json) {
    match schema {
        Json::Array(items) => items.iter_mut().for_each(replace_names),
        Json::Object(members) => {
            if let Some(Json::String(name)) = members.get_mut("name")
                && !name.is_ascii()
            {
                *name = name.bytes().fold("_".to_owned(), |mut digits, byte| {
                    // Writing to a string cannot fail.
                    let _ = write!(digits, "{byte:02x}");
                    digits
                });
            }
            members.values_mut().for_each(replace_names);
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}
