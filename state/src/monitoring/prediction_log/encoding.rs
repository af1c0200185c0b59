//! The stored form of predictions. A part of a flush is encoded in [column blocks](crate::rows::block::column), and other rows keep the
//! [packed encoding](crate::machine::packed) of cluster version 2.
//!
//! ```text
//! 2 | header, postcard | positions | times | ids | scores | keys... | features...
//! ```

use minicbor::decode::{self, Decoder};
use minicbor::encode::{self, Encoder, Write};
use serde::{Deserialize, Serialize};

use super::{FlushPart, ServedColumn, ServedRows};
use crate::id::Timestamp;
use crate::machine::validation::PREDICTIONS_MAX;
use crate::registry::VersionId;
use crate::rows::block::MalformedBlock;
use crate::rows::block::column::{self, Column};
use crate::rows::block::packing::{self, Integers};
use crate::value::{DataType, Value};

/// The format byte of the columnar encoding.
const COLUMNAR: u8 = 2;

/// Everything but the values. It is positional, so a new field needs a new format byte.
#[derive(Serialize, Deserialize)]
struct Header {
    version: VersionId,
    log_index: u64,
    rows: usize,
    keys: Vec<(String, DataType)>,
    features: Vec<(String, DataType)>,
}

/// Writes predictions as one byte string.
pub(crate) fn encode<C, W: Write>(
    rows: &ServedRows,
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), encode::Error<W::Error>> {
    // The columnar encoding has one length for all columns. The state machine rejects rows with several.
    let part = match &rows.part {
        Some(part) if rows.is_consistent() => part,
        _ => return crate::machine::packed::encode(rows, encoder, context),
    };
    let schema = |columns: &[ServedColumn]| -> Vec<(String, DataType)> {
        columns.iter().map(|it| (it.name.clone(), it.data_type)).collect()
    };
    let header = Header {
        version: rows.version.clone(),
        log_index: part.log_index,
        rows: rows.len(),
        keys: schema(&rows.keys),
        features: schema(&rows.features),
    };
    let mut out = postcard::to_extend(&header, vec![COLUMNAR]).map_err(encode::Error::message)?;
    let positions: Vec<i64> = part.positions.iter().copied().map(i64::from).collect();
    packing::write(&positions, &mut out);
    let times: Vec<i64> = rows.at.iter().map(|at| at.micros()).collect();
    packing::write(&times, &mut out);
    let ids: Vec<Value> = rows.ids.iter().cloned().map(Value::String).collect();
    column::write(ids.iter(), &mut out);
    let scores: Vec<Value> = rows.scores.iter().copied().map(Value::Float64).collect();
    column::write(scores.iter(), &mut out);
    for logged in rows.keys.iter().chain(&rows.features) {
        column::write(logged.values.iter(), &mut out);
    }
    encoder.bytes(&out)?.ok()
}

/// Reads predictions in either encoding.
pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<ServedRows, decode::Error> {
    let Some((&COLUMNAR, body)) = decoder.probe().bytes()?.split_first() else {
        return crate::machine::packed::decode(decoder, context);
    };
    decoder.skip()?;
    read(body).map_err(decode::Error::message)
}

fn read(body: &[u8]) -> Result<ServedRows, MalformedBlock> {
    let (header, mut input) = postcard::take_from_bytes::<Header>(body).map_err(|_| MalformedBlock)?;
    let count = header.rows;
    if count > PREDICTIONS_MAX {
        return Err(MalformedBlock);
    }
    let positions = Integers::read(&mut input, count)?;
    let position = |row| u32::try_from(positions.get(row)).map_err(|_| MalformedBlock);
    let times = Integers::read(&mut input, count)?;
    let ids = read_values(&mut input, count)?.into_iter().map(|id| match id {
        Value::String(id) => Ok(id),
        _ => Err(MalformedBlock),
    });
    let scores = read_values(&mut input, count)?
        .into_iter()
        .map(|score| match score {
            Value::Float64(score) => Ok(score),
            _ => Err(MalformedBlock),
        });
    let keys = read_columns(&mut input, header.keys, count)?;
    let features = read_columns(&mut input, header.features, count)?;
    Ok(ServedRows {
        version: header.version,
        ids: ids.collect::<Result<_, _>>()?,
        at: (0..count)
            .map(|row| Timestamp::from_micros(times.get(row)))
            .collect(),
        scores: scores.collect::<Result<_, _>>()?,
        keys,
        features,
        part: Some(Box::new(FlushPart {
            log_index: header.log_index,
            positions: (0..count).map(position).collect::<Result<_, _>>()?,
        })),
    })
}

fn read_columns(
    input: &mut &[u8],
    schema: Vec<(String, DataType)>,
    count: usize,
) -> Result<Vec<ServedColumn>, MalformedBlock> {
    let mut columns = Vec::with_capacity(schema.len());
    for (name, data_type) in schema {
        let values = read_values(input, count)?;
        columns.push(ServedColumn {
            name,
            data_type,
            values,
        });
    }
    Ok(columns)
}

fn read_values(input: &mut &[u8], count: usize) -> Result<Vec<Value>, MalformedBlock> {
    let column = Column::read(input, count)?;
    let mut values = Vec::with_capacity(count);
    for row in 0..count {
        column.get(row, |value| values.push(value))?;
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::super::tests::rows;
    use super::*;
    use crate::id::GroupId;
    use crate::record::Record;

    fn encoded(rows: &ServedRows) -> Vec<u8> {
        let mut bytes = Vec::new();
        minicbor::encode(Record::Served(rows.clone()), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn both_encodings_return_their_rows_and_the_columnar_one_is_smaller() {
        let mut whole = rows(500);
        whole.features.push(ServedColumn {
            name: "price".to_owned(),
            data_type: DataType::Float64,
            values: (0..500)
                .map(|cents| Value::Float64(f64::from(cents) / 100.0))
                .collect(),
        });
        whole.features[0].values[3] = Value::Null;
        whole.keys[0].values[4] = Value::String("é".to_owned());
        let group = GroupId::new(1);
        let mut part = whole.clone().scatter(&[group; 500]).remove(&group).unwrap();
        part.part.as_mut().unwrap().log_index = 77;
        for rows in [&whole, &part] {
            let decoded: Record = minicbor::decode(&encoded(rows)).unwrap();
            assert_eq!(decoded, Record::Served(rows.clone()));
        }
        assert!(encoded(&part).len() * 2 < encoded(&whole).len());
    }

    #[test]
    fn truncated_columns_are_an_error() {
        let group = GroupId::new(1);
        let part = rows(9).scatter(&[group; 9]).remove(&group).unwrap();
        let mut encoder = Encoder::new(Vec::new());
        encode(&part, &mut encoder, &mut ()).unwrap();
        let bytes = encoder.into_writer();
        let body = &Decoder::new(&bytes).bytes().unwrap()[1..];
        assert_eq!(read(body), Ok(part));
        assert!((0..body.len()).all(|length| read(&body[..length]).is_err()));
    }
}
