//! Decodes the messages of a source outside the async threads, and completes their rows with what the view has.

use std::ops::Range;
use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::kafka::{
    BatchDecoder, DecodedRows, Decoder, DecoderConfig, Draft, InferredUnits, Lookup, Oversized,
    PartitionState,
};
use covey_state::ClusterFeature;
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::Source;

use super::settings;
use super::stored::VersionReader;
use crate::dead_letters;
use crate::sources::{IngestError, READER, columns, file_options};

/// Messages of a partition, with the schemas that they need.
#[derive(Clone)]
pub(super) struct Prepared {
    pub(super) partition: i32,
    pub(super) messages: Arc<Vec<RawMessage>>,
    pub(super) decoder: Arc<dyn BatchDecoder>,
}

/// Finished rows.
pub(super) struct Finished<'a> {
    pub(super) rows: DecodedRows,
    /// Whether they depend on the view's rows.
    pub(super) has_lookups: bool,
    /// Holds the memory of the values that were read and copied.
    _reader: VersionReader<'a>,
}

/// Creates the decoder for one schema of a source's view, and the registry client if the source has one.
pub(super) fn decoder(
    context: &Context,
    source: &Source,
    view: &InstalledView,
    units: InferredUnits,
) -> Result<Box<dyn Decoder>, IngestError> {
    let definition = &view.definition;
    let options = &source.options;
    // A node of release 0.2 ignores tombstones, and must be able to rebuild a batch in flight.
    let can_delete = !definition.event_key.is_empty()
        && context
            .control
            .current()
            .version()
            .supports(ClusterFeature::SourceOptions);
    let identity = view
        .join_keys
        .iter()
        .map(|key| &key.name)
        .chain(definition.event_columns());
    let config = DecoderConfig {
        selection: columns(source, view),
        options: file_options(source)?,
        units,
        format: options.format,
        envelope: options.envelope,
        derived: crate::sources::derived_columns(&context.control.current(), view),
        identity: if can_delete { identity.cloned().collect() } else { Vec::new() },
    };
    Ok(settings::connector()?.decoder(config, settings::registry(context, source)?)?)
}

impl Prepared {
    /// Decodes the messages with these indexes.
    pub(super) async fn draft(&self, indexes: Range<usize>) -> Result<Draft, Failure> {
        let Self {
            partition,
            messages,
            decoder,
        } = self.clone();
        blocking(move || decoder.decode(partition, &messages[indexes])).await
    }
}

/// Finishes a draft, unless that needs more than `bytes_max` of previous values.
pub(super) async fn finish<'a>(
    context: &'a Context,
    view: &'a InstalledView,
    draft: Draft,
    mut state: PartitionState,
    bytes_max: usize,
) -> Result<Result<Finished<'a>, Oversized>, Failure> {
    let lookups: Vec<Lookup> = draft.lookups(&state);
    if state.capture.has_gaps() && lookups.iter().any(|lookup| lookup.needs_values) {
        let counts = dead_letters::counts(context, &Caller::internal(READER), view).await?;
        if counts.is_none_or(|counts| counts.stored == 0) {
            state.capture.close_gaps();
        }
    }
    let mut reader = VersionReader::new(context, view)?;
    let stored = match reader.read(&lookups, bytes_max).await? {
        Ok(stored) => stored,
        Err(oversized) => return Ok(Err(oversized)),
    };
    let latest = context
        .clock
        .now()
        .plus_micros(view.definition.future_tolerance_micros);
    let rows = match blocking(move || draft.finish(state, &stored, latest)).await? {
        Ok(rows) => rows,
        Err(oversized) => return Ok(Err(oversized)),
    };
    reader.reserve(rows.copied_bytes)?;
    Ok(Ok(Finished {
        rows,
        has_lookups: !lookups.is_empty(),
        _reader: reader,
    }))
}

/// Runs a short step of a batch on a blocking thread. The job pool would queue it behind long jobs.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Failure::internal("reading Kafka messages", error.to_string()))
}
