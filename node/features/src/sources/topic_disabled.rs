//! Topic sources in builds without the `kafka` feature: they cannot be declared or read.

use covey_files::Batch;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::TopicName;
use covey_state::catalog::InstalledView;
use covey_state::dead_letter::RawMessage;
use covey_state::source::Source;
use tokio::time::Instant;

use super::IngestError;
use super::session::IngestSession;

/// Nothing is kept between polls.
#[derive(Default)]
pub(super) struct ReaderState;

/// Rejects the source.
pub(super) fn check(_context: &Context, source: &Source) -> Result<(), Failure> {
    Err(unsupported(source))
}

/// Fails.
pub(super) async fn read(
    session: &IngestSession,
    _name: &TopicName,
    _state: &mut ReaderState,
    _until: Instant,
) -> Result<(), IngestError> {
    Err(unsupported(&session.record.source).into())
}

/// Fails.
pub(super) async fn decode(
    _context: &Context,
    (source, _view): (&Source, &InstalledView),
    _partition: i32,
    _messages: &[RawMessage],
) -> Result<Batch, IngestError> {
    Err(unsupported(source).into())
}

fn unsupported(source: &Source) -> Failure {
    let reason = format!(
        "`{}` needs the Cargo feature `kafka`; rebuild Covey with `--features kafka`",
        source.from
    );
    Failure::invalid("from", reason)
}
