//! Purges data that the source cluster has erased from the mirror's files.
//!
//! Invariant: a group counts as cleaned only after unreferenced chunks are gone, so a crash in between repeats both.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_runtime::group_client::same_kind;
use covey_state::clock::GroupClock;
use covey_state::erasure::files;
use covey_state::{Digest, Key, StateReader as _};

use crate::run::node::Opened;

/// Cleans the stores if a group has erased something since they were last cleaned.
pub(super) fn clean(stores: &Opened) -> anyhow::Result<()> {
    let mut behind = Vec::new();
    for group in stores.statedb.groups()? {
        let state = stores.statedb.group(group);
        let clock = state
            .read()
            .get(&Key::Clock)?
            .map(GroupClock::try_from)
            .transpose()?;
        let erased = clock.map_or(0, |clock| clock.erased);
        if erased > state.scoured()? {
            behind.push((state, erased));
        }
    }
    if behind.is_empty() {
        return Ok(());
    }
    let named = named(stores)?;
    for first in 0..=u8::MAX {
        for chunk in stores.artifacts.beginning_with(first)? {
            if let Some(put_at) = stores.artifacts.put_at(chunk).filter(|_| !named.contains(&chunk)) {
                stores.artifacts.remove(chunk, put_at)?;
            }
        }
    }
    for (state, erased) in behind {
        state.scour(erased)?;
    }
    Ok(())
}

/// The chunks of every referenced file.
fn named(stores: &Opened) -> anyhow::Result<BTreeSet<Digest>> {
    let mut named = BTreeSet::new();
    for group in stores.statedb.groups()? {
        let view = stores.statedb.group(group).read();
        for place in files::places() {
            view.scan(&place, &mut |key, record| {
                if !same_kind(&place, &key) {
                    return ControlFlow::Break(());
                }
                named.extend(
                    files::named_by(&record)
                        .into_iter()
                        .flat_map(|file| file.chunks.iter().copied()),
                );
                ControlFlow::Continue(())
            })?;
        }
    }
    Ok(named)
}
