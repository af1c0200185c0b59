//! The features that a deployment's outputs can read: those of its rules service, and then those of the model's revision.

use std::collections::BTreeMap;

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::DataType;
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::rule_features::SUFFIX;
use covey_state::registry::{ModelVersion, SignatureField};
use covey_state::serving::deployment::Deployment;
use covey_state::value::FeatureKind;

use super::ModelResults;
use crate::request::adapt;

/// The features that outputs can read with one model version.
pub(super) struct Available {
    /// By their names in expressions.
    pub(super) types: BTreeMap<String, DataType>,
    /// The columns of the features that the model's service defines differently.
    pub(super) renamed: BTreeMap<String, String>,
    /// See [`with_inputs`].
    pub(super) reader: ModelVersion,
}

impl Available {
    pub(super) fn new(
        catalog: &ControlState,
        spec: &Deployment,
        version: &ModelVersion,
        results: &ModelResults,
    ) -> Result<Self, Failure> {
        if !results.is_fallback {
            return Self::of_reader(catalog, spec, with_inputs(catalog, spec, version.clone()));
        }
        // A fallback must not depend on further reads, so it has only those features of the rules that its own service defines alike.
        let mut own = Self::of_reader(catalog, spec, add_inputs(catalog, spec, version.clone()))?;
        if spec.rules_service.is_some() && version.spec.service.is_some() {
            let combined = Self::of_reader(catalog, spec, with_inputs(catalog, spec, version.clone()))?;
            own.types.retain(|name, _| !combined.renamed.contains_key(name));
        }
        Ok(own)
    }

    fn of_reader(catalog: &ControlState, spec: &Deployment, reader: ModelVersion) -> Result<Self, Failure> {
        let mut types = BTreeMap::new();
        let mut renamed = BTreeMap::new();
        if let Some(service) = reader.spec.pinned_service() {
            let plan = ServicePlan::from_catalog(catalog, service)?;
            let inputs = plan.inputs();
            if let Some(at) = spec.outputs.iter().position(|it| inputs.contains(&it.name())) {
                let name = spec.outputs[at].name();
                let reason = format!("`{name}` is a column of requests; rename the output");
                return Err(Failure::invalid(format!("outputs[{at}]"), reason));
            }
            for (column, data_type) in plan.names.iter().zip(&plan.data_types) {
                if let Some(name) = column.strip_suffix(SUFFIX) {
                    types.insert(name.to_owned(), *data_type);
                    renamed.insert(name.to_owned(), column.clone());
                } else {
                    types.entry(column.clone()).or_insert(*data_type);
                }
            }
        } else if reader.spec.rules.is_some() {
            let model = &reader.model;
            let number = reader.number;
            let reason = format!(
                "version {number} of model `{model}` has no feature service; set the deployment's `service` too"
            );
            return Err(Failure::invalid("rules_service", reason));
        } else {
            types.extend(adapt::model_inputs(&reader));
        }
        Ok(Self {
            types,
            renamed,
            reader,
        })
    }
}

/// Adds the rules service to a version, and the features that only the outputs read to its inputs, so that requests must provide what
/// they need.
pub(crate) fn with_inputs(
    catalog: &ControlState,
    spec: &Deployment,
    mut version: ModelVersion,
) -> ModelVersion {
    version.spec.rules = spec.rule_features().map(Box::new);
    add_inputs(catalog, spec, version)
}

fn add_inputs(catalog: &ControlState, spec: &Deployment, mut version: ModelVersion) -> ModelVersion {
    if spec.outputs.is_empty() {
        return version;
    }
    let service = version.spec.pinned_service();
    let Some(plan) = service.and_then(|it| ServicePlan::from_catalog(catalog, it).ok()) else {
        return version;
    };
    for name in spec.rule_inputs().map(|name| plan.rule_column(name)) {
        let is_known = version.spec.signature.iter().any(|it| it.feature() == name);
        if let Some(position) = plan.names.iter().position(|it| it == name)
            && !is_known
        {
            let kind = plan.data_types[position].feature_kind();
            version.spec.signature.push(SignatureField {
                name: name.to_owned(),
                kind: kind.unwrap_or(FeatureKind::Categorical),
            });
        }
    }
    version
}

/// The error for an output that reads a feature which the service has gained since the version's revision.
pub(super) fn unpinned_input(
    catalog: &ControlState,
    spec: &Deployment,
    version: &ModelVersion,
) -> Option<Failure> {
    if spec.rules_service.is_some() {
        return None;
    }
    let service = version.spec.pinned_service()?;
    let [pinned, current] =
        [service, ServiceRef::current(service.name)].map(|it| ServicePlan::from_catalog(catalog, it).ok());
    let pinned = pinned?.names;
    let current = current?.names;
    spec.outputs.iter().enumerate().find_map(|(at, output)| {
        let is_new = |name: &&str| current.iter().any(|it| it == name) && pinned.iter().all(|it| it != name);
        let name = output.inputs().find(is_new)?;
        let model = &version.model;
        let number = version.number;
        let reason = format!(
            "`{name}` is not in the revision of service `{}` that version {number} of model `{model}` is served with; set the \
             deployment's `rules_service` to that service to read its current features",
            service.name
        );
        Some(Failure::invalid(format!("outputs[{at}]"), reason))
    })
}
