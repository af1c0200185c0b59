//! The IDs of scanned events, which a fill derives in the order of their times.

use covey_state::Timestamp;
use covey_state::entity::EntityKey;

/// IDs in packed form, so that a million integers take about 20 MB.
#[derive(Default)]
pub(super) struct Run {
    ids: Vec<u8>,
    /// Each event's time, and where its ID begins.
    events: Vec<(Timestamp, usize)>,
}

impl Run {
    pub(super) fn push(&mut self, time: Timestamp, id: &EntityKey) {
        self.events.push((time, self.ids.len()));
        let ids = postcard::to_extend(id, std::mem::take(&mut self.ids));
        self.ids = ids.expect("an entity key is serializable");
    }

    pub(super) const fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.ids.len() + size_of_val(self.events.as_slice())
    }

    /// Puts the oldest event first.
    pub(super) fn sort(&mut self) {
        self.events.sort_unstable();
    }

    /// The IDs of at most `count` events from this position on.
    pub(super) fn page(&self, first: usize, count: usize) -> Vec<EntityKey> {
        let events = self.events[first..].iter().take(count);
        let decode =
            |offset: usize| postcard::from_bytes(&self.ids[offset..]).expect("`push` has encoded it");
        events.map(|(_, offset)| decode(*offset)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_the_ids_in_the_order_of_their_times() {
        let ids = [
            EntityKey::text("late"),
            EntityKey::integer(-7),
            EntityKey::text(""),
        ];
        let mut run = Run::default();
        for (micros, id) in [30, 10, 20].into_iter().zip(&ids) {
            run.push(Timestamp::from_micros(micros), id);
        }
        run.sort();
        assert_eq!(run.page(0, 2), ids[1..]);
        assert_eq!(run.page(2, 2), ids[..1]);
    }
}
