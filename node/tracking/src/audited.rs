//! Names the experiment in the audit record of a request that has only the ID of a run or experiment.
//!
//! A failed lookup is ignored, because the request itself then reports the error.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::access::{Object, ObjectKind};
use covey_state::tracking::RunPart;
use covey_state::{Key, Record};

use super::experiments::experiment;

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
    if !lacks_name(caller) {
        return caller.clone();
    }
    let (groups, key) = (&context.groups, Key::Run(run.to_owned(), RunPart::Head));
    // A run never changes its experiment.
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        let found = groups.get(caller, groups.group_of_run(run), key.clone(), consistency);
        if let Ok(Some(Record::Run(found))) = found.await {
            return for_experiment(context, caller, found.experiment).await;
        }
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
