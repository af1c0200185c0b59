//! The element types of tensors.

use std::fmt;

use covey_state::DataType;

use crate::inference;

/// The element type of a tensor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Datatype {
    /// One byte, 0 or 1.
    Bool,
    /// 8-bit unsigned integer.
    Uint8,
    /// 16-bit unsigned integer.
    Uint16,
    /// 32-bit unsigned integer.
    Uint32,
    /// 64-bit unsigned integer.
    Uint64,
    /// 8-bit signed integer.
    Int8,
    /// 16-bit signed integer.
    Int16,
    /// 32-bit signed integer.
    Int32,
    /// 64-bit signed integer.
    Int64,
    /// 16-bit IEEE 754 float.
    Fp16,
    /// bfloat16: the upper half of a 32-bit IEEE 754 float.
    Bf16,
    /// 32-bit IEEE 754 float.
    Fp32,
    /// 64-bit IEEE 754 float.
    Fp64,
    /// Variable-length bytes; always a UTF-8 string in Covey.
    Bytes,
}

impl Datatype {
    const ALL: [Self; 14] = [
        Self::Bool,
        Self::Uint8,
        Self::Uint16,
        Self::Uint32,
        Self::Uint64,
        Self::Int8,
        Self::Int16,
        Self::Int32,
        Self::Int64,
        Self::Fp16,
        Self::Bf16,
        Self::Fp32,
        Self::Fp64,
        Self::Bytes,
    ];

    /// Looks up a type by its protocol name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// The name in the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "BOOL",
            Self::Uint8 => "UINT8",
            Self::Uint16 => "UINT16",
            Self::Uint32 => "UINT32",
            Self::Uint64 => "UINT64",
            Self::Int8 => "INT8",
            Self::Int16 => "INT16",
            Self::Int32 => "INT32",
            Self::Int64 => "INT64",
            Self::Fp16 => "FP16",
            Self::Bf16 => "BF16",
            Self::Fp32 => "FP32",
            Self::Fp64 => "FP64",
            Self::Bytes => "BYTES",
        }
    }

    /// The size of an element in bytes; `None` if the elements have different sizes.
    pub fn size(self) -> Option<usize> {
        match self {
            Self::Bool | Self::Uint8 | Self::Int8 => Some(1),
            Self::Uint16 | Self::Int16 | Self::Fp16 | Self::Bf16 => Some(2),
            Self::Uint32 | Self::Int32 | Self::Fp32 => Some(4),
            Self::Uint64 | Self::Int64 | Self::Fp64 => Some(8),
            Self::Bytes => None,
        }
    }
}

/// The tensor type that clients use for a column. Timestamps are microseconds since the Unix epoch.
impl From<DataType> for Datatype {
    fn from(data_type: DataType) -> Self {
        match data_type {
            DataType::Bool => Self::Bool,
            DataType::Int64 | DataType::Timestamp => Self::Int64,
            DataType::Float64 => Self::Fp64,
            DataType::Int32 | DataType::Date => Self::Int32,
            DataType::Float32 => Self::Fp32,
            DataType::String | DataType::Bytes | DataType::Vector(_) | DataType::List(_) => Self::Bytes,
        }
    }
}

/// The equivalent type in a model configuration.
impl From<Datatype> for inference::DataType {
    fn from(datatype: Datatype) -> Self {
        match datatype {
            Datatype::Bool => Self::TypeBool,
            Datatype::Uint8 => Self::TypeUint8,
            Datatype::Uint16 => Self::TypeUint16,
            Datatype::Uint32 => Self::TypeUint32,
            Datatype::Uint64 => Self::TypeUint64,
            Datatype::Int8 => Self::TypeInt8,
            Datatype::Int16 => Self::TypeInt16,
            Datatype::Int32 => Self::TypeInt32,
            Datatype::Int64 => Self::TypeInt64,
            Datatype::Fp16 => Self::TypeFp16,
            Datatype::Bf16 => Self::TypeBf16,
            Datatype::Fp32 => Self::TypeFp32,
            Datatype::Fp64 => Self::TypeFp64,
            Datatype::Bytes => Self::TypeString,
        }
    }
}

impl fmt::Display for Datatype {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
