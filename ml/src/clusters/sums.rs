//! A partition's cluster assignments and the sums that it reports.

use serde::{Deserialize, Serialize};

use super::members::Members;
use crate::boosting::objective::round_to_i64;
use crate::error::{Error, Result};
use crate::preprocess::encode::{Design, DesignRow};

/// Fixed-point scale of the sums, so that removing a row is exact. Design values are standardized: with n rows, no value exceeds
/// sqrt(n) and no sum exceeds n.
const UNIT: f64 = (1_u64 << 32) as f64;
/// An upper bound on the square root of the row count.
const VALUE_MAX: f64 = (1 << 18) as f64;

/// One partition's contribution to a round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterSums {
    /// The row count of each cluster.
    rows: Vec<i64>,
    /// Fixed-point column sums, grouped by cluster.
    sums: Vec<i64>,
    /// The sum of the squared lengths of all rows.
    squares: f64,
}

impl ClusterSums {
    /// Adds the sums of the next partition, in partition order.
    ///
    /// # Errors
    /// [`Error::Shape`] if the shapes differ.
    pub fn merge(&mut self, next: &ClusterSums) -> Result<()> {
        if self.sums.len() != next.sums.len() {
            return Err(Error::Shape {
                what: "cluster sums",
                expected: self.sums.len(),
                actual: next.sums.len(),
            });
        }
        for (sum, more) in self.sums.iter_mut().zip(&next.sums) {
            *sum += more;
        }
        for (rows, more) in self.rows.iter_mut().zip(&next.rows) {
            *rows += more;
        }
        self.squares += next.squares;
        Ok(())
    }

    /// Checks that the sums match the shape of `centres`.
    pub(super) fn check(&self, centres: &[Vec<f64>]) -> Result<()> {
        let expected = centres.iter().map(Vec::len).sum();
        if self.sums.len() == expected {
            return Ok(());
        }
        Err(Error::Shape {
            what: "cluster sums",
            expected,
            actual: self.sums.len(),
        })
    }

    /// The mean of a cluster's rows, or `None` if it is empty.
    pub(super) fn mean(&self, cluster: usize) -> Option<impl Iterator<Item = f64>> {
        let columns = self.sums.len() / self.rows.len();
        let rows = self.rows[cluster];
        let sums = &self.sums[cluster * columns..][..columns];
        (rows > 0).then(|| sums.iter().map(move |sum| *sum as f64 / UNIT / rows as f64))
    }

    /// Adds a row to a cluster, or removes it.
    fn count(&mut self, cluster: usize, row: DesignRow<'_>, times: i64) {
        let columns = self.sums.len() / self.rows.len();
        let sums = &mut self.sums[cluster * columns..][..columns];
        for (sum, value) in sums.iter_mut().zip(row.numeric) {
            *sum += times * round_to_i64(value.clamp(-VALUE_MAX, VALUE_MAX) * UNIT);
        }
        for column in row.set {
            sums[*column as usize] += times << 32;
        }
        self.rows[cluster] += times;
    }

    /// The sum of the squared distances of all rows from their centres, computed from norms and inner products.
    pub(super) fn inertia(&self, centres: &[Vec<f64>]) -> f64 {
        let mut inertia = self.squares;
        let sums = self.sums.chunks_exact(centres.first().map_or(1, Vec::len).max(1));
        for (centre, (sums, rows)) in centres.iter().zip(sums.zip(&self.rows)) {
            for (coordinate, sum) in centre.iter().zip(sums) {
                inertia += coordinate * (coordinate * *rows as f64 - 2.0 * (*sum as f64 / UNIT));
            }
        }
        // Rounding can make the result slightly negative.
        if inertia < 0.0 { 0.0 } else { inertia }
    }

    /// The mean variance of the columns.
    pub(super) fn variance(&self) -> f64 {
        let columns = self.sums.len() / self.rows.len();
        let rows = self.rows.iter().sum::<i64>() as f64;
        let mut means = vec![0.0; columns];
        for sums in self.sums.chunks_exact(columns.max(1)) {
            for (mean, sum) in means.iter_mut().zip(sums) {
                *mean += *sum as f64 / UNIT / rows;
            }
        }
        let squares = means.iter().map(|mean| mean * mean).sum::<f64>();
        (self.squares / rows - squares).max(0.0) / columns.max(1) as f64
    }
}

/// A partition's rows, with bounds on their distances to the previous round's centres.
#[derive(Debug)]
pub struct ClusterPartition {
    design: Design,
    members: Members,
    centres: Vec<Vec<f64>>,
    sums: ClusterSums,
}

impl ClusterPartition {
    /// Creates the initial state, with no distance bounds.
    pub fn new(design: Design, clusters: usize) -> ClusterPartition {
        let members = Members::new(&design, clusters);
        let mut sums = ClusterSums {
            rows: vec![0; clusters],
            sums: vec![0; clusters * design.columns()],
            squares: members.squares(),
        };
        // Until they are compared with the centres, all rows belong to the first.
        (0..design.rows()).for_each(|row| sums.count(0, design.row(row), 1));
        ClusterPartition {
            design,
            members,
            centres: Vec::new(),
            sums,
        }
    }

    /// An upper bound on memory use, in bytes.
    pub fn bytes(rows: u64, features: usize) -> u64 {
        // Per feature: a value or one-hot index, and a missing indicator. Per row: centre, two bounds, norm and end offset.
        rows * (12 * features as u64 + 36)
    }

    /// The number of centres that the rows are compared with.
    pub(crate) fn clusters(&self) -> usize {
        self.members.clusters()
    }

    /// The sums of the rows that are nearest to each centre.
    pub fn sums(&mut self, centres: &[Vec<f64>]) -> ClusterSums {
        if self.centres.len() == centres.len() {
            self.members.update_bounds(&self.centres, centres);
        }
        let design = &self.design;
        let sums = &mut self.sums;
        self.members.assign(design, centres, |row, from, to| {
            sums.count(from, design.row(row), -1);
            sums.count(to, design.row(row), 1);
        });
        self.centres = centres.to_vec();
        self.sums.clone()
    }
}
