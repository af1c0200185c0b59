//! `covey feature push`: writes the rows of a file, a directory or a table into a view, in batches. Each batch is applied exactly
//! once.

mod batch_size;
mod files;
mod load;
mod page_rows;
mod pages;
mod partial;
mod reader;
pub(crate) mod stream;
mod tally;
mod versions;

use std::collections::BTreeSet;
use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Output, print_notice};
use covey_cli_core::progress;
use covey_client::Client;
use covey_files::{
    ColumnSelection, ColumnTypes, DuplicateCounter, FilteredBatch, FormatOptions, ReadOptions, SlotClass,
    SpillingBatcher,
};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::Timestamp;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use indicatif::ProgressBar;
use tokio::time::{Duration, Instant, sleep};

use crate::cell;
use crate::commands::input::FormatFlags;
use files::Files;
use load::Load;
use pages::{Page, PageEvent};
use reader::{FileBatch, Reader};
use tally::{InFlightBatch, Tally};

/// Batches that may be in flight at the same time.
const IN_FLIGHT_MAX: usize = 4;
/// The most that a node accepts in one request. Batches that the caller numbers are never split to stay below it.
const NUMBERED_BATCH_BYTES: usize = 64 << 20;
/// The delay before retrying a batch while the cluster is unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Options of `covey feature push`.
#[derive(Debug, clap::Args)]
pub struct Push {
    /// Name of the feature view or stream
    view: String,
    /// File (Parquet, CSV, JSON or .xlsx), directory to read recursively, or Delta Lake or Iceberg table. Accepts a local path,
    /// `-` for standard input, or {s3,gs,abfss}://BUCKET/PATH, with the credentials in the environment
    #[arg(long, value_name = "FILE_OR_FOLDER")]
    file: PathBuf,
    /// Map the file column FROM to the view column TO. FROM can be a dotted path to a nested field
    #[arg(long, value_name = "FROM=TO", value_parser = cell::parse_pair)]
    rename: Vec<(String, String)>,
    /// Event time for all rows, if the file has no `event_time` column
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    event_time: Option<Timestamp>,
    /// Name of the system that produced the rows. Pushing its rows again stores no duplicates; equal rows from a producer with
    /// another name are separate events
    #[arg(long, value_name = "NAME")]
    producer: Option<String>,
    /// Sequence number of the first batch, for a --producer that numbers batches across files. A batch that reuses a number is
    /// ignored, even if its rows differ
    #[arg(long, requires = "producer", value_name = "NUMBER")]
    first_sequence: Option<u64>,
    /// Ingest rows even if they were ingested before, counting them again
    #[arg(long)]
    count_again: bool,
    /// Atomically replace all rows in the view, including their history. The view is unchanged if any row is rejected or the push
    /// is interrupted
    #[arg(long, conflicts_with_all = ["producer", "count_again"])]
    replace: bool,
    /// Update only the columns that the file has; the others keep their values. An empty cell or a null still sets null
    #[arg(long, conflicts_with = "replace")]
    partial: bool,
    /// Validate the entire file first, and push nothing if any value cannot be parsed
    #[arg(long)]
    check_first: bool,
    /// Fail if any row is rejected or any file is skipped. The other rows are stored, except with --replace
    #[arg(long)]
    strict: bool,
    /// Rows per batch, sent in file order [default: 1000 with --producer, otherwise automatic, with large inputs grouped by entity]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "ROWS")]
    batch_size: Option<u32>,
    #[command(flatten)]
    format: FormatFlags,
    /// The options and the additional evidence for a file that was read before. They replace `format`.
    #[arg(skip)]
    conventions: Option<Box<(FormatOptions, ColumnTypes)>>,
}

impl Push {
    /// Builds a push for a file produced by another command.
    pub(crate) fn for_file(
        view: &str,
        file: PathBuf,
        rename: Vec<(String, String)>,
        event_time: Option<Timestamp>,
        conventions: (FormatOptions, ColumnTypes),
    ) -> Self {
        Self {
            view: view.to_owned(),
            file,
            rename,
            event_time,
            producer: None,
            first_sequence: None,
            count_again: false,
            replace: false,
            partial: false,
            check_first: false,
            strict: false,
            batch_size: None,
            format: FormatFlags::default(),
            conventions: Some(Box::new(conventions)),
        }
    }

    /// Pushes the rows and reports the outcome on stderr. Fails if all rows were rejected.
    pub(crate) async fn run_with_notices(self, client: &Client) -> Result<(), CliError> {
        let reader = self.reader(client).await?;
        let tally = self
            .send_all(client, reader, progress::counter("rows"), 0)
            .await?;
        tally.print_notices(&self.view)
    }

    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let reader = self.reader(client).await?;
        if self.first_sequence.is_some() && reader.files.len() > 1 {
            let hint = "push the files one at a time, or use --producer without --first-sequence";
            return Err(CliError::usage(
                "--first-sequence numbers the batches of one file",
                hint,
            ));
        }
        if self.partial {
            partial::check_objects(&reader).await?;
        }
        if self.check_first {
            self.check(reader.clone(), output).await?;
        }
        let bar = match reader.files.rows(&reader.columns, &reader.options).await? {
            Some(rows) => progress::bar(rows, "rows"),
            None => progress::counter("rows"),
        };
        if !self.replace {
            return self
                .send_all(client, reader, bar, 0)
                .await?
                .print(&self.view, output);
        }
        let load = Load::begin(client, &self.view).await?;
        let sent = Load::until_interrupted(self.send_all(client, reader, bar, load.id())).await;
        load.end(sent, output).await
    }

    /// Sends all rows to the view, or to one of its loads.
    async fn send_all(
        &self,
        client: &Client,
        reader: Reader,
        bar: ProgressBar,
        load: u32,
    ) -> Result<Tally, CliError> {
        let mut tally = Tally::new(reader.files.skipped(), self.strict);
        let counter = (!self.count_again && !self.replace).then(DuplicateCounter::default);
        // A producer's sequence numbers must mean the same rows in every release.
        let may_rearrange = self.producer.is_none() && self.batch_size.is_none() && reader.views.is_empty();
        let batcher = may_rearrange.then(|| SpillingBatcher::new(reader.keys.clone()));
        let upload_id = uuid::Uuid::new_v4().as_u64_pair().1;
        let mut events = pages::start(reader, counter, batcher);
        let mut in_flight = FuturesUnordered::new();
        let mut notices = BTreeSet::new();
        // The slots of each in-flight request, and the page that waits for them.
        let mut lanes = Vec::<Option<SlotClass>>::new();
        let mut waiting = None::<Page>;
        let mut support = None;
        let mut is_read = false;
        let mut number = 0_u64;
        loop {
            let is_ready = |page: &mut Page| {
                lanes.len() < IN_FLIGHT_MAX && !lanes.iter().any(|earlier| page.follows(*earlier))
            };
            if let Some(page) = waiting.take_if(is_ready) {
                if support.is_none()
                    && (page.sent.lane.is_some()
                        || self.partial
                        || page.rows.metadata().lacks_created_times())
                {
                    support = Some(self.probe(client, &page, load).await?);
                }
                lanes.push(page.sent.lane);
                let (request, sent) = self.request(page, load, upload_id, support.as_ref());
                number += 1;
                in_flight.push(send(client, request, sent).map(move |result| (number, result)));
            }
            tokio::select! {
                Some((batch, result)) = in_flight.next() => {
                    let result = match result {
                        Ok(response) => Ok(response),
                        Err(error) => Err(earliest_failure((batch, error), &mut in_flight, &mut tally).await),
                    };
                    let lane = result.as_ref().ok().map(|(_, sent)| sent.lane);
                    if let Some(position) = lanes.iter().position(|known| Some(*known) == lane) {
                        lanes.swap_remove(position);
                    }
                    bar.inc(tally.record_response(result)?);
                }
                event = events.recv(), if waiting.is_none() && !is_read => match event.ok_or_else(crash_error)?? {
                    PageEvent::Rows(rows) => waiting = Some(*rows),
                    PageEvent::End => is_read = true,
                    PageEvent::Read(read) => {
                        if let Some(read) = tally.record_read(read) {
                            notices.extend(read.notices);
                            bar.inc(read.filtered.rejected.len() as u64);
                            tally.reject_all(&read.file, read.filtered.rejected);
                        }
                    }
                },
                else => break,
            }
        }
        self.conclude(client, load, upload_id, &mut tally).await?;
        bar.finish_and_clear();
        notices.iter().for_each(|text| print_notice(text));
        tally.print_warnings();
        Ok(tally)
    }

    /// Sends back the deletions that waited for the end of the input.
    async fn conclude(
        &self,
        client: &Client,
        load: u32,
        upload_id: u64,
        tally: &mut Tally,
    ) -> Result<(), CliError> {
        for deferred in std::mem::take(&mut tally.deferred) {
            let request = v1::PushRequest {
                view: self.view.clone(),
                rows: deferred.rows,
                request_id: uuid::Uuid::new_v4().as_bytes().to_vec().into(),
                load,
                partial: self.partial,
                upload_id,
                deferred_token: deferred.token,
                ..v1::PushRequest::default()
            };
            let reply = call(client, request).await;
            tally.add_concluded(reply.map_err(|error| error.during("deleting recreated events"))?);
        }
        Ok(())
    }

    /// Finds the files and builds their reader.
    async fn reader(&self, client: &Client) -> Result<Reader, CliError> {
        let mut format = self.format.options()?;
        let catalog = super::catalog(client).await?;
        let ((keys, view), views) = stream::destination(&catalog, &self.view)?;
        let mut columns = ColumnSelection::for_view(&keys, view.pushed_columns(), self.rename.clone());
        crate::commands::input::check_columns(&format, &columns.types)?;
        if let Some(conventions) = self.conventions.clone() {
            (format, columns.evidence) = *conventions;
        }
        let keys: Vec<String> = keys.into_iter().map(|key| key.name).collect();
        let mut options = ReadOptions::new(match (self.batch_size, &self.producer) {
            (Some(rows), _) => rows as usize,
            (None, Some(_)) => batch_size::NUMBERED_ROWS,
            (None, None) => batch_size::for_columns(&columns.types, &keys),
        });
        options.format = format;
        if self.first_sequence.is_some() {
            options.batch_bytes = NUMBERED_BATCH_BYTES;
        }
        Ok(Reader {
            files: Files::find(&self.file).await?,
            columns,
            keys,
            has_events: !view.event_key.is_empty(),
            is_stored_stream: view.stores_stream(),
            views,
            identities: versions::identities(&catalog, &self.view),
            view: self.view.clone(),
            event_time: self.event_time,
            options,
            producer: self.producer.clone(),
            first_sequence: self.first_sequence,
            partial: self.partial,
        })
    }

    /// Reads all rows without pushing any. Fails if a row cannot be read.
    async fn check(&self, reader: Reader, output: Output) -> Result<(), CliError> {
        let mut tally = Tally::new(reader.files.skipped(), self.strict);
        let mut batches = reader.start();
        while let Some(read) = batches.recv().await {
            let Some(FileBatch { file, filtered, .. }) = tally.record_read(read?) else {
                continue;
            };
            let FilteredBatch { batch, rejected } = filtered;
            tally.reject_all(&file, rejected);
            for (row, position) in batch.locations.iter().enumerate() {
                if let Some(reason) = batch.row_error(row) {
                    tally.reject(*position, file.annotate(reason));
                }
            }
        }
        if tally.is_clean() { Ok(()) } else { tally.print(&self.view, output) }
    }

    /// Sends a push without rows. Its response says what all nodes support.
    /// Fails if a node would ignore `--partial`, and store nulls.
    async fn probe(&self, client: &Client, page: &Page, load: u32) -> Result<v1::PushReply, CliError> {
        let names = page.rows.metadata().names.clone();
        let columns = vec![Vec::new(); names.len()];
        let request = v1::PushRequest {
            view: self.view.clone(),
            rows: Some(table::to_wire(names, columns)),
            load,
            partial: self.partial,
            ..v1::PushRequest::default()
        };
        let reply = call(client, request).await?;
        if self.partial && !reply.supports_partial {
            let message = "the cluster does not support --partial, which needs cluster version 4";
            return Err(CliError::rejected(message, "upgrade it, or push complete rows"));
        }
        Ok(reply)
    }

    fn request(
        &self,
        mut page: Page,
        load: u32,
        upload_id: u64,
        support: Option<&v1::PushReply>,
    ) -> (v1::PushRequest, InFlightBatch) {
        // A bulk request is safe to retry only if all nodes split it in the same way.
        let bulk = page.sent.lane.is_some() && support.is_some_and(|it| it.supports_bulk);
        let explicit_created_times = support.is_none_or(|it| it.supports_created_times);
        if !explicit_created_times {
            page.rows = page.rows.with_created_times();
        }
        let (producer, sequence) = page.producer.unwrap_or_default();
        let request = v1::PushRequest {
            merge: false,
            restores_deleted: false,
            view: self.view.clone(),
            rows: Some(if bulk { page.rows.into_bulk_table() } else { page.rows.into_table() }),
            producer,
            sequence,
            request_id: uuid::Uuid::new_v4().as_bytes().to_vec().into(),
            copies: page.copies,
            view_copies: page.view_copies,
            load,
            bulk,
            partial: self.partial,
            explicit_created_times,
            upload_id,
            restores_events: false,
            deferred_token: 0,
        };
        (request, page.sent)
    }
}

fn crash_error() -> CliError {
    CliError::rejected(
        "the reader crashed before the end of the input",
        "push the input again",
    )
}

/// A node's response paired with the batch's rows, or an error.
type BatchResult = Result<(v1::PushReply, InFlightBatch), CliError>;

/// Waits for the other numbered batches after one has failed, counts those that succeed, and returns the error of the first one sent.
async fn earliest_failure(
    mut earliest: (u64, CliError),
    mut others: impl Stream<Item = (u64, BatchResult)> + Unpin,
    tally: &mut Tally,
) -> CliError {
    while let Some((number, result)) = others.next().await {
        match result {
            Ok((reply, sent)) => {
                tally.add(reply, sent);
            }
            Err(error) if number < earliest.0 => earliest = (number, error),
            Err(_) => {}
        }
    }
    earliest.1
}

async fn send(client: &Client, push: v1::PushRequest, sent: InFlightBatch) -> BatchResult {
    match call(client, push).await {
        Ok(reply) => Ok((reply, sent)),
        Err(error) => Err(error.during(&format!("rows starting at line {}", sent.first_line()))),
    }
}

/// Sends a request until a node replies or the timeout passes. The request id makes retries idempotent.
async fn call(client: &Client, push: v1::PushRequest) -> Result<v1::PushReply, CliError> {
    let deadline = Instant::now() + client.timeout();
    loop {
        let error = match client.features().push(push.clone()).await {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) => CliError::from(status),
        };
        if !error.is_unavailable() || Instant::now() >= deadline {
            return Err(error);
        }
        // sleep: the cluster may be electing a leader; an immediate retry would only add load.
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_failed_batch_is_reported_whichever_responds_first() {
        let error = |number: u64| CliError::rejected(format!("batch {number}"), "retry");
        let others = futures::stream::iter([1, 3].map(|number| (number, Err(error(number)))));
        let reported = earliest_failure((2, error(2)), others, &mut Tally::default()).await;
        assert_eq!(reported, error(1));
    }
}
