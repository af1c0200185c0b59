//! Evaluates the outputs of a deployment on the node that scores a request.
//!
//! Invariants: outputs are computed for each request from the scores and the features of the model's read, so a cached score never
//! carries a stale decision. A feature that an output reads is missing only for a fallback; otherwise the request is rejected.

mod cache;
mod check;
mod features;
mod values;

use std::borrow::Cow;
use std::collections::BTreeMap;

use covey_features::{future, online};
use covey_proto::v1;
use covey_registry::scorer::{ModelScores, Scorer, argmax};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::typed::{OutputField, PREDICTION};
use covey_state::registry::{ModelVersion, embedding};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::outputs::{IS_FALLBACK, OutputColumn, Program, Scope};
use covey_state::{DataType, Timestamp, Value};

use crate::request::preparation::PREDICTING;
use crate::request::query::{PredictQuery, Prediction};

pub(crate) use cache::OutputCache;
pub(crate) use check::{check_declaration, check_version, describe};
pub(crate) use features::with_inputs;
pub use values::OutputValues;
pub(crate) use values::model_columns;

/// The outputs of a deployment, checked against one model version or ensemble.
#[derive(Debug)]
pub struct OutputPlan {
    program: Program,
    /// The origin of each of the program's inputs.
    origins: Vec<Origin>,
    /// See [`features::Available::renamed`].
    renamed: BTreeMap<String, String>,
    /// The version with the features that only the outputs read.
    reader: ModelVersion,
    /// The number of the model's own inputs, which come first in the reader's signature.
    model_inputs: usize,
}

/// The results of the models that serve a deployment.
#[derive(Debug, Clone, Default)]
pub(crate) struct ModelResults {
    /// The names of the classes or targets, if there are several.
    pub(crate) names: Vec<String>,
    /// Whether they are classes.
    pub(crate) classes: bool,
    /// The typed columns.
    pub(crate) columns: Vec<OutputField>,
    /// The names and types of the step outputs.
    pub(crate) steps: Vec<(String, DataType)>,
    /// Whether the model is the deployment's fallback.
    pub(crate) is_fallback: bool,
}

/// Where the values of an input come from.
#[derive(Debug, Clone, Copy)]
enum Origin {
    Prediction,
    /// The class probability or target at this position.
    Score(usize),
    /// The typed column at this position.
    Column(usize),
    PredictedClass,
    IsFallback(bool),
    Feature,
}

impl ModelResults {
    /// The results of a deployment's models: the primary model first, then those of its steps.
    pub(crate) fn new<'a>(spec: &Deployment, models: impl IntoIterator<Item = &'a Scorer>) -> Self {
        let mut models = models.into_iter();
        let primary = models.next();
        let steps = spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
        let steps = steps.zip(models).map(|(step, model)| {
            let dimension = embedding::dimension(model.outputs());
            (
                step.input.clone(),
                dimension.map_or(DataType::Float64, DataType::Vector),
            )
        });
        Self {
            names: primary.map(|model| model.outputs().to_vec()).unwrap_or_default(),
            classes: primary.is_some_and(Scorer::has_class_outputs),
            columns: primary.map(|model| model.columns().to_vec()).unwrap_or_default(),
            steps: steps.collect(),
            is_fallback: false,
        }
    }

    /// The scores by the names that expressions use.
    fn scores(&self) -> BTreeMap<String, (DataType, Origin)> {
        let prefix = if self.classes { "probability" } else { "prediction" };
        let each = self.names.iter().enumerate();
        let each =
            each.map(|(at, name)| (format!("{prefix}_{name}"), (DataType::Float64, Origin::Score(at))));
        let mut fixed = vec![
            ("prediction", (DataType::Float64, Origin::Prediction)),
            (
                IS_FALLBACK,
                (DataType::Bool, Origin::IsFallback(self.is_fallback)),
            ),
        ];
        if self.classes {
            fixed.push(("predicted_class", (DataType::String, Origin::PredictedClass)));
        }
        let columns = self.columns.iter().enumerate().map(|(at, column)| {
            let name = match column.name.as_str() {
                PREDICTION => PREDICTION.to_owned(),
                name => format!("{PREDICTION}_{name}"),
            };
            (name, (column.data_type, Origin::Column(at)))
        });
        each.chain(fixed.into_iter().map(|(name, it)| (name.to_owned(), it)))
            .chain(columns)
            .collect()
    }

    /// Checks a deployment's outputs against these results and features.
    fn compile(
        &self,
        spec: &Deployment,
        mut features: BTreeMap<String, DataType>,
    ) -> Result<(Program, Vec<Origin>), Failure> {
        let is_taken = |name: &str| self.columns.iter().any(|column| column.name == name);
        if let Some(at) = spec.outputs.iter().position(|it| is_taken(it.name())) {
            let reason = format!(
                "the model returns a column `{}`; rename the output",
                spec.outputs[at].name()
            );
            return Err(Failure::invalid(format!("outputs[{at}]"), reason));
        }
        features.extend(self.steps.iter().cloned());
        let scores = self.scores();
        let scope = Scope {
            scores: scores.iter().map(|(name, it)| (name.clone(), it.0)).collect(),
            features,
            is_partial: self.is_fallback,
        };
        let program = Program::new(&spec.outputs, &scope)
            .map_err(|(position, reason)| Failure::invalid(format!("outputs[{position}]"), reason))?;
        let origin = |(name, _): &(String, DataType)| scores.get(name).map_or(Origin::Feature, |it| it.1);
        let origins = program.inputs.iter().map(origin).collect();
        Ok((program, origins))
    }
}

impl OutputPlan {
    /// Type-checks the outputs. `version` is bound to its service; for an ensemble, it is the combined version.
    pub(crate) fn new(
        catalog: &ControlState,
        spec: &Deployment,
        version: &ModelVersion,
        results: &ModelResults,
    ) -> Result<Self, Failure> {
        let available = features::Available::new(catalog, spec, version, results)?;
        let compiled = results.compile(spec, available.types);
        let (program, origins) = compiled
            .map_err(|failure| features::unpinned_input(catalog, spec, version).unwrap_or(failure))?;
        Ok(Self {
            program,
            origins,
            renamed: available.renamed,
            reader: available.reader,
            model_inputs: version.spec.signature.len(),
        })
    }

    /// The version by which a request's features are read: that of the model, unless the outputs have a service of their own.
    pub(crate) fn reading<'a>(
        plan: Option<&'a Self>,
        query: &PredictQuery,
        model: &'a ModelVersion,
    ) -> &'a ModelVersion {
        let reader = plan.map(Self::reader).filter(|it| it.spec.rules.is_some());
        match reader {
            Some(reader) if !query.has_inputs(model) => reader,
            _ => model,
        }
    }

    pub fn version(&self) -> &str {
        &self.program.version
    }

    /// The names and types of the outputs.
    pub fn columns(&self) -> &[OutputColumn] {
        &self.program.columns
    }

    /// The version whose inputs include the features that only the outputs read.
    pub const fn reader(&self) -> &ModelVersion {
        &self.reader
    }

    /// The columns of the features and step outputs that the outputs read.
    pub fn features(&self) -> impl Iterator<Item = &str> {
        let inputs = self.program.inputs.iter().zip(&self.origins);
        let features = inputs.filter(|(_, origin)| matches!(origin, Origin::Feature));
        features.map(|((name, _), _)| self.renamed.get(name).unwrap_or(name).as_str())
    }

    /// Whether the outputs read results of the model other than the one prediction per row that is logged.
    pub fn reads_all_scores(&self) -> bool {
        let is_further =
            |it: &Origin| matches!(it, Origin::Score(_) | Origin::Column(_) | Origin::PredictedClass);
        self.origins.iter().any(is_further)
    }

    /// The values of the outputs. `names` are those of the classes or targets, and `column` finds each of [`Self::features`].
    pub fn evaluate<'a>(
        &self,
        (scores, names): (&ModelScores, &[String]),
        column: &dyn Fn(&str) -> Option<&'a [Value]>,
        times: &[Timestamp],
    ) -> Result<OutputValues, Failure> {
        let feature = |name: &str| {
            let name = self.renamed.get(name).map_or(name, String::as_str);
            column(name).ok_or_else(|| missing(name))
        };
        evaluate(&self.program, &self.origins, (scores, names), feature, times)
    }

    /// Adds the outputs to a prediction. `plan` is that of the features, unless the request supplied them.
    pub(crate) fn apply(
        &self,
        context: &Context,
        caller: &Caller,
        (query, now): (&PredictQuery, Timestamp),
        (plan, features): (Option<&ServicePlan>, &TableRows),
        prediction: &mut Prediction,
    ) -> Result<(), Failure> {
        if let Some(plan) = plan {
            let inputs = &self.reader.spec.signature[self.model_inputs..];
            let rows = query.rows.len();
            plan.check_available(inputs)?;
            if !query.as_of.is_empty() {
                let times = online::resolve_read_times(context, query.as_of.clone(), rows)?;
                future::check(plan, inputs, &times, 0..rows, now)?;
            }
        }
        let bytes = memory::estimate_table(query.rows.len(), self.origins.len() + self.columns().len());
        caller.reserve(&context.memory.requests, PREDICTING, bytes)?;
        let is_in_order = query.is_in_order(&self.reader);
        let feature = |name: &str| {
            let name = self.renamed.get(name).map_or(name, String::as_str);
            let mut signature = self.reader.spec.signature.iter();
            let position = if is_in_order { signature.position(|field| field.name == name) } else { None };
            let values = match position {
                Some(position) if position < self.model_inputs => {
                    features.columns().get(position).map(Vec::as_slice)
                }
                Some(_) | None => features.column(name),
            };
            values.ok_or_else(|| missing(name))
        };
        let scores = (&prediction.scores, prediction.outputs.as_slice());
        let times = query.event_times(now);
        let mut values = evaluate(&self.program, &self.origins, scores, feature, &times)?;
        values.clear_failed(&prediction.reasons);
        prediction.output_values = Some(values);
        Ok(())
    }
}

/// Adds the outputs to the reply of a constant fallback. It reads no stored data, so only the request's columns are available.
pub(crate) fn for_constant(
    context: &Context,
    query: &PredictQuery,
    reply: v1::PredictReply,
) -> Result<v1::PredictReply, Failure> {
    let catalog = context.control.current();
    let spec = catalog.deployments.get(&query.deployment).map(|it| &it.spec);
    let Some(spec) = spec.filter(|spec| !spec.outputs.is_empty()) else {
        return Ok(reply);
    };
    let results = ModelResults {
        is_fallback: true,
        ..ModelResults::default()
    };
    let reserved = results.scores();
    let is_free =
        |name: &String| !reserved.contains_key(name) && spec.outputs.iter().all(|it| it.name() != name);
    let columns = query.rows.names().iter().zip(query.rows.columns());
    let features = columns
        .filter(|(name, _)| is_free(name))
        .filter_map(|(name, values)| {
            let data_type = values
                .iter()
                .filter_map(Value::data_type)
                .reduce(DataType::common)?;
            Some((name.clone(), data_type))
        });
    let (program, origins) = results.compile(spec, features.collect())?;
    let scores = ModelScores::single(reply.predictions.clone());
    let times = query.event_times(context.clock.now());
    let feature = |name: &str| query.rows.column(name).ok_or_else(|| missing(name));
    let values = evaluate(&program, &origins, (&scores, &[]), feature, &times)?;
    Ok(v1::PredictReply {
        output_values: Some(values.into_wire(&[])),
        ..reply
    })
}

/// Gathers a program's inputs and runs it. `names` are those of the classes or targets.
fn evaluate<'a>(
    program: &Program,
    origins: &[Origin],
    (scores, names): (&ModelScores, &[String]),
    feature: impl Fn(&str) -> Result<&'a [Value], Failure>,
    times: &[Timestamp],
) -> Result<OutputValues, Failure> {
    let rows = scores.predictions.len();
    let number = |number: f64| if number.is_nan() { Value::Null } else { Value::Float64(number) };
    let class = |row: &[f64]| {
        let name = names.get(argmax(row) as usize);
        name.cloned().map_or(Value::Null, Value::String)
    };
    let mut inputs: Vec<Cow<'a, [Value]>> = Vec::with_capacity(origins.len());
    for ((name, data_type), origin) in program.inputs.iter().zip(origins) {
        let by_row = scores.outputs.chunks(names.len().max(1));
        inputs.push(match *origin {
            Origin::Prediction => scores.predictions.iter().copied().map(number).collect(),
            Origin::Score(position) => by_row.map(|row| number(row[position])).collect(),
            Origin::Column(at) => Cow::Owned(
                scores
                    .columns
                    .get(at)
                    .cloned()
                    .unwrap_or_else(|| vec![Value::Null; rows]),
            ),
            Origin::PredictedClass => by_row.map(class).collect(),
            Origin::IsFallback(is_fallback) => Cow::Owned(vec![Value::Bool(is_fallback); rows]),
            Origin::Feature => typed(name, *data_type, feature(name)?)?,
        });
    }
    let inputs: Vec<&[Value]> = inputs.iter().map(|column| &**column).collect();
    Ok(OutputValues {
        version: program.version.clone(),
        columns: program.columns.clone(),
        values: program.evaluate(&inputs, times, rows),
    })
}

fn missing(name: &str) -> Failure {
    let reason =
        format!("the deployment's outputs read `{name}`; provide it, or the columns that it is read by");
    Failure::invalid("rows", reason)
}

/// A feature's values in its declared type. Raw requests may have other types, such as numbers for booleans.
fn typed<'a>(name: &str, expected: DataType, values: &'a [Value]) -> Result<Cow<'a, [Value]>, Failure> {
    if values
        .iter()
        .filter_map(Value::data_type)
        .all(|found| found == expected)
    {
        return Ok(Cow::Borrowed(values));
    }
    let convert = |(row, value): (usize, &Value)| {
        let converted = value.as_type(expected).or_else(|| value.stored_as(expected));
        converted.ok_or_else(|| {
            let reason =
                format!("column `{name}` of row {row} must be {expected} for the deployment's outputs");
            Failure::invalid("rows", reason)
        })
    };
    values.iter().enumerate().map(convert).collect()
}
