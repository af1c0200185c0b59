//! Reference profiles, window counts and drift verdicts.

use std::collections::{BTreeMap, BTreeSet};

use covey_ml::drift::effect::effects;
use covey_ml::drift::histogram::histogram;
use covey_ml::drift::reference::Reference;
use covey_ml::profile::FeatureShape;
use covey_ml::profile::counts::FeatureCounts;
use covey_ml::profile::segments::SegmentCounts;
use covey_ml::training::holdout::TestSplit;
use covey_ml::{
    Algorithm, Column, FeatureSpec, Frame, Output, ProfileCounts, ReferenceProfile, Thresholds, TrainingSpec,
    Verdict, score, train,
};

fn frame(rows: u32, shift: f64, city: impl Fn(u32) -> Option<&'static str>) -> Frame {
    let number = |row: u32| f64::from(row * 7919 % rows) / f64::from(rows) + shift;
    Frame::new(vec![
        Column::float("x", (0..rows).map(number).collect()),
        Column::text(
            "city",
            (0..rows).map(|row| city(row).map(str::to_owned)).collect(),
        ),
    ])
    .unwrap()
}

fn probabilities(rows: u32) -> Vec<f64> {
    (0..rows)
        .map(|row| f64::from(row) / f64::from(rows - 1))
        .collect()
}

fn city(row: u32) -> Option<&'static str> {
    ["ams", "ber", "cdg"].get(row as usize % 4).copied()
}

fn features() -> [FeatureSpec; 2] {
    [FeatureSpec::numeric("x"), FeatureSpec::categorical("city")]
}

fn profile() -> ReferenceProfile {
    ReferenceProfile::build(&features(), &frame(4000, 0.0, city), &probabilities(4000)).unwrap()
}

fn window(profile: &ReferenceProfile, frame: &Frame) -> ProfileCounts {
    let mut counts = ProfileCounts::zero(profile);
    counts
        .observe(profile, frame, &probabilities(frame.rows() as u32))
        .unwrap();
    counts
}

#[test]
fn every_row_of_the_reference_is_counted_once_per_feature() {
    let profile = profile();
    assert_eq!(profile.reference.rows, 4000);
    let FeatureShape::Numeric(shape) = &profile.features[0].shape else {
        panic!("not numeric")
    };
    assert_eq!(shape.edges.len(), 27);
    let FeatureCounts::Numeric(counts) = &profile.reference.features[0] else {
        panic!("not numeric")
    };
    assert_eq!((counts.under, counts.over, counts.missing), (0, 0, 0));
    assert_eq!(counts.bins.iter().sum::<u64>(), 4000);
    assert!(counts.bins[4..22].iter().all(|count| (180..=220).contains(count)));
    assert!(counts.bins[0] < 20 && counts.bins[25] < 20, "the tails are finer");
    let FeatureCounts::Categorical(counts) = &profile.reference.features[1] else {
        panic!("not categorical")
    };
    assert_eq!(
        (&counts.categories[..], counts.missing, counts.new),
        (&[1000, 1000, 1000][..], 1000, 0)
    );
    assert_eq!(profile.reference.prediction.bins.len(), 26);
}

#[test]
fn profile_round_trips_and_an_invalid_one_is_rejected() {
    let profile = profile();
    let bytes = profile.to_bytes().unwrap();
    assert_eq!(ReferenceProfile::from_bytes(&bytes), Ok(profile.clone()));
    let mut unsorted = profile.clone();
    unsorted.prediction.edges.swap(3, 4);
    assert!(unsorted.to_bytes().is_err());
    let mut short = profile;
    short.prediction.edges.pop();
    assert!(short.to_bytes().is_err());
}

#[test]
fn counts_merge_in_any_order() {
    let profile = profile();
    let parts: Vec<ProfileCounts> = [("new a", 300), ("new b", 70), ("ams", 5)]
        .into_iter()
        .map(|(name, rows)| window(&profile, &frame(rows, 0.1, |_| Some(name))))
        .collect();
    let merge = |order: [usize; 3]| {
        let mut merged = ProfileCounts::zero(&profile);
        order
            .into_iter()
            .for_each(|part| merged.merge(&parts[part]).unwrap());
        merged
    };
    assert_eq!(merge([0, 1, 2]), merge([2, 0, 1]));
    assert_eq!(merge([0, 1, 2]).rows, 375);
}

#[test]
fn the_same_distribution_is_stable_even_in_a_small_window() {
    let profile = profile();
    for rows in [500, 3000] {
        let report = score(
            &profile,
            &window(&profile, &frame(rows, 0.0, city)),
            &Thresholds::default(),
        )
        .unwrap();
        assert_eq!((report.verdict, report.drifted_share), (Verdict::Stable, 0.0));
    }
}

/// Pseudo-random numbers, the same in each run.
fn random_values(rows: u32, seed: u64) -> Vec<f64> {
    let mut state = seed;
    let next = |_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as f64 / f64::from(1_u32 << 31)
    };
    (0..rows).map(next).collect()
}

#[test]
fn small_window_drifts_on_missing_values_but_not_on_noise() {
    let column = |values| Frame::new(vec![Column::float("x", values)]).unwrap();
    let features = [FeatureSpec::numeric("x")];
    let training = column(random_values(1500, 1));
    let profile = ReferenceProfile::build(&features, &training, &probabilities(1500)).unwrap();
    let thresholds = Thresholds {
        psi: Some(0.25),
        jensen_shannon: Some(0.2),
        twofold_shares: false,
        rows_min: 100,
        ..Thresholds::default()
    };
    let drifted = |values| {
        let counts = window(&profile, &column(values));
        score(&profile, &counts, &thresholds).unwrap().features[0].drifted
    };
    let alarms = (2..202).filter(|hour| drifted(random_values(100, *hour))).count();
    assert!(alarms <= 4, "{alarms} false alarms in 200 hours");
    for missing in [50, 100] {
        let mut values = random_values(100, 7);
        values[..missing].fill(f64::NAN);
        assert!(drifted(values), "{missing} of 100 values are missing");
    }
}

#[test]
fn shift_new_category_and_missing_values_are_detected() {
    let profile = profile();
    let thresholds = Thresholds::default();
    let report = score(
        &profile,
        &window(&profile, &frame(2000, 0.3, |_| None)),
        &thresholds,
    )
    .unwrap();
    assert_eq!(
        (report.verdict.clone(), report.drifted_share),
        (Verdict::Drifted, 1.0)
    );
    let [x, city] = &report.features[..] else {
        panic!("two features")
    };
    assert!((x.kolmogorov_smirnov.unwrap() - 0.3).abs() < 0.02 && x.p_value < 1e-9);
    assert!((x.wasserstein.unwrap() - 0.3 / (1.0_f64 / 12.0).sqrt()).abs() < 0.2);
    assert_eq!((city.missing_share_reference, city.missing_share), (0.25, 1.0));
    assert!(!report.prediction.drifted);
    let new = |row| {
        if row % 10 == 0 { Some("xyz") } else { self::city(row) }
    };
    let report = score(&profile, &window(&profile, &frame(2000, 0.0, new)), &thresholds).unwrap();
    assert_eq!(report.features[1].new_categories, ["xyz"]);
    assert!((report.features[1].new_category_share - 0.1).abs() < 1e-12 && report.features[1].drifted);
    assert_eq!(report.verdict, Verdict::Drifted);
}

#[test]
fn watched_feature_triggers_drift_unless_there_are_too_few_rows() {
    let profile = profile();
    let moved = window(&profile, &frame(600, 0.4, city));
    let lenient = Thresholds {
        drift_share: 0.9,
        ..Thresholds::default()
    };
    assert_eq!(
        score(&profile, &moved, &lenient).unwrap().verdict,
        Verdict::Stable
    );
    let watching = Thresholds {
        watched: BTreeSet::from(["x".to_owned()]),
        ..lenient
    };
    let report = score(&profile, &moved, &watching).unwrap();
    assert_eq!(
        (report.verdict, report.watched_drifted),
        (Verdict::Drifted, vec!["x".to_owned()])
    );
    let careful = Thresholds {
        rows_min: 601,
        ..watching
    };
    assert_eq!(
        score(&profile, &moved, &careful).unwrap().verdict,
        Verdict::TooFewRows
    );
}

#[test]
fn mismatched_bins_are_rejected_and_empty_windows_are_neutral() {
    let profile = profile();
    let other = ReferenceProfile::build(&features()[..1], &frame(50, 0.0, city), &probabilities(50)).unwrap();
    assert!(score(&profile, &other.reference, &Thresholds::default()).is_err());
    assert!(ProfileCounts::zero(&profile).merge(&other.reference).is_err());
    let report = score(&profile, &ProfileCounts::zero(&profile), &Thresholds::default()).unwrap();
    assert_eq!(
        (report.verdict, report.features[0].psi),
        (Verdict::TooFewRows, 0.0)
    );
}

/// A column with one row for each of these merchants.
fn merchants(numbers: impl Iterator<Item = u32>) -> Frame {
    let names = numbers.map(|number| Some(format!("m{number}")));
    Frame::new(vec![Column::text("merchant", names.collect())]).unwrap()
}

#[test]
fn every_training_category_is_known_and_new_ones_are_counted() {
    let features = [FeatureSpec::categorical("merchant")];
    let training = merchants((0..20_000).chain(0..10_000));
    let profile = ReferenceProfile::build(&features, &training, &probabilities(30_000)).unwrap();
    assert_eq!(
        ReferenceProfile::from_bytes(&profile.to_bytes().unwrap()),
        Ok(profile.clone())
    );
    let shown = |frame: &Frame| {
        let reference = Reference::Training(&profile.reference);
        let found = histogram(&profile, reference, &window(&profile, frame), "merchant").unwrap();
        let new = found.bins.iter().find(|bin| bin.label == "(new)").unwrap();
        (new.reference_rows, new.rows, found.new_distinct)
    };
    assert_eq!(shown(&training), (10_000, 0, 0));
    let (_, rows, distinct) = shown(&merchants((50_000..53_000).chain(50_000..53_000)));
    assert!(
        rows >= 5_880 && (1_900..4_500).contains(&distinct),
        "{rows} {distinct}"
    );
}

#[test]
fn a_histogram_labels_point_masses_ranges_and_missing_values() {
    let column = |values: Vec<f64>| Frame::new(vec![Column::float("x", values)]).unwrap();
    let training = column([vec![0.0; 90], vec![2.5; 10]].concat());
    let profile =
        ReferenceProfile::build(&[FeatureSpec::numeric("x")], &training, &probabilities(100)).unwrap();
    let counts = window(&profile, &column(vec![-1.0, 0.0, 0.0, 1.0, 2.5, 3.0, f64::NAN]));
    let reference = Reference::Training(&profile.reference);
    let bins = histogram(&profile, reference, &counts, "x").unwrap().bins;
    let found: Vec<(&str, u64, u64)> = bins
        .iter()
        .map(|bin| (&*bin.label, bin.reference_rows, bin.rows))
        .collect();
    let expected = [
        ("< 0", 0, 1),
        ("0", 90, 2),
        ("(0, 2.5)", 0, 1),
        ("2.5", 10, 1),
        ("> 2.5", 0, 1),
        ("(missing)", 0, 1),
    ];
    assert_eq!(found, expected);
    assert!(histogram(&profile, reference, &counts, "y").is_err());
}

#[test]
fn a_segment_equals_a_recount_of_its_rows() {
    let profile = profile();
    let rows = frame(400, 0.1, |row| if row < 40 { Some("xyz") } else { city(row) });
    let mut segments = SegmentCounts::new(&profile, "city").unwrap();
    segments.observe(&profile, &rows, &[0.5; 400]).unwrap();
    let segments: BTreeMap<String, ProfileCounts> = segments.into_counts().collect();
    assert_eq!(segments.len(), 5);
    for (segment, value) in [
        ("city=ber", Some("ber")),
        ("city=(other)", Some("xyz")),
        ("city=(missing)", None),
    ] {
        let mask: Vec<bool> = rows
            .texts("city")
            .unwrap()
            .iter()
            .map(|city| city == value)
            .collect();
        let selected = rows.filter(&mask).unwrap();
        let mut recount = ProfileCounts::zero(&profile);
        recount
            .observe(&profile, &selected, &vec![0.5; selected.rows()])
            .unwrap();
        assert_eq!(segments[segment], recount, "{segment}");
    }
    assert!(
        SegmentCounts::new(&profile, "x").is_none(),
        "it has no frequent value"
    );
}

#[test]
fn the_effect_of_a_feature_is_the_change_in_the_mean_prediction() {
    let profile = profile();
    let column = |values| {
        Frame::new(vec![
            Column::float("x", values),
            Column::text("city", vec![None; 2_000]),
        ])
    };
    let lower_half = (0..2_000).map(|row| f64::from(row) / 4_000.0).collect();
    let counts = window(&profile, &column(lower_half).unwrap());
    let predict = |rows: &Frame| Some(rows.floats("x").ok()?.iter().map(|x| 3.0 * x).collect());
    let found = effects(
        &profile,
        &profile.reference,
        &counts,
        &[0, 1],
        Output::Number,
        predict,
    );
    assert!((found[0].unwrap() + 0.75).abs() < 0.03, "{found:?}");
    assert_eq!(found[1], Some(0.0));
}

#[test]
fn reference_predictions_are_those_of_the_held_out_rows() {
    let numbers: Vec<f64> = (0..1_000).map(f64::from).collect();
    let rows = Frame::new(
        ["x", "y", "time"]
            .map(|name| Column::float(name, numbers.clone()))
            .to_vec(),
    )
    .unwrap();
    let split = TestSplit::new(0.2, "time", &numbers, &[500, 500]).unwrap();
    let algorithm = Algorithm::from_name("linear_regression", &BTreeMap::new(), 0).unwrap();
    let spec = TrainingSpec {
        algorithm: algorithm.with_test_split(Some(split)),
        features: vec![FeatureSpec::numeric("x")],
        label: Some("y".to_owned()),
        weight: None,
    };
    let partitions = [0..500, 500..1_000].map(|range| rows.slice(range).unwrap());
    let profile = train(&spec, &partitions).unwrap().profile;
    assert_eq!(
        (
            profile.reference.rows,
            profile.reference.prediction.bins.iter().sum::<u64>()
        ),
        (800, 200)
    );
    assert!(profile.prediction.min > 790.0, "{:?}", profile.prediction);
}
