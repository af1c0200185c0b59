//! Reads the rows of a view in pages.

use std::time::Duration;

use covey_auth::PiiPolicy;
use covey_features::completeness;
use covey_features::scan::{Scan, ScanScope};
use covey_http::arrow_table::{self, TableFormat};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{DataType, Timestamp, Value};
use tokio::time::Instant;

/// How long a scan waits for an incomplete view. Clients send no deadline for a stream, and should get the reason before they give up.
const INCOMPLETE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Starts a scan of a view, masking PII that the caller may not read.
pub(super) async fn begin(
    ctx: &Context,
    caller: &Caller,
    request: v1::ReadRowsRequest,
    pii_policy: &PiiPolicy,
) -> Result<Scan, Failure> {
    let extent = if request.history { ScanScope::History } else { ScanScope::Newest };
    let from = request.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros);
    let until = request
        .until_micros
        .map_or(Timestamp::MAX, Timestamp::from_micros);
    let is_wanted =
        |column: &str| request.columns.is_empty() || request.columns.iter().any(|name| name == column);
    // The policy audits every PII column that it allows, so it sees only the selected ones.
    let is_hidden = |column: &str| !is_wanted(column) || pii_policy.hides_in_view(&request.view, column);
    let waiting = caller.clone().with_deadline(Instant::now() + INCOMPLETE_WAIT_MAX);
    completeness::wait(ctx, &waiting, &[&request.view]).await?;
    let mut scan = Scan::begin(ctx, caller, (&request.view, extent, from..until), is_hidden).await?;
    scan.mask_keys(|key| pii_policy.hides_in_view(&request.view, key));
    if !request.columns.is_empty() {
        let known = scan.columns();
        if let Some(name) = request
            .columns
            .iter()
            .find(|name| known.iter().all(|it| it.0 != **name))
        {
            return Err(Failure::invalid(
                "columns",
                format!("the view has no column `{name}`"),
            ));
        }
        scan.retain_columns(is_wanted);
    }
    if request.versions {
        scan.add_versions().await?;
    }
    Ok(scan)
}

pub(super) fn encode_page(
    format: TableFormat,
    schema: &[(String, DataType)],
    columns: Vec<Vec<Value>>,
) -> Result<v1::Table, Failure> {
    let schema = schema.iter().cloned();
    match format {
        TableFormat::Columns => Ok(table::to_wire(schema.map(|(name, _)| name).collect(), columns)),
        TableFormat::Arrow => arrow_table::pack(
            schema
                .zip(columns)
                .map(|((name, data_type), values)| (name, Some(data_type), values)),
        ),
    }
}
