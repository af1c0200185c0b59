//! Type encodings: text for definitions and messages, and CBOR for records.

use std::fmt;
use std::str::FromStr;

use minicbor::data::Type;
use minicbor::decode::{self, Decoder};
use minicbor::encode::{self, Encoder, Write};
use minicbor::{Decode, Encode};

use super::list::Element;
use super::{DataType, LIST, VECTOR};

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bool => "bool",
            Self::Int64 => "int64",
            Self::Float64 => "float64",
            Self::String => "string",
            Self::Timestamp => "timestamp",
            Self::Int32 => "int32",
            Self::Float32 => "float32",
            Self::Bytes => "bytes",
            Self::Date => "date",
            Self::Vector(dimension) => return write!(f, "vector({dimension})"),
            Self::List(element) => return write!(f, "list({})", element.data_type()),
        })
    }
}

/// An unknown type name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a type: expected one of {known}, vector(DIMENSION) such as vector(384), or list(TYPE) such as list(string)", known = scalar_type_names())]
pub struct UnknownType(String);

fn scalar_type_names() -> String {
    DataType::SCALARS
        .map(|data_type| data_type.to_string())
        .join(", ")
}

impl FromStr for DataType {
    type Err = UnknownType;

    fn from_str(text: &str) -> Result<Self, UnknownType> {
        let inner = |name: &str| {
            text.strip_prefix(name)?
                .strip_prefix('(')?
                .strip_suffix(')')
                .map(str::trim)
        };
        let scalar = |name: &str| {
            Self::SCALARS
                .into_iter()
                .find(|scalar| scalar.to_string() == name)
        };
        let vector = || inner("vector")?.parse().ok().map(Self::Vector);
        let list = || Element::new(scalar(inner("list")?)?).map(Self::List);
        let found = scalar(text).or_else(vector).or_else(list);
        found.ok_or_else(|| UnknownType(text.to_owned()))
    }
}

/// A scalar type is encoded as its index. Other types are a pair of index and type parameter.
impl<C> Encode<C> for DataType {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        let index = self.tag() - 1;
        match self {
            Self::Vector(dimension) => encoder.array(2)?.u8(index)?.u16(*dimension)?,
            Self::List(element) => encoder.array(2)?.u8(index)?.u8(element.data_type().tag())?,
            _ => encoder.u8(index)?,
        };
        Ok(())
    }
}

impl<'b, C> Decode<'b, C> for DataType {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let is_pair = decoder.datatype()? == Type::Array;
        if is_pair {
            decoder.array()?;
        }
        let number = decoder.u8()?.saturating_add(1);
        let found = match (is_pair, number) {
            (false, number) => Self::from_tag(number),
            (true, VECTOR) => Some(Self::Vector(decoder.u16()?)),
            (true, LIST) => Self::from_tag(decoder.u8()?)
                .and_then(Element::new)
                .map(Self::List),
            (true, _) => None,
        };
        found.ok_or_else(|| decode::Error::message(format!("unknown type tag {number}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_round_trips() {
        let lists = DataType::SCALARS
            .into_iter()
            .filter_map(Element::new)
            .map(DataType::List);
        let all = DataType::SCALARS
            .into_iter()
            .chain(lists)
            .chain([DataType::Vector(384)]);
        for data_type in all {
            assert_eq!(data_type.to_string().parse(), Ok(data_type));
            let bytes = minicbor::to_vec(data_type).unwrap();
            assert_eq!(
                minicbor::decode::<DataType>(&bytes).unwrap(),
                data_type,
                "{data_type}"
            );
        }
        for invalid in [
            "",
            "int",
            "vector",
            "vector(70000)",
            "list(vector(3))",
            "list(int64",
        ] {
            assert!(invalid.parse::<DataType>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn records_of_earlier_releases_keep_their_types() {
        for (index, name) in ["bool", "int64", "float64", "string", "timestamp"]
            .into_iter()
            .enumerate()
        {
            let index = u8::try_from(index).unwrap();
            let decoded: DataType = minicbor::decode(&[index]).unwrap();
            assert_eq!(
                (decoded.to_string().as_str(), minicbor::to_vec(decoded).unwrap()),
                (name, vec![index])
            );
        }
    }
}
