//! Makes a stored version ready to score.

use covey_runtime::context::{Background, Context};
use covey_runtime::error::{Failure, chain};
use covey_state::registry::{ModelVersion, VersionSpec};
use futures::future::BoxFuture;

use super::external::{process_files, start};
use crate::scorer::{READ_TIMEOUT, Scorer};
use crate::verification::ExpectedOutputs;

/// A version that is ready to score.
#[derive(Debug)]
pub struct Loaded {
    /// Its model.
    pub scorer: Scorer,
    /// How a Python model differs from its recorded outputs, if it does. It may read the clock, and must still serve after a restart.
    pub mismatch: Option<String>,
}

/// Reads a version's model, starts its process if it has one, and repeats its verification.
pub fn load<'a>(context: &'a Context, version: &'a ModelVersion) -> BoxFuture<'a, Result<Loaded, Failure>> {
    Box::pin(async move {
        let spec = &version.spec;
        let name = format!("version {} of model `{}`", version.number, version.model);
        let scorer = read_unmasked(context, &name, &version.model, spec).await?;
        let scorer = start(
            context,
            name.clone(),
            &version.model,
            scorer,
            &process_files(spec),
        )
        .await?;
        // The expected outputs are those of the original model, which reads every input.
        let (scorer, verified) = match ExpectedOutputs::of(spec)? {
            Some(expected) => {
                let (scorer, verified) = expected.verify(context, &name, spec, scorer).await?;
                (scorer, verified.map(drop))
            }
            None => (scorer, Ok(())),
        };
        let mismatch = match verified {
            Ok(()) => None,
            // It passed at registration, so the cause is on this node and not in the request.
            Err(Failure::Invalid { reason, .. }) => {
                let failure = Failure::internal(format!("verifying {name}"), reason.clone());
                if !scorer.is_python() {
                    return Err(failure);
                }
                tracing::warn!(
                    error = chain(&failure),
                    "the outputs have changed since the registration"
                );
                Some(format!(
                    "the outputs of {name} have changed since its registration: {reason}"
                ))
            }
            Err(failure) => return Err(failure),
        };
        let scorer = mask(context, spec, scorer).await?;
        Ok(Loaded { scorer, mismatch })
    })
}

/// Reads a version's model without starting a process. It ignores the inputs that were masked in its training set. `name` identifies the version of `model` in messages.
pub async fn read(context: &Context, name: &str, model: &str, spec: &VersionSpec) -> Result<Scorer, Failure> {
    let scorer = read_unmasked(context, name, model, spec).await?;
    mask(context, spec, scorer).await
}

/// Like [`read`], but the model reads every input, as verification requires.
pub(super) async fn read_unmasked(
    context: &Context,
    name: &str,
    model: &str,
    spec: &VersionSpec,
) -> Result<Scorer, Failure> {
    read_in(context, &context.background, name, model, spec).await
}

/// Like [`read_unmasked`], in these slots.
pub(super) async fn read_in(
    context: &Context,
    background: &Background,
    name: &str,
    model: &str,
    spec: &VersionSpec,
) -> Result<Scorer, Failure> {
    let file = spec
        .artifacts
        .first()
        .ok_or_else(|| Failure::not_found("artifact", "model"))?;
    let artifacts = context.artifacts.of(model);
    let bytes = artifacts.load(file).await?;
    let algorithm = spec.algorithm.clone();
    let read = move || Scorer::read(&algorithm, &bytes);
    let what = format!("reading {name}");
    let scorer = background.run(&what, READ_TIMEOUT, read).await??;
    Ok(scorer.with_signature(spec.typed.as_deref()))
}

async fn mask(context: &Context, spec: &VersionSpec, mut scorer: Scorer) -> Result<Scorer, Failure> {
    let masked = super::masked_inputs(context, spec).await?;
    scorer.mask(&spec.signature, &masked);
    Ok(scorer)
}
