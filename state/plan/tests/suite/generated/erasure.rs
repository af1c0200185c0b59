//! Erasures of entities, predictions and training sets that may exist.

use covey_state::Command;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{Erasure, PredictionLogPosition};
use covey_state::time_span::{DAY, HOUR};
use proptest::prelude::*;

use crate::suite::samples;
use crate::suite::world::START;

/// A command that erases something.
pub(crate) fn erasure() -> impl Strategy<Value = Command> {
    let deployment = || "fraud-live".to_owned();
    let entity = (0u8..3).prop_map(|card| Erasure::Rows {
        view: samples::VIEW,
        entity: EntityKey::text(format!("c{card}")),
    });
    let letters = prop::collection::btree_set((1u64..80, 0u32..4), 0..20);
    let ids = || prop::collection::btree_set((0u8..6).prop_map(|id| format!("q{id}")), 0..4);
    let place = (1u64..80).prop_map(move |index| PredictionLogPosition {
        deployment: deployment(),
        day: START.floor_to(DAY),
        index,
        ordinal: 0,
    });
    let erasure = prop_oneof![
        3 => entity,
        1 => letters.prop_map(|letters| Erasure::DeadLetters { view: samples::VIEW, letters }),
        3 => (place, ids()).prop_map(|(place, ids)| Erasure::Predictions { place, ids }),
        2 => ids().prop_map(move |ids| Erasure::Outcomes {
            deployment: deployment(),
            outcomes: ids.into_iter().map(|id| (START.floor_to(HOUR), id)).collect(),
        }),
        1 => (1u64..4).prop_map(|version| Erasure::Dataset { name: "fraud-set".to_owned(), version }),
    ];
    erasure.prop_map(Command::Erase)
}
