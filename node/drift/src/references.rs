//! Finds what a window is compared with: the training data of its version, or the windows of an earlier period.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_ml::drift::noise::Noise;
use covey_ml::drift::reference::Reference;
use covey_ml::{ProfileCounts, ReferenceProfile};
use covey_registry::registry::{self, reference};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftWindow, segment_column};
use covey_state::registry::{ModelVersion, VersionId};
use parking_lot::{Mutex, MutexGuard};

use super::counts::SegmentedCounts;
use super::windows::{Windows, merge};

/// The maximum number of cached profiles.
const PROFILES_MAX: usize = 32;
/// The maximum number of columns whose training segments are cached.
const COLUMNS_MAX: usize = 32;

/// The start and end of a reference period.
pub(super) type Period = (Timestamp, Timestamp);

/// A version with a reference profile.
#[derive(Debug)]
pub(super) struct ProfiledVersion {
    pub(super) id: VersionId,
    pub(super) version: ModelVersion,
    pub(super) profile: Arc<ReferenceProfile>,
}

/// The reference rows of a window.
#[derive(Debug)]
pub(super) struct Baseline {
    /// `None` for the training data.
    pub(super) period: Option<Period>,
    pub(super) counts: SegmentedCounts,
    /// The noise of the first windows, if it replaces that of the training period.
    pub(super) learned: Option<Noise>,
}

impl Baseline {
    /// The reference of a segment, or of the whole window.
    pub(super) fn of(&self, segment: Option<&str>) -> Option<Reference<'_>> {
        let counts = self.counts.of(segment).filter(|counts| counts.rows > 0)?;
        Some(match self.period {
            None => Reference::Training(counts),
            Some(_) => Reference::Served(counts),
        })
    }
}

/// What to read a baseline for.
#[derive(Debug, Clone, Copy)]
pub(super) struct BaselineQuery<'a> {
    pub(super) deployment: &'a str,
    /// The start of the compared window, which is never part of its own reference.
    pub(super) start: Timestamp,
    /// The length of windows that have not recorded theirs.
    pub(super) window_micros: i64,
    /// `None` for the training data.
    pub(super) period: Option<Period>,
    /// The segment columns.
    pub(super) columns: &'a [String],
    pub(super) windows: Windows<'a>,
}

/// A node's cache of profiles and training segments. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct References(Arc<Mutex<Cache>>);

#[derive(Debug, Default)]
struct Cache {
    versions: BTreeMap<VersionId, Arc<ProfiledVersion>>,
    segments: BTreeMap<(VersionId, String), BTreeMap<String, ProfileCounts>>,
}

impl References {
    /// A version with its profile; `None` if it has no profile.
    pub(super) async fn version(
        &self,
        context: &Context,
        caller: &Caller,
        id: &VersionId,
    ) -> Result<Option<Arc<ProfiledVersion>>, Failure> {
        let cached = self.lock().versions.get(id).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        let version = registry::version(context, caller, &id.model, id.number).await?;
        let Some(profile) = registry::profile(context, &version).await? else {
            return Ok(None);
        };
        let profiled = Arc::new(ProfiledVersion {
            id: id.clone(),
            version,
            profile: Arc::new(profile),
        });
        let mut cache = self.lock();
        if cache.versions.len() >= PROFILES_MAX {
            cache.versions.pop_first();
        }
        cache.versions.insert(id.clone(), Arc::clone(&profiled));
        Ok(Some(profiled))
    }

    /// Reads the reference rows of a window.
    pub(super) async fn baseline(
        &self,
        context: &Context,
        caller: &Caller,
        profiled: &ProfiledVersion,
        query: BaselineQuery<'_>,
    ) -> Result<Baseline, Failure> {
        let period = query.period;
        if let Some(period) = period {
            let window = merge_period(context, caller, &profiled.id, period, query).await?;
            let mut counts = SegmentedCounts::from_log(&profiled.profile, &window)?;
            let is_monitored = |segment: &str| query.columns.iter().any(|it| it == segment_column(segment));
            counts.segments.retain(|segment, _| is_monitored(segment));
            return Ok(Baseline {
                period: Some(period),
                counts,
                learned: None,
            });
        }
        let mut counts = SegmentedCounts {
            whole: profiled.profile.reference.clone(),
            segments: BTreeMap::new(),
        };
        for column in query.columns {
            let segments = self.training_segments(context, caller, profiled, column).await?;
            counts.segments.extend(segments);
        }
        Ok(Baseline {
            period,
            counts,
            learned: None,
        })
    }

    /// The segments of a column in the training data; empty if they cannot be counted.
    async fn training_segments(
        &self,
        context: &Context,
        caller: &Caller,
        profiled: &ProfiledVersion,
        column: &str,
    ) -> Result<BTreeMap<String, ProfileCounts>, Failure> {
        let key = (profiled.id.clone(), column.to_owned());
        let cached = self.lock().segments.get(&key).cloned();
        if let Some(segments) = cached {
            // Counts from a training set are valid only while it exists, because a node without them could not count them again.
            let version = &profiled.version;
            let profile = &profiled.profile;
            let is_stored = profile.segments.keys().any(|it| segment_column(it) == column);
            if is_stored
                || matches!(
                    reference::training_set(context, caller, version, profile).await,
                    Ok(Some(_))
                )
            {
                return Ok(segments);
            }
            self.lock().segments.remove(&key);
        }
        let source = (&profiled.version, &profiled.profile);
        let segments = match reference::segments(context, caller, source, column).await {
            Ok(segments) => segments,
            Err(failure) if failure.is_transient() => return Err(failure),
            // The window as a whole can still be scored.
            Err(failure) => {
                let version = &profiled.id;
                tracing::error!(%version, column, error = chain(&failure), "segments have no reference");
                return Ok(BTreeMap::new());
            }
        };
        let mut cache = self.lock();
        if cache.segments.len() >= COLUMNS_MAX {
            cache.segments.pop_first();
        }
        cache.segments.insert(key, segments.clone());
        Ok(segments)
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock()
    }
}

/// The sum of a version's windows that are entirely within a period.
pub(super) async fn merge_period(
    context: &Context,
    caller: &Caller,
    version: &VersionId,
    (from, until): Period,
    query: BaselineQuery<'_>,
) -> Result<DriftWindow, Failure> {
    let mut sum = DriftWindow::default();
    let add = |start: Timestamp, served: VersionId, window: DriftWindow| {
        if start >= until {
            return ControlFlow::Break(());
        }
        let length = window.window_micros().unwrap_or(query.window_micros);
        let is_within = start.floor_to(length).plus_micros(length) <= until;
        if is_within && served == *version && start != query.start {
            merge(&mut sum, &window);
        }
        ControlFlow::Continue(())
    };
    query
        .windows
        .visit(context, caller, query.deployment, from, add)
        .await?;
    Ok(sum)
}
