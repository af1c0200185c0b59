//! The two sides of a replay: each is a deployment's models and outputs, with the features that they read.

use std::sync::Arc;

use covey_drift::ModelTask;
use covey_features::consistency::Freshness;
use covey_ml::Output as Task;
use covey_registry::scorer::ModelScores;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_serving::{ModelSelection, OutputPlan, OutputValues, PinnedDeployment, PredictQuery};
use covey_state::catalog::RequestFeature;
use covey_state::catalog::rule_features::RuleFeatures;
use covey_state::catalog::transformation::{Expression, Transformation};
use covey_state::jobs::job::JobSpec;
use covey_state::monitoring::prediction_log::Fingerprint;
use covey_state::registry::{ModelVersion, SignatureField, VersionId, component};
use covey_state::serving::deployment::{DefaultService, Deployment, Target};
use covey_state::serving::outputs::{Output, OutputColumn};
use covey_state::value::FeatureKind;
use covey_state::{DataType, Timestamp};

use super::edits::with_threshold;
use super::features::{Features, Gaps};

/// The current definition and the proposed one, for the decisions of one version.
pub(super) struct Sides {
    pub(super) before: Side,
    pub(super) after: Side,
}

/// One definition.
pub(super) struct Side {
    pub(super) version: VersionId,
    pub(super) task: Arc<ModelTask>,
    models: Arc<PinnedDeployment>,
    /// The outputs with each threshold; at least one list.
    outputs: Vec<OutputPlan>,
    /// Everything that the models and the outputs can read. A model without a service has only request features.
    pub(super) plan: ServicePlan,
    pub(super) fingerprints: Vec<Fingerprint>,
    /// The features that the models read.
    pub(super) model_inputs: Vec<String>,
    /// The features that the outputs and the cost read.
    pub(super) rule_inputs: Vec<String>,
    /// The features that the user has chosen as segments.
    segments: Vec<String>,
}

/// What one side decides for some rows.
pub(super) struct Decided {
    pub(super) scores: Vec<f64>,
    /// The outputs with each threshold.
    pub(super) outputs: Vec<OutputValues>,
}

/// The loaded models of a deployment.
#[derive(Clone)]
struct Models {
    version: VersionId,
    loaded: Arc<PinnedDeployment>,
    task: Arc<ModelTask>,
}

impl Sides {
    /// Loads both definitions of a job. `version` replaces the current version of the model.
    pub(super) async fn load(
        context: &Context,
        caller: &Caller,
        job: &JobSpec,
        version: Option<u64>,
    ) -> Result<Self, Failure> {
        let batch = job.batch.as_ref();
        let spec = batch.and_then(|it| it.pinned_deployment.as_deref());
        let (Some(batch), Some(spec), Some(replay)) = (batch, spec, job.replay()) else {
            return Err(Failure::invalid("job", "it is not a replay"));
        };
        let current = Models::load(
            context,
            caller,
            &replay.baseline,
            replay.baseline_service.as_ref(),
            version,
        )
        .await?;
        let proposed = if replay.keeps_models {
            current.clone()
        } else {
            Models::load(context, caller, spec, batch.service.as_ref(), None).await?
        };
        let mut variants: Vec<Deployment> = replay
            .thresholds
            .iter()
            .map(|it| with_threshold(spec, *it))
            .collect();
        if variants.is_empty() {
            variants.push(spec.clone());
        }
        let costed: Vec<&str> = replay
            .cost
            .iter()
            .flat_map(|it| it.expression.features())
            .collect();
        let segments = if replay.has_default_segments { &[][..] } else { &replay.segments };
        let catalog = context.control.current();
        Ok(Self {
            before: Side::new(
                &catalog,
                current,
                std::slice::from_ref(&replay.baseline),
                &[],
                &[],
            )?,
            after: Side::new(
                &catalog.with_proposal(replay),
                proposed,
                &variants,
                &costed,
                segments,
            )?,
        })
    }

    /// Whether the proposed side can use the scores that this version has logged. Those of an ensemble are not the version's own.
    pub(super) fn keeps_scores(&self, logged: &VersionId) -> bool {
        self.after.can_reuse_scores(logged) && !self.before.models.is_ensemble()
    }

    /// Whether the current definition has this feature of the proposed one, under any name.
    pub(super) fn is_served(&self, name: &str) -> bool {
        let position = self.after.plan.names.iter().position(|it| it == name);
        position.is_some_and(|it| self.before.fingerprints.contains(&self.after.fingerprints[it]))
    }
}

impl Models {
    async fn load(
        context: &Context,
        caller: &Caller,
        spec: &Deployment,
        service: Option<&DefaultService>,
        number: Option<u64>,
    ) -> Result<Self, Failure> {
        let Target::Version(pinned) = spec.target else {
            return Err(Failure::invalid("job", "its deployment has no version"));
        };
        let version = VersionId {
            model: spec.model.clone(),
            number: number.unwrap_or(pinned),
        };
        let bare = Deployment {
            target: Target::Version(version.number),
            outputs: step_outputs(spec),
            rules_service: None,
            ..spec.clone()
        };
        let selection = ModelSelection {
            primary: version.clone(),
            service: service.cloned(),
            deployment: Some(Box::new(bare)),
        };
        let task = covey_drift::model_task(context, caller, &version).await?;
        let task = task.ok_or_else(|| Failure::not_found("model version", version.to_string()))?;
        let loaded = PinnedDeployment::load(context, caller, &selection).await;
        let loaded = loaded.map_err(covey_registry::registry::external::map_node_rejection)?;
        Ok(Self {
            version,
            loaded: Arc::new(loaded),
            task,
        })
    }
}

impl Side {
    /// `costed` and `segments` are further names to read. Those that are not features are ignored.
    fn new(
        catalog: &ControlState,
        models: Models,
        variants: &[Deployment],
        costed: &[&str],
        segments: &[String],
    ) -> Result<Self, Failure> {
        let outputs = variants
            .iter()
            .map(|spec| models.loaded.plan_outputs(catalog, spec));
        let outputs: Vec<OutputPlan> = outputs.collect::<Result<_, _>>()?;
        let mut rules: Option<RuleFeatures> = variants[0].rule_features();
        if let Some(rules) = &mut rules {
            rules.names.extend(costed.iter().map(|it| (*it).to_owned()));
            rules.names.extend(segments.iter().cloned());
        }
        let version = models.loaded.version();
        let plan = match version.spec.pinned_service() {
            Some(service) => ServicePlan::from_catalog(catalog, service.with_rules(rules.as_ref()))?,
            None => request_plan(version),
        };
        let features = |names: &mut dyn Iterator<Item = &str>| {
            let mut found: Vec<String> = names
                .filter(|name| plan.names.iter().any(|it| it == name))
                .map(str::to_owned)
                .collect();
            found.sort_unstable();
            found.dedup();
            found
        };
        let costed = costed.iter().map(|name| plan.rule_column(name));
        let model_inputs = features(&mut version.spec.signature.iter().map(SignatureField::feature));
        let rule_inputs = features(&mut outputs[0].features().chain(costed));
        let segments = features(&mut segments.iter().map(|name| plan.rule_column(name)));
        Ok(Self {
            model_inputs,
            rule_inputs,
            segments,
            fingerprints: plan.fingerprints(),
            plan,
            outputs,
            version: models.version,
            task: models.task,
            models: models.loaded,
        })
    }

    /// The names and types of the outputs.
    pub(super) fn columns(&self) -> &[OutputColumn] {
        self.outputs[0].columns()
    }

    /// Whether an output, or the prediction if the name is empty, is a float.
    pub(super) fn is_numeric(&self, output: &str) -> bool {
        if output.is_empty() {
            return !matches!(self.task.output, Task::Class | Task::Cluster);
        }
        let found = self.columns().iter().find(|it| it.name == output);
        found.is_some_and(|it| matches!(it.data_type, DataType::Float64 | DataType::Float32))
    }

    /// The position of a feature by its name in outputs.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let column = self.plan.rule_column(name);
        self.plan.names.iter().position(|it| it == column)
    }

    /// The join keys of a request.
    pub(super) fn keys(&self) -> Vec<(String, DataType)> {
        let mut keys: Vec<(String, DataType)> = Vec::new();
        for key in self.plan.request_keys() {
            if keys.iter().all(|(name, _)| *name != key.name) {
                keys.push((key.name.clone(), key.data_type));
            }
        }
        keys
    }

    /// The features that it reads if it scores.
    pub(super) fn wanted(&self) -> Vec<String> {
        [self.model_inputs.as_slice(), &self.wanted_without_model()].concat()
    }

    /// The features that it reads if it has the logged scores.
    pub(super) fn wanted_without_model(&self) -> Vec<String> {
        [self.rule_inputs.as_slice(), &self.segments].concat()
    }

    /// Whether the scores that this version has logged are all that the outputs need.
    pub(super) fn can_reuse_scores(&self, logged: &VersionId) -> bool {
        self.version == *logged && !self.models.is_ensemble() && !self.outputs[0].reads_all_scores()
    }

    /// Evaluates the outputs, after scoring the rows unless `scores` are given. A row that the model rejects gets a gap.
    pub(super) async fn decide(
        &self,
        context: &Context,
        caller: &Caller,
        features: &Features<'_>,
        scores: Option<&[f64]>,
        times: &[Timestamp],
        gaps: &mut Gaps,
    ) -> Result<Decided, Failure> {
        let (scores, steps) = match scores {
            Some(scores) => (ModelScores::single(scores.to_vec()), None),
            None => {
                let column = |name: &String| features.column(name).unwrap_or_default().to_vec();
                let columns = self.model_inputs.iter().map(column).collect();
                let rows = TableRows::new("replay", self.model_inputs.clone(), columns)?;
                let mut query = PredictQuery::from_rows("", (rows, true), times.to_vec(), Freshness::Local);
                if self.models.is_ensemble() {
                    query = query.with_features();
                }
                let prediction = self.models.predict(context, caller, &query, &|| true).await?;
                for (row, _) in prediction
                    .reasons
                    .iter()
                    .enumerate()
                    .filter(|(_, it)| !it.is_empty())
                {
                    gaps.add(row, || {
                        format!("version {} rejects their inputs", self.version.number)
                    });
                }
                (prediction.scores, prediction.features)
            }
        };
        let mut outputs = Vec::with_capacity(self.outputs.len());
        if !gaps.is_full() {
            let column = |name: &str| {
                steps
                    .as_ref()
                    .and_then(|it| it.column(name))
                    .or_else(|| features.column(name))
            };
            for plan in &self.outputs {
                outputs.push(plan.evaluate((&scores, self.models.outputs()), &column, times)?);
            }
        }
        Ok(Decided {
            scores: scores.predictions,
            outputs,
        })
    }
}

/// An output for each step that the outputs read. Models are loaded with only these, because an unread step is rejected.
fn step_outputs(spec: &Deployment) -> Vec<Output> {
    let steps = spec.ensemble.iter().flat_map(|it| &it.steps).map(|it| &it.input);
    let read = steps.filter(|step| spec.outputs.iter().flat_map(Output::inputs).any(|it| it == *step));
    let output = |(index, step): (usize, &String)| {
        Output::Expression(Transformation {
            name: format!("covey.step{index}"),
            expression: Expression::Feature(step.clone()),
            is_rounded: false,
            text: String::new(),
        })
    };
    read.enumerate().map(output).collect()
}

/// The inputs of a model without a service, as they are logged.
fn request_plan(version: &ModelVersion) -> ServicePlan {
    let signature = &version.spec.signature;
    let vectors = component::vectors_of(signature);
    let mut plan = ServicePlan::default();
    for field in signature {
        let name = field.feature().to_owned();
        let vector = vectors.iter().find(|(it, _)| **it == name);
        let data_type = match (vector, field.kind) {
            (Some((_, dimension)), _) => DataType::Vector(*dimension),
            (None, FeatureKind::Numeric) => DataType::Float64,
            (None, FeatureKind::Categorical) => DataType::String,
        };
        if !plan.names.contains(&name) {
            plan.names.push(name.clone());
            plan.data_types.push(data_type);
            plan.request.push(RequestFeature {
                name,
                data_type,
                pii: false,
            });
        }
    }
    plan
}
