//! Starts the processes of external models, with the files of their version.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::registry::{Artifact, VersionSpec};

use crate::external::{SOCKET, WorkDir};
use crate::python;
use crate::scorer::Scorer;

/// The subdirectory of the data directory for external processes.
pub const EXTERNAL_DIR: &str = "external";

/// The kind of a rejection that concerns only this node.
const NODE: &str = "node";

/// Rejects an external model if the operator has not allowed them on this node, or a required container engine is missing.
pub fn check_node(context: &Context, scorer: &Scorer) -> Result<(), Failure> {
    let Scorer::External(model, _) = scorer else {
        return Ok(());
    };
    if scorer.is_python() {
        return python::worker(context, &[]).map(drop);
    }
    let (state, hint) = if !context.config.allow_external_models {
        (
            "not allowed to run external models",
            "start it with --allow-external-models",
        )
    } else if model.lacks_container_engine() {
        (
            "missing a container engine",
            "install Docker or Podman on the node",
        )
    } else {
        return Ok(());
    };
    Err(node_rejection(context, state, hint))
}

/// A rejection that concerns only this node.
pub(crate) fn node_rejection(context: &Context, state: &str, hint: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: NODE.to_owned(),
        name: context.groups.node().to_string(),
        state: state.to_owned(),
        hint: hint.to_owned(),
    })
}

/// Maps a node-specific load failure to an unavailable error, so that callers try other nodes.
pub fn map_node_rejection(failure: Failure) -> Failure {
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

/// The files placed in the directory of a version's process: all except the description, the profile and the expected outputs.
pub fn process_files(spec: &VersionSpec) -> Vec<&Artifact> {
    let others = spec.artifacts.iter().skip(1);
    let own = [spec.profile, spec.verification.as_ref().map(|it| it.file)];
    others.filter(|file| !own.contains(&Some(file.digest))).collect()
}

/// Starts an external model's process and waits until it is ready. Other models are returned unchanged. `name` identifies the
/// version in messages.
pub async fn start(
    context: &Context,
    name: String,
    model: &str,
    scorer: Scorer,
    files: &[&Artifact],
) -> Result<Scorer, Failure> {
    check_node(context, &scorer)?;
    let Scorer::External(external, masked) = scorer else {
        return Ok(scorer);
    };
    let invocation = if external.description().is_python() {
        python::worker(context, &["serve", SOCKET])?
    } else {
        external.description().invocation()
    };
    let started = external
        .start(name, model, invocation, workdir(context, model, files).await?)
        .await?;
    Ok(Scorer::External(Box::new(started), masked))
}

/// Creates a working directory with these files of a model, if this node is in the model's regions.
pub(crate) async fn workdir(context: &Context, model: &str, files: &[&Artifact]) -> Result<WorkDir, Failure> {
    context.groups.require_inside(model)?;
    let artifacts = context.artifacts.of(model);
    let directory = WorkDir::new(&context.config.store_path(EXTERNAL_DIR)).await?;
    for file in files {
        directory.add(&file.name, &artifacts.load(file).await?).await?;
    }
    Ok(directory)
}
