//! Evaluates the windows of one deployment: reads each window, its reference and, for the effects of drifted features, its model.

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_registry::registry::reference::in_process_model;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::monitoring::monitor::{DriftReport, Monitor};
use covey_state::registry::VersionId;
use covey_state::registry::component;
use covey_state::{Key, Record, Timestamp};

use super::WINDOW_MICROS_DEFAULT;
use super::counts::SegmentedCounts;
use super::references::{Baseline, BaselineQuery, ProfiledVersion, References};
use super::verdict::{Comparison, has_drifted_inputs};

/// One pass over the open windows of a deployment. It keeps the last reference and model for the next window.
pub(super) struct Evaluation<'a> {
    context: &'a Context,
    references: &'a References,
    deployment: &'a str,
    monitor: Option<&'a Monitor>,
    baseline: Option<(VersionId, Arc<Baseline>)>,
    model: Option<(VersionId, Option<Arc<Scorer>>)>,
}

/// The inputs of a [`Comparison`], which can move to another thread.
struct Inputs {
    profiled: Arc<ProfiledVersion>,
    monitor: Option<Monitor>,
    baseline: Arc<Baseline>,
    counts: SegmentedCounts,
    window_micros: i64,
}

impl<'a> Evaluation<'a> {
    pub(super) const fn new(
        context: &'a Context,
        references: &'a References,
        deployment: &'a str,
        monitor: Option<&'a Monitor>,
    ) -> Self {
        Self {
            context,
            references,
            deployment,
            monitor,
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
        let (context, caller) = (self.context, Caller::internal("drift"));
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
        let configured = self
            .monitor
            .map_or(WINDOW_MICROS_DEFAULT, |monitor| monitor.window_micros);
        let window_micros = window.window_micros().unwrap_or(configured);
        let features = &profiled.profile.features;
        let is_input = |name: &str| features.iter().any(|it| component::feature(&it.name) == name);
        let monitor = self
            .monitor
            .map(|it| context.control.current().monitor_for_model(it, is_input));
        let baseline = self
            .baseline(&profiled, monitor.as_ref(), start, window_micros)
            .await?;
        let inputs = Arc::new(Inputs {
            counts: SegmentedCounts::from_log(&profiled.profile, &window)?,
            profiled: Arc::clone(&profiled),
            monitor,
            baseline,
            window_micros,
        });
        let shared = Arc::clone(&inputs);
        let report = context.compute.run(move || shared.comparison().report()).await;
        let mut report = report.map_err(|error| Failure::internal("scoring a drift window", error))?;
        if !has_drifted_inputs(&report) {
            return Ok(Some(report));
        }
        let Some(model) = self.model(&profiled).await else {
            return Ok(Some(report));
        };
        let add_effects = move || {
            inputs.comparison().add_effects(&mut report, &model);
            report
        };
        Ok(Some(context.compute.run(add_effects).await))
    }

    async fn baseline(
        &mut self,
        profiled: &ProfiledVersion,
        monitor: Option<&Monitor>,
        start: Timestamp,
        window_micros: i64,
    ) -> Result<Arc<Baseline>, Failure> {
        let reference = monitor.and_then(|monitor| monitor.reference);
        let period = reference.map(|reference| reference.period(start, window_micros));
        // A window within the period is left out of it, so its reference is unlike any other.
        let is_shared = period.is_none_or(|(from, until)| !(from..until).contains(&start));
        if let Some((version, baseline)) = &self.baseline
            && is_shared
            && *version == profiled.id
            && baseline.period == period
        {
            return Ok(Arc::clone(baseline));
        }
        let query = BaselineQuery {
            deployment: self.deployment,
            start,
            window_micros,
            period,
            columns: monitor.map_or(&[][..], |monitor| &monitor.segments[..]),
            consistency: Consistency::Local,
        };
        let caller = Caller::internal("drift");
        let baseline = Arc::new(
            self.references
                .baseline(self.context, &caller, profiled, query)
                .await?,
        );
        self.baseline = is_shared.then(|| (profiled.id.clone(), Arc::clone(&baseline)));
        Ok(baseline)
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
        }
    }
}
