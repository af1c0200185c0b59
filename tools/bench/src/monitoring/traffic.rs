//! Drift scenarios whose rows are not independent: sessions of one customer, and weekly seasons. A window is one day.

use anyhow::Result;
use covey_ml::drift::entities::{EntityCounts, RowKeys, integer_bucket};
use covey_ml::drift::reference::Reference;
use covey_ml::drift::score::{Conditions, assess};
use covey_ml::{Column, FeatureSpec, Frame, ProfileCounts, ReferenceProfile, Thresholds};
use rand::{Rng, SeedableRng};

use super::column::{Distribution, Random, Shift};
use super::drift::{Cell, is_alarm};
use super::scenarios::{Scenario, Size};
use super::summary::Measured;

/// All scenarios.
pub(super) const ALL: [Traffic; 3] = [
    Traffic {
        name: "sessions",
        session_rows: 10,
        season: [0.0; 7],
    },
    Traffic {
        name: "weekly_seasons",
        session_rows: 1,
        season: WEEK,
    },
    Traffic {
        name: "sessions_and_seasons",
        session_rows: 10,
        season: WEEK,
    },
];

const WEEK: [f64; 7] = [-0.2, -0.1, 0.0, 0.0, 0.2, 0.7, 0.5];
const DAY_MICROS: i64 = 86_400_000_000;
const REFERENCE_DAYS: usize = 56;
const SIZE: Size = Size::new(1_000, 2_100, 210);
const FEATURE: &str = "amount";
/// A unit change, a stuck value, a jump in nulls, and a shift beyond the season.
const MATERIAL: &[Shift] = &[
    Shift::Factor(100.0),
    Shift::Spread(0.0),
    Shift::Missing(0.3),
    Shift::Mean(2.0),
];
const GRADED: &[Shift] = &[Shift::Mean(0.5), Shift::Mean(1.0), Shift::Missing(0.1)];

/// Requests with a log-normal feature and a score, which are both constant within a session.
#[derive(Debug, Clone, Copy)]
pub(super) struct Traffic {
    name: &'static str,
    /// The mean of the geometric session length.
    session_rows: u32,
    /// What each weekday adds to the logarithm of the feature and to the logit of the score.
    season: [f64; 7],
}

#[derive(Default)]
struct Rows {
    values: Vec<f64>,
    scores: Vec<f64>,
    times: Vec<f64>,
    keys: Vec<RowKeys>,
}

impl Traffic {
    /// Runs every shift. Each seed gives one reference, and the references share the windows equally.
    pub(super) fn measure(self, seeds: &[u64]) -> Result<Measured> {
        let shifts = [&[Shift::Unchanged][..], MATERIAL, GRADED].concat();
        let empty = |shift| Cell {
            rows: SIZE.rows,
            shift,
            windows: 0,
            alarms: 0,
        };
        let mut cells: Vec<Cell> = shifts.into_iter().map(empty).collect();
        for seed in seeds {
            let mut random = Random::seed_from_u64(*seed);
            let profile = self.profile(&mut random)?;
            for cell in &mut cells {
                let wanted = if cell.shift == Shift::Unchanged { SIZE.unchanged } else { SIZE.shifted };
                let days = wanted.div_ceil(seeds.len());
                cell.windows += days;
                cell.alarms += self.alarms(&profile, cell.shift, days, &mut random)?;
            }
        }
        let scenario = Scenario {
            name: self.name,
            distribution: Distribution::LogNormal,
            features: 1,
            sizes: &[SIZE],
            material: MATERIAL,
            graded: GRADED,
        };
        Ok((scenario, cells))
    }

    fn profile(self, random: &mut Random) -> Result<ReferenceProfile> {
        let mut rows = Rows::default();
        for day in 0..REFERENCE_DAYS {
            self.add_day(&mut rows, day, Shift::Unchanged, random);
        }
        let frame = Frame::new(vec![Column::float(FEATURE, rows.values)])?;
        let mut profile = ReferenceProfile::build(&[FeatureSpec::numeric(FEATURE)], &frame, &rows.scores)?;
        profile.record_history(&frame, &rows.scores, &rows.times)?;
        Ok(profile)
    }

    /// The number of alarms in consecutive days.
    fn alarms(
        self,
        profile: &ReferenceProfile,
        shift: Shift,
        days: usize,
        random: &mut Random,
    ) -> Result<usize> {
        let mut previous = EntityCounts::default();
        let mut alarms = 0;
        for day in 0..days {
            let mut rows = Rows::default();
            self.add_day(&mut rows, day, shift, random);
            let frame = Frame::new(vec![Column::float(FEATURE, rows.values)])?;
            let mut counts = ProfileCounts::zero(profile);
            let mut entities = EntityCounts::default();
            counts.observe(profile, &frame, &rows.scores)?;
            entities.observe(&rows.keys);
            let conditions = Conditions {
                noise: profile.noise(DAY_MICROS),
                repetition: entities.repetition(&previous),
                ..Conditions::default()
            };
            let reference = Reference::Training(&profile.reference);
            let report = assess(profile, reference, &counts, &Thresholds::default(), &conditions)?;
            alarms += usize::from(is_alarm(&report, Distribution::LogNormal, shift));
            previous = entities;
        }
        Ok(alarms)
    }

    fn add_day(self, rows: &mut Rows, day: usize, shift: Shift, random: &mut Random) {
        let level = self.season[day % self.season.len()];
        let values = Distribution::LogNormal.draw(shift, SIZE.rows, random);
        let scores = Distribution::Score(level).draw(Shift::Unchanged, SIZE.rows, random);
        let first_customer = random.gen_range(0..i64::MAX / 2);
        let mut session = 0_u16;
        for row in 0..SIZE.rows {
            let mut keys = RowKeys::default();
            keys[0] = Some(integer_bucket(first_customer + i64::from(session)));
            rows.keys.push(keys);
            rows.values.push(values[usize::from(session)] * level.exp());
            rows.scores.push(scores[usize::from(session)]);
            rows.times
                .push((day as f64 + row as f64 / SIZE.rows as f64) * DAY_MICROS as f64);
            session += u16::from(random.gen_ratio(1, self.session_rows));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_repeat_their_values_and_only_a_fault_is_flagged() {
        let traffic = ALL[2];
        let mut random = Random::seed_from_u64(1);
        let mut rows = Rows::default();
        traffic.add_day(&mut rows, 0, Shift::Unchanged, &mut random);
        rows.values.dedup();
        assert!((70..130).contains(&rows.values.len()));

        let profile = traffic.profile(&mut random).unwrap();
        let mut alarms = |shift| traffic.alarms(&profile, shift, 21, &mut random).unwrap();
        assert_eq!(alarms(Shift::Factor(100.0)), 21);
        assert!(alarms(Shift::Unchanged) <= 1);
    }
}
