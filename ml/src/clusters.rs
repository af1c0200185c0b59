//! Distributed k-means: greedy k-means++ on a sample, then Lloyd iterations in which each partition sends its cluster sums.
//!
//! As in scikit-learn, iteration stops when no row changes cluster or the centres barely move. An empty cluster keeps its centre.
//!
//! Invariant: the centres depend only on the partitions and their order. State that workers cache between rounds affects only
//! speed.

pub(crate) mod centres;
pub(crate) mod members;
pub mod sums;

use serde::{Deserialize, Serialize};

use crate::boosting::hash::{hash, is_sampled};
use crate::error::{Error, Result};
use crate::preprocess::encode::{Design, DesignRow};
use members::squared_row_distance;
use sums::ClusterSums;

/// Sample size for choosing the initial centres, and its minimum per cluster.
const SAMPLE_ROWS: u64 = 10_000;
const SAMPLE_ROWS_PER_CLUSTER: u64 = 10;
/// Iteration stops when the total squared centre shift is below this fraction of the mean column variance.
const TOLERANCE: f64 = 1e-4;

/// The k-means state between rounds. It is sufficient for another coordinator to resume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Clustering {
    clusters: usize,
    iterations_max: u32,
    seed: u64,
    share: f64,
    centres: Vec<Vec<f64>>,
    rounds: u32,
    inertia: Option<f64>,
    is_still: bool,
}

impl Clustering {
    /// Starts clustering `rows` rows.
    ///
    /// # Errors
    /// [`Error::TooFew`] if there are fewer rows than clusters.
    pub fn new(clusters: u32, iterations_max: u32, seed: u64, rows: u64) -> Result<Clustering> {
        if rows < clusters.into() {
            return Err(too_few(rows, clusters as usize));
        }
        let sample_size = SAMPLE_ROWS.max(SAMPLE_ROWS_PER_CLUSTER * u64::from(clusters));
        Ok(Clustering {
            clusters: clusters as usize,
            iterations_max,
            seed,
            share: (sample_size as f64 / rows as f64).min(1.0),
            centres: Vec::new(),
            rounds: 0,
            inertia: None,
            is_still: false,
        })
    }

    /// The sample from which to choose the initial centres, or `None` once they are chosen.
    pub fn initial_sample(&self) -> Option<SeedingSample> {
        let seed = self.seed;
        let share = self.share;
        self.centres.is_empty().then_some(SeedingSample { seed, share })
    }

    pub fn centres(&self) -> &[Vec<f64>] {
        &self.centres
    }

    /// Rounds so far.
    pub fn rounds(&self) -> u32 {
        self.rounds
    }

    /// Maximum number of rounds.
    pub fn rounds_max(&self) -> u32 {
        self.iterations_max
    }

    /// The sum of the squared distances of all rows from their centres, as of the last round.
    pub fn inertia(&self) -> Option<f64> {
        self.inertia
    }

    /// Chooses the initial centres from the sampled rows, given in partition order.
    ///
    /// # Errors
    /// [`Error::TooFew`] if fewer rows than clusters were sampled.
    pub fn begin(&mut self, sampled: &[Design]) -> Result<()> {
        let rows = sampled
            .iter()
            .flat_map(|design| (0..design.rows()).map(|row| design.row(row)));
        let rows: Vec<DesignRow<'_>> = rows.collect();
        if rows.len() < self.clusters {
            return Err(too_few(rows.len() as u64, self.clusters));
        }
        let columns = sampled.first().map_or(0, Design::columns);
        let centre = |row: usize| {
            let mut centre = vec![0.0; columns];
            rows[row].write_dense(&mut centre);
            centre
        };
        let chosen = kmeans_plus_plus(&rows, self.clusters, self.seed);
        self.centres = chosen.into_iter().map(centre).collect();
        Ok(())
    }

    /// Moves the centres to the means of their rows. Returns whether clustering is finished.
    ///
    /// # Errors
    /// [`Error::Fit`] if the rows are too far apart, and [`Error::Shape`] if the sums do not match the centres.
    pub fn step(&mut self, sums: &ClusterSums) -> Result<bool> {
        sums.check(&self.centres)?;
        let inertia = sums.inertia(&self.centres);
        if !inertia.is_finite() {
            return Err(Error::Fit {
                algorithm: "k_means",
                reason: "distances between rows overflow".to_owned(),
            });
        }
        self.inertia = Some(inertia);
        if self.is_still {
            return Ok(true);
        }
        let mut moved = 0.0;
        for (cluster, centre) in self.centres.iter_mut().enumerate() {
            for (coordinate, mean) in centre.iter_mut().zip(sums.mean(cluster).into_iter().flatten()) {
                moved += (mean - *coordinate) * (mean - *coordinate);
                *coordinate = mean;
            }
        }
        self.rounds += 1;
        // One more round measures the inertia of the final centres, unless they did not move.
        self.is_still = moved <= TOLERANCE * sums.variance() || self.rounds >= self.iterations_max;
        Ok(moved == 0.0)
    }
}

fn too_few(rows: u64, clusters: usize) -> Error {
    Error::TooFew {
        what: "rows to cluster",
        actual: rows,
        needed: clusters as u64,
    }
}

/// A deterministic row sample.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct SeedingSample {
    seed: u64,
    share: f64,
}

impl SeedingSample {
    /// Whether each row of a partition is sampled.
    pub fn mask(&self, rows: usize) -> Vec<bool> {
        let is_sampled = |row: usize| is_sampled(hash(self.seed, u32::MAX, row as u64), self.share);
        (0..rows).map(is_sampled).collect()
    }
}

/// Chooses initial centres with k-means++ (Arthur and Vassilvitskii, 2007), which samples rows in proportion to their squared
/// distance from the nearest centre. As in scikit-learn, the best of several candidates is used.
fn kmeans_plus_plus(rows: &[DesignRow<'_>], clusters: usize, seed: u64) -> Vec<usize> {
    let uniform = |centre: usize, draw: usize| {
        (hash(seed, centre as u32, draw as u64) >> 11) as f64 / (1_u64 << 53) as f64
    };
    let first = (uniform(0, 0) * rows.len() as f64) as usize;
    let mut distances: Vec<f64> = rows
        .iter()
        .map(|row| squared_row_distance(*row, rows[first]))
        .collect();
    let mut chosen = vec![first];
    let draws = 2 + libm::log(clusters as f64) as usize;
    while chosen.len() < clusters {
        let total: f64 = distances.iter().sum();
        let candidate = |draw: usize| {
            let mut left = uniform(chosen.len(), draw) * total;
            let sampled = distances.iter().position(|distance| {
                left -= distance;
                left < 0.0
            });
            // Every row is already a centre when the total is 0; any row is then as good.
            let sampled = sampled.unwrap_or(rows.len() - 1);
            let updated = rows.iter().zip(&distances);
            let updated =
                updated.map(|(row, distance)| distance.min(squared_row_distance(*row, rows[sampled])));
            let updated: Vec<f64> = updated.collect();
            (updated.iter().sum::<f64>(), sampled, updated)
        };
        let best = (0..draws)
            .map(candidate)
            .min_by(|one, other| one.0.total_cmp(&other.0));
        let (_, sampled, updated) = best.expect("there are at least two draws");
        chosen.push(sampled);
        distances = updated;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::sums::ClusterPartition;
    use super::*;

    /// Overlapping blobs of points along a line. Each point has a category.
    fn rows(count: usize) -> (Vec<[f64; 2]>, Vec<[u32; 1]>) {
        let spread = |row: usize, factor: f64| (row as f64 * factor).fract();
        let numbers = (0..count).map(|row| {
            let clump = (row % 5) as f64;
            [
                spread(row, 0.618_033_988) + clump * 0.8,
                spread(row, 0.754_877_666) - clump,
            ]
        });
        (
            numbers.collect(),
            (0..count).map(|row| [2 + (row % 3) as u32]).collect(),
        )
    }

    fn design((numbers, sets): &(Vec<[f64; 2]>, Vec<[u32; 1]>), range: std::ops::Range<usize>) -> Design {
        let rows = numbers[range.clone()].iter().zip(&sets[range]);
        let rows: Vec<DesignRow<'_>> = rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
        Design::from_rows(5, &rows)
    }

    #[test]
    fn cached_worker_state_does_not_change_the_result() {
        let rows = rows(3_000);
        let ends = [0, 700, 2_100, 3_000];
        let designs = || ends.windows(2).map(|ends| design(&rows, ends[0]..ends[1]));
        let run = |cached: bool| {
            let mut clustering = Clustering::new(7, 100, 3, 3_000).unwrap();
            clustering.begin(&designs().collect::<Vec<_>>()).unwrap();
            let fresh = || {
                designs()
                    .map(|design| ClusterPartition::new(design, 7))
                    .collect::<Vec<_>>()
            };
            let mut partitions = fresh();
            loop {
                if !cached {
                    partitions = fresh();
                }
                let sums = partitions.iter_mut().map(|rows| rows.sums(clustering.centres()));
                let sums = sums.reduce(|mut sums, next| {
                    sums.merge(&next).unwrap();
                    sums
                });
                if clustering.step(&sums.unwrap()).unwrap() {
                    return clustering;
                }
            }
        };
        let result = run(true);
        assert_eq!(result, run(false));
        assert!(result.rounds() > 3, "{} rounds", result.rounds());
        let mut expected = 0.0;
        let mut dense = vec![0.0; 5];
        for design in designs() {
            for row in 0..design.rows() {
                design.row(row).write_dense(&mut dense);
                expected += crate::model::parameters::nearest(result.centres(), &dense).1;
            }
        }
        let inertia = result.inertia().unwrap();
        assert!(
            (inertia / expected - 1.0).abs() < 1e-6,
            "{inertia} for {expected}"
        );
    }

    #[test]
    fn clusters_may_exceed_distinct_rows_but_not_total_rows() {
        let error = Clustering::new(9, 100, 1, 8).unwrap_err().to_string();
        assert_eq!(error, "rows to cluster: 8 found, at least 9 needed");
        let identical = (vec![[1.0, 2.0]; 8], vec![[3]; 8]);
        let mut clustering = Clustering::new(3, 100, 1, 8).unwrap();
        clustering.begin(&[design(&identical, 0..8)]).unwrap();
        let mut rows = ClusterPartition::new(design(&identical, 0..8), 3);
        assert!(clustering.step(&rows.sums(clustering.centres())).unwrap());
        assert_eq!(clustering.inertia(), Some(0.0));
    }
}
