//! Checks a version before it is registered.

use std::borrow::Cow;
use std::collections::BTreeMap;

use covey_formats::Format;
use covey_ml::Algorithm;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::{SignatureField, VersionSpec, component};
use covey_state::value::FeatureKind;
use covey_state::{ClusterFeature, ClusterVersion, DataType, Rejection};

use super::external;
use crate::scorer::Scorer;
use crate::verification::ExpectedOutputs;

/// Rejects a version if its files are missing, if its model cannot be loaded, or if its signature or outputs differ from the model's.
pub(super) async fn files(
    context: &Context,
    model_name: &str,
    spec: &mut VersionSpec,
) -> Result<(), Failure> {
    let Some(model) = spec.artifacts.first() else {
        return Err(Failure::invalid(
            "artifacts",
            "a version needs at least its model file",
        ));
    };
    for artifact in &spec.artifacts {
        context.artifacts.check_uploaded("artifacts", artifact).await?;
    }
    let name = format!("model file {}", model.digest);
    let scorer = super::load::read_unmasked(context, &name, model_name, spec).await?;
    match &scorer {
        Scorer::Native(model) => {
            check_algorithm(&model.artifact().algorithm, context.control.current().version())?
        }
        Scorer::Imported(..) | Scorer::External(..) => check_cluster(context)?,
    }
    external::check_node(context, &scorer)?;
    scorer.check_signature(&spec.signature)?;
    check_format(context, &scorer, spec.verification.is_some())?;
    check_typed(context, &scorer, spec)?;
    if let Some(expected) = ExpectedOutputs::of(spec)? {
        let scorer = external::start(
            context,
            name.clone(),
            model_name,
            scorer,
            &external::process_files(spec),
        )
        .await?;
        let (_, verification) = expected.verify(context, &name, spec, scorer).await?;
        spec.verification = Some(Box::new(verification?));
    }
    Ok(())
}

/// Rejects formats that release 0.2 nodes cannot read until the upgrade is finalized, and Python models that cannot be verified.
pub(crate) fn check_format(
    context: &Context,
    scorer: &Scorer,
    has_expected_outputs: bool,
) -> Result<(), Failure> {
    let format = scorer.algorithm();
    let is_new = scorer.is_python() || format == Format::Pipeline.name();
    if is_new
        && context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::ModelImports)
    {
        let reason = format!(
            "a {format} model requires cluster version 3; finish the upgrade with `covey upgrade finalize`"
        );
        return Err(Failure::invalid("file", reason));
    }
    if scorer.is_python() && !has_expected_outputs {
        Err(Failure::invalid(
            "expected",
            "a Python model needs expected outputs; register it with `log_model`",
        ))
    } else {
        Ok(())
    }
}

/// Rejects a typed signature that the cluster cannot store, or that does not fit the model.
pub(crate) fn check_typed(context: &Context, scorer: &Scorer, spec: &VersionSpec) -> Result<(), Failure> {
    let Some(typed) = &spec.typed else {
        return Ok(());
    };
    let fits = |(name, data_type): &(&String, &DataType)| {
        let kind = match data_type {
            DataType::Timestamp | DataType::Date => FeatureKind::Numeric,
            DataType::Int64 => FeatureKind::Categorical,
            _ => return false,
        };
        spec.signature
            .iter()
            .any(|it| it.name == **name && it.kind == kind)
    };
    let needs_python = !typed.columns.is_empty() || !typed.parameters.is_empty() || !spec.has_score();
    let reason = if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::TypedModels)
    {
        "it requires cluster version 4; finish the upgrade with `covey upgrade finalize`".to_owned()
    } else if let Some((name, data_type)) = typed.inputs.iter().find(|input| !fits(input)) {
        format!("the model has no input `{name}` that can be {data_type}")
    } else if needs_python && !scorer.is_python() {
        "only a Python model can have typed columns or parameters".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::invalid("typed_signature", reason))
}

/// Rejects a version whose signature does not match its feature service.
pub(super) fn service(context: &Context, spec: &VersionSpec) -> Result<(), Failure> {
    match spec.pinned_service() {
        None => Ok(()),
        Some(service) => {
            let plan = ServicePlan::from_catalog(&context.control.current(), service);
            let plan = plan.map_err(|failure| context.control.adjust_not_found(failure))?;
            check_inputs(&spec.signature, &plan.signature())
        }
    }
}

/// Release 0.1 nodes cannot read imported models.
pub fn check_cluster(context: &Context) -> Result<(), Failure> {
    let version = context.control.current().version();
    if version.supports(ClusterFeature::ExtendedTraining) {
        return Ok(());
    }
    Err(too_old(version, "imported models"))
}

/// Nodes before release 0.5 can neither train nor read a Gaussian mixture.
pub fn check_algorithm(algorithm: &Algorithm, version: ClusterVersion) -> Result<(), Failure> {
    if matches!(algorithm.base(), Algorithm::Mixture(_)) && version.lacks(ClusterFeature::AnomalyModels) {
        return Err(too_old(version, algorithm.info().name));
    }
    Ok(())
}

fn too_old(version: ClusterVersion, what: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: format!("too old for {what}"),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    })
}

/// Rejects a model that reads only the first components of a vector of the service.
pub fn check_vectors(
    signature: &[SignatureField],
    service: &BTreeMap<Cow<'_, str>, FeatureKind>,
) -> Result<(), Failure> {
    for (vector, dimension) in component::vectors_of(signature) {
        if service.contains_key(component::name(&vector, dimension.into()).as_str()) {
            let reason = format!(
                "the model reads `{vector}` as vector({dimension}), but the feature service provides a longer one"
            );
            return Err(Failure::invalid("signature", reason));
        }
    }
    Ok(())
}

/// Checks that every input of the model is a feature of the service, of the same kind.
fn check_inputs(
    signature: &[SignatureField],
    service: &BTreeMap<Cow<'_, str>, FeatureKind>,
) -> Result<(), Failure> {
    check_vectors(signature, service)?;
    for (position, field) in signature.iter().enumerate() {
        let reason = match service.get(field.name.as_str()) {
            Some(kind) if *kind == field.kind => continue,
            Some(kind) => format!(
                "`{}` is {:?}, but the feature service provides it as {kind:?}",
                field.name, field.kind
            ),
            None => format!("`{}` is not a feature of the feature service", field.name),
        };
        return Err(Failure::invalid(format!("signature[{position}]"), reason));
    }
    Ok(())
}
