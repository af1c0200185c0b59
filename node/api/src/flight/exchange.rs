//! `DoExchange`: responds to each of the client's record batches with its features or predictions.
//!
//! Invariants: one batch is in memory at a time; every batch is authorized and masked by the current rules; an exchange changes
//! nothing, so it can be repeated.

use std::future::ready;
use std::sync::Arc;

use arrow_flight::{FlightData, FlightDescriptor};
use covey_features::online::READ_ROWS_MAX;
use covey_files::ColumnTypes;
use covey_http::admission::Guard;
use covey_http::arrow_table::{Inference, TableDecoder, Unpacked};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, to_timestamps};
use covey_state::{DataType, Timestamp, Value};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Request, Status, Streaming};

use super::join::Join;
use super::score::Scoring;
use super::ticket::{self, Source};
use super::{Replies, Session, messages};
use crate::features::pushes::broken_stream;

/// The computation of an exchange.
enum Work {
    Join(Box<Join>),
    Score(Box<Scoring>),
}

/// An exchange in progress.
struct Exchange {
    session: Session,
    work: Work,
    guard: Option<Arc<Guard>>,
    /// An encoded message with only the descriptor, by which each batch is authorized.
    descriptor: Vec<u8>,
    /// The client's messages that have Arrow data.
    input: BoxStream<'static, Result<FlightData, Failure>>,
    schema: Option<FlightData>,
    decoder: TableDecoder,
    /// The types of the columns that the work reads.
    types: ColumnTypes,
    /// The caller of the last batch, which holds its memory until the next one is requested.
    step: Caller,
}

/// Starts an exchange. The command of the first message's descriptor is a ticket.
pub(super) async fn start(
    session: Session,
    request: Request<Streaming<FlightData>>,
) -> Result<Replies<FlightData>, Status> {
    let session = session.for_exchange().await?;
    let guard = request.extensions().get::<Arc<Guard>>().cloned();
    let mut rest = request.into_inner().map_err(broken_stream).boxed();
    let mut first = rest.try_next().await?.unwrap_or_default();
    let command = first.flight_descriptor.take().unwrap_or_default().cmd;
    let descriptor = FlightData::new().with_descriptor(FlightDescriptor::new_cmd(command.clone()));
    let descriptor = descriptor.encode_to_vec();
    authorize(guard.as_deref(), &descriptor)?;
    let (source, rows) = ticket::parse(&session.ctx, command)?;
    let time_column = (!rows.time_column.is_empty()).then(|| rows.time_column.clone());
    let work = match source {
        Source::Join => Work::Join(Box::new(Join::open(&session, rows).await?)),
        Source::Score => Work::Score(Box::new(Scoring::open(&session, rows).await?)),
        Source::View | Source::Dataset | Source::Job | Source::Predictions => {
            return Err(Failure::invalid("ticket", "it is for DoGet, not DoExchange").into());
        }
    };
    let (columns, mut types) = match &work {
        Work::Join(join) => (join.columns(), join.input_types()),
        Work::Score(scoring) => (scoring.columns(), scoring.input_types(&session).await?),
    };
    types.extend(time_column.clone().map(|name| (name, DataType::Timestamp)));
    let is_raw = matches!(&work, Work::Score(scoring) if scoring.is_raw());
    let input = stream::iter([Ok(first)]).chain(rest);
    let exchange = Exchange {
        step: session.caller.attempt(),
        session,
        work,
        guard,
        descriptor,
        input: input
            .try_filter(|message| ready(!message.data_header.is_empty()))
            .boxed(),
        schema: None,
        decoder: TableDecoder::new("rows", Inference::Off)
            .for_model(is_raw)
            .with_row_time(time_column),
        types,
    };
    let tables = stream::try_unfold(exchange, |mut exchange| async move {
        let table = exchange.respond().await?;
        Ok::<_, Failure>(table.map(|table| (table, exchange)))
    });
    Ok(messages::tables(columns, tables)?)
}

/// Each row's timestamp from the named column.
pub(super) fn row_times(rows: &TableRows, column: &str) -> Result<Vec<Timestamp>, Failure> {
    let missing = || {
        let reason = format!(
            "the rows have no column `{column}`; given: {}",
            rows.quoted_names()
        );
        Failure::invalid("as_of", reason)
    };
    to_timestamps("as_of", column, rows.column(column).ok_or_else(missing)?)
}

impl Exchange {
    /// Computes the response to the next batch; `None` at the end of the input.
    async fn respond(&mut self) -> Result<Option<Vec<Vec<Value>>>, Failure> {
        self.step = self.session.caller.attempt();
        let Some(rows) = self.next_rows().await? else {
            return Ok(None);
        };
        let count = rows.rows.len();
        if count > READ_ROWS_MAX {
            let reason = format!("{count} rows in one batch, the limit is {READ_ROWS_MAX}");
            return Err(Failure::invalid("rows", reason));
        }
        // A permission may have been revoked, or a column marked, since the last batch.
        if let Some(guard) = &self.guard {
            self.session.pii_policy = guard.own_pii_policy();
        }
        let session = &self.session;
        let step = &self.step;
        let table = match &self.work {
            Work::Join(join) => join.respond(session, step, rows.into_valid("rows")?).await?,
            Work::Score(scoring) => scoring.respond(session, step, rows).await?,
        };
        Ok(Some(table))
    }

    async fn next_rows(&mut self) -> Result<Option<Unpacked>, Failure> {
        while let Some(message) = self.input.try_next().await? {
            authorize(self.guard.as_deref(), &self.descriptor)?;
            let Some(schema) = &self.schema else {
                self.schema = Some(message);
                continue;
            };
            let table = v1::Table {
                arrow: messages::join([schema, &message]),
                ..v1::Table::default()
            };
            let memory = (&self.session.ctx.memory.requests, &self.step);
            if let Some(rows) = self.decoder.read_message(memory, &table, &self.types).await? {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }
}

fn authorize(guard: Option<&Guard>, descriptor: &[u8]) -> Result<(), Failure> {
    guard.map_or(Ok(()), |guard| guard.check(descriptor))
}
