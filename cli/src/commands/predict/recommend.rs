//! `covey recommend`: requests the best items from a deployment.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};
use covey_client::Client;
use covey_files::ColumnTypes;
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::value::list::{Element, List};
use covey_state::{DataType, Timestamp, Value};
use serde_json::Value as Json;

use super::inputs::{Inputs, served_version};
use crate::access::Access;
use crate::cell;
use crate::commands::deploy;
use crate::commands::feature::{Rows, catalog, request_types};
use crate::commands::input::FormatFlags;
use crate::consistency::{consistency, staleness};

/// Options of `covey recommend`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey recommend home --row user_id=42\n  \
    covey recommend home --row user_id=42 --candidates 7,12,31 --count 2 --features\n\n\
    The deployment must declare `retrieval`. To record a click, submit a label for the item's `id`.")]
pub struct Recommend {
    /// Name of the deployment
    deployment: String,
    /// Join keys and request features other than the item key, as NAME=VALUE pairs
    #[arg(long, visible_alias = "entity", value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::parse_pair)]
    row: Vec<(String, String)>,
    /// Items to rank, instead of those from the deployment's candidate sources
    #[arg(long, value_name = "ITEM,…", value_delimiter = ',')]
    candidates: Option<Vec<String>>,
    /// Number of items to return [default: the deployment's count]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// ID that groups the request's impressions in the prediction log [default: generated]
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Include the feature values by which each item was ranked
    #[arg(long)]
    features: bool,
    /// Read features as of this timestamp instead of now. Searches always use the current vectors
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    as_of: Option<Timestamp>,
    /// Read consistency: linearizable, local, bounded=LENGTH or at-least=GROUP:INDEX,… [default: local]
    #[arg(long, value_name = "HOW", value_parser = consistency)]
    consistency: Option<v1::Consistency>,
}

impl Recommend {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let (types, item) = input_types(&client, &self.deployment).await?;
        let item_type = types.get(&item).copied().unwrap_or(DataType::String);
        let candidates = self.candidates.map(|items| item_list(items, item_type));
        let rows = Rows {
            row: self.row,
            file: None,
            as_of: None,
            consistency: None,
            format: FormatFlags::default(),
        };
        let context = (!rows.row.is_empty()).then(|| rows.read(types)).transpose()?;
        let request = v1::RecommendRequest {
            deployment: self.deployment,
            context: context.map(|batch| table::to_wire(batch.names, batch.columns)),
            candidates: candidates.transpose()?,
            count: self.count.unwrap_or(0),
            request_id: self.request_id.unwrap_or_default(),
            as_of_micros: self.as_of.map(Timestamp::micros),
            consistency: self.consistency,
            return_features: self.features,
            version: 0,
        };
        let reply = client.serving().recommend(request).await?.into_inner();
        print(reply, access.output)
    }
}

/// The types of a deployment's request columns, and the name of its item key.
async fn input_types(client: &Client, name: &str) -> Result<(ColumnTypes, String), CliError> {
    let deployment = deploy::find(client, name).await?;
    let retrieval = deployment.spec.as_ref().and_then(|spec| spec.retrieval.as_ref());
    let item = retrieval.map(|it| it.item.clone()).ok_or_else(|| {
        CliError::rejected(
            format!("deployment `{name}` does not declare `retrieval`"),
            "add it to the definition, or use `covey predict`",
        )
    })?;
    let mut types = Inputs::for_deployment(client, name, false, None, None)
        .await?
        .types;
    // The signature omits columns that only retrieval reads. Their types are inferred if the caller may not read the catalog.
    if let Ok(catalog) = catalog(client).await {
        let service = served_version(client, deployment).await?.service;
        types.extend(request_types(&catalog, &service));
    }
    Ok((types, item))
}

fn item_list(items: Vec<String>, item_type: DataType) -> Result<v1::Value, CliError> {
    let parse = |item: String| match item_type {
        DataType::Int64 => item.trim().parse().ok().map(Value::Int64),
        _ => Some(Value::String(item)),
    };
    let values: Option<Vec<Value>> = items.into_iter().map(parse).collect();
    let list = values.and_then(|values| List::new(Element::new(item_type)?, &values));
    list.map(|list| Value::List(list).into()).ok_or_else(|| {
        CliError::usage(
            format!("--candidates has an item that is not {item_type}"),
            "pass the items' join keys, separated by commas",
        )
    })
}

fn print(reply: v1::RecommendReply, output: Output) -> Result<(), CliError> {
    let mut columns = cell::columns_of(reply.items.unwrap_or_default())?;
    let positions = (1_i64..).take(reply.scores.len()).map(Value::Int64);
    columns.insert(0, ("position".to_owned(), positions.collect()));
    columns.push((
        "score".to_owned(),
        reply.scores.iter().copied().map(Value::Float64).collect(),
    ));
    columns.push((
        "id".to_owned(),
        reply.ids.into_iter().map(Value::String).collect(),
    ));
    for (name, values) in cell::columns_of(reply.features.unwrap_or_default())? {
        let is_taken = columns.iter().any(|(taken, _)| *taken == name);
        columns.push((if is_taken { format!("given_{name}") } else { name }, values));
    }
    let mut listing = Listing::with_headers(columns.iter().map(|(name, _)| name.clone()).collect());
    for row in 0..reply.scores.len() {
        let cells = columns.iter().map(|(_, values)| values.get(row));
        listing.row(cells.map(|value| value.map_or(Json::Null, covey_files::to_json)));
    }
    listing.print(output);
    let staleness = staleness(&reply.read_point.unwrap_or_default());
    let model = reply.model;
    let version = reply.version;
    let node = reply.node;
    print_notice(&format!(
        "{model} version {version}, served by {node}, staleness {staleness}"
    ));
    Ok(())
}
