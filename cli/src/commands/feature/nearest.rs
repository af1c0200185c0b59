//! `covey feature nearest`: finds the entities whose vectors are nearest to a given one.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};
use covey_client::Client;
use covey_proto::convert::table;
use covey_proto::v1;
use serde_json::Value as Json;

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
    /// Similarity or distance metric
    #[arg(long, value_enum, default_value_t = SimilarityMetric::Cosine)]
    by: SimilarityMetric,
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

/// A query vector.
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
        let entity = match self.entity.is_empty() {
            true => None,
            false => {
                let rows = Rows {
                    row: self.entity,
                    file: None,
                    as_of: None,
                    consistency: None,
                    format: FormatFlags::default(),
                };
                let batch = rows.read(join_key_types(&definitions))?;
                Some(table::to_wire(batch.names, batch.columns))
            }
        };
        let similarity = match self.by {
            SimilarityMetric::Cosine => v1::Similarity::Cosine,
            SimilarityMetric::DotProduct => v1::Similarity::DotProduct,
            SimilarityMetric::Euclidean => v1::Similarity::Euclidean,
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
        };
        let reply = client.features().find_nearest(request).await?.into_inner();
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
        if let Some(point) = reply.read_point {
            print_notice(&format!("staleness: {}", staleness(&point)));
        }
        Ok(())
    }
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
