//! A source reader's progress, and its only write paths: rows to the view, and reports to the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};

use covey_files::{Batch, ColumnSelection};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::output::CommandOutput;
use covey_state::source::{IngestPosition, Mark, SourceCommand, SourceRecord, SourceReport};
use covey_state::{Command, Key};

use super::READER;
use crate::push::{self, Push, PushId};
use crate::schema;

/// The maximum length of a string in a report, in bytes.
const TEXT_BYTES_MAX: usize = 2_000;

/// A source at one revision, with the progress made since.
pub(super) struct IngestSession<'a> {
    pub(super) context: &'a Context,
    pub(super) record: SourceRecord,
    /// The checkpoints in the log when the session was opened.
    pub(super) checkpoints: BTreeMap<String, Mark>,
    /// Progress that has not been reported to the log yet.
    pub(super) pending: SourceReport,
    /// The id of this cluster.
    pub(super) cluster: u128,
    /// The view's schema when the session was opened.
    pub(super) view: Arc<InstalledView>,
    /// Limits row warnings to the first affected batch, so that a stream does not flood the log.
    warned: Once,
}

impl<'a> IngestSession<'a> {
    /// Opens the source with this name and id. Its record is read first, so a report based on newer checkpoints is rejected.
    pub(super) async fn open(context: &'a Context, (name, id): (&str, u64)) -> Result<Self, Failure> {
        let (caller, groups) = (Caller::internal(READER), &context.groups);
        let source =
            super::to_source_records(groups.list(&caller, Key::Source(name.to_owned())).await?).pop();
        let source = source.filter(|source| source.id == id);
        let source = source.ok_or_else(|| Failure::not_found("source", name))?;
        let checkpoints = groups.list(&caller, Key::SourceMark(name.to_owned(), String::new()));
        let checkpoints = checkpoints
            .await?
            .into_iter()
            .filter_map(|(key, record)| match key {
                Key::SourceMark(_, name_in_source) => Some((name_in_source, record.try_into().ok()?)),
                _ => None,
            });
        Ok(Self {
            checkpoints: checkpoints.collect(),
            view: schema::usable(context, &caller, &source.source.view).await?,
            cluster: context
                .control
                .current()
                .cluster
                .as_ref()
                .map_or(0, |cluster| cluster.id),
            pending: SourceReport::default(),
            warned: Once::new(),
            context,
            record: source,
        })
    }

    /// The columns that are read.
    pub(super) fn columns(&self) -> ColumnSelection {
        let renames = self.record.source.rename.clone().into_iter().collect();
        ColumnSelection::for_view((&self.view.join_keys, &self.view.definition), renames)
    }

    /// The names of the view's join keys.
    pub(super) fn keys(&self) -> Vec<String> {
        self.view.join_keys.iter().map(|key| key.name.clone()).collect()
    }

    /// The columns without which a push is rejected as a whole.
    pub(super) fn required(&self) -> impl Iterator<Item = String> {
        let columns = self
            .view
            .definition
            .columns
            .iter()
            .filter(|column| !column.nullable);
        self.keys()
            .into_iter()
            .chain(columns.map(|column| column.name.clone()))
    }

    /// The version of the view's schema.
    pub(super) fn schema_version(&self) -> u32 {
        self.view.schema_version
    }

    /// Whether the source was read by the cluster from which this one was restored.
    pub(super) fn is_inherited(&self) -> bool {
        self.checkpoints.values().any(|mark| mark.cluster != self.cluster)
    }

    /// A checkpoint for this cluster.
    pub(super) fn checkpoint(&self, position: IngestPosition) -> Mark {
        Mark {
            cluster: self.cluster,
            reached: position,
        }
    }

    /// Writes rows, and returns how many are stored and how many became dead letters.
    pub(super) async fn write(
        &self,
        batch: Batch,
        id: PushId,
        copies: Vec<u32>,
    ) -> Result<(u64, u64), Failure> {
        if batch.rows() == 0 {
            return Ok((0, 0));
        }
        let push = Push {
            view: self.record.source.view.clone(),
            rows: TableRows::new("rows", batch.names, batch.columns)?,
            copies,
            load: None,
            id,
        };
        let summary = push::push(self.context, &Caller::internal(READER), push).await?;
        if let Some(warning) = summary.warnings.keys().next() {
            self.warned
                .call_once(|| tracing::warn!(view = %self.record.source.view, "{warning}"));
        }
        Ok((summary.accepted + summary.present, summary.rejected.len() as u64))
    }

    /// Reports pending progress to the log, if any.
    pub(super) async fn report(&mut self) -> Result<(), Failure> {
        if self.pending.marks.is_empty() {
            return Ok(());
        }
        self.send(self.record.trouble.clone()).await
    }

    /// Reports the current error, or clears it with an empty string, along with pending progress.
    pub(super) async fn report_status(&mut self, error: &str) -> Result<(), Failure> {
        let error = truncate(error);
        match self.record.trouble == error {
            true => self.report().await,
            false => self.send(error).await,
        }
    }

    async fn send(&mut self, error: String) -> Result<(), Failure> {
        let progress = std::mem::take(&mut self.pending);
        let progress = SourceReport {
            trouble: error.clone(),
            unreadable: truncate(&progress.unreadable),
            ..progress
        };
        let (name, groups) = (&self.record.source.name, &self.context.groups);
        let command = Command::Source(SourceCommand::Report(
            name.clone(),
            self.record.revision,
            progress,
        ));
        let caller = Caller::internal(READER);
        let applied = groups.propose_unique(&caller, groups.group_of_name(name), command);
        let CommandOutput::Number(revision) = applied.await?.response else {
            return Err(Failure::internal(
                "reporting on a source",
                "the response has no revision",
            ));
        };
        (self.record.revision, self.record.trouble) = (revision, error);
        Ok(())
    }
}

fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
