//! Ingests files one at a time, with a checkpoint for each. An unreadable file does not block the others.
//!
//! Only rows that the view lacks are stored, so a file can be reread from the start while the settings stay the same.

use std::collections::{BTreeMap, BTreeSet};

use covey_files::{DuplicateCounter, FileReadError};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_sources::{DataFile, FetchedFile, SkippedFile};
use covey_state::rows::marks::Upload;
use covey_state::rows::source::{Counts, IngestPosition, LagUnit, Mark, MarkChange, MarkIssue};
use uuid::Uuid;

use super::cursor::CURSOR;
use super::gathered::GatheredRows;
use super::provenance::{Inherited, Provenance};
use super::rows::FileRows;
use crate::sources::session::{Delivery, IngestSession, Origin};
use crate::sources::{IngestError, READER, is_conflict, is_over_quota};

/// The maximum number of checkpoints that are read or written at a time.
pub(super) const CHUNK_MARKS: usize = 1_000;
/// The maximum number of files that are individually reported as skipped because of their names.
const SKIPPED_FILES_MAX: usize = 1_000;
/// The name of the mark that reports the other ones.
const MORE_SKIPPED: &str = "_skipped";
/// The data of the mark of a file whose rows were all rejected: the settings under which they were.
const REJECTED_UNDER: &str = "rejected_under";
/// The memory per row for duplicate detection within a file.
const ROW_BYTES: u64 = 40;
const COMPARING: Purpose = Purpose {
    what: "detecting duplicate rows in this file",
    hint: "write smaller files",
};

/// The files that this reader failed to ingest or skipped, by path.
#[derive(Default)]
pub(super) struct Issues(BTreeMap<String, Issue>);

struct Issue {
    reason: IssueReason,
    /// The file's version and the settings, if another attempt is pointless until they change.
    attempt: Option<(String, String)>,
}

#[derive(Clone)]
enum IssueReason {
    Failed(FileReadError),
    Skipped(String),
}

/// Whether the rows of a file count as stored if the view already has them. An interrupted attempt may have written them.
#[derive(Clone, Copy)]
pub(super) enum Counting<'a> {
    /// Unless the same version was read before, as after a restore: nothing shows where the rows of a plain file come from.
    All,
    /// In a file that was not read before, and for which this function says that its rows are new to the table.
    Once(&'a (dyn Fn(&DataFile) -> bool + Sync)),
}

/// The checkpoints of a source's files during one poll.
pub(super) struct FileMarks<'a> {
    session: &'a IngestSession,
    settings: String,
    provenance: Provenance<'a>,
    /// The stored checkpoints among those that were loaded.
    marks: BTreeMap<String, Mark>,
    issues: &'a mut Issues,
}

impl Issues {
    /// The error of the first file that failed.
    pub(super) fn first_error(&self) -> Option<&FileReadError> {
        self.0.values().find_map(|issue| match &issue.reason {
            IssueReason::Failed(error) => Some(error),
            IssueReason::Skipped(_) => None,
        })
    }

    /// Whether no file needs another attempt while the files and the settings stay the same.
    pub(super) fn are_settled(&self) -> bool {
        self.0.values().all(|issue| issue.attempt.is_some())
    }
}

impl<'a> FileMarks<'a> {
    pub(super) fn new(session: &'a IngestSession, issues: &'a mut Issues) -> Self {
        Self {
            session,
            settings: super::settings(session),
            provenance: Provenance::new(session),
            marks: BTreeMap::new(),
            issues,
        }
    }

    pub(super) async fn load_all(&mut self) -> Result<(), Failure> {
        self.marks = self.session.all_marks().await?;
        self.marks.remove(CURSOR);
        self.adopt_inherited().await
    }

    pub(super) async fn load(&mut self, paths: BTreeSet<String>) -> Result<(), Failure> {
        let paths: Vec<String> = paths.into_iter().collect();
        for chunk in paths.chunks(CHUNK_MARKS) {
            let marks = self.session.marks(chunk).await?;
            for (path, mark) in chunk.iter().zip(marks) {
                self.marks.extend(mark.map(|mark| (path.clone(), mark)));
            }
        }
        self.adopt_inherited().await
    }

    /// Takes over the checkpoints from before a restore or a recovery, except for those of the files to read again.
    async fn adopt_inherited(&mut self) -> Result<(), Failure> {
        let is_inherited = |mark: &Mark| mark.cluster != self.session.cluster && mark.issue.is_none();
        let mut adopted = Vec::new();
        let mut doubtful = Vec::new();
        for (path, mark) in self.marks.iter().filter(|(_, mark)| is_inherited(mark)) {
            match self.provenance.decide(mark) {
                Inherited::Keep => {}
                Inherited::Reread => continue,
                Inherited::KeepAndWarn => doubtful.push(path),
            }
            adopted.push((path.clone(), Some(self.provenance.adopt(mark))));
        }
        if let Some(first) = doubtful.first() {
            self.session.warnings.add(&format!(
                "files that were read near or after the restore point, with other settings or columns, are not read again and may \
                 lack rows ({}); the first is `{first}`",
                doubtful.len()
            ));
        }
        self.store(adopted, Counts::default()).await
    }

    /// Whether the file's rows were read and none awaits other settings.
    pub(super) fn is_stored(&self, file: &DataFile) -> bool {
        self.mark_of(file)
            .is_some_and(|mark| !mark.data.contains_key(REJECTED_UNDER))
    }

    /// Whether reading the file again would store nothing.
    pub(super) fn is_read(&self, file: &DataFile) -> bool {
        let is_current = |mark: &Mark| {
            mark.data
                .get(REJECTED_UNDER)
                .is_none_or(|it| *it == self.settings)
        };
        self.mark_of(file).is_some_and(is_current)
    }

    /// Whether the file was read with other deleted rows than it has now.
    pub(super) fn has_other_version(&self, file: &DataFile) -> bool {
        let mark = self.marks.get(&file.path).filter(|mark| mark.issue.is_none());
        mark.is_some_and(|mark| !matches!(&mark.reached, IngestPosition::File(read) if *read == file.version))
    }

    /// The checkpoint that covers a file. An empty version means all rows of a table's file, including those deleted since.
    fn mark_of(&self, file: &DataFile) -> Option<&Mark> {
        self.marks.get(&file.path).filter(|mark| {
            let covers = matches!(&mark.reached, IngestPosition::File(read) if read.is_empty() || *read == file.version);
            covers && mark.cluster == self.session.cluster && mark.issue.is_none()
        })
    }

    /// Ingests the files that were not read yet.
    pub(super) async fn ingest(&mut self, files: &[DataFile], counting: Counting<'_>) -> Result<(), Failure> {
        let unread: Vec<&DataFile> = files.iter().filter(|file| self.is_due(file)).collect();
        let started = self.session.context.clock.now();
        for (index, file) in unread.iter().copied().enumerate() {
            // A file may be listed twice.
            if self.is_due(file) {
                let pending = (unread.len() - index) as u64;
                self.session.set_lag(pending, LagUnit::Files, Some(started));
                let was_counted = self
                    .marks
                    .get(&file.path)
                    .is_some_and(|mark| mark.issue.is_none());
                let counts_all = match counting {
                    Counting::All => !self
                        .marks
                        .get(&file.path)
                        .is_some_and(|mark| has_counted(mark, &file.version)),
                    Counting::Once(has_new_rows) => has_new_rows(file) && !was_counted,
                };
                self.ingest_file(file, counts_all).await?;
            }
        }
        self.session.set_lag(0, LagUnit::Files, None);
        Ok(())
    }

    fn is_due(&self, file: &DataFile) -> bool {
        let attempt = self
            .issues
            .0
            .get(&file.path)
            .and_then(|issue| issue.attempt.as_ref());
        let is_pointless =
            attempt.is_some_and(|(version, settings)| *version == file.version && *settings == self.settings);
        !self.is_read(file) && !is_pointless
    }

    async fn ingest_file(&mut self, file: &DataFile, counts_all: bool) -> Result<(), Failure> {
        let fetched = match file.fetch_columns(self.session.columns()).await {
            Ok(fetched) => fetched,
            Err(error) => return self.report(file, IssueReason::Failed(error), None).await,
        };
        let reason = match read_file(self.session, file, fetched).await {
            Ok(Outcome::Read { mut counts, present }) => {
                let mut mark = self.provenance.read(&file.version);
                if counts.stored == 0 && counts.dead_lettered > 0 && self.session.has_details() {
                    mark.data.insert(REJECTED_UNDER.to_owned(), self.settings.clone());
                }
                if !counts_all {
                    counts.stored = counts.stored.saturating_sub(present);
                }
                self.issues.0.remove(&file.path);
                return self.store(vec![(file.path.clone(), Some(mark))], counts).await;
            }
            Ok(Outcome::Skipped(reason)) => IssueReason::Skipped(reason),
            Err(IngestError::Cluster(failure))
                if failure.is_transient()
                    || is_conflict(&failure)
                    || is_over_quota(&failure)
                    || !self.session.is_same_history() =>
            {
                return Err(failure);
            }
            Err(IngestError::External(error)) => IssueReason::Failed(error),
            Err(error) => IssueReason::Failed(FileReadError::new(
                format!("file `{}`: {error}", file.name()),
                "it is read again when it, the source or the view changes",
            )),
        };
        let attempt = (file.version.clone(), self.settings.clone());
        self.report(file, reason, Some(attempt)).await
    }

    async fn report(
        &mut self,
        file: &DataFile,
        reason: IssueReason,
        attempt: Option<(String, String)>,
    ) -> Result<(), Failure> {
        let issue = match &reason {
            IssueReason::Failed(error) => MarkIssue::Failed(error.to_string()),
            IssueReason::Skipped(reason) => MarkIssue::Skipped(reason.clone()),
        };
        let changes = self.issue_mark(&file.path, issue).into_iter().collect();
        self.store(changes, Counts::default()).await?;
        self.issues.0.insert(file.path.clone(), Issue { reason, attempt });
        Ok(())
    }

    /// The mark that reports an issue. Before cluster version 3 there is none, because it would say that the file was read.
    fn issue_mark(&self, path: &str, issue: MarkIssue) -> Option<(String, Option<Mark>)> {
        let mark = Mark {
            issue: Some(issue),
            ..self.session.checkpoint(IngestPosition::File(String::new()))
        };
        self.session.has_details().then(|| (path.to_owned(), Some(mark)))
    }

    /// Records files as read, because their rows come from `inputs`, which were.
    pub(super) async fn assume_read(
        &mut self,
        files: &[DataFile],
        inputs: &[DataFile],
    ) -> Result<(), Failure> {
        let inputs: Vec<&Mark> = inputs.iter().filter_map(|file| self.mark_of(file)).collect();
        let mark = |file: &DataFile| {
            (
                file.path.clone(),
                Some(self.provenance.derived(&file.version, &inputs)),
            )
        };
        let marks = files
            .iter()
            .filter(|file| !self.is_stored(file))
            .map(mark)
            .collect();
        self.store(marks, Counts::default()).await
    }

    /// Reports the skipped files of a complete listing, and removes the checkpoints of all files that it lacks. Returns their
    /// number.
    pub(super) async fn match_listing(
        &mut self,
        files: &[DataFile],
        skipped: &[SkippedFile],
    ) -> Result<usize, Failure> {
        let (listed, others) = skipped.split_at(skipped.len().min(SKIPPED_FILES_MAX));
        let mut changes: Vec<(String, Option<Mark>)> = Vec::new();
        for file in listed {
            changes.extend(self.issue_mark(&file.path, MarkIssue::Skipped(file.reason.clone())));
        }
        if let Some(first) = others.first() {
            let reason = format!("{} more files, starting with `{}`", others.len(), first.name);
            changes.extend(self.issue_mark(MORE_SKIPPED, MarkIssue::Skipped(reason)));
        }
        let mut existing: BTreeSet<&String> = files.iter().map(|file| &file.path).collect();
        existing.extend(changes.iter().map(|(path, _)| path));
        self.issues.0.retain(|path, _| existing.contains(path));
        let removed = self.marks.keys().filter(|path| !existing.contains(path));
        let removed: Vec<(String, Option<Mark>)> = removed.map(|path| (path.clone(), None)).collect();
        let count = removed.len();
        changes.extend(removed);
        self.store(changes, Counts::default()).await?;
        Ok(count)
    }

    /// The changes that remove the checkpoints of these files.
    pub(super) fn removals(&self, paths: &[String]) -> BTreeMap<String, MarkChange> {
        self.changes(paths.iter().map(|path| (path.clone(), None)))
    }

    fn changes(&self, marks: impl Iterator<Item = (String, Option<Mark>)>) -> BTreeMap<String, MarkChange> {
        let changes = marks.filter_map(|(path, to)| {
            let from = self.marks.get(&path).cloned();
            (from != to).then_some((path, MarkChange { from, to }))
        });
        changes.collect()
    }

    /// Stores checkpoints. The counts are atomic with the first ones.
    async fn store(&mut self, marks: Vec<(String, Option<Mark>)>, mut counts: Counts) -> Result<(), Failure> {
        for chunk in marks.chunks(CHUNK_MARKS) {
            let changes = self.changes(chunk.iter().cloned());
            self.session.commit(changes, std::mem::take(&mut counts)).await?;
            for (path, mark) in chunk {
                match mark {
                    Some(mark) => self.marks.insert(path.clone(), mark.clone()),
                    None => self.marks.remove(path),
                };
            }
        }
        Ok(())
    }
}

/// Whether the source's counters include this version of a file. The mark may be from the cluster that this one was restored from.
fn has_counted(mark: &Mark, version: &str) -> bool {
    mark.issue.is_none() && matches!(&mark.reached, IngestPosition::File(read) if read == version)
}

enum Outcome {
    /// The counts include `present` rows that the view already had.
    Read {
        counts: Counts,
        present: u64,
    },
    Skipped(String),
}

async fn read_file(
    session: &IngestSession,
    file: &DataFile,
    fetched: FetchedFile,
) -> Result<Outcome, IngestError> {
    let mut rows = match FileRows::open_unless_skipped(session, file, fetched).await? {
        Ok(rows) => GatheredRows::new(session, rows)?,
        Err(reason) => return Ok(Outcome::Skipped(reason)),
    };
    let caller = Caller::internal(READER);
    let mut copies = DuplicateCounter::default();
    let mut counts = Counts::default();
    let mut present = 0_u64;
    let mut conclusions = Vec::new();
    let upload = Upload::new(Uuid::new_v4().as_u64_pair().1);
    // In a view with windows and no event key, rows with equal times are distinct events.
    let definition = &session.view.definition;
    let has_corrections = !definition.event_key.is_empty() || definition.aggregates.is_empty();
    while let Some(batch) = rows.next().await? {
        // With an event key, a group recognizes a repeated row by itself.
        let delivery = if session.view.definition.event_key.is_empty() {
            let budget = &session.context.memory.requests;
            let rows = batch.rows() * session.members.len().max(1);
            caller.reserve(budget, COMPARING, ROW_BYTES * rows as u64)?;
            Delivery::Missing(&mut copies)
        } else {
            Delivery::Events(upload)
        };
        let (path, version) = file.id();
        let written = session
            .write(Origin::File { path, version }, batch, delivery)
            .await?;
        if written.superseded > 0 && has_corrections {
            session.warnings.add(&format!(
                "file `{}` has rows that repeat an earlier version, so its later correction remains in effect; \
                 to undo that correction, give them a newer `created_time`",
                file.name()
            ));
        }
        counts.merge(&written.counts);
        present += written.present;
        for conclusion in written.conclusions {
            covey_features::push::reserve(&session.context, &caller, &conclusion.push.rows)?;
            conclusions.push(conclusion);
        }
    }
    let present = present.saturating_sub(session.conclude(conclusions).await?);
    Ok(Outcome::Read { counts, present })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_was_counted_only_if_the_same_version_was_read() {
        let mut mark = Mark::new(7, IngestPosition::File("v1".to_owned()));
        assert!(has_counted(&mark, "v1"));
        assert!(!has_counted(&mark, "v2"));
        mark.issue = Some(MarkIssue::Failed("unreadable".to_owned()));
        assert!(!has_counted(&mark, "v1"));
    }
}
