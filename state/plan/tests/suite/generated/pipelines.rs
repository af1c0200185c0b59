//! Commands that start and advance pipeline runs.

use covey_state::Command;
use covey_state::jobs::pipeline::Stage;
use proptest::prelude::*;

use crate::suite::samples;

pub(super) fn command() -> impl Strategy<Value = Command> {
    let stage = prop_oneof![
        Just(Stage::Dataset),
        Just(Stage::Training {
            dataset_version: 1,
            job: "job-1".to_owned()
        }),
        Just(Stage::Gate {
            dataset_version: 1,
            candidate: 2
        }),
        Just(Stage::Kept {
            candidate: 2,
            evidence: (0.5, 0.75)
        }),
        Just(Stage::Failed {
            reason: "no data".to_owned()
        }),
    ];
    prop_oneof![
        2 => (0i64..300).prop_map(samples::start_pipeline),
        3 => (1u64..4, 0u8..4, stage).prop_map(|(number, from, stage)| Command::AdvancePipeline {
            name: "retrain".to_owned(),
            number,
            from,
            stage,
        }),
    ]
}
