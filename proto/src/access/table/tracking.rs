//! Required permissions for experiment and run RPCs. Requests that name no experiment require permission on all.

use covey_state::access::Action::{Alter, Describe, Read, Write};
use covey_state::access::ObjectKind::{Artifact, Experiment};

use super::{Row, all, each, row, to};

/// Formatted by hand.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("covey.v1.Tracking/ListExperiments", &[all(Describe, Experiment)]),
    row("covey.v1.Tracking/CreateExperiment", &[to(Write, Experiment, "name")]),
    row("covey.v1.Tracking/ChangeExperiment", &[
        to(Alter, Experiment, "name"),
        each(Alter, Experiment, "rename"),
    ]),
    row("covey.v1.Tracking/CreateRun", &[to(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/GetRun", &[to(Read, Experiment, "experiment")]),
    row("covey.v1.Tracking/ChangeRun", &[to(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/LogBatch", &[to(Write, Experiment, "experiment")]),
    row("covey.v1.Tracking/SearchRuns", &[to(Read, Experiment, "experiments")]),
    row("covey.v1.Tracking/GetMetricHistory", &[to(Read, Experiment, "experiment")]),
    row("covey.v1.Tracking/ListRunFiles", &[to(Read, Experiment, "experiment")]),
    // Attaching a file to a run lets the caller read it through the run.
    row("covey.v1.Tracking/PutRunFile", &[to(Write, Experiment, "experiment"), all(Read, Artifact)]),
    row("covey.v1.Tracking/GetRunFile", &[to(Read, Experiment, "experiment")]),
];
