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
#[error("`{0}` is not a type: expected one of {known}, vector(DIMENSION) such as vector(384), or list(TYPE) such as list(string)", known = known())]
pub struct UnknownType(String);

fn known() -> String {
    DataType::SINGLE.map(|data_type| data_type.to_string()).join(", ")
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
        let single = |name: &str| Self::SINGLE.into_iter().find(|single| single.to_string() == name);
        let vector = || inner("vector")?.parse().ok().map(Self::Vector);
        let list = || Element::new(single(inner("list")?)?).map(Self::List);
        let found = single(text).or_else(vector).or_else(list);
        found.ok_or_else(|| UnknownType(text.to_owned()))
    }
}

/// A scalar type is encoded as its index. Other types are a pair of index and type parameter.
impl<C> Encode<C> for DataType {
    fn encode<W: Write>(&self, to: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        let place = self.number() - 1;
        match self {
            Self::Vector(dimension) => to.array(2)?.u8(place)?.u16(*dimension)?,
            Self::List(element) => to.array(2)?.u8(place)?.u8(element.data_type().number())?,
            _ => to.u8(place)?,
        };
        Ok(())
    }
}

impl<'b, C> Decode<'b, C> for DataType {
    fn decode(from: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let is_pair = from.datatype()? == Type::Array;
        if is_pair {
            from.array()?;
        }
        let number = from.u8()?.saturating_add(1);
        let found = match (is_pair, number) {
            (false, number) => Self::numbered(number),
            (true, VECTOR) => Some(Self::Vector(from.u16()?)),
            (true, LIST) => Self::numbered(from.u8()?).and_then(Element::new).map(Self::List),
            (true, _) => None,
        };
        found.ok_or_else(|| decode::Error::message(format!("unknown type tag {number}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_read_as_it_is_written() {
        let lists = DataType::SINGLE
            .into_iter()
            .filter_map(Element::new)
            .map(DataType::List);
        let all = DataType::SINGLE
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
        for wrong in [
            "",
            "int",
            "vector",
            "vector(70000)",
            "list(vector(3))",
            "list(int64",
        ] {
            assert!(wrong.parse::<DataType>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn records_of_earlier_releases_keep_their_types() {
        for (place, name) in ["bool", "int64", "float64", "string", "timestamp"]
            .into_iter()
            .enumerate()
        {
            let place = u8::try_from(place).unwrap();
            let read: DataType = minicbor::decode(&[place]).unwrap();
            assert_eq!(
                (read.to_string().as_str(), minicbor::to_vec(read).unwrap()),
                (name, vec![place])
            );
        }
    }
}
