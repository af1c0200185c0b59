//! The versions that a promotion would take out of service. A rollback or a rollout makes them differ from the alias.

use std::collections::BTreeSet;

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::{AliasMove, ModelVersion};

use super::deployment::follows_alias;

/// What the deployments that follow a pipeline's alias do with its version.
#[derive(Debug, Default)]
pub(super) struct Champions {
    /// The versions that serve or are being rolled out; without a deployment, that of the alias.
    pub(super) serving: BTreeSet<u64>,
    pub(super) rolled_back: BTreeSet<u64>,
}

impl Champions {
    /// `aliased` is the version that has the alias.
    pub(super) fn of(catalog: &ControlState, pipeline: &Pipeline, aliased: Option<u64>) -> Self {
        let mut champions = Self::default();
        for deployment in catalog.deployments.values() {
            if !follows_alias(&deployment.spec, pipeline) {
                continue;
            }
            let progress = deployment.progress.as_ref();
            let stable = progress.map(|it| it.stable).filter(|stable| *stable > 0);
            let rolled_back = progress.and_then(|it| it.rolled_back);
            champions.serving.extend(stable);
            champions.rolled_back.extend(rolled_back);
            if aliased != rolled_back {
                champions.serving.extend(aliased);
            }
        }
        if champions.serving.is_empty() {
            champions.serving.extend(aliased);
        }
        champions
    }
}

/// The last move of a pipeline's alias.
pub(super) async fn last_move(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
) -> Result<Option<AliasMove>, Failure> {
    match registry::alias_history(context, caller, &pipeline.model, &pipeline.alias).await {
        Ok(mut history) => Ok(history.pop()),
        Err(Failure::NotFound { .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// The newest version that serves.
pub(super) async fn newest(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
) -> Result<Option<ModelVersion>, Failure> {
    let aliased = last_move(context, caller, pipeline)
        .await?
        .and_then(|it| it.version);
    let catalog = context.groups.sync_catalog(caller).await?;
    match Champions::of(&catalog, pipeline, aliased).serving.last() {
        Some(number) => Ok(Some(
            registry::version(context, caller, &pipeline.model, *number).await?,
        )),
        None => Ok(None),
    }
}
