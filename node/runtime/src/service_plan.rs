//! The plan for reading a feature service: the positions of its features in their views, instead of their names.

mod computed_key;
mod fingerprint;
mod pinned;
mod rules;
mod stages;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::DataType;
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::rule_features::RuleFeatures;
use covey_state::catalog::transformation::Formula;
use covey_state::catalog::{FeatureService, InstalledView, RequestFeature, ViewSelection};
use covey_state::entity::JoinKey;
use covey_state::registry::{SignatureField, component};
use covey_state::value::FeatureKind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::computed_key::ComputedKey;
use crate::control::ControlState;
use crate::error::Failure;
use crate::rows::{TableRows, quoted};

/// The source of a feature within its view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeatureSource {
    /// The column at this position in the row.
    Column(usize),
    /// The aggregate at this position in the storage schema.
    Aggregate(usize),
    /// The event time of the row, whatever its age.
    EventTime,
}

/// The features of a vector that come from one view.
#[derive(Debug, Clone, PartialEq)]
pub struct ViewPlan {
    /// The view with the schema version to read.
    pub view: Arc<InstalledView>,
    /// Its join keys, each with its name in requests or the name of the feature that supplies it.
    pub keys: Vec<JoinKey>,
    /// Those of its join keys that transformations supply.
    pub computed_keys: Vec<ComputedKey>,
    /// See [`ViewSelection::element`].
    pub element: Option<u32>,
    /// Its features, in vector order.
    pub sources: Arc<[FeatureSource]>,
    /// The position of the first of these features in the vector.
    pub first: usize,
    /// The number of reads that must precede this one: 0 unless a feature supplies one of its join keys.
    pub stage: usize,
}

/// A transformation with the positions of its inputs.
#[derive(Debug, Clone, PartialEq)]
pub struct ComputedFeature {
    /// The expression to evaluate.
    pub formula: Arc<Formula>,
    /// The positions of its inputs in the vector.
    pub positions: Vec<usize>,
}

/// A feature service with resolved names. A vector has the features of the views first, then those of the request, then the computed ones.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ServicePlan {
    /// The declaration that it was made from, by which its features are traced to their columns.
    pub service: Arc<FeatureService>,
    /// The feature names in vector order: those of the views (see [`ViewSelection::name_of`]), then the others by their own names.
    pub names: Vec<String>,
    /// The types of the features, in the same order.
    pub data_types: Vec<DataType>,
    /// The views to read.
    pub views: Vec<ViewPlan>,
    /// The features that the caller must provide.
    pub request: Vec<RequestFeature>,
    /// The transformations.
    pub computed: Vec<ComputedFeature>,
    /// The pinned features whose data is no longer kept, each with the reason.
    pub unavailable: BTreeMap<String, String>,
    /// The name of the column that logs its [fingerprints](Self::fingerprints), if the cluster version has one.
    pub fingerprint_column: Option<Arc<str>>,
}

/// Schemas by view name.
pub type Schemas = BTreeMap<String, Arc<InstalledView>>;

/// Cached plans for the current copy of the catalog; they are dropped when the catalog changes. Clones share them.
#[derive(Clone, Default)]
pub struct PlanCache {
    inner: Arc<Mutex<CachedPlans>>,
}

#[derive(Default)]
struct CachedPlans {
    catalog: Arc<ControlState>,
    plans: BTreeMap<String, Vec<CachedPlan>>,
}

struct CachedPlan {
    revision: Option<u64>,
    rules: Option<RuleFeatures>,
    plan: Arc<ServicePlan>,
}

impl CachedPlan {
    fn is_for(&self, service: ServiceRef<'_>) -> bool {
        self.revision == service.revision && self.rules.as_ref() == service.rules
    }
}

impl PlanCache {
    /// The cached plan of a service, if it was made from exactly this copy.
    pub fn get(&self, catalog: &Arc<ControlState>, service: ServiceRef<'_>) -> Option<Arc<ServicePlan>> {
        let cache = self.inner.lock();
        let cached = cache
            .plans
            .get(service.name)?
            .iter()
            .find(|it| it.is_for(service))?;
        Arc::ptr_eq(&cache.catalog, catalog).then(|| Arc::clone(&cached.plan))
    }

    /// Caches a plan that was made from this copy.
    pub fn insert(&self, catalog: Arc<ControlState>, service: ServiceRef<'_>, plan: Arc<ServicePlan>) {
        let mut cache = self.inner.lock();
        if !Arc::ptr_eq(&cache.catalog, &catalog) {
            *cache = CachedPlans {
                catalog,
                plans: BTreeMap::new(),
            };
        }
        let plans = cache.plans.entry(service.name.to_owned()).or_default();
        plans.retain(|it| !it.is_for(service));
        plans.push(CachedPlan {
            revision: service.revision,
            rules: service.rules.cloned(),
            plan,
        });
    }
}

impl ServicePlan {
    /// Resolves the feature names of a service with the schemas of its views.
    pub fn resolve(service: &FeatureService, schemas: &Schemas) -> Result<Self, Failure> {
        let mut plan = Self {
            service: Arc::new(service.clone()),
            request: service.request.clone(),
            ..Self::default()
        };
        for selection in &service.views {
            let view = schemas
                .get(&selection.view)
                .ok_or_else(|| Failure::not_found("view", &selection.view))?;
            plan.select(view, selection)?;
        }
        for feature in &service.request {
            plan.names.push(feature.name.clone());
            plan.data_types.push(feature.data_type);
        }
        for transformation in &service.transformations {
            let type_of = |name: &str| plan.position(name).map(|position| plan.data_types[position]);
            let formula = Formula::new(transformation, &type_of).map_err(|reason| {
                Failure::invalid(
                    "service",
                    format!("transformation `{}`: {reason}", transformation.name),
                )
            })?;
            plan.add_transformation(&Arc::new(formula));
        }
        plan.resolve_computed_keys();
        Ok(plan)
    }

    /// The number of features that come from views.
    pub fn stored_count(&self) -> usize {
        self.names.len() - self.request.len() - self.computed.len()
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    /// Appends a transformation, if the plan has all its inputs.
    pub fn add_transformation(&mut self, formula: &Arc<Formula>) {
        let positions = formula.inputs.iter().map(|name| self.position(name));
        if let Some(positions) = positions.collect() {
            self.names.push(formula.name.clone());
            self.data_types.push(formula.data_type);
            let formula = Arc::clone(formula);
            self.computed.push(ComputedFeature { formula, positions });
        }
    }

    /// The features that a model reads through transformations and chained lookups.
    fn transitive_inputs<'a>(&'a self, model: &[SignatureField]) -> BTreeSet<&'a String> {
        let mut read = BTreeSet::new();
        for ComputedFeature { formula, .. } in self.computed.iter().rev() {
            if read.contains(&formula.name) || model.iter().any(|field| field.feature() == formula.name) {
                read.extend(&formula.inputs);
            }
        }
        self.add_lookup_keys(model, &mut read);
        read
    }

    fn select(&mut self, view: &Arc<InstalledView>, selection: &ViewSelection) -> Result<(), Failure> {
        let known = view.definition.feature_names();
        let selected = if selection.features.is_empty() { &known } else { &selection.features };
        let first = self.names.len();
        let mut sources = Vec::with_capacity(selected.len());
        for feature in selected {
            let position = known.iter().position(|name| name == feature).ok_or_else(|| {
                let view = &selection.view;
                let known = quoted(&known);
                Failure::invalid(
                    "service",
                    format!("`{feature}` is not a feature of view `{view}`; known: {known}"),
                )
            })?;
            sources.push(match view.stored().column_position(feature) {
                Some(stored) => FeatureSource::Column(stored),
                None => FeatureSource::Aggregate(
                    view.aggregate_position(position - view.definition.columns.len()),
                ),
            });
            self.data_types.push(view.definition.feature_type(position));
            self.names.push(selection.name_of(feature));
        }
        let key = |key: &JoinKey| JoinKey {
            name: selection.key_name(&key.name).to_owned(),
            data_type: key.data_type,
        };
        let keys: Vec<JoinKey> = view.join_keys.iter().map(key).collect();
        self.views.push(ViewPlan {
            view: selection
                .tolerance_micros
                .map_or_else(|| Arc::clone(view), |it| Arc::new(view.within(it))),
            stage: self.stage_after(&keys, selection.element)?,
            element: selection.element,
            keys,
            computed_keys: Vec::new(),
            sources: sources.into(),
            first,
        });
        Ok(())
    }

    /// A smaller plan, without the parts that the model does not use and that `provided` has no columns for: request features, views
    /// whose join keys are missing, and what is computed from these. `None` if there are no such parts.
    pub fn without_missing(&self, model: &[SignatureField], provided: &TableRows) -> Option<Self> {
        let transitive = LazyCell::new(|| self.transitive_inputs(model));
        let is_read = |name: &String| {
            model.iter().any(|field| field.feature() == name.as_str()) || transitive.contains(name)
        };
        let is_provided = |name: &str| provided.column(name).is_some();
        let names_of = |view: &ViewPlan| view.first..view.first + view.sources.len();
        let keeps_view = |view: &&ViewPlan| {
            view.selectors().all(|name| is_provided(name)) || self.names[names_of(view)].iter().any(is_read)
        };
        let keeps_feature = |feature: &&RequestFeature| is_provided(&feature.name) || is_read(&feature.name);
        if self.views.iter().all(|view| keeps_view(&view))
            && self.request.iter().all(|feature| keeps_feature(&feature))
        {
            return None;
        }
        let mut pruned = Self {
            service: Arc::clone(&self.service),
            fingerprint_column: self.fingerprint_column.clone(),
            request: self.request.iter().filter(keeps_feature).cloned().collect(),
            ..Self::default()
        };
        for view in self.views.iter().filter(keeps_view) {
            if !view.lookup_keys().all(|key| pruned.names.contains(&key.name)) {
                continue;
            }
            let first = pruned.names.len();
            pruned.names.extend_from_slice(&self.names[names_of(view)]);
            pruned
                .data_types
                .extend_from_slice(&self.data_types[names_of(view)]);
            pruned.views.push(ViewPlan {
                first,
                ..view.clone()
            });
        }
        pruned
            .names
            .extend(pruned.request.iter().map(|feature| feature.name.clone()));
        pruned
            .data_types
            .extend(pruned.request.iter().map(|feature| feature.data_type));
        self.computed
            .iter()
            .for_each(|computed| pruned.add_transformation(&computed.formula));
        Some(pruned)
    }

    /// The inputs that models can read, with the kind that they treat them as. A vector provides its components.
    pub fn signature(&self) -> BTreeMap<Cow<'_, str>, FeatureKind> {
        let mut inputs = BTreeMap::new();
        for (name, data_type) in self.names.iter().zip(&self.data_types) {
            if let Some(kind) = data_type.feature_kind() {
                inputs.insert(Cow::Borrowed(name.as_str()), kind);
            } else {
                let components = component::fields(name, *data_type).into_iter();
                inputs.extend(components.map(|field| (Cow::Owned(field.name), field.kind)));
            }
        }
        inputs
    }

    /// The names of all columns that the caller must provide: join keys first, then request features, without duplicates.
    pub fn inputs(&self) -> Vec<&str> {
        self.typed_inputs().into_iter().map(|(name, _)| name).collect()
    }

    /// The required columns with their types.
    pub fn typed_inputs(&self) -> Vec<(&str, DataType)> {
        let join_keys = self.request_keys();
        let join_keys = join_keys.map(|key| (key.name.as_str(), key.data_type));
        let request = self
            .request
            .iter()
            .map(|feature| (feature.name.as_str(), feature.data_type));
        let mut inputs: Vec<(&str, DataType)> = Vec::new();
        for input in join_keys.chain(request) {
            if !inputs.iter().any(|(name, _)| *name == input.0) {
                inputs.push(input);
            }
        }
        inputs
    }
}

#[cfg(test)]
mod tests;
