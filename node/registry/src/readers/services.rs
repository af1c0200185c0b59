//! Authorizes the feature service that a new version adds to a deployment, whose responses and log then have its features.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::serving::deployment::DeploymentRecord;

/// The denial of the caller or the deployment's owner, if one of them would get the features of a service that it may not read.
pub(super) fn denial(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    service: &str,
) -> Option<Failure> {
    let control = context.control.current();
    let name = &record.spec.name;
    let deployment = Object::named(ObjectKind::Deployment, name);
    let service = Object::named(ObjectKind::Service, service);
    let sender = caller.work_owner(&control);
    // A token that has ended gets no features.
    let owner = record
        .owner
        .as_ref()
        .filter(|owner| !matches!(context.owner_principal(Some(*owner)), Err(Failure::Denied { .. })));
    let user = sender.iter().chain(owner).find(|user| {
        let rules = &control.access.rules;
        let principal = user.principal();
        let gets_features = rules.allows(&principal, Action::Predict, &deployment)
            || rules.allows(&principal, Action::Read, &deployment);
        gets_features && !rules.allows(&principal, Action::Read, &service)
    })?;
    let problem = format!("may not read {service}, whose features deployment `{name}` would return");
    if owner == Some(user) {
        return Some(context.deny_owner(user, &problem));
    }
    let reason = format!("`{user}` {problem}");
    Some(Failure::Denied { reason })
}
