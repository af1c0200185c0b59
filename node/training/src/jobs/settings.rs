//! Determines the algorithm of a job.

use covey_ml::boosting::plan::RowBytes;
use covey_ml::sampling::Sampling;
use covey_ml::training::holdout::TestSplit;
use covey_ml::{Algorithm, Error};
use covey_registry::registry;
use covey_runtime::byte_count::ByteCount;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::JobSpec;
use covey_state::{ClusterFeature, ClusterVersion, Rejection};

use crate::jobs::options::Options;
use crate::workers::{fan_out, worker};

/// The algorithm with the job's name and parameters, as a cluster at `version` trains it. An error names the invalid field of the job.
pub(crate) fn algorithm(spec: &JobSpec, version: ClusterVersion) -> Result<Algorithm, Failure> {
    let options = Options::of(spec)?;
    if version.lacks(ClusterFeature::DatasetBuilds)
        && let Some(name) = options.first_needing_v3(spec)
    {
        return Err(too_old(version, &format!("this value of `{name}`")));
    }
    let algorithm = if version.lacks(ClusterFeature::ExtendedTraining) && options.strings.is_empty() {
        Algorithm::from_name_legacy(&spec.algorithm, &options.numbers, options.seed)
    } else {
        Algorithm::from_parameters(&spec.algorithm, &options.numbers, &options.strings, options.seed)
    };
    let algorithm = algorithm.map_err(|error| {
        let field = match &error {
            Error::UnknownAlgorithm { .. } => "algorithm".to_owned(),
            Error::UnknownParameter { name, .. } => format!("parameters.{name}"),
            Error::NotInteger { name, .. } => format!("parameters.{name}"),
            _ => "parameters".to_owned(),
        };
        Failure::invalid(field, error.to_string())
    })?;
    check_cluster(&algorithm, version)?;
    if let Some(column) = options.weight_column
        && !algorithm.supports_weights()
    {
        let reason = format!(
            "is `{column}`, but {} does not support sample weights",
            spec.algorithm
        );
        return Err(Failure::invalid("parameters.weight_column", reason));
    }
    Ok(algorithm)
}

/// Rejects a dataset that lacks a column which the job reads besides the features, or is too small for its holdout.
pub(crate) fn check_dataset(
    algorithm: &Algorithm,
    options: &Options,
    dataset: &DatasetManifest,
) -> Result<(), Failure> {
    if dataset.spec.sampling.is_some() && (!algorithm.supports_weights() || query_column(algorithm).is_some())
    {
        let reason = format!(
            "`{}` has negative sampling, which {} cannot correct for; build it without sampling",
            dataset.spec.name,
            query_column(algorithm).map_or(algorithm.info().name, |_| "ranking")
        );
        return Err(Failure::invalid("dataset", reason));
    }
    let weights = options.weight_column.as_ref();
    for (field, column) in [
        ("parameters.group_column", query_column(algorithm)),
        ("parameters.weight_column", weights),
    ] {
        if let Some(column) = column.filter(|column| !dataset.columns.contains(column)) {
            let name = &dataset.spec.name;
            let columns = dataset.columns.join(", ");
            let reason = format!("`{column}` is not a column of `{name}`, which has {columns}");
            return Err(Failure::invalid(field, reason));
        }
    }
    if let Some(fraction) = options.holdout_fraction {
        TestSplit::test_rows(fraction, dataset.rows)
            .map_err(|error| Failure::invalid("parameters", error.to_string()))?;
    }
    Ok(())
}

/// How a dataset was sampled, if it was. Its weight column follows from this and the label.
pub(crate) fn sampling(dataset: &DatasetManifest) -> Option<Sampling> {
    let fraction = dataset.spec.sampling?.fraction();
    Some(Sampling { fraction })
}

/// The column that identifies queries, if the algorithm ranks.
pub(crate) fn query_column(algorithm: &Algorithm) -> Option<&String> {
    match algorithm.base() {
        Algorithm::GrownTrees { queries, .. } => queries.as_ref(),
        _ => None,
    }
}

/// Rejects a dataset that is too large for tree training even with its rows and bins on disk. Assumes that every node has as much
/// memory as this one.
pub(crate) fn check_memory(
    context: &Context,
    algorithm: &Algorithm,
    features: usize,
    dataset: &DatasetManifest,
) -> Result<(), Failure> {
    let Algorithm::GrownTrees { settings, .. } = algorithm.base() else {
        return Ok(());
    };
    let nodes = fan_out::workers(context, &dataset.spec.name, &[]).len().max(1) as u64;
    let needed = RowBytes::new(settings, features)
        .others
        .saturating_mul(dataset.rows)
        / nodes;
    let limit = worker::memory(context).caller_limit();
    if needed <= limit {
        return Ok(());
    }
    Err(Failure::TooLarge {
        what: "growing trees on this training set, even when spilling to disk,",
        needed: ByteCount(needed),
        limit: ByteCount(limit),
        hint: "train on fewer rows or on more nodes",
    })
}

/// Rejects an algorithm that a node may lack. Release 0.1 nodes support neither distributed tree training nor named classes, and
/// cannot read such models.
pub(crate) fn check_cluster(algorithm: &Algorithm, version: ClusterVersion) -> Result<(), Failure> {
    registry::check_algorithm(algorithm, version)?;
    let what = match algorithm {
        _ if version.supports(ClusterFeature::ExtendedTraining) => return Ok(()),
        Algorithm::GrownTrees { .. } | Algorithm::Wishing { .. } => "gradient boosting",
        Algorithm::Named { .. } => "a string label column",
        _ => return Ok(()),
    };
    Err(too_old(version, what))
}

/// The error for a feature that needs a finalized upgrade.
pub(crate) fn too_old(version: ClusterVersion, what: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: format!("too old for {what}"),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    })
}
