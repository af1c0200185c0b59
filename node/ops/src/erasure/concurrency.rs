//! Runs the independent parts of a step at once, so that more groups or entities do not lengthen an erasure.

use covey_runtime::error::Failure;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

/// The maximum number of parts that run at once.
const PARTS_MAX: usize = 256;
/// The maximum number of training sets that are read at once, and of the bytes of their files.
const FILES_MAX: u64 = 16;
const FILE_BYTES_MAX: u64 = 16 << 20;

/// How many of these versions can be read at once. Round trips decide the time for small ones, and large ones need the memory.
pub(super) fn versions_at_once<'a>(versions: impl Iterator<Item = &'a DatasetManifest>) -> usize {
    let bytes = |version: &DatasetManifest| match &version.spec.spine {
        Spine::File { artifact, .. } => version.artifact.bytes.max(artifact.bytes),
        Spine::View { .. } | Spine::Served { .. } | Spine::Grid(_) => version.artifact.bytes,
    };
    let largest = versions.filter(|it| it.erased_at.is_none()).map(bytes).max();
    let count = FILE_BYTES_MAX / largest.unwrap_or(0).max(1);
    usize::try_from(count.clamp(1, FILES_MAX)).unwrap_or(1)
}

/// Runs at most `width` parts at once, and returns all results in the order of the parts.
pub(super) async fn in_order<T>(parts: Vec<impl Future<Output = T>>, width: usize) -> Vec<T> {
    stream::iter(parts).buffered(width).collect().await
}

/// Returns the results in any order, or the first failure.
pub(super) async fn concurrently<T>(
    parts: Vec<impl Future<Output = Result<T, Failure>>>,
) -> Result<Vec<T>, Failure> {
    stream::iter(parts)
        .buffer_unordered(PARTS_MAX)
        .try_collect()
        .await
}
