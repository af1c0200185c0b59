//! Backs up a group as the files of the previous backup and the log since, so that only the changes are transferred (`docs/internals/design/recovery.md`).
//!
//! Invariant: the files and the increment give exactly the state at [`Group::index`], and hold nothing that was erased before.

use std::collections::BTreeSet;

use covey_state::time_span::DAY;

use super::logs::LogBound;
use super::writer::BackupWriter;
use super::{CreateError, Request, Source};
use crate::{Backup, FORMAT, Group, Increment};

/// The age of a group's files at which they are copied again, which drops expired rows. In microseconds.
const FILES_AGE_MAX: i64 = 7 * DAY;
/// They are also copied again once the increment is this fraction of their size, because a restore replays it.
const INCREMENT_FRACTION: u64 = 2;

/// The previous backup.
#[derive(Clone, Copy)]
pub(super) struct Base<'a> {
    backup: &'a Backup,
    cut_micros: i64,
    /// Older files are not reused.
    oldest_micros: i64,
}

impl<'a> Base<'a> {
    /// `None` if the new backup cannot share its files.
    pub(super) fn new(backup: &'a Backup, request: &Request<'_>) -> Option<Self> {
        let manifest = &backup.manifest;
        let is_shared = manifest.format == FORMAT && manifest.key == request.keys.current_id();
        is_shared.then_some(Self {
            backup,
            cut_micros: manifest.cut_micros?,
            oldest_micros: request.begun_at.micros() - FILES_AGE_MAX,
        })
    }
}

impl BackupWriter<'_> {
    /// A data group's files and increment in the previous backup, if they are intact and worth continuing.
    pub(super) fn reusable(&self, group: u64) -> Option<Group> {
        if group == 0 {
            return None;
        }
        let base = self.base?;
        let earlier = base.backup.manifest.groups.get(&group)?;
        let increment = earlier.increment.clone().unwrap_or(Increment {
            since_index: earlier.index,
            since_micros: base.cut_micros,
            pages: Vec::new(),
        });
        let log_bytes: u64 = increment.pages.iter().map(|page| page.bytes).sum();
        let file_bytes: u64 = earlier.files.iter().map(|file| file.bytes).sum();
        let mut blobs = earlier
            .files
            .iter()
            .flat_map(|file| &file.chunks)
            .chain(&increment.pages);
        let is_reusable = increment.since_micros >= base.oldest_micros
            && log_bytes < file_bytes / INCREMENT_FRACTION
            && blobs.all(|blob| self.blobs.has(&blob.sha256));
        is_reusable.then(|| Group {
            increment: Some(increment),
            log_before: Vec::new(),
            log_after: Vec::new(),
            ..earlier.clone()
        })
    }

    /// Extends a reusable copy to a log index. Returns `None` if the log was truncated.
    pub(super) async fn extend(
        &mut self,
        source: &impl Source,
        group: u64,
        mut copy: Group,
        index: u64,
    ) -> Result<Option<Group>, CreateError> {
        let start = (group, copy.index + 1);
        let end = LogBound::Index(index);
        let Some(pages) = self.copy_log(source, start, end, &mut BTreeSet::new()).await? else {
            return Ok(None);
        };
        copy.increment
            .iter_mut()
            .for_each(|it| it.pages.extend_from_slice(&pages));
        Ok(Some(Group {
            index,
            log_before: pages,
            ..copy
        }))
    }
}
