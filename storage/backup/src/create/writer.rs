//! Copies the snapshots of all groups into a backup.

use std::collections::{BTreeMap, BTreeSet};

use covey_proto::v1;
use covey_proto::v1::backup_part::Part;
use futures::StreamExt as _;

use super::artifacts::References;
use super::group_file::IncomingGroupFile;
use super::increment::Base;
use super::{CreateError, Source};
use crate::Group;
use crate::shelf::BackupBlobs;

/// A backup in progress.
pub(super) struct BackupWriter<'a> {
    pub(super) blobs: &'a BackupBlobs<'a>,
    /// The bytes of each group that earlier backups did not have.
    pub(super) added: BTreeMap<u64, u64>,
    pub(super) groups: BTreeMap<u64, Group>,
    pub(super) artifacts: References,
    /// The index of the cut at which the log of each split-off group begins.
    pub(super) origins: BTreeMap<u64, u64>,
    /// The groups to leave out.
    pub(super) lost: BTreeSet<u64>,
    pub(super) base: Option<Base<'a>>,
}

impl<'a> BackupWriter<'a> {
    pub(super) fn new(blobs: &'a BackupBlobs<'a>, lost: BTreeSet<u64>) -> Self {
        Self {
            blobs,
            added: BTreeMap::new(),
            groups: BTreeMap::new(),
            artifacts: References::default(),
            origins: BTreeMap::new(),
            lost,
            base: None,
        }
    }

    /// Copies every group. The control group goes last, so that it contains everything that the others refer to. It lists the
    /// groups, and is copied again if new ones have appeared.
    pub(super) async fn copy_all_groups(
        &mut self,
        source: &impl Source,
    ) -> Result<v1::BackupEnd, CreateError> {
        const CONTROL: u64 = 0;
        let mut missing: BTreeSet<u64> = source.groups().await?;
        missing.remove(&CONTROL);
        loop {
            self.copy_with_children(source, missing).await?;
            let catalog = self.copy_group(source, CONTROL).await?;
            let current = catalog.groups.iter().copied();
            missing = current
                .filter(|group| !self.groups.contains_key(group) && !self.lost.contains(group))
                .collect();
            if missing.is_empty() {
                return Ok(catalog);
            }
        }
    }

    /// Copies these data groups, and every group that one of the copies has split off. The catalog may not list those yet.
    pub(super) async fn copy_with_children(
        &mut self,
        source: &impl Source,
        mut missing: BTreeSet<u64>,
    ) -> Result<(), CreateError> {
        while let Some(group) = missing.pop_first() {
            if self.lost.contains(&group) {
                continue;
            }
            let end = self.copy_group(source, group).await?;
            self.origins.extend(end.origin_index.map(|index| (group, index)));
            let children = end.groups.into_iter();
            missing.extend(children.filter(|child| !self.groups.contains_key(child)));
        }
        Ok(())
    }

    /// Copies a group, replacing any earlier copy.
    async fn copy_group(&mut self, source: &impl Source, group: u64) -> Result<v1::BackupEnd, CreateError> {
        if let Some(earlier) = self.reusable(group) {
            let reuse_from = earlier.increment.as_ref().map(|it| it.since_index);
            let end = self
                .export(source, v1::BackupGroupRequest { group, reuse_from })
                .await?;
            if !end.omitted {
                return Ok(end);
            }
            if let Some(copy) = self.extend(source, group, earlier, end.index).await? {
                self.groups.insert(group, copy);
                return Ok(end);
            }
        }
        self.export(
            source,
            v1::BackupGroupRequest {
                group,
                reuse_from: None,
            },
        )
        .await
    }

    /// Stores the files that a group exports, and notes its artifacts.
    async fn export(
        &mut self,
        source: &impl Source,
        request: v1::BackupGroupRequest,
    ) -> Result<v1::BackupEnd, CreateError> {
        let group = request.group;
        let operation = format!("copying group g{group}");
        let mut parts = source.export(request).await?;
        let mut files = Vec::new();
        let mut open = None::<IncomingGroupFile<'_>>;
        loop {
            let part = parts.next().await.transpose();
            let part = part.map_err(|status| CreateError::Interrupted(operation.clone(), status))?;
            let part = part.unwrap_or_default();
            match part.part {
                Some(Part::Data(data)) => {
                    let Some(open) = &mut open else {
                        return Err(truncated_stream(&operation));
                    };
                    open.write(&data)?;
                }
                Some(Part::File(file)) => {
                    files.extend(open.take().map(IncomingGroupFile::finish).transpose()?);
                    open = Some(IncomingGroupFile::begin(self.blobs, file));
                }
                Some(Part::Artifact(artifact)) => self.artifacts.add(artifact, part.artifact_owner),
                Some(Part::End(end)) => {
                    files.extend(open.take().map(IncomingGroupFile::finish).transpose()?);
                    let (files, added): (Vec<_>, Vec<u64>) = files.into_iter().unzip();
                    self.added.insert(group, added.iter().sum());
                    let copy = Group {
                        index: end.index,
                        applied: hex::encode(&end.applied),
                        files,
                        ..Group::default()
                    };
                    self.groups.insert(group, copy);
                    return Ok(end);
                }
                None => return Err(truncated_stream(&operation)),
            }
        }
    }
}

fn truncated_stream(operation: &str) -> CreateError {
    CreateError::Transfer(format!("{operation}: the node closed the stream early"))
}
