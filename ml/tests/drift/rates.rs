//! False alarm and detection rates at the default settings, on seeded data.

use covey_ml::drift::evidence::Reason;
use covey_ml::drift::reference::Reference;
use covey_ml::drift::score::compare;
use covey_ml::{
    Column, ColumnValues, DriftReport, FeatureSpec, Frame, ProfileCounts, ReferenceProfile, Thresholds,
    Verdict, score,
};

const TRAINING_ROWS: usize = 20_000;

/// A seeded source of random numbers.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn uniform(&mut self) -> f64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
    }

    pub(super) fn normal(&mut self) -> f64 {
        (-2.0 * libm::log(self.uniform())).sqrt() * libm::cos(std::f64::consts::TAU * self.uniform())
    }
}

/// A distribution with the parameter that a shift changes.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Normal { mean: f64 },
    HeavyTailed { log_mean: f64 },
    ZeroInflated { share: f64 },
    Event { share: f64 },
    Nullable { share: f64 },
    Uniform { categories: f64, new: f64 },
    Zipf { new: f64 },
}

impl Shape {
    fn column(self, name: &str, rows: usize, random: &mut Random) -> Column {
        let mut numbers = |draw: &dyn Fn(f64, f64) -> f64| {
            Column::float(
                name,
                (0..rows)
                    .map(|_| draw(random.normal(), random.uniform()))
                    .collect(),
            )
        };
        let (new, category): (f64, Box<dyn Fn(f64) -> f64>) = match self {
            Self::Normal { mean } => return numbers(&|z, _| mean + z),
            Self::HeavyTailed { log_mean } => return numbers(&|z, _| libm::exp(log_mean + 2.0 * z)),
            Self::ZeroInflated { share } => {
                return numbers(&|z, u| if u < share { libm::exp(z) } else { 0.0 });
            }
            Self::Event { share } => return numbers(&|_, u| f64::from(u8::from(u < share))),
            Self::Nullable { share } => return numbers(&|z, u| if u < share { f64::NAN } else { z }),
            Self::Uniform { categories, new } => (new, Box::new(move |u: f64| u * categories)),
            Self::Zipf { new } => (new, Box::new(|u: f64| libm::pow(20_000.0, u))),
        };
        let value = |_| {
            let prefix = if random.uniform() < new { "new" } else { "old" };
            Some(format!("{prefix}-{}", category(random.uniform()) as u64))
        };
        Column::text(name, (0..rows).map(value).collect())
    }
}

/// A model with these features, whose scores are the probabilities of a rare event.
struct Scenario {
    profile: ReferenceProfile,
    random: Random,
}

fn sample(shapes: &[Shape], (rows, score_factor): (usize, f64), random: &mut Random) -> (Frame, Vec<f64>) {
    let columns = shapes.iter().enumerate();
    let columns = columns.map(|(position, shape)| shape.column(&format!("x{position}"), rows, random));
    let frame = Frame::new(columns.collect()).unwrap();
    let scores = (0..rows).map(|_| score_factor * libm::exp(random.normal() - 7.0));
    (frame, scores.collect())
}

impl Scenario {
    fn new(shapes: &[Shape], rows: usize) -> Scenario {
        let mut random = Random(48);
        let (frame, scores) = sample(shapes, (rows, 1.0), &mut random);
        let spec = |column: &Column| match column.values {
            ColumnValues::Float(_) => FeatureSpec::numeric(&column.name),
            ColumnValues::Text(_) => FeatureSpec::categorical(&column.name),
        };
        let features: Vec<FeatureSpec> = frame.columns().iter().map(spec).collect();
        let profile = ReferenceProfile::build(&features, &frame, &scores).unwrap();
        Scenario { profile, random }
    }

    fn counts(&mut self, shapes: &[Shape], window: (usize, f64)) -> ProfileCounts {
        let (frame, scores) = sample(shapes, window, &mut self.random);
        let mut counts = ProfileCounts::zero(&self.profile);
        counts.observe(&self.profile, &frame, &scores).unwrap();
        counts
    }

    fn report(&mut self, shapes: &[Shape], window: (usize, f64)) -> DriftReport {
        let counts = self.counts(shapes, window);
        score(&self.profile, &counts, &Thresholds::default()).unwrap()
    }
}

fn flags_any(report: &DriftReport) -> bool {
    report
        .features
        .iter()
        .chain([&report.prediction])
        .any(|drift| drift.drifted)
}

fn uniform(categories: f64, new: f64) -> Shape {
    Shape::Uniform { categories, new }
}

/// Each distribution before and after a material shift, and the rows that are needed to see it.
fn shifts() -> [(Shape, Shape, usize); 9] {
    [
        (Shape::Normal { mean: 0.0 }, Shape::Normal { mean: 0.5 }, 250),
        (
            Shape::HeavyTailed { log_mean: 0.0 },
            Shape::HeavyTailed { log_mean: 1.0 },
            250,
        ),
        (
            Shape::ZeroInflated { share: 0.02 },
            Shape::ZeroInflated { share: 0.1 },
            250,
        ),
        (Shape::Event { share: 0.005 }, Shape::Event { share: 0.02 }, 4_000),
        (
            Shape::Nullable { share: 0.01 },
            Shape::Nullable { share: 0.1 },
            250,
        ),
        (uniform(12.0, 0.0), uniform(12.0, 0.05), 250),
        (uniform(20_000.0, 0.0), uniform(20_000.0, 0.6), 250),
        (uniform(20_000.0, 0.0), uniform(20_000.0, 0.1), 10_000),
        (Shape::Zipf { new: 0.0 }, Shape::Zipf { new: 0.35 }, 250),
    ]
}

#[test]
fn unchanged_columns_are_flagged_in_at_most_one_window_in_a_hundred() {
    for (shape, ..) in shifts() {
        let mut scenario = Scenario::new(&[shape], TRAINING_ROWS);
        let mut alarms = 0;
        for _ in 0..600 {
            if flags_any(&scenario.report(&[shape], (250, 1.0))) {
                alarms += 1;
            }
        }
        assert!(alarms <= 6, "{shape:?}: {alarms} of 600");
        assert!(
            !flags_any(&scenario.report(&[shape], (100_000, 1.0))),
            "{shape:?}"
        );
    }
}

#[test]
fn material_shifts_are_detected_in_95_windows_in_a_hundred() {
    for (before, after, rows) in shifts() {
        let mut scenario = Scenario::new(&[before], TRAINING_ROWS);
        let windows = 50_000 / rows;
        let is_found = |_: &usize| scenario.report(&[after], (rows, 1.0)).features[0].drifted;
        let found = (0..windows).filter(is_found).count();
        assert!(100 * found >= 95 * windows, "{after:?}: {found} of {windows}");
    }
}

#[test]
fn a_hundred_features_add_no_false_alarms_and_hide_no_shift() {
    let mut shapes = [Shape::Normal { mean: 0.0 }; 100];
    shapes[50..].fill(Shape::ZeroInflated { share: 0.02 });
    let mut scenario = Scenario::new(&shapes, 5_000);
    shapes[7] = Shape::Normal { mean: 0.5 };
    let mut found = 0;
    let mut alarms = 0;
    for _ in 0..100 {
        let mut report = scenario.report(&shapes, (250, 1.0));
        found += u32::from(report.features.remove(7).drifted);
        alarms += u32::from(flags_any(&report));
    }
    assert!(found >= 95 && alarms <= 2, "{found} found, {alarms} false alarms");
}

#[test]
fn rare_event_scores_that_rise_fourfold_mark_the_window() {
    let shapes = [Shape::Normal { mean: 0.0 }; 3];
    let mut scenario = Scenario::new(&shapes, TRAINING_ROWS);
    let report = scenario.report(&shapes, (250, 4.0));
    assert!(report.prediction.p_value < 1e-20);
    assert_eq!(report.verdict, Verdict::Drifted);
    scenario.profile.held_out = false;
    let is_found = |_: &u32| scenario.report(&shapes, (250, 4.0)).verdict == Verdict::Drifted;
    assert_eq!((0..100).filter(is_found).count(), 100);
}

#[test]
fn in_sample_scores_of_an_overfitted_model_do_not_mark_the_window() {
    let shapes = [Shape::Normal { mean: 0.0 }];
    let mut scenario = Scenario::new(&shapes, TRAINING_ROWS);
    // Like a random forest, it remembers each positive, and gives the negatives a third of their score. The mean is unchanged.
    let (frame, mut scores) = sample(&shapes, (TRAINING_ROWS, 1.0 / 3.0), &mut scenario.random);
    scores[..30].fill(2.0 / 3.0);
    scenario.profile = ReferenceProfile::build(&[FeatureSpec::numeric("x0")], &frame, &scores).unwrap();
    scenario.profile.held_out = false;
    for rows in [250, 50_000] {
        let report = scenario.report(&shapes, (rows, 1.0));
        assert_eq!(
            (report.prediction.drifted, report.verdict),
            (true, Verdict::Stable)
        );
    }
    assert_eq!(scenario.report(&shapes, (2_000, 4.0)).verdict, Verdict::Drifted);
}

#[test]
fn each_kind_of_change_is_named() {
    let normal = Shape::Normal { mean: 0.0 };
    let shifts = shifts();
    for ((before, after, _), reason) in [
        ((normal, Shape::Normal { mean: 0.6 }, 0), Reason::Distribution),
        (shifts[2], Reason::Value),
        (shifts[4], Reason::Missing),
        (shifts[6], Reason::NewCategories),
    ] {
        let report = Scenario::new(&[before], TRAINING_ROWS).report(&[after], (5_000, 1.0));
        assert_eq!(report.features[0].reason, Some(reason), "{after:?}");
    }
}

#[test]
fn a_profile_without_a_tail_raises_no_false_alarms_either() {
    let shapes = [uniform(20_000.0, 0.0)];
    let mut scenario = Scenario::new(&shapes, TRAINING_ROWS);
    // A positional format drops everything that release 0.2 did not have.
    scenario.profile = postcard::from_bytes(&postcard::to_allocvec(&scenario.profile).unwrap()).unwrap();
    assert!(
        !String::from_utf8(scenario.profile.to_bytes().unwrap())
            .unwrap()
            .contains("tail")
    );
    for rows in [250, 50_000] {
        assert!(!scenario.report(&shapes, (rows, 1.0)).features[0].drifted);
    }
}

#[test]
fn a_served_reference_accepts_categories_that_were_already_new() {
    let mut scenario = Scenario::new(&[Shape::Zipf { new: 0.0 }], TRAINING_ROWS);
    let earlier = scenario.counts(&[Shape::Zipf { new: 0.3 }], (5_000, 1.0));
    for (new, drifted) in [(0.3, false), (0.8, true)] {
        let counts = scenario.counts(&[Shape::Zipf { new }], (5_000, 1.0));
        let reference = Reference::Served(&earlier);
        let report = compare(&scenario.profile, reference, &counts, &Thresholds::default()).unwrap();
        assert_eq!(report.features[0].drifted, drifted, "{new}");
    }
}
