//! Invariants of the score pairs of rollouts.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;

use super::ensure;

/// Every score pair is counted in its deployment's pair set, which is scheduled for deletion.
pub(super) fn score_pairs_are_counted_and_expire(view: &MemoryState) -> Result<(), String> {
    let mut stored = BTreeMap::<&String, u64>::new();
    let mut counted = BTreeMap::new();
    let mut expiring = BTreeSet::new();
    let mut due = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::ScorePair(deployment, _), _) => *stored.entry(deployment).or_default() += 1,
            (Key::PairSet(deployment), Record::PairSet(set)) => {
                if set.pairs > 0 {
                    counted.insert(deployment, set.pairs);
                }
                expiring.insert((deployment, set.until));
            }
            (Key::Due(at, Expiry::ScorePairs(deployment)), _) => {
                due.insert((deployment, *at));
            }
            (_, _) => {}
        }
    }
    ensure(stored == counted, || {
        format!("stored {stored:?}, counted {counted:?}")
    })?;
    ensure(expiring.is_subset(&due), || {
        format!("{expiring:?} is stored, {due:?} is due")
    })
}
