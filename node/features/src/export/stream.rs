//! Hands converted batches to a driver, which pulls them on its own thread.

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use tokio::sync::mpsc;

/// Sends batches, and then `None`.
pub(super) type Sender = mpsc::Sender<Option<RecordBatch>>;

/// It fails if its sender is dropped before the end, so that no driver takes a part for the whole.
pub(super) struct BatchStream {
    schema: SchemaRef,
    receiver: mpsc::Receiver<Option<RecordBatch>>,
    has_ended: bool,
}

impl BatchStream {
    pub(super) fn new(schema: SchemaRef) -> (Sender, Self) {
        let (sender, receiver) = mpsc::channel(1);
        let stream = Self {
            schema,
            receiver,
            has_ended: false,
        };
        (sender, stream)
    }
}

impl Iterator for BatchStream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let Some(batch) = self.receiver.blocking_recv() else {
            return Some(Err(ArrowError::ComputeError(
                "the export was interrupted".to_owned(),
            )));
        };
        self.has_ended = batch.is_none();
        batch.map(Ok)
    }
}

impl RecordBatchReader for BatchStream {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}
