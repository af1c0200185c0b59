//! Serves `Training.Evaluate`: checks that a dataset suits a model version, and reports why its metrics may mislead.

use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::ModelVersion;
use futures::future::BoxFuture;

use crate::quality::evaluate::{is_numeric, load, measure, span};
use crate::quality::measurements::relevant;

/// Evaluates the requested version on all rows of `dataset`, which the caller must be allowed to read.
pub fn evaluate_dataset<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: &'a v1::EvaluateRequest,
    dataset: &'a DatasetManifest,
) -> BoxFuture<'a, Result<v1::Evaluation, Failure>> {
    Box::pin(async move {
        let version = find_version(context, caller, request).await?;
        check_definitions(&context.control.current(), &version, dataset)?;
        let (in_sample, mut warnings) = compare_with_training_set(context, caller, &version, dataset).await?;
        let signature = version.spec.signature.as_slice();
        for input in &dataset.masked {
            if signature.iter().any(|field| field.feature() == input.as_str()) {
                let name = name(dataset);
                warnings.push(format!(
                    "`{input}` is null in {name}, because its builder may not read this PII"
                ));
            }
        }
        if !version.spec.has_score() {
            let reason = format!(
                "`{}` returns no score; register it with `classes` or `score`",
                version.model
            );
            return Err(Failure::invalid("model", reason));
        }
        let scorer = load(context, &version, dataset).await?;
        if !scorer.has_class_outputs() && !scorer.outputs().is_empty() {
            let model = &version.model;
            let outputs = scorer.outputs().len();
            let reason = format!("`{model}` predicts {outputs} values per row, but a dataset has one label");
            return Err(Failure::invalid("model", reason));
        }
        let is_name =
            |class: &String| class.parse::<f64>().is_err() && class.to_lowercase().parse::<bool>().is_err();
        if let Some(label) = &dataset.spec.label
            && scorer.class_names().iter().any(is_name)
            && is_numeric(context, dataset, label).await?
        {
            let reason = format!(
                "`{label}` holds numbers or booleans, but the model's classes have names; use those as labels"
            );
            return Err(Failure::invalid("dataset.label", reason));
        }
        let metrics = measure(context, scorer, signature, dataset, 0..dataset.rows).await?;
        Ok(v1::Evaluation {
            model: version.model,
            version: version.number,
            dataset: dataset.spec.name.clone(),
            dataset_version: dataset.version,
            metrics: relevant(metrics, &name(dataset))?,
            in_sample,
            warnings,
        })
    })
}

async fn find_version(
    context: &Context,
    caller: &Caller,
    request: &v1::EvaluateRequest,
) -> Result<ModelVersion, Failure> {
    let model = request.model.as_str();
    match (request.version, request.alias.as_str()) {
        (0, "") => {
            let versions = registry::versions(context, caller, model).await?;
            let newest = versions.into_iter().max_by_key(|version| version.number);
            newest.ok_or_else(|| Failure::invalid("model", format!("`{model}` has no version")))
        }
        (0, alias) => registry::by_alias(context, caller, model, alias).await,
        (number, "") => registry::version(context, caller, model, number).await,
        (number, alias) => {
            let reason = format!("`{alias}` is given together with version {number}; set only one");
            Err(Failure::invalid("alias", reason))
        }
    }
}

/// Rejects a dataset in which the version's inputs do not mean what they mean in serving.
fn check_definitions(
    catalog: &ControlState,
    version: &ModelVersion,
    dataset: &DatasetManifest,
) -> Result<(), Failure> {
    let Some(service) = version.spec.pinned_service() else {
        return Ok(());
    };
    let expected = catalog.definitions(service)?.inputs_of(&version.spec);
    let actual = catalog
        .definitions(dataset.pinned_service())?
        .inputs_of(&version.spec);
    let changed = expected.iter().filter(|feature| !actual.contains(feature));
    let changed: Vec<&str> = changed.map(|feature| feature.name.as_str()).collect();
    if changed.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "{} was built with other feature definitions than version {} of `{}` reads: it lacks or redefines `{}`; use a dataset \
         version with the model's definitions, or retrain the model",
        name(dataset),
        version.number,
        version.model,
        changed.join("`, `")
    );
    Err(Failure::invalid("dataset", reason))
}

/// Whether the version was trained on `dataset`, and warnings about the differences and overlap between the two.
async fn compare_with_training_set(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
    dataset: &DatasetManifest,
) -> Result<(bool, Vec<String>), Failure> {
    let Some((training, number)) = &version.spec.lineage.dataset else {
        return Ok((false, Vec::new()));
    };
    let training = match covey_datasets::dataset::manifest(context, caller, training, Some(*number)).await {
        Err(Failure::NotFound { .. } | Failure::Rejected(_)) => {
            let warning =
                format!("the training set `{training}@{number}` is gone, so overlap with it was not checked");
            return Ok((false, vec![warning]));
        }
        found => found?,
    };
    let ours = name(dataset);
    let theirs = name(&training);
    let mut warnings = Vec::new();
    if let (Some(trained), Some(given)) = (&training.spec.label, &dataset.spec.label)
        && trained != given
    {
        warnings.push(format!(
            "the label of {ours} is `{given}`, but that of the training set is `{trained}`"
        ));
    }
    if training.content == dataset.content {
        warnings.push(format!(
            "the model was trained on the rows of {ours}, so these metrics are in-sample"
        ));
        return Ok((true, warnings));
    }
    let spans = (span(context, &training).await?, span(context, dataset).await?);
    if let (Some(one), Some(other)) = spans
        && one.0 <= other.1
        && other.0 <= one.1
    {
        warnings.push(format!(
            "{ours} overlaps the training set {theirs} in time, so these metrics may be partly in-sample"
        ));
    }
    Ok((false, warnings))
}

fn name(dataset: &DatasetManifest) -> String {
    format!("`{}@{}`", dataset.spec.name, dataset.version)
}
