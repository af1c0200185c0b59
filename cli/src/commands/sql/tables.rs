//! Fetches the tables that a query references from the cluster.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_files::{ColumnSelection, ColumnTypes, TableFile};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::{Timestamp, Value};

use super::database::{Database, SqlTableKind, TableName};
use crate::commands::{artifact, dataset};

/// The maximum number of dead letters that a node returns.
const DEAD_LETTERS_MAX: u32 = 10_000;
const BATCH_ROWS: usize = 10_000;

/// The half-open event time range of view rows to read.
type EventTimeRange = (Option<Timestamp>, Option<Timestamp>);

/// Creates and populates a table.
pub(super) async fn load(
    client: &Client,
    name: &TableName,
    times: EventTimeRange,
    database: &mut Database,
) -> Result<(), CliError> {
    match name.kind {
        SqlTableKind::Newest | SqlTableKind::History => load_rows(client, name, times, database).await,
        SqlTableKind::DeadLetters => load_dead_letters(client, name, database).await,
        SqlTableKind::Datasets => load_training_set(client, name, database).await,
    }
}

async fn load_rows(
    client: &Client,
    name: &TableName,
    (from, until): EventTimeRange,
    database: &mut Database,
) -> Result<(), CliError> {
    let request = v1::ReadRowsRequest {
        view: name.name.clone(),
        history: name.kind == SqlTableKind::History,
        from_micros: from.map(Timestamp::micros),
        until_micros: until.map(Timestamp::micros),
        ..v1::ReadRowsRequest::default()
    };
    let mut pages = client.features().read_rows(request).await?.into_inner();
    let mut is_first = true;
    while let Some(page) = pages.message().await? {
        let (names, columns) = table::from_wire_unchecked(page.rows.unwrap_or_default());
        if std::mem::take(&mut is_first) {
            database.create(name, &names)?;
        }
        database.insert(name, &names, &columns)?;
    }
    Ok(())
}

/// A rejected row can have arbitrary columns and values, so it is stored as one JSON object.
async fn load_dead_letters(
    client: &Client,
    name: &TableName,
    database: &mut Database,
) -> Result<(), CliError> {
    let request = v1::ListDeadLettersRequest {
        view: name.name.clone(),
        limit: DEAD_LETTERS_MAX,
    };
    let letters = client
        .features()
        .list_dead_letters(request)
        .await?
        .into_inner()
        .letters;
    if letters.len() >= DEAD_LETTERS_MAX as usize {
        print_notice(&format!(
            "only the newest {DEAD_LETTERS_MAX} dead letters of `{}` are read",
            name.name
        ));
    }
    let names = ["refused_at", "event_time", "reason", "row"].map(str::to_owned);
    let mut columns = vec![Vec::new(); names.len()];
    for letter in letters {
        let (names, values) = table::from_wire_unchecked(letter.row.unwrap_or_default());
        let row = names
            .into_iter()
            .zip(values.iter().flatten().map(covey_files::to_json));
        let at = |micros| Value::Timestamp(Timestamp::from_micros(micros));
        let row = Value::String(row.collect::<serde_json::Value>().to_string());
        let values = [
            at(letter.at_micros),
            at(letter.event_time_micros),
            Value::String(letter.reason),
            row,
        ];
        columns
            .iter_mut()
            .zip(values)
            .for_each(|(column, value)| column.push(value));
    }
    database.create(name, &names)?;
    database.insert(name, &names, &columns)
}

async fn load_training_set(
    client: &Client,
    name: &TableName,
    database: &mut Database,
) -> Result<(), CliError> {
    let reference = name.name.parse();
    let reference = reference
        .map_err(|reason| CliError::rejected(reason, "use datasets.NAME or datasets.\"NAME@VERSION\""))?;
    let manifest = dataset::find_readable(client, &reference).await?;
    artifact::check_pii_access("the training set", &manifest.personal)?;
    let directory =
        covey_private::temp_dir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
    let path = directory.path().join("rows.parquet");
    artifact::download(client, &manifest.artifact.unwrap_or_default(), &path).await?;
    database.create(name, &manifest.columns)?;
    let mut file = TableFile::open(
        &path,
        ColumnSelection::with_undeclared(ColumnTypes::new()),
        BATCH_ROWS,
    )?;
    while let Some(batch) = file.next_batch()? {
        database.insert(name, &batch.names, &batch.columns)?;
    }
    Ok(())
}
