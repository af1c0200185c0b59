//! YAML definitions of a view's vector indexes.

use covey_proto::v1;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

/// A similarity metric.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SimilarityName {
    #[default]
    Cosine,
    DotProduct,
    Euclidean,
}

/// An entry of `indexes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct IndexDefinition {
    column: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    similarity: SimilarityName,
    connectivity: Option<u32>,
    build_effort: Option<u32>,
    search_effort: Option<u32>,
    #[serde(default, deserialize_with = "empty_is_default")]
    filter_columns: Vec<String>,
}

impl From<SimilarityName> for v1::Similarity {
    fn from(name: SimilarityName) -> Self {
        match name {
            SimilarityName::Cosine => Self::Cosine,
            SimilarityName::DotProduct => Self::DotProduct,
            SimilarityName::Euclidean => Self::Euclidean,
        }
    }
}

impl From<IndexDefinition> for v1::VectorIndex {
    fn from(index: IndexDefinition) -> Self {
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
