//! Applies the filters that erasures have added to a running build; see [`covey_state::jobs::build_filter`].

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::build_filter::BuildFilter;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::Filtered;
use covey_state::registry::Artifact;

use super::rewrite::{Removal, without_rows};
use super::row_search::{KeyFile, RowFilter, mask};

/// Applies those of a job's filters that the `earlier` result does not cover to its `built` version.
pub(super) async fn apply(
    ctx: &Context,
    caller: &Caller,
    job: &str,
    built: &DatasetManifest,
    filters: &[BuildFilter],
    earlier: Option<Filtered>,
) -> Result<Filtered, Failure> {
    let mut result = earlier.unwrap_or(Filtered {
        filters: 0,
        is_erased: false,
        successor: None,
    });
    let added = filters.get(result.filters as usize..).unwrap_or_default();
    result.filters = filters.len() as u64;
    let withdrawn = Filtered {
        filters: result.filters,
        is_erased: true,
        successor: None,
    };
    if result == withdrawn {
        return Ok(withdrawn);
    }
    let mut examples = Vec::new();
    let mut spine = Vec::new();
    for filter in added {
        match filter {
            BuildFilter::Examples(rows) => examples.push(RowFilter::from_hashes(job, rows)),
            BuildFilter::Spine(rows) => spine.push(RowFilter::from_hashes(job, rows)),
            BuildFilter::Everything => return Ok(withdrawn),
        }
    }
    let current = result.successor.as_ref().unwrap_or(built);
    let name = &built.spec.name;
    let example_rows = count(ctx, name, &current.artifact, &examples).await?;
    let spine_rows = match &current.spec.spine {
        Spine::File { artifact, .. } => count(ctx, name, artifact, &spine).await?,
        Spine::View { .. } | Spine::Served { .. } | Spine::Grid(_) => 0,
    };
    if example_rows == current.rows {
        return Ok(withdrawn);
    }
    if example_rows + spine_rows > 0 {
        let removal = Removal {
            examples: (example_rows > 0).then(|| mask(examples)),
            spine: (spine_rows > 0).then(|| mask(spine)),
        };
        result.successor = Some(without_rows(ctx, caller, current, removal).await?);
        result.is_erased = true;
    }
    Ok(result)
}

async fn count(ctx: &Context, owner: &str, file: &Artifact, filters: &[RowFilter]) -> Result<u64, Failure> {
    if filters.is_empty() {
        return Ok(0);
    }
    let file = KeyFile::open(ctx, owner, std::slice::from_ref(file)).await?;
    file.count(ctx, filters, u64::MAX).await
}
