//! Decides whether a new version can serve a deployment's current requests.

use std::time::{Duration, Instant};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::ModelVersion;
use covey_state::serving::rollout::{Progress, Stage};
use parking_lot::Mutex;

use crate::request::adapt;
use crate::request::query::PredictQuery;

/// How long a successful request counts as current.
const CURRENT_FOR: Duration = Duration::from_secs(300);
/// The maximum number of request shapes remembered per deployment.
const SHAPES_MAX: usize = 8;
/// The maximum memory of one shape's column names.
const SHAPE_BYTES_MAX: usize = 256 << 10;

/// The shapes of a deployment's recent successful requests on this node.
#[derive(Debug, Default)]
pub(crate) struct RecentRequests(Mutex<Vec<Shape>>);

#[derive(Debug, Clone)]
struct Shape {
    columns: Vec<String>,
    raw: bool,
    /// For tensor requests, whether their columns are identified by position.
    positional: Option<bool>,
    seen: Instant,
}

impl RecentRequests {
    /// Records a successful request.
    pub(crate) fn record(&self, query: &PredictQuery) {
        // Under contention another request is being recorded, and a sample is enough.
        let Some(mut shapes) = self.0.try_lock() else {
            return;
        };
        let raw = query.raw;
        let seen = Instant::now();
        let positional = query.tensors().map(|tensors| tensors.in_order);
        match shapes.iter_mut().find(|it| {
            (it.raw, it.positional) == (raw, positional) && query.available_columns().eq(&it.columns)
        }) {
            Some(shape) => shape.seen = seen,
            None if query
                .available_columns()
                .map(|name| size_of::<String>() + name.len())
                .sum::<usize>()
                > SHAPE_BYTES_MAX => {}
            None => {
                shapes.sort_by_key(|shape| seen.duration_since(shape.seen));
                shapes.truncate(SHAPES_MAX - 1);
                shapes.push(Shape {
                    columns: query.available_columns().cloned().collect(),
                    raw,
                    positional,
                    seen,
                });
            }
        }
    }

    /// Why `next` cannot serve the requests that `serving` does; `None` if it can.
    pub(crate) async fn obstacle(
        &self,
        context: &Context,
        caller: &Caller,
        serving: &ModelVersion,
        next: &ModelVersion,
    ) -> Result<Option<String>, Failure> {
        let shapes = self.0.lock().clone();
        for shape in shapes.iter().filter(|shape| shape.seen.elapsed() < CURRENT_FOR) {
            let needed = shape.columns_of(context, caller, next).await?;
            let missing = needed.iter().find(|name| !shape.columns.contains(name));
            let reason = match (shape.positional, missing) {
                (Some(true), _) if needed == shape.columns_of(context, caller, serving).await? => continue,
                (Some(true), _) => {
                    "current requests pass inputs by position, and its inputs differ".to_owned()
                }
                (_, Some(name)) => format!("it needs the column `{name}`, which current requests lack"),
                (None, None) if !shape.raw && next.spec.service.is_none() => {
                    "it has no feature service, and current requests are not raw".to_owned()
                }
                (_, None) => continue,
            };
            return Ok(Some(reason));
        }
        Ok(None)
    }
}

/// Whether a rollout from `serving` to `next` is loading, and is not a retry, which overrides the check.
pub(crate) fn is_first_attempt(progress: &Progress, serving: u64, next: u64) -> bool {
    let mut current = progress.current.iter();
    let mut earlier = progress
        .history
        .iter()
        .rev()
        .filter(|it| it.number != progress.number);
    progress.stable == serving
        && current.any(|it| it.version == next && it.step.is_none())
        && earlier
            .next()
            .is_none_or(|it| (it.version, it.to) != (next, Stage::RolledBack))
}

impl Shape {
    /// The columns that a version needs in a request of this kind.
    async fn columns_of(
        &self,
        context: &Context,
        caller: &Caller,
        version: &ModelVersion,
    ) -> Result<Vec<String>, Failure> {
        let inputs = if self.raw {
            adapt::model_inputs(version)
        } else {
            adapt::inputs(context, caller, version).await?
        };
        Ok(inputs.into_iter().map(|(name, _)| name).collect())
    }
}
