//! Required permissions for MLflow REST API routes.

use covey_state::access::Action::{Alter, Describe, Read, Write};
use covey_state::access::ObjectKind::{Experiment, Model};

use super::{Row, all, authenticated, public, row};

/// Object names are in query strings or bodies, or are run IDs, so these routes require permission on all objects of a kind. A
/// method prefix restricts a row to that HTTP method. Formatted by hand.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("api/2.0/mlflow/experiments/create", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/experiments/get", &[all(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/get-by-name", &[all(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/search", &[all(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/update", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/delete", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/restore", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/set-experiment-tag", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/experiments/delete-experiment-tag", &[all(Write, Experiment)]),

    row("api/2.0/mlflow/runs/create", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/get", &[all(Read, Experiment)]),
    row("api/2.0/mlflow/runs/update", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/delete", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/runs/restore", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/runs/search", &[all(Read, Experiment)]),
    row("api/2.0/mlflow/runs/log-metric", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-parameter", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-batch", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/set-tag", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/delete-tag", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-inputs", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/outputs", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-model", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/metrics/get-history", &[all(Read, Experiment)]),
    row("api/2.0/mlflow/artifacts/list", &[all(Read, Experiment)]),

    row("api/2.0/mlflow/logged-models", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/search", &[all(Read, Experiment)]),
    row("GET api/2.0/mlflow/logged-models/{model_id}", &[all(Read, Experiment)]),
    row("PATCH api/2.0/mlflow/logged-models/{model_id}", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}", &[all(Alter, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags/{tag_key}", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/params", &[all(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/artifacts/directories", &[all(Read, Experiment)]),

    // A path may belong to a run, a logged model or a registered version.
    row("api/2.0/mlflow-artifacts/artifacts", &[all(Read, Experiment), all(Read, Model)]),
    row("GET api/2.0/mlflow-artifacts/artifacts/{*path}", &[all(Read, Experiment), all(Read, Model)]),
    row("PUT api/2.0/mlflow-artifacts/artifacts/{*path}", &[all(Write, Experiment)]),
    row("api/2.0/mlflow-artifacts/artifacts/{*path}", &[all(Alter, Experiment)]),
    row("GET dbfs/{*path}", &[all(Read, Experiment), all(Read, Model)]),
    row("dbfs/{*path}", &[all(Write, Experiment)]),
    row("api/2.0/dbfs/list", &[all(Read, Experiment), all(Read, Model)]),
    row("api/2.0/dbfs/get-status", &[all(Read, Experiment), all(Read, Model)]),
    row("get-artifact", &[all(Read, Experiment)]),
    row("model-versions/get-artifact", &[all(Read, Model)]),

    row("api/2.0/mlflow/registered-models/create", &[all(Write, Model)]),
    row("api/2.0/mlflow/registered-models/get", &[all(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/search", &[all(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/update", &[all(Write, Model)]),
    row("api/2.0/mlflow/registered-models/rename", &[all(Alter, Model)]),
    row("api/2.0/mlflow/registered-models/delete", &[all(Alter, Model)]),
    row("api/2.0/mlflow/registered-models/set-tag", &[all(Write, Model)]),
    row("api/2.0/mlflow/registered-models/delete-tag", &[all(Write, Model)]),
    row("api/2.0/mlflow/registered-models/get-latest-versions", &[all(Describe, Model)]),
    row("GET api/2.0/mlflow/registered-models/alias", &[all(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/alias", &[all(Alter, Model)]),

    // The run's files become the version's files.
    row("api/2.0/mlflow/model-versions/create", &[all(Write, Model), all(Read, Experiment)]),
    row("api/2.0/mlflow/model-versions/get", &[all(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/search", &[all(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/update", &[all(Write, Model)]),
    row("api/2.0/mlflow/model-versions/delete", &[all(Alter, Model)]),
    row("api/2.0/mlflow/model-versions/transition-stage", &[all(Alter, Model)]),
    row("api/2.0/mlflow/model-versions/get-download-uri", &[all(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/set-tag", &[all(Write, Model)]),
    row("api/2.0/mlflow/model-versions/delete-tag", &[all(Write, Model)]),

    public("version"),
    authenticated("api/{*path}"),
];
