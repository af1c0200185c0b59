//! `covey feature nearest`: finds the entities whose vectors are nearest to a given one.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};
use covey_client::Client;
use covey_proto::convert::table;
use covey_proto::v1;
use serde_json::Value as Json;

use super::index::state_name;
use super::{Rows, catalog, find_view, join_key_types};
use crate::cell;
use crate::commands::input::FormatFlags;
use crate::consistency::{consistency, staleness};

/// Options of `covey feature nearest`.
#[derive(Debug, clap::Args)]
pub struct Nearest {
    /// Name of the feature view
    view: String,
    /// Vector column to search. Required if the view has more than one
    #[arg(long)]
    column: Option<String>,
    /// Entity whose vector is the query, identified by all of its join keys
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::parse_pair)]
    entity: Vec<(String, String)>,
    /// Query vector, such as 0.25,-1,0.5
    #[arg(long, value_name = "NUMBERS", value_parser = parse_vector, allow_hyphen_values = true)]
    #[arg(conflicts_with = "entity", required_unless_present = "entity")]
    vector: Option<QueryVector>,
    /// Similarity or distance metric [default: that of the column's index, or cosine]
    #[arg(long, value_enum)]
    by: Option<SimilarityMetric>,
    /// SQL condition on the view's columns and join keys, such as "in_stock and price < 20"
    #[arg(long, value_name = "SQL")]
    filter: Option<String>,
    /// Entity to exclude from the results, with its join keys separated by commas. Repeat for more entities
    #[arg(long, value_name = "NAME=VALUE,…")]
    exclude: Vec<String>,
    /// Compare every vector, even if the column has an index
    #[arg(long)]
    exact: bool,
    /// Candidates that an index search keeps. Higher values improve recall and take longer [default: the index's search_effort]
    #[arg(long, value_name = "NUMBER", conflicts_with = "exact", value_parser = clap::value_parser!(u32).range(1..))]
    effort: Option<u32>,
    /// Number of neighbors to return
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    count: u32,
    /// Read consistency: linearizable, local, bounded=LENGTH or at-least=GROUP:INDEX,… [default: local]
    #[arg(long, value_name = "HOW", value_parser = consistency)]
    consistency: Option<v1::Consistency>,
}

/// Similarity metrics.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum SimilarityMetric {
    Cosine,
    DotProduct,
    Euclidean,
}

#[derive(Debug, Clone, PartialEq)]
struct QueryVector(Vec<f32>);

/// Parses comma-separated numbers, optionally in brackets.
fn parse_vector(text: &str) -> Result<QueryVector, String> {
    let inner = text.trim().trim_start_matches('[').trim_end_matches(']');
    let number = |part: &str| {
        let number: Option<f32> = part.trim().parse().ok().filter(|number: &f32| number.is_finite());
        number.ok_or_else(|| format!("`{}` is not a number", part.trim()))
    };
    inner
        .split(',')
        .map(number)
        .collect::<Result<_, _>>()
        .map(QueryVector)
}

impl Nearest {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let definitions = catalog(client).await?;
        let entity = Some(self.entity).filter(|pairs| !pairs.is_empty());
        let entity = entities(&definitions, entity.into_iter().collect())?;
        let excluded = self.exclude.iter().map(|text| parse_excluded(text));
        let exclude = entities(&definitions, excluded.collect::<Result<_, _>>()?)?;
        let similarity = match self.by {
            None => v1::Similarity::Unspecified,
            Some(SimilarityMetric::Cosine) => v1::Similarity::Cosine,
            Some(SimilarityMetric::DotProduct) => v1::Similarity::DotProduct,
            Some(SimilarityMetric::Euclidean) => v1::Similarity::Euclidean,
        };
        let request = v1::FindNearestRequest {
            column: match self.column {
                Some(column) => column,
                None => only_vector(&definitions, &self.view)?,
            },
            view: self.view,
            vector: self
                .vector
                .map(|QueryVector(numbers)| numbers)
                .unwrap_or_default(),
            entity,
            similarity: similarity.into(),
            count: self.count,
            consistency: self.consistency,
            filter: self.filter.unwrap_or_default(),
            exclude,
            exact: self.exact,
            effort: self.effort.unwrap_or(0),
        };
        let reply = client.features().find_nearest(request).await?.into_inner();
        let index_state = reply.index_state();
        let keys = cell::columns_of(reply.entities.unwrap_or_default())?;
        let names = keys.iter().map(|(name, _)| name.clone());
        let mut listing = Listing::with_headers(names.chain(["similarity".to_owned()]).collect());
        for (row, score) in reply.scores.iter().enumerate() {
            let keys = keys
                .iter()
                .map(|(_, values)| values.get(row).map_or(Json::Null, covey_files::to_json));
            listing.row(keys.chain([Json::from(*score)]));
        }
        listing.print(output);
        print_notice(&format!("vectors compared: {}", reply.compared));
        if index_state != v1::VectorIndexState::Unspecified {
            let method = if reply.approximate { "approximate" } else { "exact" };
            print_notice(&format!("search: {method}; index: {}", state_name(index_state)));
        }
        if let Some(point) = reply.read_point {
            print_notice(&format!("staleness: {}", staleness(&point)));
        }
        Ok(())
    }
}

fn parse_excluded(text: &str) -> Result<Vec<(String, String)>, CliError> {
    let pairs: Result<_, _> = text.split(',').map(cell::parse_pair).collect();
    pairs.map_err(|reason| {
        CliError::usage(
            format!("--exclude {text}: {reason}"),
            "pass NAME=VALUE for each join key",
        )
    })
}

/// A table with one row per entity, given as names and values of join keys; `None` if there are no entities.
fn entities(
    catalog: &v1::Catalog,
    entities: Vec<Vec<(String, String)>>,
) -> Result<Option<v1::Table>, CliError> {
    let mut batches = Vec::with_capacity(entities.len());
    for mut row in entities {
        row.sort();
        let rows = Rows {
            row,
            file: None,
            as_of: None,
            consistency: None,
            format: FormatFlags::default(),
        };
        batches.push(rows.read(join_key_types(catalog))?);
    }
    let Some(mut all) = batches.pop() else {
        return Ok(None);
    };
    for batch in batches {
        if batch.names != all.names {
            let message = "the excluded entities have different join keys";
            return Err(CliError::usage(message, "pass the same names in each --exclude"));
        }
        for (column, values) in all.columns.iter_mut().zip(batch.columns) {
            column.extend(values);
        }
    }
    Ok(Some(table::to_wire(all.names, all.columns)))
}

/// The view's vector column, if it has exactly one.
fn only_vector(catalog: &v1::Catalog, view: &str) -> Result<String, CliError> {
    let (_, definition) = find_view(catalog, view)?;
    let is_vector = |column: &&v1::Column| column.data_type() == v1::DataType::Vector;
    let columns: Vec<&str> = definition
        .columns
        .iter()
        .filter(is_vector)
        .map(|column| column.name.as_str())
        .collect();
    match columns.as_slice() {
        [only] => Ok((*only).to_owned()),
        [] => Err(CliError::rejected(
            format!("view `{view}` has no vector column"),
            "declare one with `type: vector(DIMENSION)`",
        )),
        several => Err(CliError::usage(
            format!("view `{view}` has several vector columns"),
            format!("choose one with --column: {}", several.join(", ")),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_is_written_with_commas() {
        let expected = Ok(QueryVector(vec![0.25, -1.0]));
        assert_eq!(parse_vector("0.25,-1"), expected);
        assert_eq!(parse_vector("[0.25, -1]"), expected);
        assert_eq!(parse_vector("0.25,x"), Err("`x` is not a number".to_owned()));
        assert!(parse_vector("").is_err() && parse_vector("1,inf").is_err());
    }
}
