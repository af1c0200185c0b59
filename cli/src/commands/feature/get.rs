//! `covey feature get`: reads the feature vectors of a service, as of now or of a given time.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};
use covey_client::Client;
use covey_files::Batch;
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::{DataType, TimeSpan, Value};
use serde_json::Value as Json;

use super::{AsOf, Rows, catalog, request_types};
use crate::cell;
use crate::consistency;

/// Options of `covey feature get`.
#[derive(Debug, clap::Args)]
pub struct Get {
    /// Name of the feature service
    service: String,
    #[command(flatten)]
    rows: Rows,
    /// Fail if the features may be further behind their sources and streams than this: at least 5s, or `any` to only show the lag
    #[arg(long, value_name = "LENGTH", value_parser = lag_limit_micros)]
    max_input_lag: Option<u64>,
}

impl Get {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let mut types = request_types(&catalog(client).await?, &self.service);
        let time = self.rows.time_column();
        types.extend(time.map(|name| (name.to_owned(), DataType::Timestamp)));
        let batch = self.rows.read_any(types)?;
        if batch.rows() == 0 {
            print_notice("the file has no rows");
            Listing::new(&[]).print(output);
            return Ok(());
        }
        let as_of_micros = match &self.rows.as_of {
            None => Vec::new(),
            Some(AsOf::Fixed(at)) => vec![at.micros()],
            Some(AsOf::Column(name)) => row_timestamps(&batch, name)?,
        };
        let request = v1::GetOnlineFeaturesRequest {
            service: self.service,
            entities: Some(table::to_wire(batch.names, batch.columns)),
            as_of_micros,
            consistency: self.rows.consistency,
            packed: false,
            extended_statuses: true,
            max_input_lag_micros: self.max_input_lag,
        };
        let reply = client.features().get_online_features(request).await?.into_inner();
        let input_lag = reply.read_point.as_ref().and_then(|point| point.input_lag_micros);
        if self.max_input_lag.is_some() && input_lag.is_none() {
            return Err(CliError::rejected(
                "this node does not support --max-input-lag".to_owned(),
                "upgrade it to release 0.5",
            ));
        }
        let columns = cell::columns_of(reply.features.unwrap_or_default())?;
        listing(&columns, &reply.statuses).print(output);
        if let Some(point) = reply.read_point {
            print_notice(&format!("staleness: {}", consistency::staleness(&point)));
        }
        match input_lag {
            Some(u64::MAX) => print_notice("input lag: unknown"),
            Some(micros) => print_notice(&format!("input lag: {} ms", micros / 1_000)),
            None => {}
        }
        Ok(())
    }
}

fn lag_limit_micros(text: &str) -> Result<u64, String> {
    if text == "any" {
        return Ok(u64::MAX);
    }
    Ok(text.parse::<TimeSpan>()?.micros().unsigned_abs())
}

fn row_timestamps(batch: &Batch, column: &str) -> Result<Vec<i64>, CliError> {
    let invalid =
        |reason: String| CliError::rejected(reason, "pass another column or a timestamp to --as-of");
    let values = batch
        .column(column)
        .ok_or_else(|| invalid(format!("the rows have no column `{column}`")))?;
    let micros = |value: &Value| match value {
        Value::Timestamp(at) => Ok(at.micros()),
        _ => Err(invalid(format!("column `{column}` is empty in a row"))),
    };
    values.iter().map(micros).collect()
}

/// Lists a single row as one feature per line with its status, and several rows as one row per line.
fn listing(columns: &[(String, Vec<Value>)], statuses: &[v1::FeatureStatuses]) -> Listing {
    let rows = columns.first().map_or(0, |(_, values)| values.len());
    if rows == 1 {
        let mut listing = Listing::new(&["feature", "value", "status"]);
        for (position, (name, values)) in columns.iter().enumerate() {
            let status = statuses.get(position).and_then(|column| column.statuses.first());
            listing.row([
                name.clone().into(),
                covey_files::to_json(&values[0]),
                status_text(status.copied()),
            ]);
        }
        return listing;
    }
    let mut listing = Listing::with_headers(columns.iter().map(|(name, _)| name.clone()).collect());
    for row in 0..rows {
        listing.row(
            columns
                .iter()
                .map(|(_, values)| values.get(row).map_or(Json::Null, covey_files::to_json)),
        );
    }
    listing
}

fn status_text(status: Option<i32>) -> Json {
    match status.map(v1::FeatureStatus::try_from) {
        Some(Ok(v1::FeatureStatus::Present)) => "present".into(),
        Some(Ok(v1::FeatureStatus::Null)) => "null".into(),
        Some(Ok(v1::FeatureStatus::NotFound)) => "not found".into(),
        Some(Ok(v1::FeatureStatus::OutsideMaxAge)) => "outside max age".into(),
        Some(Ok(v1::FeatureStatus::IncompleteHistory)) => "incomplete history".into(),
        Some(Ok(v1::FeatureStatus::IncompleteWindow)) => "incomplete window".into(),
        Some(Ok(v1::FeatureStatus::Masked)) => "masked".into(),
        Some(Ok(v1::FeatureStatus::Unspecified) | Err(_)) | None => Json::Null,
    }
}
