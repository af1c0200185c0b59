//! Names the experiment in the audit record of a request that has only the ID of a run or experiment.
//!
//! A failed lookup is ignored, because the request itself then reports the error.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::access::{Object, ObjectKind};

use super::experiments::{experiment, experiment_of_run};

/// The caller for a change to the experiment with this number.
pub(super) async fn for_experiment(context: &Context, caller: &Caller, id: u64) -> Caller {
    if lacks_name(caller)
        && let Ok(found) = experiment(context, caller, id).await
    {
        return caller.for_object(Object::named(ObjectKind::Experiment, found.name));
    }
    caller.clone()
}

/// The caller for a change to a run.
pub(super) async fn for_run(context: &Context, caller: &Caller, run: &str) -> Caller {
    if lacks_name(caller)
        && let Ok(found) = experiment_of_run(context, caller, run).await
    {
        return caller.for_object(Object::named(ObjectKind::Experiment, found.name));
    }
    caller.clone()
}

/// Whether it is a client whose request names no single experiment.
fn lacks_name(caller: &Caller) -> bool {
    let is_named = caller.permission().is_some_and(|(_, object)| {
        object.kind == ObjectKind::Experiment && object.name.as_ref().is_some_and(|name| !name.ends_with('*'))
    });
    caller.sender().is_some() && !is_named
}
