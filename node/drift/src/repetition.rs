//! Finds how many of a window's rows count as one, from its entities and those of the neighboring windows.

use std::ops::ControlFlow;

use covey_ml::drift::entities::EntityCounts;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftWindow, WindowDetails};
use covey_state::registry::VersionId;

use super::references::{BaselineQuery, merge_period};

/// The number of rows that count as one, by cause.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repetition {
    /// Entities are scored several times.
    pub(super) visits: f64,
    /// A canary assigns each entity to one version.
    pub(super) assignment: f64,
}

impl Repetition {
    pub(super) const NONE: Self = Self {
        visits: 1.0,
        assignment: 1.0,
    };

    pub(super) async fn read(
        context: &Context,
        caller: &Caller,
        version: &VersionId,
        query: BaselineQuery<'_>,
        window: &DriftWindow,
    ) -> Result<Self, Failure> {
        let own = entities(window);
        if own.0.is_empty() {
            return Ok(Self::NONE);
        }
        let mut visits = own.repetition(&EntityCounts::default());
        // A canary's sampling error is the same in every window, so the difference from the previous window would hide it.
        if let Some(others) = other_versions(context, caller, version, query).await? {
            return Ok(Self {
                visits,
                assignment: own.assignment(&others),
            });
        }
        if visits > 1.0 {
            let start = query.start.floor_to(query.window_micros);
            let period = (start.plus_micros(-query.window_micros), start);
            let previous = merge_period(context, caller, version, period, query).await?;
            visits = own.repetition(&entities(&previous));
        }
        Ok(Self { visits, ..Self::NONE })
    }
}

/// The entities of the model's other versions in a window's period, if any served rows. The other models of an ensemble do not count.
async fn other_versions(
    context: &Context,
    caller: &Caller,
    version: &VersionId,
    query: BaselineQuery<'_>,
) -> Result<Option<EntityCounts>, Failure> {
    let from = query.start.floor_to(query.window_micros);
    let until = from.plus_micros(query.window_micros);
    let mut sum: Option<WindowDetails> = None;
    let add = |start: Timestamp, served: VersionId, window: DriftWindow| {
        if start >= until {
            return ControlFlow::Break(());
        }
        if served.model == version.model && served.number != version.number && window.counts.rows > 0 {
            sum.get_or_insert_default().merge(&WindowDetails {
                entities: entities(&window).0,
                ..WindowDetails::default()
            });
        }
        ControlFlow::Continue(())
    };
    query
        .windows
        .visit(context, caller, query.deployment, from, add)
        .await?;
    Ok(sum.map(|sum| EntityCounts(sum.entities)))
}

fn entities(window: &DriftWindow) -> EntityCounts {
    let details = window.details.as_ref();
    EntityCounts(details.map(|it| it.entities.clone()).unwrap_or_default())
}
