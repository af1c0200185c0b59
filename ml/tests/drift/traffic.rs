//! Decisions on traffic whose rows are not independent: days that differ, repeated entities, input faults and learned baselines.

use std::collections::BTreeMap;

use covey_ml::drift::effect::reliance;
use covey_ml::drift::entities::{EntityCounts, integer_bucket};
use covey_ml::drift::fault::Fault;
use covey_ml::drift::learning::Learned;
use covey_ml::drift::reference::Reference;
use covey_ml::drift::score::{Conditions, assess};
use covey_ml::{
    Column, DriftReport, FeatureSpec, Frame, Output, ProfileCounts, ReferenceProfile, Thresholds, Verdict,
};

use super::rates::Random;

const DAY: i64 = 86_400_000_000;
const ROWS: usize = 500;
const NAMES: [&str; 3] = ["temperature", "amount", "weekday"];

/// The columns of one day. The temperature varies between days as much as within one.
fn day(number: usize, random: &mut Random) -> [Vec<f64>; 3] {
    let level = 3.0 * random.normal();
    [
        (0..ROWS).map(|_| level + 3.0 * random.normal()).collect(),
        (0..ROWS)
            .map(|_| libm::exp(3.0 + 0.5 * random.normal()))
            .collect(),
        vec![(number % 7) as f64; ROWS],
    ]
}

fn frame(columns: [Vec<f64>; 3]) -> Frame {
    let named = NAMES.into_iter().zip(columns);
    Frame::new(named.map(|(name, values)| Column::float(name, values)).collect()).unwrap()
}

/// The profile of 70 days, for a model that predicts the temperature.
fn profile(random: &mut Random) -> ReferenceProfile {
    let days: Vec<Frame> = (0..70).map(|number| frame(day(number, random))).collect();
    let rows = Frame::concat(&days).unwrap();
    let scores = rows.floats(NAMES[0]).unwrap();
    let times: Vec<f64> = (0..rows.rows())
        .map(|row| (row / ROWS) as f64 * DAY as f64)
        .collect();
    let mut profile = ReferenceProfile::build(&NAMES.map(FeatureSpec::numeric), &rows, scores).unwrap();
    profile.record_history(&rows, scores, &times).unwrap();
    ReferenceProfile::from_bytes(&profile.to_bytes().unwrap()).unwrap()
}

fn counts(profile: &ReferenceProfile, columns: [Vec<f64>; 3]) -> ProfileCounts {
    let mut counts = ProfileCounts::zero(profile);
    let scores = columns[0].clone();
    counts.observe(profile, &frame(columns), &scores).unwrap();
    counts
}

fn measured(profile: &ReferenceProfile) -> Conditions<'_> {
    Conditions {
        noise: profile.noise(DAY),
        ..Conditions::default()
    }
}

fn report(profile: &ReferenceProfile, window: &ProfileCounts, conditions: Conditions<'_>) -> DriftReport {
    let reference = Reference::Training(&profile.reference);
    assess(profile, reference, window, &Thresholds::default(), &conditions).unwrap()
}

#[test]
fn ordinary_days_are_within_the_range_but_still_reach_explicit_thresholds() {
    let random = &mut Random(72);
    let profile = profile(random);
    let days: Vec<ProfileCounts> = (0..200)
        .map(|number| counts(&profile, day(number, random)))
        .collect();
    let alerts = |conditions: Conditions<'_>| {
        days.iter()
            .filter(|it| report(&profile, it, conditions).verdict == Verdict::Drifted)
            .count()
    };
    assert!(alerts(Conditions::default()) > 150);
    assert!(alerts(measured(&profile)) <= 4);
    let explicit = Thresholds {
        twofold_shares: false,
        ..Thresholds::default()
    };
    let reference = Reference::Training(&profile.reference);
    let found = assess(&profile, reference, &days[0], &explicit, &measured(&profile)).unwrap();
    assert_eq!((found.features[2].drifted, found.features[2].fault), (true, None));
}

#[test]
fn a_broken_or_far_shifted_input_alerts_only_if_the_model_uses_it() {
    type Change = fn(usize, f64) -> f64;
    let changes: [(Change, Option<Fault>); 6] = [
        (
            |row, amount| if row < ROWS / 6 { amount * 100.0 } else { amount },
            Some(Fault::UnitChange),
        ),
        (|_, amount| amount * 100.0, Some(Fault::UnitChange)),
        (|_, amount| amount / 100.0, Some(Fault::UnitChange)),
        (|_, _| 20.0, Some(Fault::StuckValue)),
        (
            |row, amount| if row < ROWS / 5 { f64::NAN } else { amount },
            Some(Fault::NullJump),
        ),
        (|_, amount| amount * 1.6, None),
    ];
    let random = &mut Random(73);
    let profile = profile(random);
    let ignored = BTreeMap::from([(NAMES[1].to_owned(), 0.0)]);
    let usual = day(0, random);
    for (change, fault) in changes {
        let mut columns = usual.clone();
        columns[1] = usual[1]
            .iter()
            .enumerate()
            .map(|(row, amount)| change(row, *amount))
            .collect();
        let window = counts(&profile, columns);
        let found = report(&profile, &window, measured(&profile));
        assert_eq!(
            (found.verdict, found.features[1].fault),
            (Verdict::Drifted, fault)
        );
        let found = report(
            &profile,
            &window,
            Conditions {
                reliance: Some(&ignored),
                ..measured(&profile)
            },
        );
        assert_eq!(
            (found.verdict, found.features[1].drifted),
            (Verdict::Stable, true)
        );
    }
}

#[test]
fn far_values_of_a_weak_input_are_a_fault_if_they_move_the_predictions() {
    let random = &mut Random(73);
    let profile = profile(random);
    let mut columns = day(0, random);
    for amount in &mut columns[1] {
        *amount *= 1_000.0;
    }
    let inputs = columns[0].iter().zip(&columns[1]);
    let scores: Vec<f64> = inputs
        .map(|(temperature, amount)| temperature + 0.003 * amount)
        .collect();
    let mut window = ProfileCounts::zero(&profile);
    window.observe(&profile, &frame(columns), &scores).unwrap();
    let weak = BTreeMap::from([(NAMES[1].to_owned(), 0.01)]);
    let conditions = Conditions {
        reliance: Some(&weak),
        ..measured(&profile)
    };
    assert_eq!(
        report(&profile, &window, conditions).features[1].fault,
        Some(Fault::UnitChange)
    );
}

#[test]
fn a_model_relies_only_on_the_inputs_that_it_reads() {
    let predict = |rows: &Frame| {
        Some(
            rows.floats(NAMES[0])
                .unwrap()
                .iter()
                .map(|it| it.max(0.0))
                .collect::<Vec<f64>>(),
        )
    };
    let found = reliance(&profile(&mut Random(74)), &[0, 1], Output::Number, predict);
    assert!(found[0].unwrap() > 1.0 && found[1] == Some(0.0), "{found:?}");
    let few = frame(day(0, &mut Random(74))).slice(0..5).unwrap();
    let small = ReferenceProfile::build(&NAMES.map(FeatureSpec::numeric), &few, &[0.5; 5]).unwrap();
    assert_eq!(reliance(&small, &[1], Output::Number, predict), [None]);
}

/// With clusters of equal size, Kish's design effect is that size.
#[test]
fn visits_reduce_the_sample_size_but_a_fixed_population_does_not() {
    let mut random = Random(75);
    let mut window = |population: f64, visit: usize| {
        let mut counts = EntityCounts::default();
        for _ in 0..10_000 / visit {
            let bucket = integer_bucket((random.uniform() * population) as i64);
            counts.observe(&vec![[None, Some(bucket), None, None]; visit]);
        }
        counts
    };
    for previous in [EntityCounts::default(), window(1e9, 10)] {
        let repetition = window(1e9, 10).repetition(&previous);
        assert!((7.5..12.5).contains(&repetition), "{repetition}");
    }
    assert_eq!(window(1e9, 1).repetition(&EntityCounts::default()), 1.0);
    assert_eq!(window(500.0, 1).repetition(&window(500.0, 1)), 1.0);
}

#[test]
fn a_learned_baseline_leaves_out_incidents_and_lasting_changes() {
    let random = &mut Random(76);
    let profile = profile(random);
    let steady = day(0, random);
    let mut learn = |factors: &[f64]| {
        let window = |factor: &f64| {
            let mut columns = steady.clone();
            columns[1] = day(0, random)[1].iter().map(|amount| amount * factor).collect();
            counts(&profile, columns)
        };
        let windows: Vec<ProfileCounts> = factors.iter().map(window).collect();
        Learned::of(&profile, &windows)
            .unwrap()
            .map(|learned| learned.positions)
    };
    assert_eq!(learn(&[1.0; 6]), None);
    assert_eq!(
        learn(&[1.0, 100.0, 100.0, 1.0, 1.0, 1.0, 1.0, 2.0, 1.0]),
        Some(vec![0, 3, 4, 5, 6, 8])
    );
    assert_eq!(
        learn(&[1.0, 1.0, 1.0, 2.0, 2.0, 2.0, 2.0, 2.0]),
        Some(vec![0, 1, 2])
    );
    assert_eq!(
        learn(&[1.0, 1.0, 2.0, 2.0, 1.0, 1.0, 1.0]),
        Some((0..7).collect())
    );
}

#[test]
fn a_shift_away_from_zero_is_no_unit_change() {
    let random = &mut Random(77);
    let profile = profile(random);
    for (mean, spread, fault) in [(25.0, 4.0, None), (0.0, 60.0, Some(Fault::UnitChange))] {
        let mut columns = day(0, random);
        columns[0] = (0..ROWS).map(|_| mean + spread * random.normal()).collect();
        let found = report(&profile, &counts(&profile, columns), Conditions::default());
        assert_eq!(
            (found.features[0].drifted, found.features[0].fault),
            (true, fault)
        );
    }
}

#[test]
fn a_canary_with_few_entities_alerts_only_on_a_broken_input() {
    let columns = |stores: &[u8], factor: f64| -> [Vec<f64>; 3] {
        let values: Vec<f64> = stores
            .repeat(200)
            .into_iter()
            .map(|store| factor * (100.0 + f64::from(store)))
            .collect();
        [values.clone(), values.clone(), values]
    };
    // The second key is a channel, which every store has.
    let entities = |stores: &[u8]| {
        let mut counts = EntityCounts::default();
        for store in stores {
            counts.observe(
                &[0, 1]
                    .map(|channel| [Some(*store), Some(channel), None, None])
                    .repeat(100),
            );
        }
        counts
    };
    let mut random = Random(78);
    let mut stores = (0..40).collect::<Vec<u8>>();
    let rows = frame(columns(&stores, 1.0));
    let profile = ReferenceProfile::build(
        &NAMES.map(FeatureSpec::numeric),
        &rows,
        rows.floats(NAMES[0]).unwrap(),
    )
    .unwrap();
    assert_eq!(entities(&stores[..3]).assignment(&entities(&stores[..3])), 1.0);
    let mut false_alerts = 0;
    for size in [1_usize, 2, 3, 5, 10, 18].repeat(10) {
        stores.sort_by_cached_key(|_| random.uniform().to_bits());
        let (own, others) = stores.split_at(size);
        let conditions = Conditions {
            assignment: entities(own).assignment(&entities(others)),
            ..Conditions::default()
        };
        assert!((180.0..=200.0).contains(&conditions.assignment));
        let verdict =
            |factor: f64| report(&profile, &counts(&profile, columns(own, factor)), conditions).verdict;
        false_alerts += usize::from(verdict(1.0) == Verdict::Drifted);
        assert!(size < 5 || verdict(100.0) == Verdict::Drifted, "{size}");
    }
    assert!(false_alerts <= 1, "{false_alerts}");
}
