//! Derives the combined input signature of an ensemble. Pure.
//!
//! Invariant: an input of a model is either a feature or the output of an earlier step, never both and never neither.

use std::borrow::Cow;
use std::collections::BTreeMap;

use covey_registry::registry::check_vectors;
use covey_runtime::error::Failure;
use covey_state::registry::{ModelVersion, SignatureField, VersionSpec, component};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::ensemble::{Case, EnsembleStrategy};
use covey_state::value::FeatureKind;

/// The features of the service that all models read, and its name.
pub(super) type ServiceFeatures<'a> = (&'a str, BTreeMap<Cow<'a, str>, FeatureKind>);

/// The feature service that provides the inputs; `None` if the request has them. `versions` has the primary model first.
pub(super) fn service<'a>(spec: &'a Deployment, versions: &[&'a ModelVersion]) -> Option<&'a str> {
    let ensemble = spec.ensemble.as_ref();
    if let Some(named) = ensemble.and_then(|ensemble| ensemble.service.as_deref()) {
        return Some(named);
    }
    let primary: &'a ModelVersion = versions.first().copied()?;
    let own = primary.spec.service.as_deref()?;
    let steps = ensemble.map_or(&[][..], |ensemble| ensemble.steps.as_slice());
    let is_computed = |field: &SignatureField| {
        component::split(&field.name).is_some_and(|(vector, _)| steps.iter().any(|step| step.input == vector))
    };
    if steps.is_empty() || !primary.spec.signature.iter().all(is_computed) {
        return Some(own);
    }
    // The primary model's service only provided the stored vectors for training.
    let mut others = versions.iter().skip(1).copied();
    others.find_map(|version| version.spec.service.as_deref())
}

/// The ensemble as a single version with the inputs of all its models. `versions` has the primary model first, then the members
/// in order; `provided` is `None` if the request has the inputs. The error names the field of the incompatible model.
pub(super) fn combine_versions(
    spec: &Deployment,
    versions: &[&ModelVersion],
    provided: Option<&ServiceFeatures<'_>>,
) -> Result<ModelVersion, Failure> {
    let ensemble = spec.ensemble.clone().unwrap_or_default();
    let (primary, others) = versions
        .split_first()
        .ok_or_else(|| Failure::invalid("model", "it is missing"))?;
    let (steps, others) = others.split_at(ensemble.steps.len().min(others.len()));
    let mut inputs = SignatureBuilder {
        provided,
        step_outputs: Vec::new(),
        signature: Vec::new(),
    };
    for (index, (step, version)) in ensemble.steps.iter().zip(steps).enumerate() {
        inputs.add_model(&format!("ensemble.steps[{index}].member"), version)?;
        inputs.step_outputs.push((&step.input, false));
    }
    inputs.add_model("model", primary)?;
    let members = ensemble.members();
    for ((field, _), version) in members.iter().skip(steps.len()).zip(others) {
        inputs.add_model(&format!("{field}.member"), version)?;
    }
    if let EnsembleStrategy::Switch { feature, cases } = &ensemble.choice {
        inputs.add_switch(feature, cases)?;
    }
    for (output, is_read) in &mut inputs.step_outputs {
        *is_read |= spec
            .outputs
            .iter()
            .flat_map(|it| it.inputs())
            .any(|name| name == *output);
        *is_read |= spec.retrieval.as_ref().is_some_and(|it| it.searches_with(output));
    }
    inputs.check_step_outputs()?;
    if let Some((_, features)) = provided {
        check_vectors(&inputs.signature, features)?;
    }
    let mut typed = primary.spec.typed.clone();
    for other in versions.iter().skip(1).filter_map(|it| it.spec.typed.as_ref()) {
        typed.get_or_insert_default().inputs.extend(other.inputs.clone());
    }
    let spec = VersionSpec {
        typed,
        signature: inputs.signature,
        service: service(spec, versions).map(str::to_owned),
        ..primary.spec.clone()
    };
    Ok(ModelVersion {
        spec,
        ..(*primary).clone()
    })
}

/// Accumulates the inputs of the models.
struct SignatureBuilder<'a> {
    provided: Option<&'a ServiceFeatures<'a>>,
    /// The outputs of the steps so far, each with whether a model reads it.
    step_outputs: Vec<(&'a str, bool)>,
    /// The features that are read.
    signature: Vec<SignatureField>,
}

impl SignatureBuilder<'_> {
    fn add_model(&mut self, field: &str, version: &ModelVersion) -> Result<(), Failure> {
        let model = format!("{} version {}", version.model, version.number);
        for SignatureField { name, kind } in &version.spec.signature {
            let reject =
                |reason: String| Err(Failure::invalid(field, format!("{model} reads `{name}`{reason}")));
            let feature = component::feature(name);
            let mut steps = self.step_outputs.iter_mut();
            if let Some((_, is_read)) = steps.find(|(output, _)| *output == feature) {
                if *kind == FeatureKind::Categorical {
                    return reject(" as a string, but a step's output is a number".to_owned());
                }
                *is_read = true;
                continue;
            }
            if let Some((service, features)) = self.provided {
                match features.get(name.as_str()) {
                    None => {
                        let reason = format!(
                            ", which neither feature service `{service}` nor an earlier step provides"
                        );
                        return reject(reason);
                    }
                    Some(found) if found != kind => {
                        return reject(format!(
                            " as {kind:?}, but feature service `{service}` provides {found:?}"
                        ));
                    }
                    Some(_) => {}
                }
            }
            self.add(field, name, *kind)?;
        }
        Ok(())
    }

    fn add(&mut self, field: &str, name: &str, kind: FeatureKind) -> Result<(), Failure> {
        match self.signature.iter().find(|existing| existing.name == name) {
            Some(existing) if existing.kind != kind => {
                let reason = format!(
                    "`{name}` is {kind:?} here and {:?} to another model",
                    existing.kind
                );
                Err(Failure::invalid(field, reason))
            }
            Some(_) => Ok(()),
            None => {
                let name = name.to_owned();
                self.signature.push(SignatureField { name, kind });
                Ok(())
            }
        }
    }

    /// Adds the feature whose value selects the model.
    fn add_switch(&mut self, feature: &str, cases: &[Case]) -> Result<(), Failure> {
        let field = "ensemble.switch.feature";
        let is_string = |case: &Case| case.value.as_input().is_none();
        let kind = if cases.first().is_some_and(is_string) {
            FeatureKind::Categorical
        } else {
            FeatureKind::Numeric
        };
        let step = self
            .step_outputs
            .iter_mut()
            .find(|(output, _)| *output == feature);
        let found = match (&step, self.provided) {
            (Some(_), _) => FeatureKind::Numeric,
            (None, None) => kind,
            (None, Some((service, features))) => *features.get(feature).ok_or_else(|| {
                let reason = format!("neither feature service `{service}` nor a step provides `{feature}`");
                Failure::invalid(field, reason)
            })?,
        };
        let is_mismatch = |case: &Case| is_string(case) != (found == FeatureKind::Categorical);
        if let Some(index) = cases.iter().position(is_mismatch) {
            let reason = format!(
                "{} is not a valid value of `{feature}`, which is {found:?}",
                cases[index].value
            );
            return Err(Failure::invalid(
                format!("ensemble.switch.cases[{index}].value"),
                reason,
            ));
        }
        match step {
            Some((_, is_read)) => {
                *is_read = true;
                Ok(())
            }
            None => self.add(field, feature, found),
        }
    }

    /// Rejects a step output that is unused or has the name of a feature. A vector may replace a stored one that no earlier step reads.
    fn check_step_outputs(&self) -> Result<(), Failure> {
        for (index, (output, is_read)) in self.step_outputs.iter().enumerate() {
            let is_feature = self.signature.iter().any(|field| field.feature() == *output)
                || self
                    .provided
                    .is_some_and(|(_, features)| features.contains_key(*output));
            let reason = match (is_feature, is_read) {
                (true, _) => format!("`{output}` is also a feature"),
                (false, false) => format!("no later model reads `{output}`"),
                (false, true) => continue,
            };
            return Err(Failure::invalid(format!("ensemble.steps[{index}].input"), reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;
    use covey_state::Value;
    use covey_state::registry::Lineage;
    use covey_state::serving::deployment::Target;
    use covey_state::serving::ensemble::{Ensemble, Member, Step};

    use super::*;

    const SERVICE: &str = "cards";

    /// A version with these numeric inputs.
    fn version_with_inputs(model: &str, inputs: &[&str]) -> ModelVersion {
        let field = |name: &&str| SignatureField {
            name: (*name).to_owned(),
            kind: FeatureKind::Numeric,
        };
        let spec = VersionSpec {
            artifacts: Vec::new(),
            algorithm: String::new(),
            signature: inputs.iter().map(field).collect(),
            service: Some(SERVICE.to_owned()),
            lineage: Lineage::default(),
            metrics: BTreeMap::new(),
            ..VersionSpec::default()
        };
        ModelVersion {
            model: model.to_owned(),
            number: 1,
            spec,
            created_at: Timestamp::default(),
            created_by: String::new(),
        }
    }

    /// A deployment of `fraud` with a step that outputs `risk`, and a switch.
    fn deployment(feature: &str, value: Value) -> Deployment {
        let member = |model: &str| Member {
            model: model.to_owned(),
            target: Target::Version(1),
        };
        let ensemble = Ensemble {
            steps: vec![Step {
                input: "risk".to_owned(),
                member: member("risk"),
            }],
            choice: EnsembleStrategy::Switch {
                feature: feature.to_owned(),
                cases: vec![Case {
                    value,
                    member: member("other"),
                }],
            },
            ..Ensemble::default()
        };
        Deployment {
            name: "live".to_owned(),
            model: "fraud".to_owned(),
            target: Target::Version(1),
            replicas: 1,
            queue_limit: 1,
            log_predictions: false,
            log_retention_micros: None,
            log_sample: None,
            max_staleness_micros: None,
            max_input_lag_micros: None,
            rules_service: None,
            retrieval: None,
            outputs: Vec::new(),
            ensemble: Some(ensemble),
            rollout: None,
            scaling: None,
            labels: None,
        }
    }

    fn fit(spec: &Deployment, inputs: [&[&str]; 3]) -> Result<Vec<String>, String> {
        let [primary, risk, other] = inputs;
        let versions = [
            version_with_inputs("fraud", primary),
            version_with_inputs("risk", risk),
            version_with_inputs("other", other),
        ];
        let features = [
            ("amount", FeatureKind::Numeric),
            ("country", FeatureKind::Categorical),
        ];
        let features = features.map(|(name, kind)| (Cow::Borrowed(name), kind));
        let provided = (SERVICE, features.into());
        let combined = combine_versions(spec, &versions.iter().collect::<Vec<_>>(), Some(&provided));
        let combined = combined.map_err(|failure| failure.to_string())?;
        let names = combined.spec.signature.into_iter().map(|field| field.name);
        Ok(names.collect())
    }

    #[test]
    fn combined_signature_contains_only_features() {
        let spec = deployment("country", Value::String("NZ".to_owned()));
        let names = fit(&spec, [&["risk"], &["amount"], &["amount"]]);
        assert_eq!(names.unwrap(), ["amount", "country"]);
        let by_risk = deployment("risk", Value::Float64(1.0));
        let names = fit(&by_risk, [&["amount"], &["amount"], &["amount"]]);
        assert_eq!(names.unwrap(), ["amount"], "the step's output selects the model");
    }

    #[test]
    fn missing_input_is_reported_with_its_models_field() {
        let spec = deployment("country", Value::String("NZ".to_owned()));
        let error_for = |inputs| fit(&spec, inputs).unwrap_err();
        let error = error_for([&["risk"], &["risk"], &["amount"]]);
        assert!(
            error.starts_with(
                "ensemble.steps[0].member is invalid: risk version 1 reads `risk`, which neither"
            ),
            "{error}"
        );
        let error = error_for([&["risk"], &["amount"], &["hour"]]);
        assert!(
            error.starts_with("ensemble.switch.cases[0].member is invalid"),
            "{error}"
        );
        let error = error_for([&["amount"], &["amount"], &["amount"]]);
        assert!(error.ends_with("no later model reads `risk`"), "{error}");
        let number = deployment("country", Value::Int64(64));
        let error = fit(&number, [&["risk"], &["amount"], &["amount"]]).unwrap_err();
        assert!(
            error.starts_with("ensemble.switch.cases[0].value is invalid: 64"),
            "{error}"
        );
    }
}
