//! What a model version predicts, which determines its valid labels and its default metrics.

use std::sync::Arc;

use covey_ml::Output;
use covey_ml::boosting::objective::Objective;
use covey_ml::model::parameters::Parameters;
use covey_registry::registry;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::VersionId;
use futures::future::BoxFuture;

/// The task of a model version.
#[derive(Debug, Clone, PartialEq)]
pub struct ModelTask {
    /// The meaning of a logged prediction. It is [`Output::Class`] for more than two classes.
    pub output: Output,
    /// The class names in index order; empty for unnamed binary classes and for other tasks.
    pub classes: Vec<String>,
    /// The quantile that a model trained by Covey fits, if any.
    pub quantile: Option<f64>,
    /// Whether Covey trained the model to rank the rows of a query.
    pub is_ranking: bool,
}

impl ModelTask {
    /// A task without classes or a special objective.
    pub const fn plain(output: Output) -> Self {
        Self {
            output,
            classes: Vec::new(),
            quantile: None,
            is_ranking: false,
        }
    }

    /// The task of a classifier with at least two classes.
    pub fn classifier(classes: Vec<String>) -> Self {
        let output = match classes.len() {
            2 => Output::Probability,
            _ => Output::Class,
        };
        Self {
            classes,
            ..Self::plain(output)
        }
    }

    /// The most likely task of a deleted version, given its predictions and labels.
    pub(crate) fn infer(labels: &[f64], predictions: &[f64]) -> Self {
        let is_index = |value: &f64| *value >= 0.0 && value.fract() == 0.0;
        let is_fraction = |value: &f64| (0.0..=1.0).contains(value);
        let values = || labels.iter().chain(predictions);
        if labels.iter().all(is_index) && values().all(is_fraction) {
            Self::plain(Output::Probability)
        } else if values().all(is_index) {
            Self::plain(Output::Class)
        } else {
            Self::plain(Output::Number)
        }
    }

    fn of(scorer: &Scorer) -> Self {
        if scorer.has_class_outputs() {
            return Self::classifier(scorer.class_names().to_vec());
        }
        let mut task = Self::plain(scorer.output());
        if let Scorer::Native(model) = scorer
            && let Parameters::Grown(forest) = &model.artifact().parameters
        {
            task.is_ranking = forest.objective == Objective::Ranked;
            if let Objective::Quantile { share } = forest.objective {
                task.quantile = Some(share);
            }
        }
        task
    }
}

/// The task of a version; `None` if it was deleted. The model file is read at most once while the result is cached.
pub fn model_task<'a>(
    context: &'a Context,
    caller: &'a Caller,
    version: &'a VersionId,
) -> BoxFuture<'a, Result<Option<Arc<ModelTask>>, Failure>> {
    Box::pin(async move {
        let key = format!("task/{version}");
        if let Some(task) = context.results.get::<ModelTask>(&key) {
            return Ok(Some(task));
        }
        let spec = match registry::version(context, caller, &version.model, version.number).await {
            Ok(stored) => stored.spec,
            Err(Failure::NotFound { .. }) => return Ok(None),
            Err(failure) => return Err(failure),
        };
        let task = if spec.classes.len() >= 2 {
            ModelTask::classifier(spec.classes)
        } else {
            let name = format!("version {} of model `{}`", version.number, version.model);
            ModelTask::of(&registry::read_model(context, &name, &version.model, &spec).await?)
        };
        let bytes = task
            .classes
            .iter()
            .map(|name| size_of::<String>() + name.len())
            .sum();
        let task = Arc::new(task);
        context.results.insert(key, Arc::clone(&task), bytes);
        Ok(Some(task))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_of_a_deleted_version_follows_from_its_values() {
        let output = |labels: &[f64], predictions: &[f64]| ModelTask::infer(labels, predictions).output;
        assert_eq!(output(&[0.0, 1.0], &[0.2, 0.9]), Output::Probability);
        assert_eq!(output(&[0.0, 2.0], &[1.0, 2.0]), Output::Class);
        assert_eq!(output(&[0.0, 2.0], &[0.2, 0.9]), Output::Number);
        assert_eq!(output(&[0.3, 0.7], &[0.2, 0.9]), Output::Number);
    }
}
