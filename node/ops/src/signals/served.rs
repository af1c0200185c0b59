//! Decides which versions a deployment's drift and quality signals concern. Results are stored by deployment name, so they outlive
//! a change of model and the deployment itself.

use covey_registry::registry;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{DeploymentRecord, Target};
use covey_state::serving::ensemble::Member;

use super::caller;

/// The version, unless it was deleted or the deployment's signals do not concern it.
pub(super) async fn version(
    context: &Context,
    deployment: &str,
    model: &str,
    number: u64,
) -> Result<Option<ModelVersion>, Failure> {
    let catalog = context.control.current();
    let members = catalog
        .deployments
        .get(deployment)
        .map(members)
        .unwrap_or_default();
    if !members.iter().any(|member| covers(member, model, number)) {
        return Ok(None);
    }
    match registry::version(context, &caller(), model, number).await {
        Ok(version) => Ok(Some(version)),
        Err(Failure::NotFound { .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// What a deployment serves, and the version before its last switch, whose labels may still be arriving.
fn members(record: &DeploymentRecord) -> Vec<Member> {
    let mut all = vec![record.spec.primary(), record.effective_spec().primary()];
    all.extend(record.candidate());
    all.extend(record.last_switch.map(|(previous, ..)| Member {
        model: record.spec.model.clone(),
        target: Target::Version(previous),
    }));
    if let Some(ensemble) = &record.spec.ensemble {
        all.extend(ensemble.members().into_iter().map(|(_, member)| member.clone()));
        all.extend(ensemble.fallback_member().cloned());
    }
    all
}

/// An alias covers every version of its model, so that a signal lasts until the version that it moved to has a result.
fn covers(member: &Member, model: &str, number: u64) -> bool {
    member.model == model
        && match &member.target {
            Target::Version(pinned) => *pinned == number,
            Target::Alias(_) => true,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_model_or_pinned_version_is_not_covered() {
        let member = |target| Member {
            model: "fraud".to_owned(),
            target,
        };
        let pinned = member(Target::Version(2));
        let followed = member(Target::Alias("live".to_owned()));
        assert!(covers(&pinned, "fraud", 2) && covers(&followed, "fraud", 1));
        assert!(!covers(&pinned, "fraud", 1));
        assert!(!covers(&pinned, "churn", 2) && !covers(&followed, "churn", 2));
    }
}
