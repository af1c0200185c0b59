//! The recorded types and meaning of a model's inputs and outputs.

use covey_state::DataType;
use covey_state::registry::typed::{OutputField, Score, ScoreMeaning, TensorShape, TypedSignature};
use prost::Message as _;

use super::{InvalidField, convert_all, try_convert_all};
use crate::v1;
use crate::v1::typed_signature::Field;

/// The maximum encoded size of a signature, which is part of its version's record.
const BYTES_MAX: usize = 512 << 10;

/// Decodes an encoded `TypedSignature` message.
pub fn decode_typed_signature(bytes: &[u8]) -> Result<TypedSignature, InvalidField> {
    let wire = v1::TypedSignature::decode(bytes);
    TypedSignature::try_from(wire.map_err(|error| InvalidField::new("typed_signature", error.to_string()))?)
}

impl TryFrom<v1::TypedSignature> for TypedSignature {
    type Error = InvalidField;

    fn try_from(wire: v1::TypedSignature) -> Result<Self, InvalidField> {
        let bytes = wire.encoded_len();
        if bytes > BYTES_MAX {
            let reason = format!("it has {bytes} bytes; the limit is {BYTES_MAX}");
            return Err(InvalidField::new("typed_signature", reason));
        }
        let meaning = match v1::ScoreMeaning::try_from(wire.score_meaning) {
            Ok(v1::ScoreMeaning::Unspecified) => ScoreMeaning::Unspecified,
            Ok(v1::ScoreMeaning::Probability) => ScoreMeaning::Probability,
            Ok(v1::ScoreMeaning::Value) => ScoreMeaning::Value,
            Ok(v1::ScoreMeaning::ClassIndex) => ScoreMeaning::ClassIndex,
            Ok(v1::ScoreMeaning::FirstOutput) => ScoreMeaning::FirstOutput,
            Ok(v1::ScoreMeaning::Absent) => ScoreMeaning::Absent,
            Err(unknown) => {
                return Err(InvalidField::new(
                    "typed_signature.score_meaning",
                    unknown.to_string(),
                ));
            }
        };
        let inputs: Vec<OutputField> = try_convert_all(wire.inputs, "typed_signature.inputs")?;
        Ok(Self {
            inputs: inputs.into_iter().map(|it| (it.name, it.data_type)).collect(),
            tensors: convert_all(wire.tensors),
            columns: try_convert_all(wire.columns, "typed_signature.columns")?,
            score: Score {
                meaning,
                name: wire.score,
                choices: wire.score_choices,
            },
            parameters: wire.parameters,
            is_nondeterministic: wire.nondeterministic,
            mlflow_response: wire.mlflow_response,
            warnings: wire.warnings,
            optional_inputs: wire.optional_inputs,
            is_score_declared: wire.score_declared.then_some(true),
        })
    }
}

impl From<TypedSignature> for v1::TypedSignature {
    fn from(typed: TypedSignature) -> Self {
        let meaning = match typed.score.meaning {
            ScoreMeaning::Unspecified => v1::ScoreMeaning::Unspecified,
            ScoreMeaning::Probability => v1::ScoreMeaning::Probability,
            ScoreMeaning::Value => v1::ScoreMeaning::Value,
            ScoreMeaning::ClassIndex => v1::ScoreMeaning::ClassIndex,
            ScoreMeaning::FirstOutput => v1::ScoreMeaning::FirstOutput,
            ScoreMeaning::Absent => v1::ScoreMeaning::Absent,
        };
        let field = |name: String, data_type: DataType, shape| Field {
            name,
            data_type: data_type.to_string(),
            shape,
        };
        let inputs = typed.inputs.into_iter();
        let columns = typed.columns.into_iter();
        Self {
            inputs: inputs.map(|(name, it)| field(name, it, Vec::new())).collect(),
            tensors: convert_all(typed.tensors),
            columns: columns.map(|it| field(it.name, it.data_type, it.shape)).collect(),
            score: typed.score.name,
            score_meaning: meaning.into(),
            score_choices: typed.score.choices,
            parameters: typed.parameters,
            nondeterministic: typed.is_nondeterministic,
            mlflow_response: typed.mlflow_response,
            warnings: typed.warnings,
            optional_inputs: typed.optional_inputs,
            score_declared: typed.is_score_declared == Some(true),
        }
    }
}

impl TryFrom<Field> for OutputField {
    type Error = InvalidField;

    fn try_from(field: Field) -> Result<Self, InvalidField> {
        let unknown =
            |_| InvalidField::new("data_type", format!("`{}` is not a column type", field.data_type));
        Ok(Self {
            data_type: field.data_type.parse().map_err(unknown)?,
            name: field.name,
            shape: field.shape,
        })
    }
}

impl From<v1::TensorShape> for TensorShape {
    fn from(v1::TensorShape { name, shape }: v1::TensorShape) -> Self {
        Self { name, shape }
    }
}

impl From<TensorShape> for v1::TensorShape {
    fn from(TensorShape { name, shape }: TensorShape) -> Self {
        Self { name, shape }
    }
}
