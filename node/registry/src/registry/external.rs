//! Starts the processes of external models, with the files of their version.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::registry::{Artifact, VersionSpec};

use crate::external::Folder;
use crate::scorer::Scorer;

/// The folder of the processes in the node's data folder.
pub const FOLDER: &str = "external";

/// What a refusal is about that concerns this node alone.
const NODE: &str = "node";

/// Refuses an external model if this node cannot run it, because the operator has not allowed that, or it has nothing that runs containers.
pub fn check_node(context: &Context, scorer: &Scorer) -> Result<(), Failure> {
    let Scorer::External(model) = scorer else {
        return Ok(());
    };
    let (state, hint) = if !context.config.allow_external_models {
        (
            "not allowed to run external models",
            "start it with --allow-external-models",
        )
    } else if model.lacks_container_engine() {
        (
            "without a program that runs containers",
            "install Docker or Podman there",
        )
    } else {
        return Ok(());
    };
    Err(Failure::Rejected(Rejection::WrongState {
        kind: NODE.to_owned(),
        name: context.groups.node().to_string(),
        state: state.to_owned(),
        hint: hint.to_owned(),
    }))
}

/// A failure to load a version, for callers that can ask other nodes: that this one cannot run it says nothing of them.
pub fn if_only_here(failure: Failure) -> Failure {
    match failure {
        Failure::Rejected(Rejection::WrongState {
            kind,
            name,
            state,
            hint,
        }) if kind == NODE => Failure::Unavailable {
            what: format!("{kind} {name}"),
            source: Some(format!("it is {state}: {hint}").into()),
        },
        other => other,
    }
}

/// The files of a version that its process finds in its folder: all but the description and the profile.
pub fn files_of(spec: &VersionSpec) -> Vec<&Artifact> {
    let others = spec.artifacts.iter().skip(1);
    others.filter(|file| Some(file.digest) != spec.profile).collect()
}

/// Starts the process of an external model and waits until it is ready. Other models are ready as they are. `name` is how the version is
/// called in messages.
pub async fn started(
    context: &Context,
    (name, model): (String, &str),
    scorer: Scorer,
    files: &[&Artifact],
) -> Result<Scorer, Failure> {
    check_node(context, &scorer)?;
    let Scorer::External(external) = scorer else {
        return Ok(scorer);
    };
    let folder = Folder::new(&context.config.store_path(FOLDER)).await?;
    for file in files {
        folder
            .add(&file.name, &context.artifacts.load(file).await?)
            .await?;
    }
    let started = external.start((name, model), folder).await?;
    Ok(Scorer::External(Box::new(started)))
}
