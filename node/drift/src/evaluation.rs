//! Evaluates the windows of one deployment: reads each window, its reference and, for the effects of drifted features, its model.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_registry::registry::reference::in_process_model;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::monitoring::monitor::{DriftReport, DriftWindow, Monitor};
use covey_state::registry::VersionId;
use covey_state::registry::component;
use covey_state::{Key, Record, Timestamp};

use super::WINDOW_MICROS_DEFAULT;
use super::counts::SegmentedCounts;
use super::first_windows::{FirstWindows, is_replaced};
use super::references::{Baseline, BaselineQuery, Period, ProfiledVersion, References};
use super::repetition::Repetition;
use super::verdict::{Comparison, has_drifted_inputs};
use super::windows::Windows;

/// The maximum number of versions whose first windows a pass keeps.
const VERSIONS_MAX: usize = 4;

/// What determines a baseline: the version, the window length, the period, and the number of windows that it has learned from.
type BaselineKey = (VersionId, i64, Option<Period>, usize);

/// One pass over the windows of a deployment. It keeps the last reference and model for the next window.
pub(super) struct Evaluation<'a> {
    context: &'a Context,
    references: &'a References,
    deployment: &'a str,
    monitor: Option<&'a Monitor>,
    windows: Windows<'a>,
    first: BTreeMap<(VersionId, i64), Arc<FirstWindows>>,
    baseline: Option<(BaselineKey, Arc<Baseline>)>,
    model: Option<(VersionId, Option<Arc<Scorer>>)>,
}

/// The inputs of a [`Comparison`], which can move to another thread.
struct Inputs {
    profiled: Arc<ProfiledVersion>,
    monitor: Option<Monitor>,
    baseline: Arc<Baseline>,
    counts: SegmentedCounts,
    window_micros: i64,
    repetition: Repetition,
}

impl<'a> Evaluation<'a> {
    pub(super) const fn new(
        context: &'a Context,
        references: &'a References,
        deployment: &'a str,
        monitor: Option<&'a Monitor>,
        windows: Windows<'a>,
    ) -> Self {
        Self {
            context,
            references,
            deployment,
            monitor,
            windows,
            first: BTreeMap::new(),
            baseline: None,
            model: None,
        }
    }

    /// The report of a window; `None` if the window is gone or its version has no profile.
    pub(super) async fn report(
        &mut self,
        version: &VersionId,
        start: Timestamp,
    ) -> Result<Option<DriftReport>, Failure> {
        let context = self.context;
        let caller = Caller::internal("drift");
        let Some(profiled) = self.references.version(context, &caller, version).await? else {
            return Ok(None);
        };
        let group = context.groups.group_of_name(self.deployment);
        let key = Key::DriftWindow(self.deployment.to_owned(), start, version.clone());
        let found = context
            .groups
            .get(&caller, group, key, Consistency::Local)
            .await?;
        let Some(Record::DriftWindow(window)) = found else {
            return Ok(None);
        };
        self.evaluate(profiled, start, &window).await.map(Some)
    }

    /// The report of a window with these counters.
    pub(super) async fn evaluate(
        &mut self,
        profiled: Arc<ProfiledVersion>,
        start: Timestamp,
        window: &DriftWindow,
    ) -> Result<DriftReport, Failure> {
        let context = self.context;
        let caller = Caller::internal("drift");
        let configured = self
            .monitor
            .map_or(WINDOW_MICROS_DEFAULT, |monitor| monitor.window_micros);
        let window_micros = window.window_micros().unwrap_or(configured);
        let monitor = self.monitor.map(|it| monitor_for_version(context, it, &profiled));
        let reference = self.monitor.and_then(|monitor| monitor.reference);
        let query = BaselineQuery {
            deployment: self.deployment,
            start,
            window_micros,
            period: reference.map(|reference| reference.period(start, window_micros)),
            columns: monitor.as_ref().map_or(&[][..], |monitor| &monitor.segments[..]),
            windows: self.windows,
        };
        let baseline = self.baseline(&caller, &profiled, query).await?;
        let repetition = Repetition::read(context, &caller, &profiled.id, query, window).await?;
        let inputs = Arc::new(Inputs {
            counts: SegmentedCounts::from_log(&profiled.profile, window)?,
            profiled: Arc::clone(&profiled),
            monitor,
            baseline,
            window_micros,
            repetition,
        });
        let shared = Arc::clone(&inputs);
        let report = context
            .compute
            .run(move || shared.comparison().report())
            .await
            .map_err(score_error)?;
        if !has_drifted_inputs(&report) {
            return Ok(report);
        }
        let Some(model) = self.model(&profiled).await else {
            return Ok(report);
        };
        let refine = move || inputs.comparison().refine(&report, &model);
        context.compute.run(refine).await.map_err(score_error)
    }

    async fn baseline(
        &mut self,
        caller: &Caller,
        profiled: &ProfiledVersion,
        query: BaselineQuery<'_>,
    ) -> Result<Arc<Baseline>, Failure> {
        let context = self.context;
        let start = query.start;
        let first = self.first_windows(caller, profiled, query).await?;
        let learned_from = first.as_ref().map_or(0, |first| first.before(start));
        let key = (
            profiled.id.clone(),
            query.window_micros,
            query.period,
            learned_from,
        );
        // A window within the period is left out of it, so its reference is unlike any other.
        let is_shared = query
            .period
            .is_none_or(|(from, until)| !(from..until).contains(&start));
        if let Some((known, baseline)) = &self.baseline
            && is_shared
            && *known == key
        {
            return Ok(Arc::clone(baseline));
        }
        let mut baseline = self.references.baseline(context, caller, profiled, query).await?;
        if let Some(first) = first
            && learned_from > 0
        {
            baseline = first.complete(context, baseline, start).await?;
        }
        let baseline = Arc::new(baseline);
        self.baseline = is_shared.then(|| (key, Arc::clone(&baseline)));
        Ok(baseline)
    }

    /// The version's first windows, if its training reference needs them.
    async fn first_windows(
        &mut self,
        caller: &Caller,
        profiled: &ProfiledVersion,
        query: BaselineQuery<'_>,
    ) -> Result<Option<Arc<FirstWindows>>, Failure> {
        let is_complete = !is_replaced(self.monitor, profiled.profile.reference.rows)
            && profiled.profile.noise(query.window_micros).is_some();
        if is_complete || query.period.is_some() {
            return Ok(None);
        }
        let key = (profiled.id.clone(), query.window_micros);
        if let Some(first) = self.first.get(&key) {
            return Ok(Some(Arc::clone(first)));
        }
        let first = Arc::new(FirstWindows::read(self.context, caller, profiled, query, self.monitor).await?);
        if self.first.len() >= VERSIONS_MAX {
            self.first.pop_first();
        }
        self.first.insert(key, Arc::clone(&first));
        Ok(Some(first))
    }

    /// The version's model, if it can run in this process. A verdict never waits for a model that cannot be read.
    async fn model(&mut self, profiled: &ProfiledVersion) -> Option<Arc<Scorer>> {
        if let Some((version, model)) = &self.model
            && *version == profiled.id
        {
            return model.clone();
        }
        let model = match in_process_model(self.context, &profiled.version).await {
            Ok(model) => model.map(Arc::new),
            Err(failure) => {
                let version = &profiled.id;
                tracing::warn!(%version, error = chain(&failure), "effects of drifted features not estimated");
                None
            }
        };
        self.model = Some((profiled.id.clone(), model.clone()));
        model
    }
}

impl Inputs {
    fn comparison(&self) -> Comparison<'_> {
        Comparison {
            profile: &self.profiled.profile,
            monitor: self.monitor.as_ref(),
            baseline: &self.baseline,
            counts: &self.counts,
            window_micros: self.window_micros,
            repetition: self.repetition,
            reliance: None,
        }
    }
}

/// A monitor that names renamed features as a version does.
pub(super) fn monitor_for_version(
    context: &Context,
    monitor: &Monitor,
    profiled: &ProfiledVersion,
) -> Monitor {
    let features = &profiled.profile.features;
    let is_input = |name: &str| features.iter().any(|it| component::feature(&it.name) == name);
    context.control.current().monitor_for_model(monitor, is_input)
}

fn score_error(error: covey_ml::Error) -> Failure {
    Failure::internal("scoring a drift window", error)
}
