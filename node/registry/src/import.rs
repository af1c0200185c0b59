//! Registers models trained with other libraries, and external models.
//!
//! Invariant: a version is registered only if its model can be loaded and evaluated, and its inputs match the feature service. An
//! external model's process is started for this check and then stopped.

use std::collections::BTreeSet;

use bytes::Bytes;
use covey_ml::{FeatureSpec, ReferenceProfile};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::ServicePlan;
use covey_state::machine::validation::{check_name, check_object_name};
use covey_state::registry::typed::TypedSignature;
use covey_state::registry::{
    Artifact, Lineage, ModelVersion, SignatureField, TrainingLineage, VersionSpec, component, embedding,
};
use covey_state::value::FeatureKind;
use covey_state::{ClusterFeature, Digest, Timestamp};
use futures::future::BoxFuture;

use crate::python;
use crate::reference_rows::ReferenceRows;
use crate::registry::{
    AliasChange, MeaningCheck, check_cluster, check_format, check_typed, check_vectors, create_model,
    external, meaning, register, set_alias,
};
use crate::scorer::{READ_TIMEOUT, Scorer};
use crate::verification::ExpectedOutputs;

/// The purpose of the reserved memory, for error messages.
const IMPORTING: Purpose = Purpose {
    what: "importing this model",
    hint: "use a smaller model",
};
/// The memory that reading a model needs for each byte of its file: the file itself, its plain form and its compiled form.
const READ_FACTOR: u64 = 4;

/// A model to register.
#[derive(Debug, Clone)]
pub struct Import {
    /// The model to which the version belongs; it is registered if it does not exist.
    pub model: String,
    /// The model file in its original format.
    pub file: Artifact,
    /// The feature service that yields the inputs.
    pub service: Option<String>,
    /// The revision that the model was trained on; `None` for the current definitions.
    pub service_revision: Option<u64>,
    /// The names of the inputs, in the order of the model; empty for the names in the file.
    pub inputs: Vec<String>,
    /// Rows with the inputs, as Parquet, against which drift is measured.
    pub reference: Option<Artifact>,
    /// An alias to point to the version.
    pub alias: Option<String>,
    /// Additional files for the directory of an external model's process.
    pub files: Vec<Artifact>,
    /// The outputs that the model must reproduce.
    pub expected: Option<ExpectedOutputs>,
    /// The features that were masked in the model's training data.
    pub masked_inputs: Vec<String>,
    /// What was recorded about the original object.
    pub typed: Option<TypedSignature>,
    /// The exclusive end of the model's training data, in event time.
    pub trained_until: Option<Timestamp>,
}

impl Import {
    /// An import of one file, without options.
    pub fn new(model: String, file: Artifact) -> Self {
        Self {
            model,
            file,
            service: None,
            service_revision: None,
            inputs: Vec::new(),
            reference: None,
            alias: None,
            files: Vec::new(),
            expected: None,
            masked_inputs: Vec::new(),
            typed: None,
            trained_until: None,
        }
    }

    /// All files, each with the field that names it.
    pub fn artifacts(&self) -> std::vec::IntoIter<(&'static str, &Artifact)> {
        let mut all = vec![("file", &self.file)];
        all.extend(self.reference.iter().map(|file| ("reference", file)));
        all.extend(self.files.iter().map(|file| ("files", file)));
        all.extend(self.expected.iter().map(|it| ("expected", &it.file)));
        all.into_iter()
    }

    /// Converts a request.
    pub fn from_wire(wire: v1::ImportModelRequest) -> Result<Self, Failure> {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        let file = wire
            .file
            .ok_or_else(|| Failure::invalid("file", "the model's file is missing"))?;
        Ok(Self {
            model: wire.model,
            file: Artifact::try_from(file)?,
            service: non_empty(wire.service),
            service_revision: Some(wire.service_revision).filter(|number| *number > 0),
            inputs: wire.inputs,
            masked_inputs: wire.masked_inputs,
            trained_until: wire.trained_until_micros.map(Timestamp::from_micros),
            typed: wire.typed_signature.map(TypedSignature::try_from).transpose()?,
            reference: wire.reference.map(Artifact::try_from).transpose()?,
            alias: non_empty(wire.alias),
            expected: wire.expected.map(ExpectedOutputs::from_wire).transpose()?,
            files: wire
                .files
                .into_iter()
                .map(Artifact::try_from)
                .collect::<Result<Vec<_>, _>>()?,
        })
    }
}

/// Registers the version and moves the alias. Also returns the warnings about that move.
pub async fn import(
    context: &Context,
    caller: &Caller,
    import: Import,
) -> Result<(ModelVersion, Vec<String>), Failure> {
    let model = import.model.clone();
    let alias = import.alias.clone();
    let spec = prepare(context, caller, import).await?;
    let mut warnings = Vec::new();
    if let Some(alias) = &alias {
        // Checked first, so that a denial leaves no version behind.
        crate::readers::check_import(context, caller, &model, alias, &spec).await?;
        warnings =
            meaning::check_takeover(context, caller, &model, alias, &spec, MeaningCheck::Declared).await?;
    }
    create_model(context, caller, &model, "").await?;
    let version = register(context, caller, caller.next_request_id(), (&model, spec)).await?;
    if let Some(alias) = alias {
        let change = AliasChange {
            model,
            alias,
            version: Some(version.number),
            expected: None,
            reason: format!("imported from {}", version.spec.algorithm),
        };
        set_alias(context, caller, change).await?;
    }
    Ok((version, warnings))
}

/// Checks a model, and returns the version to register.
pub fn prepare<'a>(
    context: &'a Context,
    caller: &'a Caller,
    import: Import,
) -> BoxFuture<'a, Result<VersionSpec, Failure>> {
    Box::pin(async move {
        check_cluster(context)?;
        // The groups validate names too, but would reject a bad alias only after the version is registered.
        check_object_name(context.control.current().version(), "model", &import.model)?;
        import
            .alias
            .iter()
            .try_for_each(|alias| check_name("alias", alias))?;
        check_uploaded(context, &import).await?;
        let scorer = read_file(context, caller, &import.file).await?;
        let scorer = scorer.with_signature(import.typed.as_ref());
        check_format(context, &scorer, import.expected.is_some())?;
        let signature = signature(&scorer, &component::expand(&import.inputs))?;
        // A model file may number the columns of a matrix in the same way, although they are unrelated features.
        let has_vectors = import.service.is_some() || !import.inputs.is_empty();
        let mut spec = VersionSpec {
            signature: signature.clone(),
            service: import.service.clone(),
            service_revision: import.service_revision,
            algorithm: scorer.algorithm().to_owned(),
            classes: scorer.class_names().to_vec(),
            typed: import.typed.clone().map(Box::new),
            ..VersionSpec::default()
        };
        check_typed(context, &scorer, &spec)?;
        bind_service(context, caller, &mut spec).await?;
        record_masked(context, &import.masked_inputs, &mut spec)?;
        let cluster = context.control.current().version();
        if cluster.supports(ClusterFeature::RetrainingLoop) {
            spec.lineage.trained_until = import.trained_until;
        }
        let mut scorer = start_scorer(context, caller, &import, scorer).await?;
        let mut files = import.files;
        if let Some(expected) = import.expected {
            let name = format!("model file {} on {}", import.file.digest, expected.file.digest);
            let verification;
            (scorer, verification) = expected.verify(context, &name, &spec, scorer).await?;
            let verification = verification?;
            // During an upgrade, the model is checked but the result cannot be stored.
            if context
                .control
                .current()
                .version()
                .supports(ClusterFeature::ModelImports)
            {
                spec.verification = Some(Box::new(verification));
                files.push(expected.file);
            }
        }
        scorer.mask(&signature, &import.masked_inputs);
        let mut artifacts = vec![import.file];
        if let Some(reference) = &import.reference {
            let files = (artifacts[0].digest, reference);
            let profile = profile(context, caller, scorer, &spec, has_vectors, files).await?;
            let store = context.artifacts.of(&import.model);
            artifacts.push(store.store(PROFILE_FILE, profile).await?);
        }
        let profile = artifacts.get(1).map(|profile| profile.digest);
        artifacts.extend(files);
        if spec.typed.is_some() {
            meaning::warn_of_change(context, caller, &import.model, &mut spec).await;
        }
        Ok(VersionSpec {
            profile,
            artifacts,
            ..spec
        })
    })
}

/// Reads the model in an uploaded file.
async fn read_file(context: &Context, caller: &Caller, file: &Artifact) -> Result<Scorer, Failure> {
    let budget = &context.memory.requests;
    caller.reserve(budget, IMPORTING, file.bytes.saturating_mul(READ_FACTOR))?;
    let bytes = context.artifacts.load(file).await?;
    let name = format!("reading model file {}", file.digest);
    let read = move || Scorer::import(&bytes);
    let limit = caller.remaining().min(READ_TIMEOUT);
    let scorer = context.background.run(&name, limit, read).await??;
    if scorer.is_python() && file.name != python::DESCRIPTION_FILE {
        let given = &file.name;
        let required = python::DESCRIPTION_FILE;
        let reason = format!("`{given}` describes a Python model, so it must be named `{required}`");
        return Err(Failure::invalid("file", reason));
    }
    Ok(scorer)
}

/// Records the masked inputs where a training job does, so that every load of the version applies them.
fn record_masked(context: &Context, names: &[String], spec: &mut VersionSpec) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    if context.control.current().version().lacks(ClusterFeature::Lineage) {
        let reason = "requires cluster version 3; finish the upgrade with `covey upgrade finalize`";
        return Err(Failure::invalid("masked_inputs", reason));
    }
    let features: BTreeSet<&str> = spec.signature.iter().map(SignatureField::feature).collect();
    if let Some(name) = names.iter().find(|name| !features.contains(name.as_str())) {
        let reason = format!("`{name}` is not a feature that the model reads");
        return Err(Failure::invalid("masked_inputs", reason));
    }
    let masked: BTreeSet<String> = names.iter().cloned().collect();
    spec.lineage.training = Some(Box::new(TrainingLineage {
        masked: masked.into_iter().collect(),
        ..TrainingLineage::default()
    }));
    Ok(())
}

/// Pins a version's feature service, checks that it provides the inputs, and records its views.
async fn bind_service(context: &Context, caller: &Caller, spec: &mut VersionSpec) -> Result<(), Failure> {
    if let (None, Some(number)) = (&spec.service, spec.service_revision) {
        return Err(Failure::invalid(
            "service_revision",
            format!("{number} is given without a service"),
        ));
    }
    crate::registry::pin(context, caller, spec).await?;
    let Some(service) = spec.pinned_service() else {
        return Ok(());
    };
    let plan = ServicePlan::from_catalog(&context.control.current(), service);
    let plan = plan.map_err(|failure| context.control.adjust_not_found(failure))?;
    check_service(&spec.signature, service.name, &plan)?;
    let views = plan
        .views
        .iter()
        .map(|read| (read.view.definition.name.clone(), read.view.schema_version));
    spec.lineage = Lineage {
        view_versions: views.collect(),
        ..Lineage::default()
    };
    Ok(())
}

/// The file name of the reference profile.
pub(crate) const PROFILE_FILE: &str = "profile.json";

/// Rejects incomplete uploads and duplicate names among the additional files.
async fn check_uploaded(context: &Context, import: &Import) -> Result<(), Failure> {
    let mut names = BTreeSet::new();
    if let Some(file) = import.files.iter().find(|file| !names.insert(&file.name)) {
        return Err(Failure::invalid(
            "files",
            format!("`{}` is listed twice", file.name),
        ));
    }
    for (field, artifact) in import.artifacts() {
        context.artifacts.check_uploaded(field, artifact).await?;
    }
    Ok(())
}

/// Makes the model ready to score, which starts an external model's process.
async fn start_scorer(
    context: &Context,
    caller: &Caller,
    import: &Import,
    scorer: Scorer,
) -> Result<Scorer, Failure> {
    if !import.files.is_empty() && !matches!(scorer, Scorer::External(..)) {
        let reason = "only an external model can have additional files";
        return Err(Failure::invalid("files", reason));
    }
    let name = format!("the new version of model `{}`", import.model);
    let files: Vec<&Artifact> = import.files.iter().collect();
    let field = if scorer.is_python() { "model" } else { "file.command" };
    let started = async {
        let started = external::start(context, name.clone(), &import.model, scorer, &files).await;
        let started = started.map_err(|failure| match failure {
            // The executable or image itself failed, which the caller can fix.
            Failure::Internal { what, source } if what == name => {
                Failure::invalid(field, format!("failed to start: {source}"))
            }
            failure => failure,
        })?;
        if let (Scorer::External(model, _), None) = (&started, &import.expected) {
            model.check_outputs().await?;
        }
        Ok(started)
    };
    match tokio::time::timeout_at(caller.deadline, started).await {
        Ok(started) => started,
        Err(_) => Err(Failure::DeadlineExceeded {
            what: format!("starting {name}"),
        }),
    }
}

/// The inputs of the model under their names in the file, or under the given ones.
fn signature(scorer: &Scorer, names: &[String]) -> Result<Vec<SignatureField>, Failure> {
    let inputs = scorer.inputs();
    if !names.is_empty() && names.len() != inputs.len() {
        let reason = format!("{} names for a model with {} inputs", names.len(), inputs.len());
        return Err(Failure::invalid("inputs", reason));
    }
    let mut signature: Vec<SignatureField> = Vec::with_capacity(inputs.len());
    for (position, (name, kind)) in inputs.into_iter().enumerate() {
        let name = names.get(position).map(String::as_str).or(name);
        let name = name.ok_or_else(|| {
            let reason = "the file has no input names; specify them in the model's input order";
            Failure::invalid("inputs", reason)
        })?;
        if signature.iter().any(|field| field.name == name) {
            return Err(Failure::invalid("inputs", format!("`{name}` is given twice")));
        }
        signature.push(SignatureField {
            name: name.to_owned(),
            kind,
        });
    }
    Ok(signature)
}

/// Rejects a model with inputs that the feature service does not provide, and lists them all.
fn check_service(signature: &[SignatureField], service: &str, plan: &ServicePlan) -> Result<(), Failure> {
    let provided = plan.signature();
    check_vectors(signature, &provided)?;
    let unknown: Vec<&str> = signature
        .iter()
        .filter(|field| !provided.contains_key(field.name.as_str()))
        .map(|field| field.name.as_str())
        .collect();
    if !unknown.is_empty() {
        let reason = format!(
            "the model reads {}, which service `{service}` does not provide; it provides {}. Name the inputs in the model's input order",
            quoted(&unknown),
            quoted(&plan.names)
        );
        return Err(Failure::invalid("inputs", reason));
    }
    let mismatch = signature.iter().find_map(|field| {
        let kind = provided.get(field.name.as_str())?;
        (*kind != field.kind).then_some((&field.name, field.kind, *kind))
    });
    let Some((name, read, kind)) = mismatch else {
        return Ok(());
    };
    let describe = |kind: FeatureKind| match kind {
        FeatureKind::Numeric => "a number",
        FeatureKind::Categorical => "a string",
    };
    let reason = format!(
        "the model reads `{name}` as {}, but service `{service}` provides {}",
        describe(read),
        describe(kind)
    );
    Err(Failure::invalid("inputs", reason))
}

/// The distributions of the inputs in the reference rows, and of the model's predictions for them.
async fn profile(
    context: &Context,
    caller: &Caller,
    scorer: Scorer,
    version: &VersionSpec,
    has_vectors: bool,
    (model, reference): (Digest, &Artifact),
) -> Result<Bytes, Failure> {
    let name = format!("scoring the reference rows {} for {model}", reference.digest);
    let file = open_reference(context, caller, reference, version).await?;
    let signature = &version.signature;
    let specs: Vec<FeatureSpec> = signature.iter().map(spec).collect();
    let mut vectors: BTreeSet<String> = BTreeSet::new();
    if has_vectors {
        vectors.extend(component::vectors_of(signature).into_keys());
    }
    let build = move || {
        let times = file.times();
        let frame = scorer.as_read(file.inputs()?);
        drop(file);
        let scores = scorer.predict(&frame)?;
        let (specs, frame) = match scorer.text_embeddings(&scores.outputs) {
            Some(components) => {
                vectors.insert(embedding::NAME.to_owned());
                let names = scorer.outputs().iter();
                (names.map(FeatureSpec::numeric).collect(), components)
            }
            None => (specs, frame),
        };
        let predictions = scores.predictions;
        let bytes = ReferenceProfile::build(&specs, &frame, &predictions).and_then(|mut profile| {
            // The rows are not kept, and may be those that the model was fitted to.
            profile.store_segments(&frame, &predictions)?;
            profile.held_out = false;
            profile.vectors = vectors;
            if let Some(times) = &times {
                profile.record_history(&frame, &predictions, times)?;
            }
            profile.to_bytes()
        });
        bytes
            .map(Bytes::from)
            .map_err(|error| Failure::invalid("reference", error.to_string()))
    };
    context.background.run(&name, caller.remaining(), build).await?
}

/// Whether a version's drift reference describes these uploaded rows.
pub async fn has_reference(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
    reference: &Artifact,
) -> Result<bool, Failure> {
    let Some(stored) = crate::registry::profile(context, version).await? else {
        return Ok(false);
    };
    if stored.vectors.contains(embedding::NAME) && component::vectors_of(&version.spec.signature).is_empty() {
        // The profile of a text encoder describes its outputs, so it cannot be compared with these inputs.
        return Ok(true);
    }
    let name = format!("counting the reference rows {}", reference.digest);
    let file = open_reference(context, caller, reference, &version.spec).await?;
    let compare = move || -> Result<bool, Failure> {
        let frame = file.inputs();
        Ok(frame.is_ok_and(|frame| matches!(stored.describes(&frame), Ok(true))))
    };
    context.background.run(&name, caller.remaining(), compare).await?
}

/// Opens reference rows, and reserves the memory to read them.
async fn open_reference(
    context: &Context,
    caller: &Caller,
    reference: &Artifact,
    version: &VersionSpec,
) -> Result<ReferenceRows, Failure> {
    let bytes = context.artifacts.load(reference).await?;
    let file = ReferenceRows::open(&reference.name, bytes, version)?;
    caller.reserve(&context.memory.requests, IMPORTING, file.memory_bytes())?;
    Ok(file)
}

fn spec(field: &SignatureField) -> FeatureSpec {
    match field.kind {
        FeatureKind::Numeric => FeatureSpec::numeric(&field.name),
        FeatureKind::Categorical => FeatureSpec::categorical(&field.name),
    }
}
