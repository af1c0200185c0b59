//! Purges data that the source cluster has erased, or moved in a split, from the mirror's files.
//!
//! Invariant: a group counts as cleaned only after unreferenced chunks are gone, so a crash in between repeats both.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_runtime::group_client::same_kind;
use covey_state::governance::erasure::files;
use covey_state::machine::clock::GroupClock;
use covey_state::{Digest, Key, StateReader as _};

use crate::run::node::NodeStores;

/// Cleans the stores if a group has erased something since they were last cleaned.
pub(super) fn clean(stores: &NodeStores) -> anyhow::Result<()> {
    let mut pending = Vec::new();
    for group in stores.statedb.groups()? {
        let state = stores.statedb.group(group);
        // The leftovers of a split may include erased entities.
        while state.split_step()?.is_some() {}
        if state.has_leftovers()? {
            stores.statedb.compact_erased(group)?;
        }
        let clock = state
            .read()
            .get(&Key::Clock)?
            .map(GroupClock::try_from)
            .transpose()?;
        let erased = clock.map_or(0, |clock| clock.erased);
        if erased > state.compacted_through()? {
            pending.push((state, erased));
        }
    }
    if pending.is_empty() {
        return Ok(());
    }
    let referenced = referenced_chunks(stores)?;
    for first in 0..=u8::MAX {
        for chunk in stores.artifacts.list_prefix(first)? {
            if !referenced.contains(&chunk)
                && let Some(put_at) = stores.artifacts.put_at(chunk)
            {
                stores.artifacts.remove(chunk, put_at)?;
            }
        }
    }
    for (state, erased) in pending {
        state.compact(erased)?;
    }
    Ok(())
}

/// The chunks of every referenced file.
fn referenced_chunks(stores: &NodeStores) -> anyhow::Result<BTreeSet<Digest>> {
    let mut referenced = BTreeSet::new();
    for group in stores.statedb.groups()? {
        let view = stores.statedb.group(group).read();
        for start in files::scan_start_keys() {
            view.scan(&start, &mut |key, record| {
                if !same_kind(&start, &key) {
                    return ControlFlow::Break(());
                }
                referenced.extend(
                    files::referenced_by(&record)
                        .into_iter()
                        .flat_map(|file| file.chunks.iter().copied()),
                );
                ControlFlow::Continue(())
            })?;
        }
    }
    Ok(referenced)
}
