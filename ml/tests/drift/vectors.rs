//! False alarm and detection rates for a vector with correlated components, on seeded data.

use covey_ml::drift::evidence::Reason;
use covey_ml::drift::histogram::histogram;
use covey_ml::drift::reference::Reference;
use covey_ml::{
    Column, DriftReport, FeatureSpec, Frame, ProfileCounts, ReferenceProfile, Thresholds, Verdict, score,
};

use super::rates::Random;

const DIMENSION: usize = 48;
/// The topics of the reference. One more exists, which only changed traffic has.
const TOPICS: usize = 6;
const WINDOW_ROWS: usize = 300;

/// Embeddings of unit length, scattered around topics.
struct Embeddings {
    random: Random,
    topics: Vec<Vec<f64>>,
}

impl Embeddings {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let topic = |_| (0..DIMENSION).map(|_| random.normal()).collect::<Vec<f64>>();
        let topics = (0..=TOPICS).map(topic).collect();
        Self { random, topics }
    }

    /// Rows of which these shares are about the new topic, and null.
    fn frame(&mut self, rows: usize, (new, null): (f64, f64)) -> Frame {
        let mut columns = vec![Vec::new(); DIMENSION];
        for _ in 0..rows {
            let known = (self.random.uniform() * TOPICS as f64) as usize;
            let topic = if self.random.uniform() < new { TOPICS } else { known };
            let centre = self.topics[topic].iter();
            let point: Vec<f64> = centre.map(|number| number + self.random.normal()).collect();
            let length = point.iter().map(|number| number * number).sum::<f64>().sqrt();
            let is_null = self.random.uniform() < null;
            for (column, number) in columns.iter_mut().zip(point) {
                column.push(if is_null { f64::NAN } else { number / length });
            }
        }
        let column =
            |(index, values): (usize, Vec<f64>)| Column::float(format!("embedding[{index}]"), values);
        Frame::new(columns.into_iter().enumerate().map(column).collect()).unwrap()
    }

    fn profile(&mut self) -> ReferenceProfile {
        let frame = self.frame(4_000, (0.0, 0.0));
        let features: Vec<FeatureSpec> = frame
            .columns()
            .iter()
            .map(|it| FeatureSpec::numeric(&it.name))
            .collect();
        let mut profile = ReferenceProfile::build(&features, &frame, &vec![0.5; frame.rows()]).unwrap();
        profile.vectors.insert("embedding".to_owned());
        ReferenceProfile::from_bytes(&profile.to_bytes().unwrap()).unwrap()
    }

    fn counts(&mut self, profile: &ReferenceProfile, shares: (f64, f64)) -> ProfileCounts {
        let frame = self.frame(WINDOW_ROWS, shares);
        let mut counts = ProfileCounts::zero(profile);
        counts.observe(profile, &frame, &[0.5; WINDOW_ROWS]).unwrap();
        counts
    }

    fn window(&mut self, profile: &ReferenceProfile, shares: (f64, f64)) -> DriftReport {
        score(profile, &self.counts(profile, shares), &Thresholds::default()).unwrap()
    }
}

#[test]
fn an_unchanged_vector_keeps_the_false_alarm_rate_of_one_feature() {
    let mut embeddings = Embeddings::new(51);
    let profile = embeddings.profile();
    let reports: Vec<DriftReport> = (0..60).map(|_| embeddings.window(&profile, (0.0, 0.0))).collect();
    let alarms = reports.iter().filter(|it| it.verdict == Verdict::Drifted).count();
    assert!(alarms <= 1, "{alarms} false alarms");
    // Without the correction for the components, nearly all p-values would be this small.
    let small = reports.iter().filter(|it| it.features[0].p_value <= 0.2).count();
    assert!(small <= 12, "{small} of 60 p-values are at most 0.2");
}

#[test]
fn a_new_topic_and_null_vectors_are_reported_as_one_feature() {
    let mut embeddings = Embeddings::new(52);
    let profile = embeddings.profile();
    for _ in 0..10 {
        let report = embeddings.window(&profile, (0.3, 0.0));
        let names: Vec<&str> = report.features.iter().map(|it| it.feature.as_str()).collect();
        assert_eq!((names, &report.verdict), (vec!["embedding"], &Verdict::Drifted));
    }
    let report = embeddings.window(&profile, (0.0, 0.1));
    assert_eq!(report.features[0].reason, Some(Reason::Missing));
}

#[test]
fn the_histogram_of_a_vector_is_that_of_its_most_changed_component() {
    let mut embeddings = Embeddings::new(53);
    let profile = embeddings.profile();
    let mut columns = Vec::from(embeddings.frame(WINDOW_ROWS, (0.0, 0.0)));
    columns[7] = Column::float("embedding[7]", vec![2.0; WINDOW_ROWS]);
    let frame = Frame::new(columns).unwrap();
    let mut counts = ProfileCounts::zero(&profile);
    counts.observe(&profile, &frame, &[0.5; WINDOW_ROWS]).unwrap();
    let of =
        |name: &str| histogram(&profile, Reference::Training(&profile.reference), &counts, name).unwrap();
    assert_eq!(of("embedding"), of("embedding[7]"));
}

#[test]
fn inputs_that_are_only_named_like_components_are_separate_features() {
    let mut embeddings = Embeddings::new(54);
    let mut profile = embeddings.profile();
    profile.vectors.clear();
    assert_eq!(embeddings.window(&profile, (0.0, 0.0)).features.len(), DIMENSION);
}
