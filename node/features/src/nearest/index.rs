//! The interface to a node's vector indexes, which `covey-vectors` implements. Without an index, a search scans the stored rows.

use std::sync::OnceLock;

use covey_cluster::ReadPoint;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::{Context, Extension};
use covey_runtime::error::Failure;
use covey_state::GroupId;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::group::{Bounds, FilteredNeighbours, FilteredQuery, Nearest};

/// The neighbors and the read point of each group; `None` if no index can serve the query.
pub type Found = Result<Option<(FilteredNeighbours, Vec<ReadPoint>)>, Failure>;
/// Searches the local replicas of some groups.
pub type Search =
    for<'a> fn(&'a Context, &'a Caller, &'a FilteredQuery, &'a [(GroupId, Bounds)]) -> BoxFuture<'a, Found>;
/// The state of the index for a query, if there is one.
pub type State = fn(&Context, &Nearest) -> Option<IndexState>;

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

#[derive(Default)]
struct Implementation {
    functions: OnceLock<(Search, State)>,
    storage: Extension,
}

/// Makes a node's searches use its indexes.
pub fn register(ctx: &Context, search: Search, state: State) {
    implementation(ctx).functions.get_or_init(|| (search, state));
}

/// Where the implementation keeps the node's indexes.
pub fn storage(ctx: &Context) -> &Extension {
    &implementation(ctx).storage
}

pub(crate) async fn search(
    ctx: &Context,
    caller: &Caller,
    query: &FilteredQuery,
    groups: &[(GroupId, Bounds)],
) -> Found {
    match implementation(ctx).functions.get() {
        Some((search, _)) => search(ctx, caller, query, groups).await,
        None => Ok(None),
    }
}

pub(crate) fn state(ctx: &Context, query: &Nearest) -> Option<IndexState> {
    (implementation(ctx).functions.get()?.1)(ctx, query)
}

fn implementation(ctx: &Context) -> &Implementation {
    ctx.vector_indexes.get()
}
