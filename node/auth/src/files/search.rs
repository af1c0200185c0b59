//! Finds an owner that the caller may read for each chunk of a file.
//!
//! Invariant: a chunk counts as having no owner only after a linearizable scan of all records that name files.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::Object;
use covey_state::governance::erasure::files::scan_start_keys;
use covey_state::registry::Artifact;
use covey_state::{Digest, GroupId, Key, Record};

use super::FileAccess;
use super::owner::Decision;

/// The search for the owners of one file.
pub(super) struct Search<'a> {
    access: &'a FileAccess,
    file: &'a Artifact,
    /// Whether the caller may read the file regardless of its owners.
    is_for_audit: bool,
    /// The record that last granted access.
    granted_by: Option<Key>,
    /// The chunks without a readable owner so far.
    pub(super) pending: BTreeSet<Digest>,
    /// The owners of the other chunks.
    pub(super) owners: BTreeSet<Object>,
    /// For each chunk, the first owner that denied access, with the reason.
    pub(super) denials: BTreeMap<Digest, (Object, String)>,
}

impl<'a> Search<'a> {
    pub(super) fn new(access: &'a FileAccess, file: &'a Artifact) -> Self {
        Self {
            access,
            file,
            is_for_audit: false,
            granted_by: None,
            pending: file.chunks.iter().copied().collect(),
            owners: BTreeSet::new(),
            denials: BTreeMap::new(),
        }
    }

    /// Searches until no chunk is pending or all records have been read.
    pub(super) async fn find_owners(&mut self) -> Result<(), Failure> {
        let cache = self.access.authorizer.owner_cache();
        if !self.pending.is_empty()
            && let Some(key) = cache.get(self.file)
            && let Some(record) = self.access.record(&key).await?
        {
            self.visit(&key, &record).await?;
        }
        // A backup of more files than the cache holds would otherwise scan all records for each file.
        if self.is_for_audit && cache.is_full() {
            return Ok(());
        }
        // The caller's own home comes first, so that its files do not depend on the availability of the others.
        let groups = &self.access.context.groups;
        let home = groups.home_of_caller(&self.access.caller);
        let (own, others): (Vec<GroupId>, Vec<GroupId>) =
            groups.data_groups().partition(|group| home.contains(*group));
        for groups in [own, others] {
            for kind in scan_start_keys() {
                if !self.pending.is_empty() {
                    self.scan(&kind, &groups).await?;
                }
            }
        }
        if let Some(key) = &self.granted_by {
            cache.insert(self.file, key);
        }
        Ok(())
    }

    /// Searches for any owners, readable or not, and gives up when that becomes expensive.
    pub(super) async fn find_owners_for_audit(&mut self) -> Result<(), Failure> {
        self.is_for_audit = true;
        self.find_owners().await
    }

    /// Visits all records of one kind in these groups, and caches the owners of their files.
    async fn scan(&mut self, kind: &Key, groups: &[GroupId]) -> Result<(), Failure> {
        let FileAccess {
            context,
            caller,
            authorizer,
            ..
        } = self.access;
        // Local reads do not wait for groups without a quorum.
        let consistency = if self.is_for_audit { Consistency::Local } else { Consistency::Linearizable };
        for &group in groups {
            let mut pages = context
                .groups
                .pages(caller, group, kind.clone(), same_kind, consistency);
            while let Some(page) = pages.next().await? {
                for (key, record) in &page {
                    for file in record.files() {
                        authorizer.owner_cache().insert(file, key);
                    }
                    self.visit(key, record).await?;
                }
            }
            if self.pending.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn visit(&mut self, key: &Key, record: &Record) -> Result<(), Failure> {
        for file in record.files() {
            let chunks = file.chunks.iter().copied();
            let shared: Vec<Digest> = chunks.filter(|chunk| self.pending.contains(chunk)).collect();
            if shared.is_empty() {
                continue;
            }
            match self.access.decide(key, record, file).await? {
                Decision::Deny(owner, reason) if !self.is_for_audit => {
                    for chunk in shared {
                        self.denials
                            .entry(chunk)
                            .or_insert_with(|| (owner.clone(), reason.clone()));
                    }
                }
                Decision::Allow(owner) | Decision::Deny(owner, _) => {
                    for chunk in &shared {
                        self.pending.remove(chunk);
                    }
                    if self.file.chunks.len() < file.chunks.len() {
                        self.access.authorizer.owner_cache().expect_ranges(key);
                    }
                    self.owners.insert(owner);
                    self.granted_by = Some(key.clone());
                }
            }
        }
        Ok(())
    }
}
