//! Adds Raft logs to a backup: entries after the group copies, which bring all groups to one point in time, and entries since the
//! previous backup.
//!
//! Invariant: a backup records a cut or a predecessor only if it has that log range for every group.

use std::collections::BTreeSet;

use covey_proto::v1;
use prost::Message as _;
use tonic::Code;

use super::writer::BackupWriter;
use super::{CreateError, Source};
use crate::{Backup, BackupChunk};

/// How often the logs are read again because groups were added in the meantime.
const CUT_ATTEMPTS_MAX: usize = 32;

/// How far a log is read.
#[derive(Clone, Copy)]
pub(super) enum LogBound {
    /// Up to and including this index.
    Index(u64),
    /// Through all entries acknowledged before this time, in microseconds.
    Time(i64),
}

impl BackupWriter<'_> {
    /// Stores the logs after the group copies and returns the timestamp of the cut, or `None` if a log is unavailable.
    pub(super) async fn cut(&mut self, source: &impl Source) -> Result<Option<i64>, CreateError> {
        for _ in 0..CUT_ATTEMPTS_MAX {
            // Fetch only the cluster's time and groups, without entries.
            let request = v1::ReadLogRequest {
                group: 0,
                first: u64::MAX,
            };
            let now = match source.read_log(request).await {
                Err(status) if status.code() == Code::Unimplemented => return Ok(None),
                reply => reply?,
            };
            let mut needed: BTreeSet<u64> = now.groups.iter().copied().collect();
            let mut groups = self.groups.clone();
            for (group, copy) in &mut groups {
                let start = (*group, copy.index + 1);
                let end = LogBound::Time(now.complete_until_micros);
                let Some(pages) = self.copy_log(source, start, end, &mut needed).await? else {
                    return Ok(None);
                };
                copy.log_after = pages;
            }
            needed.retain(|group| !groups.contains_key(group) && !self.lost.contains(group));
            if needed.is_empty() {
                self.groups = groups;
                return Ok(Some(now.complete_until_micros));
            }
            // Their snapshots are newer than this cut, so a later one is needed.
            self.copy_with_children(source, needed).await?;
        }
        Ok(None)
    }

    /// Stores the logs between an earlier backup's group copies and these. Returns false if a log was truncated.
    pub(super) async fn continue_from(
        &mut self,
        source: &impl Source,
        earlier: &Backup,
    ) -> Result<bool, CreateError> {
        let mut groups = self.groups.clone();
        // An increment has that log already.
        for (group, copy) in groups.iter_mut().filter(|(_, copy)| copy.increment.is_none()) {
            // Replaying the parent's log creates a split-off group at its cut.
            let previous = earlier.manifest.groups.get(group).map(|previous| previous.index);
            let last = previous.or_else(|| self.origins.get(group).copied());
            let start = (*group, last.map_or(0, |last| last + 1));
            let end = LogBound::Index(copy.index);
            let Some(pages) = self.copy_log(source, start, end, &mut BTreeSet::new()).await? else {
                return Ok(false);
            };
            copy.log_before = pages;
        }
        self.groups = groups;
        Ok(true)
    }

    /// Stores a group's log pages starting at `first`, and adds the groups that they name to `named`. Returns `None` if those
    /// entries were truncated.
    pub(super) async fn copy_log(
        &mut self,
        source: &impl Source,
        (group, mut first): (u64, u64),
        end: LogBound,
        named: &mut BTreeSet<u64>,
    ) -> Result<Option<Vec<BackupChunk>>, CreateError> {
        let mut pages = Vec::new();
        loop {
            let mut page = match source.read_log(v1::ReadLogRequest { group, first }).await {
                Err(status) if status.code() == Code::Unimplemented => return Ok(None),
                Err(status) => {
                    return Err(CreateError::Interrupted(
                        format!("reading the log of g{group}"),
                        status,
                    ));
                }
                Ok(page) => page,
            };
            if page.cut {
                return Ok(None);
            }
            named.extend(&page.groups);
            if let LogBound::Index(index) = end {
                page.entries
                    .truncate(usize::try_from((index + 1).saturating_sub(first)).unwrap_or(usize::MAX));
            }
            first += page.entries.len() as u64;
            let is_last = match end {
                LogBound::Index(index) => first > index,
                LogBound::Time(micros) => page.complete_until_micros > micros,
            };
            for file in page.files {
                self.artifacts.add(file, None);
            }
            if !page.entries.is_empty() {
                let entries = page.entries;
                let (chunk, new) = self.blobs.put(
                    &v1::LogPage {
                        entries,
                        ..v1::LogPage::default()
                    }
                    .encode_to_vec(),
                )?;
                *self.added.entry(group).or_default() += new;
                pages.push(chunk);
            }
            if is_last || !page.more {
                // A log that ends before the index is not the one that was exported.
                return Ok((is_last || matches!(end, LogBound::Time(_))).then_some(pages));
            }
        }
    }
}
