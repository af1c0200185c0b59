//! The values of a column without an allocation per value. Pure.

use std::sync::Arc;

use arrow_array::types::{
    Date32Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_array::{
    ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, NullArray, PrimitiveArray, StringArray,
};
use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use covey_values::{DataType, Timestamp, Value};

use crate::array::arrow_type;

/// The type tag of null.
pub(crate) const NULL: u8 = 0;

/// Values of any types.
#[derive(Debug)]
pub(crate) struct CompactColumn {
    pub(crate) types: Vec<u8>,
    /// A value's bits, or the length of its content; 0 for null.
    pub(crate) words: Vec<u64>,
    pub(crate) content: Vec<u8>,
}

/// Whether the values with this type tag have a variable length.
#[inline]
pub(crate) const fn has_content(tag: u8) -> bool {
    tag == DataType::String.tag() || tag == DataType::Bytes.tag() || tag as usize > DataType::SCALARS.len()
}

impl CompactColumn {
    pub(super) fn with_capacity(rows: usize) -> Self {
        Self {
            types: Vec::with_capacity(rows),
            words: Vec::with_capacity(rows),
            content: Vec::new(),
        }
    }

    /// See [`super::CompactBatch::arrays`].
    pub(super) fn to_array(&self) -> Option<ArrayRef> {
        let rows = self.types.len();
        let Some(tag) = self.types.iter().copied().find(|tag| *tag != NULL) else {
            return Some(Arc::new(NullArray::new(rows)));
        };
        if self.types.iter().any(|other| *other != tag && *other != NULL) {
            return None;
        }
        let data_type = DataType::from_tag(tag)?;
        let low = |word: u64| word as i32;
        Some(match data_type {
            DataType::Bool => {
                let flags = BooleanBuffer::collect_bool(rows, |row| self.words[row] != 0);
                Arc::new(BooleanArray::new(flags, self.nulls()))
            }
            DataType::Int64 => self.numbers::<Int64Type>(data_type, u64::cast_signed),
            DataType::Float64 => self.numbers::<Float64Type>(data_type, f64::from_bits),
            DataType::Timestamp => self.numbers::<TimestampMicrosecondType>(data_type, u64::cast_signed),
            DataType::Int32 => self.numbers::<Int32Type>(data_type, low),
            DataType::Date => self.numbers::<Date32Type>(data_type, low),
            DataType::Float32 => self.numbers::<Float32Type>(data_type, |word| f32::from_bits(word as u32)),
            DataType::String | DataType::Bytes => {
                let offsets = OffsetBuffer::from_lengths(self.words.iter().map(|length| *length as usize));
                let content = Buffer::from_vec(self.content.clone());
                if data_type == DataType::String {
                    Arc::new(StringArray::try_new(offsets, content, self.nulls()).ok()?)
                } else {
                    Arc::new(BinaryArray::try_new(offsets, content, self.nulls()).ok()?)
                }
            }
            DataType::Vector(_) | DataType::List(_) => return None,
        })
    }

    fn numbers<T: ArrowPrimitiveType>(
        &self,
        data_type: DataType,
        read: impl Fn(u64) -> T::Native,
    ) -> ArrayRef {
        let numbers: Vec<T::Native> = self.words.iter().copied().map(read).collect();
        Arc::new(PrimitiveArray::<T>::new(numbers.into(), self.nulls()).with_data_type(arrow_type(data_type)))
    }

    fn nulls(&self) -> Option<NullBuffer> {
        let present = || BooleanBuffer::collect_bool(self.types.len(), |row| self.types[row] != NULL);
        self.types.contains(&NULL).then(|| NullBuffer::new(present()))
    }

    pub(super) fn into_values(self) -> Vec<Value> {
        // A column of one fixed-size type needs no decision per value.
        let first = self
            .types
            .first()
            .filter(|first| self.types.iter().all(|tag| tag == *first));
        let integers = self.words.iter().map(|word| word.cast_signed());
        match first.and_then(|tag| DataType::from_tag(*tag)) {
            Some(DataType::Int64) => return integers.map(Value::Int64).collect(),
            Some(DataType::Bool) => return integers.map(|word| Value::Bool(word != 0)).collect(),
            Some(DataType::Timestamp) => {
                return integers
                    .map(Timestamp::from_micros)
                    .map(Value::Timestamp)
                    .collect();
            }
            Some(DataType::Float64) => {
                return self
                    .words
                    .iter()
                    .map(|word| Value::Float64(f64::from_bits(*word)))
                    .collect();
            }
            _ => {}
        }
        let mut content = self.content.as_slice();
        let value = |(tag, word): (&u8, &u64)| {
            if *tag == NULL {
                return Value::Null;
            }
            let fixed = DataType::from_tag(*tag).and_then(|data_type| Value::from_bits(data_type, *word));
            fixed
                .or_else(|| Value::from_bytes(*tag, content.split_off(..*word as usize)?))
                .expect("the column holds the content of valid values")
        };
        self.types.iter().zip(&self.words).map(value).collect()
    }
}
