//! Adds a node's usage counters to the stored ones; see [`covey_state::access::usage`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::access::usage::{Counters, FLUSHED_OBJECTS_MAX, Usage, UsageFlush, UsedObject};
use covey_state::catalog::InstalledView;
use covey_state::governance::graph::Kind;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::check_limit;

use crate::draft::{Draft, PlanResult};

/// Handles a flush. Usage of a deleted object is dropped, also if another has taken its name.
pub(crate) fn record(draft: &mut Draft<'_>, flush: &UsageFlush) -> PlanResult {
    check_limit(
        flush.objects.len(),
        FLUSHED_OBJECTS_MAX,
        "objects in a usage flush",
    )?;
    let mut added: BTreeMap<Key, Counters> = BTreeMap::new();
    for (object, counters) in &flush.objects {
        if let Some(key) = key_if_current(draft, object)? {
            let sum = added.entry(key).or_default();
            *sum = sum.plus(*counters);
        }
    }
    for (key, counters) in added {
        let stored = draft.get::<Usage>(&key)?;
        let usage = Usage {
            counters: stored.map_or(counters, |it| it.counters.plus(counters)),
            since: stored.map_or(flush.since, |it| it.since.min(flush.since)),
        };
        draft.put(key, usage);
    }
    Ok(CommandOutput::Done)
}

/// Deletes the usage of an object that is deleted.
pub(crate) fn delete(draft: &mut Draft<'_>, kind: Kind, name: &str) -> Result<(), Fault> {
    let key = Key::usage(kind, name);
    if draft.view().get(&key)?.is_some() {
        draft.delete(key);
    }
    Ok(())
}

/// The key of an object's usage, if the object exists. View ids and version numbers are never reused.
fn key_if_current(draft: &Draft<'_>, object: &UsedObject) -> Result<Option<Key>, Fault> {
    match object {
        UsedObject::View(name, id) => {
            let view = draft.get::<InstalledView>(&Key::View(name.clone()))?;
            let is_current = view.is_some_and(|view| view.ids().any(|it| it == *id));
            Ok(is_current.then(|| Key::usage(Kind::View, name)))
        }
        UsedObject::Model(name, version) => {
            let mut is_current = false;
            draft.scan(&Key::ModelVersion(name.clone(), 0), &mut |key, _| {
                is_current =
                    matches!(key, Key::ModelVersion(model, oldest) if model == *name && oldest <= *version);
                ControlFlow::Break(())
            })?;
            Ok(is_current.then(|| Key::usage(Kind::Model, name)))
        }
    }
}
