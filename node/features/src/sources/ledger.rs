//! A source reader's progress, and its only write paths: rows to the view, and reports to the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};

use covey_files::{Batch, Wanted};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::answer::Answer;
use covey_state::catalog::InstalledView;
use covey_state::source::{Mark, Reached, SourceBook, SourceCommand, SourceReport};
use covey_state::{Command, Key};

use super::READER;
use crate::push::{self, Push, PushId};
use crate::schema;

/// The maximum length of a string in a report, in bytes.
const TEXT_BYTES_MAX: usize = 2_000;

/// A source at one revision, with the progress made since.
pub(super) struct Ledger<'a> {
    pub(super) context: &'a Context,
    pub(super) book: SourceBook,
    /// The checkpoints in the log when the session was opened.
    pub(super) marks: BTreeMap<String, Mark>,
    /// Progress that has not been reported to the log yet.
    pub(super) news: SourceReport,
    /// The id of this cluster.
    pub(super) cluster: u128,
    view: Arc<InstalledView>,
    /// Limits row warnings to the first affected batch, so that a stream does not flood the log.
    warned: Once,
}

impl<'a> Ledger<'a> {
    /// Opens the source with this name and id. Its record is read first, so a report based on newer checkpoints is rejected.
    pub(super) async fn open(context: &'a Context, (name, id): (&str, u64)) -> Result<Self, Failure> {
        let (caller, groups) = (Caller::internal(READER), &context.groups);
        let book = super::books(groups.list(&caller, Key::Source(name.to_owned())).await?).pop();
        let book = book.filter(|book| book.id == id);
        let book = book.ok_or_else(|| Failure::not_found("source", name))?;
        let marks = groups.list(&caller, Key::SourceMark(name.to_owned(), String::new()));
        let marks = marks.await?.into_iter().filter_map(|(key, record)| match key {
            Key::SourceMark(_, of) => Some((of, record.try_into().ok()?)),
            _ => None,
        });
        Ok(Self {
            marks: marks.collect(),
            view: schema::usable(context, &caller, &book.source.view).await?,
            cluster: context
                .control
                .current()
                .cluster
                .as_ref()
                .map_or(0, |cluster| cluster.id),
            news: SourceReport::default(),
            warned: Once::new(),
            context,
            book,
        })
    }

    /// The columns that are read.
    pub(super) fn wanted(&self) -> Wanted {
        let renames = self.book.source.rename.clone().into_iter().collect();
        Wanted::for_view((&self.view.join_keys, &self.view.definition), renames)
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
        self.marks.values().any(|mark| mark.cluster != self.cluster)
    }

    /// A checkpoint for this cluster.
    pub(super) fn mark(&self, reached: Reached) -> Mark {
        Mark {
            cluster: self.cluster,
            reached,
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
            view: self.book.source.view.clone(),
            rows: TableRows::new("rows", batch.names, batch.columns)?,
            copies,
            load: None,
            id,
        };
        let pushed = push::push(self.context, &Caller::internal(READER), push).await?;
        if let Some(warning) = pushed.warnings.keys().next() {
            self.warned
                .call_once(|| tracing::warn!(view = %self.book.source.view, "{warning}"));
        }
        Ok((pushed.accepted + pushed.present, pushed.refused.len() as u64))
    }

    /// Reports pending progress to the log, if any.
    pub(super) async fn report(&mut self) -> Result<(), Failure> {
        if self.news.marks.is_empty() {
            return Ok(());
        }
        self.send(self.book.trouble.clone()).await
    }

    /// Reports the current error, or clears it with an empty string, along with pending progress.
    pub(super) async fn note(&mut self, trouble: &str) -> Result<(), Failure> {
        let trouble = shortened(trouble);
        match self.book.trouble == trouble {
            true => self.report().await,
            false => self.send(trouble).await,
        }
    }

    async fn send(&mut self, trouble: String) -> Result<(), Failure> {
        let news = std::mem::take(&mut self.news);
        let news = SourceReport {
            trouble: trouble.clone(),
            unreadable: shortened(&news.unreadable),
            ..news
        };
        let (name, groups) = (&self.book.source.name, &self.context.groups);
        let command = Command::Source(SourceCommand::Report(name.clone(), self.book.revision, news));
        let caller = Caller::internal(READER);
        let answered = groups.ask_unique(&caller, groups.group_of_name(name), command);
        let Answer::Number(revision) = answered.await?.answer else {
            return Err(Failure::internal(
                "reporting on a source",
                "the response has no revision",
            ));
        };
        (self.book.revision, self.book.trouble) = (revision, trouble);
        Ok(())
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
