//! Checks submitted labels against the model's classes, and numbers the labels that are class names.
//!
//! A label is valid if it is a class of the version that made the prediction, or of one that the deployment serves now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::prediction_log::prediction_records;
use covey_ml::Output;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::registry::VersionId;
use covey_state::serving::deployment::Target;
use covey_state::serving::labels::{ClassIndex, SubmittedLabel, class_label};

use crate::model_task::{ModelTask, model_task};

/// The classes of one version.
struct Classes {
    task: Arc<ModelTask>,
    /// The valid numbers of a classifier. Other models accept any number.
    numbers: Option<ClassIndex>,
}

/// Validates the labels of a request.
pub(super) async fn resolve(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    labels: Vec<v1::Label>,
) -> Result<Vec<SubmittedLabel>, Failure> {
    let mut served: Vec<Classes> = Vec::new();
    for version in served_versions(context, caller, deployment).await? {
        served.extend(classes_of(context, caller, &version).await);
    }
    let needs_version =
        |label: &v1::Label| !label.class_name.is_empty() || submitted(label, None, &served).is_err();
    let mut records = Vec::new();
    if labels.iter().any(needs_version) {
        let ids: Vec<String> = labels.iter().map(|label| label.id.clone()).collect();
        records = prediction_records(context, caller, deployment, &ids).await?;
    }
    let versions: BTreeSet<&VersionId> = records.iter().flatten().filter_map(version_of).collect();
    let mut by_version: BTreeMap<VersionId, Classes> = BTreeMap::new();
    for version in versions {
        if let Some(classes) = classes_of(context, caller, version).await {
            by_version.insert(version.clone(), classes);
        }
    }
    let resolved = labels.iter().enumerate().map(|(row, label)| {
        let version = records.get(row).and_then(|record| version_of(record.as_ref()?));
        let own = version.and_then(|version| by_version.get(version));
        // A deleted version may have had any classes, or none.
        let is_unknown = version.is_some() && own.is_none() && label.class_name.is_empty();
        submitted(label, own, if is_unknown { &[] } else { served.as_slice() })
    });
    resolved.collect()
}

/// The version that a deployment serves, followed by the candidate of its rollout.
async fn served_versions(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<Vec<VersionId>, Failure> {
    let catalog = context.control.current();
    let Some(record) = catalog.deployments.get(deployment) else {
        return Ok(Vec::new());
    };
    let mut versions = Vec::new();
    for member in [Some(record.effective_spec().primary()), record.candidate()]
        .into_iter()
        .flatten()
    {
        let number = match &member.target {
            Target::Version(number) => Some(*number),
            Target::Alias(alias) => registry::alias(context, caller, &member.model, alias).await?,
        };
        if let Some(number) = number {
            let model = member.model;
            versions.push(VersionId { model, number });
        }
    }
    Ok(versions)
}

/// The classes of a version; `None` if it was deleted or cannot be read, which must not block numeric labels.
async fn classes_of(context: &Context, caller: &Caller, version: &VersionId) -> Option<Classes> {
    match model_task(context, caller, version).await {
        Ok(task) => task.map(Classes::new),
        Err(failure) => {
            tracing::warn!(%version, error = chain(&failure), "labels not checked against the model's classes");
            None
        }
    }
}

fn version_of(record: &PredictionRecord) -> Option<&VersionId> {
    match record {
        PredictionRecord::Waiting(prediction) => Some(&prediction.version),
        PredictionRecord::Served(prediction) => Some(&prediction.version),
        PredictionRecord::Labelled => None,
    }
}

impl Classes {
    fn new(task: Arc<ModelTask>) -> Self {
        let is_classifier = matches!(task.output, Output::Probability | Output::Class);
        let numbers = is_classifier.then(|| ClassIndex::new(&task.classes));
        Self { task, numbers }
    }

    fn accepts(&self, number: f64) -> bool {
        self.numbers
            .as_ref()
            .is_none_or(|numbers| numbers.get(number).is_some())
    }
}

/// Validates one label. `own` are the classes of the version that made its prediction. Errors do not list the classes, which may
/// be PII.
fn submitted(
    label: &v1::Label,
    own: Option<&Classes>,
    served: &[Classes],
) -> Result<SubmittedLabel, Failure> {
    let id = &label.id;
    let name = &label.class_name;
    let known = || own.into_iter().chain(served);
    let invalid = |reason: String| Failure::invalid("labels", format!("the label of `{id}` is {reason}"));
    let (number, class) = if !name.is_empty() {
        let found = known().find_map(|classes| class_label(name, &classes.task.classes));
        let (number, class) = found.ok_or_else(|| {
            invalid(format!(
                "`{name}`, which is not a class of the model; `covey model show` lists them"
            ))
        })?;
        // A class that only a newer version has must not take the index of another one.
        let own = own.map(|classes| &classes.task.classes);
        let lacking = own.filter(|own| class.is_some() && !own.is_empty() && !own.contains(name));
        (lacking.map_or(number, |own| own.len() as f64), class)
    } else if !label.label.is_finite() {
        return Err(invalid(label.label.to_string()));
    } else if known().next().is_none() || known().any(|classes| classes.accepts(label.label)) {
        (label.label, None)
    } else {
        return Err(invalid(format!(
            "{}, which is not a class of the model",
            label.label
        )));
    };
    Ok(SubmittedLabel {
        id: id.clone(),
        number,
        class,
        outcome_window: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classes(names: &[&str]) -> Classes {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Classes::new(Arc::new(ModelTask::classifier(names)))
    }

    fn check(
        label: (f64, &str),
        own: Option<&Classes>,
        served: &[Classes],
    ) -> Result<(f64, Option<String>), String> {
        let label = v1::Label {
            id: "p1".to_owned(),
            label: label.0,
            class_name: label.1.to_owned(),
        };
        let found = submitted(&label, own, served).map_err(|failure| failure.to_string())?;
        Ok((found.number, found.class))
    }

    #[test]
    fn class_name_is_numbered_by_the_version_that_made_the_prediction() {
        let old = classes(&["b", "c", "d"]);
        let served = [classes(&["a", "b", "c"])];
        let named = |number, name: &str| Ok((number, Some(name.to_owned())));
        assert_eq!(check((0.0, "b"), Some(&old), &served), named(0.0, "b"));
        assert_eq!(check((0.0, "b"), None, &served), named(1.0, "b"));
        assert_eq!(check((0.0, "d"), Some(&old), &served), named(2.0, "d"));
        assert_eq!(check((0.0, "a"), Some(&old), &served), named(3.0, "a"));
        let error = check((0.0, "e"), Some(&old), &served).unwrap_err();
        assert!(error.contains("the label of `p1` is `e`"), "{error}");
    }

    #[test]
    fn number_must_be_a_class_of_a_binary_model() {
        let plain = |output| Classes::new(Arc::new(ModelTask::plain(output)));
        let unnamed = [plain(Output::Probability)];
        let signed = [classes(&["-1", "1"])];
        for label in [-2.0, 0.5, 2.0] {
            let error = check((label, ""), None, &unnamed).unwrap_err();
            assert!(error.contains(&format!("`p1` is {label},")), "{error}");
            assert!(check((label, ""), Some(&plain(Output::Number)), &unnamed).is_ok());
        }
        assert_eq!(check((-1.0, ""), None, &signed), Ok((-1.0, None)));
        assert_eq!(check((-1.0, ""), None, &unnamed), Ok((-1.0, None)));
        assert!(check((2.0, ""), None, &signed).is_err());
    }

    #[test]
    fn number_must_be_a_class_of_a_multiclass_model() {
        let served = [classes(&["10", "20", "30"])];
        assert_eq!(check((20.0, ""), None, &served), Ok((20.0, None)));
        assert_eq!(check((0.0, "30"), None, &served), Ok((30.0, None)));
        assert!(check((1.0, ""), None, &served).is_err());
        assert_eq!(check((1.5, ""), None, &[]), Ok((1.5, None)));
        assert!(check((f64::NAN, ""), None, &[]).is_err());
    }
}
