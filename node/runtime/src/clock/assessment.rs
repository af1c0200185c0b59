//! Decides whether a clock can be trusted, from its offsets to the clocks of the other nodes. Pure.
//!
//! Required properties, in order: a clock is suspect unless it agrees with a majority of all clocks, including itself, so in a
//! pair that differs both are suspect. A difference that network latency could explain is ignored. If a majority of clocks is
//! correct, every node can compute the correct time, even if its own clock is wrong.

/// The offset of a clock from another one, with its error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offset {
    /// The offset in microseconds; negative if the clock is behind.
    pub ahead_micros: i64,
    /// The largest error of the offset in either direction: half of a round trip.
    pub uncertainty_micros: i64,
}

/// How a clock compares with its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockAssessment {
    /// The number of other clocks with a recent sample.
    pub peers: usize,
    /// How many of them certainly differ by more than the limit.
    pub differing: usize,
    /// How far the clock is ahead of the median of all clocks, including itself. With an even number of clocks, the earlier of
    /// the two middle ones counts as the median.
    pub ahead_micros: i64,
}

impl ClockAssessment {
    /// Assesses a clock by its offsets from the others.
    pub fn from_offsets(offsets: &[Offset], limit_micros: i64) -> Self {
        let min_difference =
            |offset: &Offset| offset.ahead_micros.saturating_abs() - offset.uncertainty_micros;
        let differing = offsets
            .iter()
            .filter(|offset| min_difference(offset) > limit_micros);
        let mut ahead: Vec<i64> = offsets.iter().map(|offset| offset.ahead_micros).collect();
        ahead.push(0);
        // The further this clock is ahead of a peer, the earlier that peer's time.
        ahead.sort_unstable_by_key(|ahead| std::cmp::Reverse(*ahead));
        Self {
            peers: offsets.len(),
            differing: differing.count(),
            ahead_micros: ahead[offsets.len() / 2],
        }
    }

    /// Whether at most half of all clocks, including this one, agree with it.
    pub fn is_suspect(&self) -> bool {
        let all = self.peers + 1;
        2 * (all - self.differing) <= all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: i64 = 1_000_000;
    const DAY: i64 = 86_400 * SECOND;
    const LIMIT: i64 = 10 * SECOND;

    /// Assesses the clock at `position`, among clocks with these errors.
    fn assess(errors: &[i64], position: usize) -> ClockAssessment {
        let others = errors.iter().enumerate().filter(|(other, _)| *other != position);
        let offset = |(_, other): (usize, &i64)| Offset {
            ahead_micros: errors[position] - other,
            uncertainty_micros: 0,
        };
        ClockAssessment::from_offsets(&others.map(offset).collect::<Vec<_>>(), LIMIT)
    }

    fn suspects(errors: &[i64]) -> Vec<bool> {
        (0..errors.len())
            .map(|position| assess(errors, position).is_suspect())
            .collect()
    }

    #[test]
    fn clocks_outside_the_majority_are_suspect() {
        assert_eq!(suspects(&[DAY]), [false]);
        assert_eq!(suspects(&[0, DAY]), [true, true]);
        assert_eq!(suspects(&[0, LIMIT]), [false, false]);
        assert_eq!(suspects(&[0, SECOND, DAY]), [false, false, true]);
        assert_eq!(suspects(&[0, 0, -DAY, -DAY]), [true; 4]);
        assert_eq!(suspects(&[-DAY, 0, DAY]), [true; 3]);
    }

    #[test]
    fn network_latency_does_not_make_a_clock_suspect() {
        let offset = |uncertainty_micros| Offset {
            ahead_micros: 12 * SECOND,
            uncertainty_micros,
        };
        assert!(!ClockAssessment::from_offsets(&[offset(2 * SECOND)], LIMIT).is_suspect());
        assert!(ClockAssessment::from_offsets(&[offset(SECOND)], LIMIT).is_suspect());
    }

    /// Clocks with a majority correct to within half the limit. Returns the number of correct clocks, which come first.
    fn mostly_correct() -> impl Strategy<Value = (usize, Vec<i64>)> {
        (0_usize..5).prop_flat_map(|wrong| {
            let right = prop::collection::vec(-LIMIT / 2..=LIMIT / 2, wrong + 1..10);
            let wrong = prop::collection::vec(-400 * DAY..400 * DAY, wrong);
            (right, wrong).prop_map(|(right, wrong)| (right.len(), [right, wrong].concat()))
        })
    }

    proptest! {
        #[test]
        fn correct_majority_is_trusted_and_outliers_are_suspect(
            (right, clocks) in mostly_correct()
        ) {
            for (position, doubted) in suspects(&clocks).into_iter().enumerate() {
                if position < right {
                    prop_assert!(!doubted, "{position} of {clocks:?}");
                } else if clocks[position].abs() > LIMIT + LIMIT / 2 {
                    prop_assert!(doubted, "{position} of {clocks:?}");
                }
            }
        }

        #[test]
        fn correct_majority_lets_every_node_compute_the_time((_, clocks) in mostly_correct()) {
            for (position, clock) in clocks.iter().enumerate() {
                let time = clock - assess(&clocks, position).ahead_micros;
                prop_assert!(time.abs() <= LIMIT / 2, "{position} of {clocks:?} computes {time}");
            }
        }

        #[test]
        fn trusted_clocks_differ_by_at_most_twice_the_limit(
            clocks in prop::collection::vec(-5 * LIMIT..5 * LIMIT, 1..9)
        ) {
            let doubted = suspects(&clocks);
            let trusted_clocks = || clocks.iter().zip(&doubted).filter(|(_, doubted)| !**doubted);
            for ((one, _), (other, _)) in trusted_clocks().flat_map(|one| trusted_clocks().map(move |other| (one, other))) {
                prop_assert!((one - other).abs() <= 2 * LIMIT, "{clocks:?}");
            }
        }
    }
}
