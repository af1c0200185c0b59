//! Vector indexes and similarity metrics.

use covey_state::catalog::vector_index::VectorIndex;
use covey_state::value::vector::Similarity;

use super::InvalidField;
use crate::v1;

/// The metric with this number; `None` if it is unspecified.
///
/// # Errors
/// If the number is unknown.
pub fn similarity(number: i32, field: &str) -> Result<Option<Similarity>, InvalidField> {
    match v1::Similarity::try_from(number) {
        Ok(v1::Similarity::Unspecified) => Ok(None),
        Ok(v1::Similarity::Cosine) => Ok(Some(Similarity::Cosine)),
        Ok(v1::Similarity::DotProduct) => Ok(Some(Similarity::DotProduct)),
        Ok(v1::Similarity::Euclidean) => Ok(Some(Similarity::Euclidean)),
        Err(_) => Err(InvalidField::new(field, format!("unknown value `{number}`"))),
    }
}

impl From<Similarity> for v1::Similarity {
    fn from(similarity: Similarity) -> Self {
        match similarity {
            Similarity::Cosine => Self::Cosine,
            Similarity::DotProduct => Self::DotProduct,
            Similarity::Euclidean => Self::Euclidean,
        }
    }
}

impl TryFrom<v1::VectorIndex> for VectorIndex {
    type Error = InvalidField;

    fn try_from(index: v1::VectorIndex) -> Result<Self, InvalidField> {
        Ok(Self {
            similarity: similarity(index.similarity, "similarity")?.unwrap_or(Similarity::Cosine),
            column: index.column,
            connectivity: index.connectivity,
            build_effort: index.build_effort,
            search_effort: index.search_effort,
            filter_columns: index.filter_columns,
        })
    }
}

impl From<VectorIndex> for v1::VectorIndex {
    fn from(index: VectorIndex) -> Self {
        Self {
            column: index.column,
            similarity: v1::Similarity::from(index.similarity).into(),
            connectivity: index.connectivity,
            build_effort: index.build_effort,
            search_effort: index.search_effort,
            filter_columns: index.filter_columns,
        }
    }
}
