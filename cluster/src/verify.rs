//! Compares a group's replicas and locates the first difference in each divergent one.
//!
//! A mark is written to the log. Every replica keeps a view of its state just after the mark, so all views show the same index,
//! however fast each replica is. Then one replica splits its keys into ranges and computes their checksums, the others do so for
//! the same ranges, page by page and at a bounded rate, and a range whose checksums differ is split again until one key is left.
//!
//! A replica loses its view in a restart or a purge, and after an hour. The comparison then continues from the same key at a new mark.
//!
//! Invariants: only checksums are sent, never values; the majority of the compared replicas is authoritative, and without a
//! majority no replica is blamed; a replica that cannot be compared is reported as such, never as equal.

mod locate;
mod page;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use covey_state::{GroupId, NodeId};
use covey_storage::{Position, Split};
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use crate::error::Error;
use crate::forward::call_leader;
use crate::host::Inner;
use crate::machine::LogPosition;
use crate::throttle::ByteThrottle;
use locate::Search;
use page::{MarkCall, Page, PageResult, fetch_page};

const RANGE_KEYS: u64 = 4_096;
/// Approximate bytes per range.
const RANGE_BYTES: u64 = 1 << 20;
/// Ranges in one page; a page is what a replica handles in one request.
const PAGE_RANGES: u64 = 16;

/// Comparison progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Keys compared.
    pub keys: u64,
    /// Bytes of these keys and their values.
    pub bytes: u64,
}

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verification {
    /// The last mark at which the replicas were compared.
    pub position: LogPosition,
    /// The result for each replica.
    pub replicas: BTreeMap<NodeId, Finding>,
    /// How much was compared.
    pub compared: Progress,
}

/// The result for one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// It is the same as the majority.
    Equal,
    /// It differs from the majority.
    Different {
        /// The first key that differs, and how.
        location: String,
    },
    /// It differs from others, and none of them has a majority.
    Disputed {
        /// The first key that differs.
        location: String,
    },
    /// Its store is corrupt.
    Corrupt {
        /// Location of the corruption.
        location: String,
    },
    /// It could not be compared.
    NotCompared {
        /// The cause.
        reason: String,
    },
}

impl Finding {
    /// Describes the difference or the corruption, if any is known.
    pub fn problem(&self) -> Option<&str> {
        match self {
            Self::Different { location } | Self::Disputed { location } | Self::Corrupt { location } => {
                Some(location)
            }
            Self::Equal | Self::NotCompared { .. } => None,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Equal => f.write_str("equal"),
            Self::Different { location } => write!(f, "different: {location}"),
            Self::Disputed { location } => write!(f, "disputed: {location}"),
            Self::Corrupt { location } => write!(f, "damaged: {location}"),
            Self::NotCompared { reason } => write!(f, "not compared: {reason}"),
        }
    }
}

impl Verification {
    /// Whether every replica was compared and all are the same.
    pub fn is_equal(&self) -> bool {
        self.replicas.values().all(|finding| *finding == Finding::Equal)
    }
}

pub(crate) struct Comparison<'a> {
    pub(crate) inner: &'a Arc<Inner>,
    pub(crate) group: GroupId,
    pub(crate) deadline: Instant,
    pub(crate) progress: &'a (dyn Fn(Progress) + Send + Sync),
}

impl Comparison<'_> {
    /// See [`crate::Host::verify`].
    pub(crate) fn run<'a>(&'a self, nodes: &'a [NodeId]) -> BoxFuture<'a, Result<Verification, Error>> {
        Box::pin(async move {
            let mut run = Run {
                comparison: self,
                position: self.mark().await?,
                compared: nodes.to_vec(),
                findings: BTreeMap::new(),
                done: Progress::default(),
            };
            run.compare_all().await;
            let equal = run.compared.into_iter().map(|node| (node, Finding::Equal));
            Ok(Verification {
                position: run.position,
                replicas: run.findings.into_iter().chain(equal).collect(),
                compared: run.done,
            })
        })
    }

    async fn mark(&self) -> Result<LogPosition, Error> {
        let call = MarkCall { group: self.group };
        Ok(call_leader(self.inner, self.group, &call, self.deadline)
            .await?
            .position)
    }
}

/// A comparison in progress.
struct Run<'a> {
    comparison: &'a Comparison<'a>,
    position: LogPosition,
    /// Replicas that are the same so far.
    compared: Vec<NodeId>,
    /// The results for the others.
    findings: BTreeMap<NodeId, Finding>,
    done: Progress,
}

impl Run<'_> {
    async fn compare_all(&mut self) {
        let mut throttle = ByteThrottle::new(self.comparison.inner.config.verify_bytes_per_second);
        let mut from = Position::default();
        // A new mark needs progress at the previous one, so a replica that is down is asked only once more.
        let mut has_progress = false;
        while from != Position::end() {
            let before = self.compared.clone();
            let fetched = self.next_page(&from).await;
            if has_progress && self.mark_again(&before).await {
                has_progress = false;
                continue;
            }
            let Some((reference, pages)) = fetched else { return };
            let ranges = &pages[&reference].ranges;
            let Some(end) = ranges.last().map(|range| range.end.clone()) else {
                return;
            };
            let bytes = ranges.iter().map(|range| range.bytes).sum();
            self.done.keys += ranges.iter().map(|range| range.keys).sum::<u64>();
            self.done.bytes += bytes;
            has_progress = true;
            self.compare(&from, &pages).await;
            (self.comparison.progress)(self.done);
            from = end;
            throttle.consume(bytes).await;
        }
    }

    /// The next page of each replica, and the one that has defined its ranges.
    async fn next_page(&mut self, from: &Position) -> Option<(NodeId, BTreeMap<NodeId, Page>)> {
        let (reference, page) = self.first_page(from).await?;
        let ends = page.ranges.iter().map(|range| range.end.clone()).collect();
        let mut pages = self.same_page(reference, from, ends).await;
        pages.insert(reference, page);
        Some((reference, pages))
    }

    /// Readmits those of these replicas that could not be compared, at a new mark. Returns whether it did.
    async fn mark_again(&mut self, before: &[NodeId]) -> bool {
        let is_missed = |node: &&NodeId| matches!(self.findings.get(node), Some(Finding::NotCompared { .. }));
        let missed: Vec<NodeId> = before.iter().filter(is_missed).copied().collect();
        if missed.is_empty() {
            return false;
        }
        let Ok(position) = self.comparison.mark().await else {
            return false;
        };
        self.position = position;
        for node in missed {
            self.findings.remove(&node);
            self.compared.push(node);
        }
        true
    }

    /// The next page of any replica that can still be compared, split into ranges.
    async fn first_page(&mut self, from: &Position) -> Option<(NodeId, Page)> {
        let split = Split::Every {
            keys: RANGE_KEYS,
            bytes: RANGE_BYTES,
            ranges: usize::try_from(PAGE_RANGES).unwrap_or(usize::MAX),
        };
        while let Some(reference) = self.compared.first().copied() {
            match self.fetch(reference, from, &split).await {
                PageResult::Checksums(page) => return Some((reference, page)),
                other => self.exclude(reference, other.into_finding()),
            }
        }
        None
    }

    /// The same ranges of all other replicas.
    async fn same_page(
        &mut self,
        reference: NodeId,
        from: &Position,
        ends: Vec<Position>,
    ) -> BTreeMap<NodeId, Page> {
        let count = ends.len();
        let split = Split::At(ends);
        let others = self.compared.iter().copied().filter(|node| *node != reference);
        let response = others.map(|node| {
            let request = self.fetch(node, from, &split);
            async move { (node, request.await) }
        });
        let mut pages = BTreeMap::new();
        for (node, response) in join_all(response).await {
            match response {
                PageResult::Checksums(page) if page.ranges.len() == count => drop(pages.insert(node, page)),
                PageResult::Checksums(_) => {
                    let reason = "it returned checksums for the wrong ranges".to_owned();
                    self.exclude(node, Finding::NotCompared { reason });
                }
                other => self.exclude(node, other.into_finding()),
            }
        }
        pages
    }

    /// Finds the replicas that differ in a page, and records the first difference of each.
    async fn compare(&mut self, from: &Position, pages: &BTreeMap<NodeId, Page>) {
        let disagreement = self.disagreement(pages, |page| page.applied.clone());
        for (_, divergent) in disagreement.pairs() {
            self.blame(&disagreement, divergent, "the applied marker");
        }
        let ranges = pages.values().map(|page| page.ranges.len()).min().unwrap_or(0);
        let mut begin = from.clone();
        for at in 0..ranges {
            let disagreement = self.disagreement(pages, |page| page.ranges[at].clone());
            let end = pages.values().next().map(|page| page.ranges[at].end.clone());
            let end = end.unwrap_or_else(Position::end);
            for (majority, divergent) in disagreement.pairs() {
                let search = Search {
                    comparison: self.comparison,
                    position: self.position,
                    majority,
                    divergent,
                };
                let location = search.first_difference(&begin, &end).await;
                self.blame(&disagreement, divergent, &location);
            }
            begin = end;
        }
    }

    /// Partitions the replicas into the largest agreeing set and the rest.
    fn disagreement<T: PartialEq>(
        &self,
        pages: &BTreeMap<NodeId, Page>,
        part: impl Fn(&Page) -> T,
    ) -> Disagreement {
        let mut buckets: Vec<(T, Vec<NodeId>)> = Vec::new();
        for (node, page) in pages.iter().filter(|(node, _)| self.compared.contains(node)) {
            let value = part(page);
            match buckets.iter_mut().find(|(other, _)| *other == value) {
                Some((_, nodes)) => nodes.push(*node),
                None => buckets.push((value, vec![*node])),
            }
        }
        buckets.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
        let mut node_sets = buckets.into_iter().map(|(_, nodes)| nodes);
        let majority = node_sets.next().unwrap_or_default();
        Disagreement {
            is_majority: majority.len() * 2 > self.compared.len(),
            majority,
            divergent: node_sets.flatten().collect(),
        }
    }

    /// Excludes a divergent replica from the comparison, or all replicas if there is no majority.
    fn blame(&mut self, disagreement: &Disagreement, divergent: NodeId, location: &str) {
        let location = location.to_owned();
        if disagreement.is_majority {
            return self.exclude(divergent, Finding::Different { location });
        }
        for node in disagreement.majority.iter().copied().chain([divergent]) {
            let location = location.clone();
            self.exclude(node, Finding::Disputed { location });
        }
    }

    fn exclude(&mut self, node: NodeId, finding: Finding) {
        self.compared.retain(|other| *other != node);
        // The first result is kept.
        self.findings.entry(node).or_insert(finding);
    }

    async fn fetch(&self, node: NodeId, from: &Position, split: &Split) -> PageResult {
        fetch_page(self.comparison, self.position, node, from, split).await
    }
}

/// The replicas that agree on something, and those that do not.
struct Disagreement {
    /// The largest group that agrees.
    majority: Vec<NodeId>,
    /// Whether these are more than half of the compared replicas.
    is_majority: bool,
    /// All others.
    divergent: Vec<NodeId>,
}

impl Disagreement {
    /// Pairs each of the others with one replica of the largest group.
    fn pairs(&self) -> impl Iterator<Item = (NodeId, NodeId)> + use<> {
        let majority = self.majority.first().copied();
        self.divergent
            .clone()
            .into_iter()
            .filter_map(move |divergent| Some((majority?, divergent)))
    }
}
