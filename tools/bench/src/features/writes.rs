//! Durable ingestion of a Parquet file. Covey acknowledges rows once two of three nodes have them, and also maintains a window.
//! Redis syncs before responding. Both clients use the same file reader, which is included in the timing.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch, TimestampMicrosecondArray};
use covey_demo::command;
use covey_files::{ColumnSelection, ColumnTypes, TableFile};
use covey_state::Value;
use tokio::sync::{Mutex, mpsc};

use super::redis::{Layout, Redis, RedisClient, Sync, Writes};
use super::store::{Store, WRITE_VIEW};
use super::values::{COLUMNS, entity_values, name};

/// Rows in the file, one per entity.
const ROWS: u32 = 100_000;
/// Rows per Redis batch and batches in flight, matching `covey feature push` for these rows.
const BATCH_ROWS: usize = 3_000;
const CONNECTIONS: usize = 4;
/// The event time of all rows: the beginning of 2024, in microseconds.
const EVENT_TIME: i64 = 1_704_067_200_000_000;

/// Returns the ratios of Covey's throughput to Redis's, then the rows per second of each.
pub(super) async fn measure(store: &Store, root: &Path) -> Result<Vec<(String, f64)>> {
    let file = root.join("written.parquet");
    std::fs::write(&file, covey_files::encode::parquet(&[rows()?])?)?;
    let started = Instant::now();
    command::run_with(
        &store.endpoint()?,
        &["feature", "push", WRITE_VIEW, "--file"],
        &file,
    )
    .await?;
    let covey_rate = per_second(started);
    let mut results = vec![("covey_written_per_second".to_owned(), covey_rate)];
    for (system, layout) in [("redis", Layout::Hash), ("redis_packed", Layout::Packed)] {
        let Some(redis) = Redis::start(&root.join(system), Sync::Always).await? else {
            break;
        };
        let redis_rate = measure_redis(&redis, &file, layout).await;
        redis.stop().await?;
        let redis_rate = redis_rate?;
        results.insert(0, (format!("{system}_write_ratio"), covey_rate / redis_rate));
        results.push((format!("{system}_written_per_second"), redis_rate));
    }
    Ok(results)
}

/// Builds the ID, feature and event time columns.
fn rows() -> Result<RecordBatch> {
    let numbers: Vec<[f64; COLUMNS]> = (0..u64::from(ROWS)).map(entity_values).collect();
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(0..i64::from(ROWS)));
    let mut columns = vec![("id".to_owned(), ids)];
    for column in 0..COLUMNS {
        let values = Float64Array::from_iter_values(numbers.iter().map(|row| row[column]));
        columns.push((name(column), Arc::new(values)));
    }
    let times = TimestampMicrosecondArray::from_value(EVENT_TIME, numbers.len());
    columns.push(("event_time".to_owned(), Arc::new(times.with_timezone("UTC"))));
    Ok(RecordBatch::try_from_iter(columns)?)
}

async fn measure_redis(redis: &Redis, file: &Path, layout: Layout) -> Result<f64> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(redis.connect().await?);
    }
    let started = Instant::now();
    let file = file.to_owned();
    let (sender, batches) = mpsc::channel(CONNECTIONS);
    let reader = tokio::task::spawn_blocking(move || read(&file, layout, &sender));
    let batches = Mutex::new(batches);
    let next = async || batches.lock().await.recv().await;
    let write = async |client: &mut RedisClient| {
        while let Some(writes) = next().await {
            client.store(&writes).await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join_all(clients.iter_mut().map(write)).await?;
    reader.await??;
    Ok(per_second(started))
}

/// Converts the file's rows to Redis commands.
fn read(file: &Path, layout: Layout, batches: &mpsc::Sender<Writes>) -> Result<()> {
    let all_columns = ColumnSelection::with_undeclared(ColumnTypes::default());
    let mut file = TableFile::open(file, all_columns, BATCH_ROWS)?;
    let mut entities = 0..;
    while let Some(batch) = file.next_batch()? {
        let mut writes = Writes::new(layout);
        for (row, entity) in (0..batch.rows()).zip(&mut entities) {
            let number = |column: &Vec<Value>| column[row].as_number().unwrap_or(f64::NAN);
            writes.add(
                entity,
                &std::array::from_fn(|column| number(&batch.columns[1 + column])),
            );
        }
        batches
            .blocking_send(writes)
            .ok()
            .context("all writers have stopped")?;
    }
    Ok(())
}

fn per_second(started: Instant) -> f64 {
    f64::from(ROWS) / started.elapsed().as_secs_f64()
}
