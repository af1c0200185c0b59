//! Fetches the tables that a query references from the cluster.

use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_client::Client;
use covey_files::{TableFile, Types, Wanted};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::{Timestamp, Value};

use super::database::{Database, Shelf, TableName};
use crate::verbs::{artifact, dataset};

/// The maximum number of dead letters that a node returns.
const LETTERS_MAX: u32 = 10_000;
const BATCH_ROWS: usize = 10_000;

/// The half-open event time range of view rows to read.
type Times = (Option<Timestamp>, Option<Timestamp>);

/// Creates and populates a table.
pub(super) async fn load(
    client: &Client,
    name: &TableName,
    times: Times,
    database: &mut Database,
) -> Result<(), CliError> {
    match name.shelf {
        Shelf::Newest | Shelf::History => rows(client, name, times, database).await,
        Shelf::DeadLetters => letters(client, name, database).await,
        Shelf::Datasets => training_set(client, name, database).await,
    }
}

async fn rows(
    client: &Client,
    name: &TableName,
    (from, until): Times,
    database: &mut Database,
) -> Result<(), CliError> {
    let request = v1::ReadRowsRequest {
        view: name.name.clone(),
        history: name.shelf == Shelf::History,
        from_micros: from.map(Timestamp::micros),
        until_micros: until.map(Timestamp::micros),
    };
    let mut pages = client.features().read_rows(request).await?.into_inner();
    let mut is_first = true;
    while let Some(page) = pages.message().await? {
        let (names, columns) = table::as_given(page.rows.unwrap_or_default());
        if std::mem::take(&mut is_first) {
            database.create(name, &names)?;
        }
        database.insert(name, &names, &columns)?;
    }
    Ok(())
}

/// A rejected row can have arbitrary columns and values, so it is stored as one JSON object.
async fn letters(client: &Client, name: &TableName, database: &mut Database) -> Result<(), CliError> {
    let request = v1::ListDeadLettersRequest {
        view: name.name.clone(),
        limit: LETTERS_MAX,
    };
    let letters = client
        .features()
        .list_dead_letters(request)
        .await?
        .into_inner()
        .letters;
    if letters.len() >= LETTERS_MAX as usize {
        remark(&format!(
            "only the newest {LETTERS_MAX} dead letters of `{}` are read",
            name.name
        ));
    }
    let names = ["refused_at", "event_time", "reason", "row"].map(str::to_owned);
    let mut columns = vec![Vec::new(); names.len()];
    for letter in letters {
        let (names, values) = table::as_given(letter.row.unwrap_or_default());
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

async fn training_set(client: &Client, name: &TableName, database: &mut Database) -> Result<(), CliError> {
    let named = name.name.parse();
    let named = named
        .map_err(|reason| CliError::refused(reason, "use datasets.NAME or datasets.\"NAME@VERSION\""))?;
    let manifest = dataset::find(client, &named).await?;
    artifact::check_given_out("the training set", &manifest.personal)?;
    let folder = tempfile::tempdir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
    let path = folder.path().join("rows.parquet");
    artifact::download(client, &manifest.artifact.unwrap_or_default(), &path).await?;
    database.create(name, &manifest.columns)?;
    let mut file = TableFile::open(&path, Wanted::with_others(Types::new()), BATCH_ROWS)?;
    while let Some(batch) = file.next_batch()? {
        database.insert(name, &batch.names, &batch.columns)?;
    }
    Ok(())
}
