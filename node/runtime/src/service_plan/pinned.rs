//! Plans that read today's rows with the definitions of a pinned revision.

use std::sync::Arc;

use covey_state::Rejection;
use covey_state::catalog::InstalledView;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::SignatureField;
use covey_state::time_span::format_time_span;

use super::{FeatureSource, Schemas, ServicePlan, ViewPlan};
use crate::control::ControlState;
use crate::error::Failure;

impl ServicePlan {
    /// The plan of a service according to a copy of the catalog.
    pub fn from_catalog(catalog: &ControlState, service: ServiceRef<'_>) -> Result<Self, Failure> {
        let revision = catalog.definitions(service)?;
        let mut schemas = Schemas::new();
        for (name, pinned) in &revision.views {
            let current = catalog
                .views
                .get(name)
                .ok_or_else(|| Failure::not_found("view", name))?;
            schemas.insert(name.clone(), Arc::new(pinned.on_rows_of(current)));
        }
        let mut plan = Self::resolve(&revision.service, &schemas)?;
        for feature in revision.features() {
            for (view, position) in &feature.columns {
                let column = &catalog.views[view].stored().columns[*position];
                if column.is_dropped() {
                    let reason = format!("column `{}` of view `{view}` is dropped", column.last_name());
                    plan.unavailable.insert(feature.name.clone(), reason);
                }
            }
        }
        for read in &plan.views {
            let view = &read.view.definition;
            let is_too_short =
                |retention: &i64| read.lookbacks().any(|it| it.is_none_or(|it| it > *retention));
            if let Some(retention) = view.retention_micros.filter(is_too_short) {
                let reason = format!(
                    "the retention of view `{}`, {}, is shorter than the pinned TTL or windows",
                    view.name,
                    format_time_span(retention)
                );
                let names = &plan.names[read.first..][..read.sources.len()];
                plan.unavailable
                    .extend(names.iter().map(|name| (name.clone(), reason.clone())));
            }
        }
        match service.rules {
            None => Ok(plan),
            Some(rules) => plan.with_rules(
                &Self::from_catalog(catalog, rules.service.reference())?,
                &rules.names,
            ),
        }
    }

    /// Rejects a model that reads a feature whose data is no longer kept.
    pub fn check_available(&self, model: &[SignatureField]) -> Result<(), Rejection> {
        let is_read = |name: &String| {
            model.iter().any(|field| field.feature() == name.as_str())
                || self.transitive_inputs(model).contains(name)
        };
        match self.unavailable.iter().find(|(name, _)| is_read(name)) {
            None => Ok(()),
            Some((name, reason)) => Err(Rejection::WrongState {
                kind: "feature".to_owned(),
                name: name.clone(),
                state: format!("unavailable, because {reason}"),
                hint: "keep the view's earlier definition, or deploy a version and rules that do not read it"
                    .to_owned(),
            }),
        }
    }
}

impl FeatureSource {
    /// How far before the read time the feature needs rows, in microseconds; `None` for no limit.
    pub fn lookback_micros(self, view: &InstalledView) -> Option<i64> {
        match self {
            Self::Aggregate(position) => {
                let aggregate = view.stored().aggregates.get(position)?;
                Some(aggregate.lookback_micros())
            }
            Self::Column(_) => view.definition.ttl_micros,
            Self::EventTime => Some(0),
        }
    }
}

impl ViewPlan {
    /// The lookback of each feature.
    pub fn lookbacks(&self) -> impl Iterator<Item = Option<i64>> {
        self.sources
            .iter()
            .map(|source| source.lookback_micros(&self.view))
    }
}
