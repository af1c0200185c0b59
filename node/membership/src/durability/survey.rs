//! Counts the copies of a group's artifacts on a set of nodes, and optionally repairs the missing ones.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::artifacts::{CHUNK_CONCURRENCY, Check};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::registry::Artifact;
use covey_state::{Digest, GroupId, Key, NodeId, Record};
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt as _};

use super::references::{files_of, owner, scan_starts};

/// The number of files that one survey names; the counts include the rest.
const NAMED_FILES_MAX: usize = 100;
const CALLER: &str = "artifact survey";

/// The chunks that each responding node lacks.
type Gaps = BTreeMap<NodeId, BTreeSet<Digest>>;

/// The result of a survey.
#[derive(Debug, Default)]
pub struct Findings {
    /// The missing copies and lost files.
    pub health: v1::ArtifactHealth,
    /// Files that are lost or still lack a copy.
    pub(crate) problems: Vec<v1::ArtifactProblem>,
    /// File copies that the survey restored.
    pub(crate) repaired: u64,
    /// Nodes that did not respond. Their copies count neither as present nor as missing.
    pub unreachable: BTreeSet<NodeId>,
    /// The last error of a repair.
    repair_error: Option<String>,
}

impl Findings {
    /// Fails unless a majority of `voters` responded and each of them stores every file that is not lost.
    pub(crate) fn check_replicated(&self, group: GroupId, voters: &BTreeSet<NodeId>) -> Result<(), Failure> {
        if self.health.files > 0 && voters.difference(&self.unreachable).count() <= voters.len() / 2 {
            return Err(Failure::unavailable(format!("a majority of group {group}")));
        }
        match self.health.missing_copies {
            0 => Ok(()),
            count => Err(Failure::Unavailable {
                what: format!("full replication of group {group} (missing artifact copies: {count})"),
                source: self.repair_error.clone().map(Into::into),
            }),
        }
    }
}

/// One pass over the artifacts of a group.
pub struct Survey<'a> {
    context: &'a Context,
    group: GroupId,
    /// The nodes that should store the artifacts.
    targets: BTreeSet<NodeId>,
    check: Check,
    consistency: Consistency,
    repairs: bool,
    findings: Findings,
}

impl<'a> Survey<'a> {
    /// A survey of every file whose record was committed before it starts.
    pub fn new(context: &'a Context, group: GroupId, targets: BTreeSet<NodeId>, check: Check) -> Self {
        Self {
            context,
            group,
            targets,
            check,
            consistency: Consistency::Linearizable,
            repairs: false,
            findings: Findings::default(),
        }
    }

    /// Reads records without contacting a quorum, which may miss the newest files.
    pub fn allow_stale(mut self) -> Self {
        self.consistency = Consistency::Local;
        self
    }

    /// Treats these nodes as unreachable without contacting them.
    pub fn skip(mut self, nodes: &BTreeSet<NodeId>) -> Self {
        self.findings.unreachable.extend(nodes);
        self
    }

    /// Restores missing copies, and counts the ones that remain missing.
    pub async fn repair(mut self) -> Result<Findings, Failure> {
        self.repairs = true;
        self.count().await
    }

    /// Counts the copies.
    pub fn count(mut self) -> BoxFuture<'a, Result<Findings, Failure>> {
        Box::pin(async move {
            let groups = &self.context.groups;
            if !groups.data_groups().any(|group| group == self.group) {
                return Ok(self.findings);
            }
            for start in scan_starts(self.context.control.current().version()) {
                let caller = Caller::internal(CALLER);
                let mut pages = groups.pages(&caller, self.group, start, same_kind, self.consistency);
                // Copying the files of one page can outlast any deadline, so each page gets its own.
                while let Some(page) = pages.next_as(&Caller::internal(CALLER)).await? {
                    self.page(page).await?;
                }
            }
            Ok(self.findings)
        })
    }

    async fn page(&mut self, records: Vec<(Key, Record)>) -> Result<(), Failure> {
        let mut files = Vec::new();
        for (key, record) in records {
            files.extend(files_of(&record)?.into_iter().map(|file| (key.clone(), file)));
        }
        let chunks: BTreeSet<Digest> = files.iter().flat_map(|(_, file)| &file.chunks).copied().collect();
        let before = self.gaps(self.targets.clone(), &chunks).await;
        // Former members and the node that received the upload may have what no target has.
        let stray = missing_everywhere(&chunks, &before);
        let others = &self.context.artifacts.holders() - &self.targets;
        let elsewhere = self.gaps(others, &stray).await;
        let lost = missing_everywhere(&stray, &elsewhere);
        let mut after = before.clone();
        if self.repairs {
            for (target, missing) in &mut after {
                let copied = self.copy(&*missing - &lost, *target, [&before, &elsewhere]).await;
                missing.retain(|digest| !copied.contains(digest));
            }
        }
        for (key, file) in files {
            let missing_on = nodes_without(&file, &after);
            self.findings.health.files += 1;
            self.findings.repaired += (nodes_without(&file, &before).len() - missing_on.len()) as u64;
            let problem = v1::ArtifactProblem {
                owner: owner(&key),
                name: file.name.clone(),
                sha256: file.digest.to_string(),
                lost: file.chunks.iter().any(|digest| lost.contains(digest)),
                missing_on,
            };
            if (problem.lost || !problem.missing_on.is_empty()) && self.is_referenced(key, &file).await? {
                self.record(problem);
            }
        }
        Ok(())
    }

    /// Checks `chunks` on `nodes`. A node that fails is not contacted again.
    async fn gaps(&mut self, nodes: BTreeSet<NodeId>, chunks: &BTreeSet<Digest>) -> Gaps {
        let chunks: Vec<Digest> = chunks.iter().copied().collect();
        let nodes = &nodes - &self.findings.unreachable;
        let artifacts = &self.context.artifacts;
        let checks = join_all(
            nodes
                .iter()
                .map(|node| artifacts.missing_on(*node, &chunks, self.check)),
        );
        let mut gaps = Gaps::new();
        for (result, node) in checks.await.into_iter().zip(nodes) {
            match result {
                Ok(missing) => drop(gaps.insert(node, missing)),
                Err(failure) => {
                    tracing::debug!(%node, error = chain(&failure), "cannot check artifact copies");
                    self.findings.unreachable.insert(node);
                }
            }
        }
        gaps
    }

    /// Copies chunks to `target` until the first error, and returns the ones that arrived.
    async fn copy(
        &mut self,
        chunks: BTreeSet<Digest>,
        target: NodeId,
        known: [&Gaps; 2],
    ) -> BTreeSet<Digest> {
        let artifacts = &self.context.artifacts;
        let copy = |digest: Digest| {
            let holders = known
                .into_iter()
                .flatten()
                .filter(|(_, missing)| !missing.contains(&digest));
            let sources: Vec<NodeId> = holders.map(|(node, _)| *node).collect();
            async move { artifacts.repair(digest, &sources, target).await.map(|()| digest) }
        };
        let mut copies = stream::iter(chunks).map(copy).buffer_unordered(CHUNK_CONCURRENCY);
        let mut copied = BTreeSet::new();
        while let Some(result) = copies.next().await {
            match result {
                Ok(digest) => copied.insert(digest),
                Err(failure) => {
                    self.findings.repair_error = Some(chain(&failure));
                    break;
                }
            };
        }
        copied
    }

    /// Whether the record still needs the file. It may have been erased or deleted since its page was read.
    async fn is_referenced(&self, key: Key, file: &Artifact) -> Result<bool, Failure> {
        let caller = Caller::internal(CALLER);
        match self
            .context
            .groups
            .get(&caller, self.group, key, self.consistency)
            .await?
        {
            Some(record) => Ok(files_of(&record)?.contains(file)),
            None => Ok(false),
        }
    }

    fn record(&mut self, problem: v1::ArtifactProblem) {
        if problem.lost {
            self.findings.health.lost_files += 1;
        } else {
            self.findings.health.missing_copies += problem.missing_on.len() as u64;
        }
        if self.findings.problems.len() < NAMED_FILES_MAX {
            self.findings.problems.push(problem);
        }
    }
}

/// The chunks that no responding node has.
fn missing_everywhere(chunks: &BTreeSet<Digest>, gaps: &Gaps) -> BTreeSet<Digest> {
    let nowhere = |digest: &Digest| gaps.values().all(|missing| missing.contains(digest));
    chunks.iter().copied().filter(nowhere).collect()
}

/// The nodes that lack at least one chunk of a file.
fn nodes_without(file: &Artifact, gaps: &Gaps) -> Vec<String> {
    let lacking = gaps
        .iter()
        .filter(|(_, missing)| file.chunks.iter().any(|digest| missing.contains(digest)));
    lacking.map(|(node, _)| node.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_needs_a_responding_majority_and_no_missing_copy() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect();
        let passes = |unreachable: &[u64], missing_copies, lost_files| {
            let findings = Findings {
                health: v1::ArtifactHealth {
                    files: 5,
                    missing_copies,
                    lost_files,
                },
                unreachable: nodes(unreachable),
                ..Findings::default()
            };
            findings
                .check_replicated(GroupId::new(1), &nodes(&[1, 2, 3]))
                .is_ok()
        };
        assert!(passes(&[], 0, 0));
        assert!(passes(&[3, 4], 0, 0));
        assert!(passes(&[], 0, 1), "no change can make a lost file worse");
        assert!(!passes(&[2, 3], 0, 0));
        assert!(!passes(&[], 1, 0));
    }
}
