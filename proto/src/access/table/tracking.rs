//! Required permissions for experiment and run RPCs. The service checks the experiment of a run that is addressed by its ID alone.

use covey_state::access::Action::{Alter, Describe, Read, Write};
use covey_state::access::ObjectKind::{Artifact, Experiment};

use super::{Row, all, each, row, some, to};

/// Formatted by hand.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("covey.v1.Tracking/ListExperiments", &[some(Describe, Experiment, "")]),
    row("covey.v1.Tracking/CreateExperiment", &[to(Write, Experiment, "name")]),
    row("covey.v1.Tracking/ChangeExperiment", &[
        to(Alter, Experiment, "name"),
        each(Alter, Experiment, "rename"),
    ]),
    row("covey.v1.Tracking/CreateRun", &[some(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/GetRun", &[some(Read, Experiment, "experiment")]),
    row("covey.v1.Tracking/ChangeRun", &[some(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/LogBatch", &[some(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/SearchRuns", &[some(Read, Experiment, "experiments")]),
    row("covey.v1.Tracking/GetMetricHistory", &[some(Read, Experiment, "experiment")]),
    row("covey.v1.Tracking/ListRunFiles", &[some(Read, Experiment, "experiment")]),
    // Attaching a file to a run lets the caller read it through the run.
    row("covey.v1.Tracking/PutRunFile", &[some(Write, Experiment, "experiment"), all(Read, Artifact)]),
    row("covey.v1.Tracking/GetRunFile", &[some(Read, Experiment, "experiment")]),
];
