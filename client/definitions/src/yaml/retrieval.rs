//! The YAML definition of a deployment's `retrieval`.

use covey_proto::convert::expression::parse;
use covey_proto::v1;
use covey_proto::v1::retrieval::source::Kind;
use covey_state::serving::retrieval::{COUNT_DEFAULT, NEIGHBORS_DEFAULT};
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

/// The field `retrieval`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RetrievalDefinition {
    item: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    sources: Vec<SourceDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    filter: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    exclude: Vec<String>,
    count: Option<u32>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SourceDefinition {
    list: Option<String>,
    nearest: Option<NearestDefinition>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NearestDefinition {
    view: String,
    column: String,
    query: String,
    count: Option<u32>,
    #[serde(default, deserialize_with = "empty_is_default")]
    filter: String,
}

impl TryFrom<RetrievalDefinition> for v1::Retrieval {
    type Error = String;

    fn try_from(retrieval: RetrievalDefinition) -> Result<Self, String> {
        if !retrieval.filter.is_empty() {
            parse(&retrieval.filter).map_err(|reason| format!("retrieval.filter: {reason}"))?;
        }
        Ok(Self {
            item: retrieval.item,
            sources: retrieval
                .sources
                .into_iter()
                .map(source)
                .collect::<Result<_, _>>()?,
            filter: retrieval.filter,
            exclude: retrieval.exclude,
            count: count("retrieval.count", retrieval.count, COUNT_DEFAULT)?,
        })
    }
}

fn source(definition: SourceDefinition) -> Result<v1::retrieval::Source, String> {
    let kind = match (definition.list, definition.nearest) {
        (Some(feature), None) => Kind::List(feature),
        (None, Some(nearest)) => Kind::Nearest(v1::retrieval::Nearest {
            view: nearest.view,
            column: nearest.column,
            query: nearest.query,
            count: count(
                "retrieval.sources.nearest.count",
                nearest.count,
                NEIGHBORS_DEFAULT,
            )?,
            filter: nearest.filter,
        }),
        _ => {
            return Err(
                "retrieval.sources: each needs exactly one of the fields `list` and `nearest`".to_owned(),
            );
        }
    };
    Ok(v1::retrieval::Source { kind: Some(kind) })
}

fn count(field: &str, given: Option<u32>, default: u32) -> Result<u32, String> {
    match given {
        Some(0) => Err(format!("{field}: it must be at least 1")),
        given => Ok(given.unwrap_or(default)),
    }
}
