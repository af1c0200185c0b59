//! Single-node k-means: seeded k-means++, then Lloyd iterations that are bit-identical to linfa's.
//!
//! Used while the cluster has nodes on release 0.1. Otherwise, see [`clusters`](crate::clusters). The old centre counts as an
//! extra member of its cluster, so a cluster is never empty.
//!
//! Invariant: the same rows in the same order and the same seed give the same centres, on any machine.

use std::collections::BTreeMap;

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

use crate::clusters::members::{Members, squared_distance, squared_row_distance};
use crate::error::{Error, Result};
use crate::model::parameters::Parameters;
use crate::preprocess::encode::Design;

use super::FitProgress;

/// Iteration stops when the centres move less than this.
const TOLERANCE: f64 = 1e-6;

pub(super) fn fit(
    design: &Design,
    clusters: usize,
    seed: u64,
    iterations_max: u32,
    on_progress: &mut dyn FnMut(FitProgress),
) -> Result<(Parameters, BTreeMap<String, f64>)> {
    if design.rows() < clusters {
        return Err(Error::TooFew {
            what: "rows to cluster",
            actual: design.rows() as u64,
            needed: clusters as u64,
        });
    }
    let mut centres = kmeans_plus_plus(design, clusters, Xoshiro256Plus::seed_from_u64(seed));
    let mut members = Members::new(design, clusters);
    for done in 1..=iterations_max {
        members.assign(design, &centres, |_, _, _| ());
        let moved = means(&members, design, &centres);
        let squares = centres.iter().flatten().zip(moved.iter().flatten());
        let distance = squares
            .map(|(left, right)| (left - right) * (left - right))
            .sum::<f64>()
            .sqrt();
        members.update_bounds(&centres, &moved);
        centres = moved;
        on_progress(FitProgress {
            done,
            total: iterations_max,
        });
        if distance < TOLERANCE {
            break;
        }
    }
    members.assign(design, &centres, |_, _, _| ());
    let inertia = inertia(&members, design, &centres);
    if !inertia.is_finite() {
        return Err(Error::Fit {
            algorithm: "k_means",
            reason: "distances between rows overflow".to_owned(),
        });
    }
    Ok((
        Parameters::KMeans { centres },
        BTreeMap::from([("inertia".to_owned(), inertia)]),
    ))
}

/// k-means++ (Arthur and Vassilvitskii, 2007): each further centre is a row drawn in proportion to its
/// squared distance from the nearest centre so far.
fn kmeans_plus_plus(design: &Design, clusters: usize, mut rng: Xoshiro256Plus) -> Vec<Vec<f64>> {
    let rows = design.rows();
    let mut chosen = vec![rng.gen_range(0..rows)];
    let mut distances = vec![f64::INFINITY; rows];
    while chosen.len() < clusters {
        let newest = design.row(chosen[chosen.len() - 1]);
        for (row, distance) in distances.iter_mut().enumerate() {
            *distance = distance.min(squared_row_distance(design.row(row), newest));
        }
        let total: f64 = distances.iter().sum();
        let mut left = rng.r#gen::<f64>() * total;
        let sampled = distances.iter().position(|distance| {
            left -= distance;
            left < 0.0
        });
        // Every row is already a centre when the total is 0; any row is then as good.
        chosen.push(sampled.unwrap_or(rows - 1));
    }
    let centre = |row: usize| {
        let mut centre = vec![0.0; design.columns()];
        design.row(row).write_dense(&mut centre);
        centre
    };
    chosen.into_iter().map(centre).collect()
}

/// The mean of each cluster's rows and its old centre.
fn means(members: &Members, design: &Design, old: &[Vec<f64>]) -> Vec<Vec<f64>> {
    let mut sums = vec![vec![0.0; design.columns()]; old.len()];
    let mut counts = vec![1_u32; old.len()];
    for (row, nearest) in members.nearest().iter().enumerate() {
        let sum = &mut sums[*nearest as usize];
        let row = design.row(row);
        for (sum, value) in sum.iter_mut().zip(row.numeric) {
            *sum += value;
        }
        for column in row.set {
            sum[*column as usize] += 1.0;
        }
        counts[*nearest as usize] += 1;
    }
    for ((sums, old), count) in sums.iter_mut().zip(old).zip(counts) {
        for (sum, old) in sums.iter_mut().zip(old) {
            *sum = (*sum + old) / f64::from(count);
        }
    }
    sums
}

/// The sum of the squared distances of all rows from their centres.
fn inertia(members: &Members, design: &Design, centres: &[Vec<f64>]) -> f64 {
    let mut dense = vec![0.0; design.columns()];
    let rows = members.nearest().iter().enumerate();
    rows.map(|(row, nearest)| {
        design.row(row).write_dense(&mut dense);
        squared_distance(&centres[*nearest as usize], &dense)
    })
    .sum()
}

#[cfg(test)]
mod tests {
    use linfa::traits::Fit;
    use linfa::{DatasetBase, ParamGuard};
    use linfa_clustering::{KMeans, KMeansInit};
    use ndarray::Array2;

    use super::*;
    use crate::preprocess::encode::DesignRow;

    /// Numeric blobs with many duplicate rows, and two categorical features.
    fn design(rows: usize) -> Design {
        let spread = |number: usize, factor: f64| (number as f64 * factor).fract();
        let numbers: Vec<[f64; 3]> = (0..rows)
            .map(|row| {
                let row = row % (rows * 2 / 3) + 1;
                let clump = (row % 5) as f64;
                [
                    spread(row, 0.618_033_988) + clump,
                    spread(row, 0.754_877_666) - clump * 0.5,
                    (spread(row, 0.569_840_291) * 4.0).floor(),
                ]
            })
            .collect();
        let sets: Vec<Vec<u32>> = (0..rows)
            .map(|row| [(row % 3 < 2).then_some(3 + row % 3), Some(5 + row % 11)])
            .map(|set| set.into_iter().flatten().map(|column| column as u32).collect())
            .collect();
        let rows: Vec<DesignRow<'_>> = numbers
            .iter()
            .zip(&sets)
            .map(|(numeric, set)| DesignRow { numeric, set })
            .collect();
        Design::from_rows(16, &rows)
    }

    #[test]
    fn centres_are_bit_identical_to_linfa() {
        let design = design(3_000);
        let records = Array2::from_shape_vec(
            (design.rows(), design.columns()),
            (0..design.rows())
                .flat_map(|row| {
                    let mut dense = vec![0.0; design.columns()];
                    design.row(row).write_dense(&mut dense);
                    dense
                })
                .collect(),
        );
        let data = DatasetBase::from(records.unwrap());
        for (clusters, seed, rounds_max) in [(6, 1, 100), (40, 2, 100), (1, 3, 100), (9, 3, 5)] {
            let rng = Xoshiro256Plus::seed_from_u64(seed);
            let start = kmeans_plus_plus(&design, clusters, rng.clone());
            let start = Array2::from_shape_vec((clusters, 16), start.concat()).unwrap();
            let settings = KMeans::params_with_rng(clusters, rng)
                .n_runs(1)
                .tolerance(TOLERANCE)
                .max_n_iterations(rounds_max)
                .init_method(KMeansInit::Precomputed(start));
            let expected = settings.check().unwrap().fit(&data).unwrap();
            let mut rounds = 0;
            let (actual, metrics) = fit(&design, clusters, seed, rounds_max as u32, &mut |progress| {
                rounds = progress.done;
            })
            .unwrap();
            let centres: Vec<Vec<f64>> = expected
                .centroids()
                .rows()
                .into_iter()
                .map(|row| row.to_vec())
                .collect();
            let near = |row: ndarray::ArrayView1<'_, f64>| {
                crate::model::parameters::nearest(&centres, &row.to_vec()).1
            };
            let inertia: f64 = data.records.rows().into_iter().map(near).sum();
            assert_eq!(metrics["inertia"].to_bits(), inertia.to_bits());
            assert_eq!(actual, Parameters::KMeans { centres }, "{clusters} clusters");
            assert!(rounds >= 1 && u64::from(rounds) <= rounds_max);
        }
    }

    #[test]
    fn sparse_row_distance_matches_the_dense_distance() {
        let design = design(300);
        let mut dense = [vec![0.0; 16], vec![0.0; 16]];
        for (one, other) in [(0, 1), (3, 200), (7, 7), (10, 21)] {
            design.row(one).write_dense(&mut dense[0]);
            design.row(other).write_dense(&mut dense[1]);
            let actual = squared_row_distance(design.row(one), design.row(other));
            assert_eq!(actual.to_bits(), squared_distance(&dense[0], &dense[1]).to_bits());
        }
    }
}
