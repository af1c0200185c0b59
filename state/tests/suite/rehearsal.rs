//! A dry run returns the same responses as a real one.

use covey_state::Position;
use covey_state::rehearsal::Rehearsal;
use proptest::prelude::*;

use crate::suite::generated;
use crate::suite::world::World;

proptest! {
    #[test]
    fn a_rehearsal_answers_as_the_log_does(log in generated::log(80), done in 0usize..40) {
        let (before, after) = log.split_at(done.min(log.len()));
        let (mut still, mut moving) = (World::default(), World::default());
        for request in before {
            still.carry_out(request);
            moving.carry_out(request);
        }
        let next = still.next_position();
        let mut rehearsal = Rehearsal::new(&still.map, Position { index: next.index - 1, ..next });
        for request in after {
            let answer = rehearsal.ask(request).expect("in-memory reads cannot fail");
            prop_assert_eq!(answer, moving.carry_out(request).outcome);
        }
    }
}
