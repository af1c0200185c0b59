//! Nearest neighbor queries and their results, and the interface to a node's vector indexes.
//!
//! `covey-features` builds a query and offers it to the indexes, which `covey-vectors` implements. If none can serve it, the search
//! scans the stored rows.

pub mod filter;

use covey_cluster::ReadPoint;
use covey_proto::v1;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{ClusterFeature, GroupId, Row, Timestamp, ViewId};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::context::Context;
use crate::error::Failure;
use crate::read_bounds::Bounds;
use filter::{Filter, Predicate, Source};

/// The vector indexes over a node's replicas. The context owns them, so an implementation must not store a [`Context`].
pub trait VectorIndexes: Send + Sync {
    /// Maintains the indexes that the catalog declares, until the future is dropped.
    fn maintain(&self, ctx: Context) -> BoxFuture<'static, ()>;

    /// Searches the local replicas of some groups.
    fn search<'a>(
        &'a self,
        ctx: &'a Context,
        caller: &'a Caller,
        query: &'a FilteredQuery,
        groups: &'a [(GroupId, Bounds)],
    ) -> BoxFuture<'a, IndexResult>;

    /// The state of the index on a query's column, if there is one.
    fn state(&self, query: &NearestQuery) -> Option<IndexState>;

    /// The status of each index of a view.
    fn statuses(&self, view: &InstalledView) -> Vec<v1::VectorIndexStatus>;
}

/// The neighbors and the read point of each group; `None` if no index can serve the query.
pub type IndexResult = Result<Option<(FilteredNeighbours, Vec<ReadPoint>)>, Failure>;

/// A nearest neighbor query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NearestQuery {
    pub view: ViewId,
    /// The position of the column with the vectors.
    pub column: usize,
    /// The query vector, with the column's dimension.
    pub vector: Vector,
    pub similarity: Similarity,
    /// The number of entities to return.
    pub count: usize,
    /// Rows older than this are excluded.
    pub since: Option<Timestamp>,
    /// An entity to exclude.
    pub but: Option<EntityKey>,
    /// Rows that occur or become known at or after this time are not current yet. Each node sets it from its own clock.
    #[serde(skip)]
    pub now: Option<Timestamp>,
}

/// An entity with the similarity of its vector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Neighbour {
    pub entity: EntityKey,
    /// The exact similarity, or the Euclidean distance.
    pub similarity: f64,
}

/// The nearest entities of a group.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Neighbours {
    /// Nearest first, with ties in key order.
    pub found: Vec<Neighbour>,
    /// How many vectors were compared.
    pub compared: u64,
    /// Whether there were more rows than a scan may read, in which case the rest were skipped.
    pub is_cut: bool,
}

/// A nearest neighbor query with a filter and exclusions, which an index may serve.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FilteredQuery {
    pub nearest: NearestQuery,
    pub filter: Option<Filter>,
    /// The entities to exclude, sorted. They include [`NearestQuery::but`].
    pub excluded: Vec<EntityKey>,
    /// The number of candidates that a graph search keeps; `None` for an exact search.
    pub effort: Option<usize>,
}

/// The nearest entities, and how they were found.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct FilteredNeighbours {
    pub neighbours: Neighbours,
    /// Whether a graph was searched, which may miss neighbors.
    pub is_approximate: bool,
    /// The state of the column's index on the node that searched; `None` if it has none.
    pub state: Option<IndexState>,
}

/// The state of an index, from the most ready to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum IndexState {
    /// The graph has all but a few rows.
    Ready,
    /// The graph is searched, and many newer rows are scanned.
    CatchingUp,
    /// Searches are exact.
    #[default]
    Building,
    /// The index does not fit, so searches scan the stored rows.
    OutOfMemory,
}

impl IndexState {
    pub const fn into_wire(self) -> v1::VectorIndexState {
        match self {
            Self::Ready => v1::VectorIndexState::Ready,
            Self::CatchingUp => v1::VectorIndexState::CatchingUp,
            Self::Building => v1::VectorIndexState::Building,
            Self::OutOfMemory => v1::VectorIndexState::OutOfMemory,
        }
    }
}

impl FilteredQuery {
    /// The compiled filter.
    pub fn predicate(&self) -> Result<Option<Predicate<'_>>, Failure> {
        self.filter.as_ref().map(Filter::predicate).transpose()
    }

    /// Whether a stored row passes the exclusions and the [`Self::predicate`].
    pub fn admits(&self, predicate: Option<&Predicate<'_>>, entity: &EntityKey, row: &Row) -> bool {
        let read = |source: Source| (source.value(entity, row), source.time(row));
        self.excluded.binary_search(entity).is_err()
            && predicate.is_none_or(|predicate| predicate.passes_row(self.nearest.since, read))
    }
}

impl NearestQuery {
    /// Sets [`Self::now`], except at cluster version 1, where feature reads see future rows too.
    pub fn set_time(&mut self, ctx: &Context) {
        let is_strict = ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::StrictAsOf);
        self.now = is_strict.then(|| ctx.clock.now());
    }

    /// Sorts the neighbors and keeps the nearest.
    pub fn keep_top_k(&self, found: &mut Vec<Neighbour>) {
        let nearness = |neighbour: &Neighbour| self.similarity.ranking_score(neighbour.similarity);
        found.sort_by(|one, other| {
            let by_nearness = nearness(other).total_cmp(&nearness(one));
            by_nearness.then_with(|| one.entity.cmp(&other.entity))
        });
        found.truncate(self.count);
    }
}
