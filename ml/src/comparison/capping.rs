//! Keeps a large gain from lowering the lower bound.
//!
//! In a t-test, one day with a large gain adds more to the standard error than to the mean: daily gains of 5, 6, 7 and 8 have a
//! lower bound of 5, but 5, 6, 7 and 80 have one of -19. A candidate is at least as good as one whose gains are smaller, so it gets
//! the best bound among the samples in which its largest gains are capped.
//!
//! Invariant: no loss is ever reduced, so a candidate that wins often and sometimes loses much gains nothing.

use crate::dependence::{Dependence, Partition, Spread};

/// The intervals in each round of the search. The bound is concave in the removed gain, except for a step where clustering ceases
/// to count, which a bisection could miss.
const SEARCH_STEPS: u32 = 6;
/// Each round narrows the search to a third.
const SEARCH_ROUNDS: u32 = 12;
/// Capping a cluster helps about when its gain times the radius exceeds the variance. From this share of that, it is tried.
const LEVERAGE_MIN: f64 = 0.5;

/// A confidence bound, as a function of influence values.
pub(super) struct Bound<'a> {
    pub(super) dependence: &'a Dependence,
    pub(super) spread: &'a dyn Fn(&[f64]) -> Spread,
    /// The distance from the estimate to the bound.
    pub(super) radius: &'a dyn Fn(&Spread) -> f64,
}

/// Which rows of a cluster give up its excess gain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// Their spread also shrinks toward that of a typical cluster.
    AllRows,
    LargestRows,
}

/// The change to each gain of a cluster.
#[derive(Clone, Copy)]
enum Reduction {
    Cap(f64),
    Linear { scale: f64, intercept: f64 },
}

/// Influence values by cluster.
struct Clusters<'a> {
    gains: &'a [f64],
    partition: &'a Partition,
    sums: Vec<f64>,
    /// The values of each cluster, in descending order.
    sorted: Vec<Vec<f64>>,
    /// The standard deviation within each cluster.
    deviations: Vec<f64>,
    /// Their median.
    typical_deviation: f64,
}

/// A sample with smaller gains than the observed one.
#[derive(Clone)]
struct Capped {
    /// The influence values, which sum to zero.
    gains: Vec<f64>,
    /// How far its estimate is below the observed one.
    removed: f64,
    /// The same for its lower bound.
    distance: f64,
}

impl Bound<'_> {
    /// The distance from the estimate to the best lower bound. `gains` are the influence values, which sum to zero.
    pub(super) fn capped_radius(&self, gains: &[f64]) -> f64 {
        let observed = self.evaluate(gains.to_vec(), 0.0);
        let all_rows = Partition::by(gains.iter().map(|_| ()));
        let mut best = observed.clone();
        if self.has_leverage(gains, gains) {
            best = self.search(&observed, &all_rows, Removal::LargestRows, best);
        }
        for partition in self.dependence.partitions() {
            // A sample can have both an outstanding hour and an outstanding day.
            let earlier = (best.removed > 0.0).then(|| best.clone());
            for start in earlier.iter().chain([&observed]) {
                if self.has_leverage(&start.gains, &partition.sums(start.gains.iter().copied())) {
                    best = self.search(start, partition, Removal::AllRows, best);
                    best = self.search(start, partition, Removal::LargestRows, best);
                }
            }
        }
        best.distance
    }

    fn evaluate(&self, gains: Vec<f64>, removed: f64) -> Capped {
        let distance = removed + (self.radius)(&(self.spread)(&gains));
        Capped {
            gains,
            removed,
            distance,
        }
    }

    /// Whether capping one of these sums of gains could help.
    fn has_leverage(&self, gains: &[f64], sums: &[f64]) -> bool {
        let spread = (self.spread)(gains);
        let radius = (self.radius)(&spread);
        sums.iter()
            .any(|sum| sum * radius > LEVERAGE_MIN * spread.variance)
    }

    /// The best capping of the clusters of `start`, or `best` if that is better.
    fn search(&self, start: &Capped, partition: &Partition, removal: Removal, best: Capped) -> Capped {
        let clusters = Clusters::new(&start.gains, partition);
        let without = |more: f64| self.evaluate(clusters.without(more, removal), start.removed + more);
        let found = without(argmin(best.distance - start.removed, |more| {
            without(more).distance
        }));
        if found.distance < best.distance { found } else { best }
    }
}

impl<'a> Clusters<'a> {
    fn new(gains: &'a [f64], partition: &'a Partition) -> Self {
        let sums = partition.sums(gains.iter().copied());
        let mut sorted = vec![Vec::new(); sums.len()];
        for (cluster, gain) in partition.clusters().zip(gains) {
            sorted[cluster].push(*gain);
        }
        for values in &mut sorted {
            sort_descending(values);
        }
        let deviations: Vec<f64> = sorted.iter().map(|rows| standard_deviation(rows)).collect();
        let mut ranked = deviations.clone();
        sort_descending(&mut ranked);
        Self {
            typical_deviation: ranked[ranked.len() / 2],
            deviations,
            gains,
            partition,
            sums,
            sorted,
        }
    }

    /// The influence values after the best clusters have given up `removed` in total, which leaves the least variance between
    /// the clusters.
    fn without(&self, removed: f64, removal: Removal) -> Vec<f64> {
        // The values are relative to the estimate, which falls by what is removed.
        let offset = removed / self.gains.len() as f64;
        let clusters = self.sums.iter().zip(&self.sorted);
        let sums: Vec<f64> = clusters
            .map(|(sum, rows)| sum + offset * rows.len() as f64)
            .collect();
        let mut ranked = sums.clone();
        sort_descending(&mut ranked);
        let cluster_cap = cap(&ranked, removed);

        let excesses = sums.iter().map(|sum| (sum - cluster_cap).max(0.0));
        let reductions: Vec<Reduction> = excesses
            .enumerate()
            .map(|(cluster, excess)| self.reduction(cluster, excess, removal))
            .collect();
        let rows = self.partition.clusters().zip(self.gains);
        rows.map(|(cluster, gain)| reductions[cluster].apply(*gain) + offset)
            .collect()
    }

    /// Takes `excess` from a cluster without raising any of its rows.
    fn reduction(&self, cluster: usize, excess: f64, removal: Removal) -> Reduction {
        let rows = &self.sorted[cluster];
        if removal == Removal::LargestRows {
            return Reduction::Cap(cap(rows, excess));
        }
        let mean = self.sums[cluster] / rows.len() as f64;
        let shift = excess / rows.len() as f64;
        let lowest = rows[rows.len() - 1];
        let mut scale = 1.0;
        if self.deviations[cluster] > self.typical_deviation && mean > lowest {
            let scale_min = 1.0 - shift / (mean - lowest);
            scale = scale_min.max(self.typical_deviation / self.deviations[cluster]);
        }
        Reduction::Linear {
            scale,
            intercept: mean - shift - scale * mean,
        }
    }
}

impl Reduction {
    fn apply(self, gain: f64) -> f64 {
        match self {
            Self::Cap(cap) => gain.min(cap),
            Self::Linear { scale, intercept } => scale * gain + intercept,
        }
    }
}

fn standard_deviation(values: &[f64]) -> f64 {
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    let squares: f64 = values.iter().map(|value| (value - mean) * (value - mean)).sum();
    (squares / values.len() as f64).sqrt()
}

fn sort_descending(values: &mut [f64]) {
    values.sort_unstable_by(|one, other| other.total_cmp(one));
}

/// The level above which values in descending order have `excess` in total.
fn cap(descending: &[f64], excess: f64) -> f64 {
    let mut level = f64::NEG_INFINITY;
    let mut sum = 0.0;
    for (index, value) in descending.iter().enumerate() {
        if *value <= level {
            break;
        }
        sum += value;
        level = (sum - excess) / (index + 1) as f64;
    }
    level
}

/// Where a function is smallest, between 0 and `end`.
fn argmin(end: f64, function: impl Fn(f64) -> f64) -> f64 {
    let mut range = 0.0..end;
    let mut best_argument = 0.0;
    let mut best = f64::INFINITY;
    for _ in 0..SEARCH_ROUNDS {
        let step = (range.end - range.start) / f64::from(SEARCH_STEPS);
        for index in 1..SEARCH_STEPS {
            let argument = range.start + step * f64::from(index);
            let value = function(argument);
            if value < best {
                best = value;
                best_argument = argument;
            }
        }
        range = (best_argument - step).max(0.0)..best_argument + step;
    }
    best_argument
}
