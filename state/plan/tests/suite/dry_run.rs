//! A dry run returns the same responses as a real one.

use covey_state::Position;
use covey_state::machine::dry_run::DryRunState;
use proptest::prelude::*;

use crate::suite::generated;
use crate::suite::world::TestGroup;

proptest! {
    #[test]
    fn dry_run_matches_the_log(log in generated::log(80), done in 0usize..40) {
        let (before, after) = log.split_at(done.min(log.len()));
        let mut still = TestGroup::default();
        let mut moving = TestGroup::default();
        for request in before {
            still.apply(request);
            moving.apply(request);
        }
        let next = still.next_position();
        let mut rehearsal = DryRunState::new(&still.map, Position { index: next.index - 1, ..next });
        for request in after {
            let answer = rehearsal.apply(covey_plan::plan, request).expect("in-memory reads cannot fail");
            prop_assert_eq!(answer, moving.apply(request).outcome);
        }
    }
}
