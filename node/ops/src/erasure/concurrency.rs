//! Runs the independent parts of a step at once, so that more groups or entities do not lengthen an erasure.

use covey_runtime::error::Failure;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

/// The maximum number of parts that run at once.
const PARTS_MAX: usize = 256;

/// Returns the results in any order, or the first failure.
pub(super) async fn concurrently<T>(
    parts: Vec<impl Future<Output = Result<T, Failure>>>,
) -> Result<Vec<T>, Failure> {
    stream::iter(parts)
        .buffer_unordered(PARTS_MAX)
        .try_collect()
        .await
}
