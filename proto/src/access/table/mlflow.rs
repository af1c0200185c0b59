//! Required permissions for MLflow REST API routes.

use covey_state::access::Action::{Alter, Describe, Read, Write};
use covey_state::access::ObjectKind::{Experiment, Model};

use super::{Row, authenticated, everywhere, public, row};

/// Object names are in query strings or bodies, or are run IDs, so these routes require permission on all objects of a kind. A
/// method prefix restricts a row to that HTTP method. Formatted by hand.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("api/2.0/mlflow/experiments/create", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/experiments/get", &[everywhere(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/get-by-name", &[everywhere(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/search", &[everywhere(Describe, Experiment)]),
    row("api/2.0/mlflow/experiments/update", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/delete", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/restore", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/experiments/set-experiment-tag", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/experiments/delete-experiment-tag", &[everywhere(Write, Experiment)]),

    row("api/2.0/mlflow/runs/create", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/get", &[everywhere(Read, Experiment)]),
    row("api/2.0/mlflow/runs/update", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/delete", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/runs/restore", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/runs/search", &[everywhere(Read, Experiment)]),
    row("api/2.0/mlflow/runs/log-metric", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-parameter", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-batch", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/set-tag", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/delete-tag", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-inputs", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/outputs", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/runs/log-model", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/metrics/get-history", &[everywhere(Read, Experiment)]),
    row("api/2.0/mlflow/artifacts/list", &[everywhere(Read, Experiment)]),

    row("api/2.0/mlflow/logged-models", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/search", &[everywhere(Read, Experiment)]),
    row("GET api/2.0/mlflow/logged-models/{model_id}", &[everywhere(Read, Experiment)]),
    row("PATCH api/2.0/mlflow/logged-models/{model_id}", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}", &[everywhere(Alter, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags/{tag_key}", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/params", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow/logged-models/{model_id}/artifacts/directories", &[everywhere(Read, Experiment)]),

    // A path may belong to a run, a logged model or a registered version.
    row("api/2.0/mlflow-artifacts/artifacts", &[everywhere(Read, Experiment), everywhere(Read, Model)]),
    row("GET api/2.0/mlflow-artifacts/artifacts/{*path}", &[everywhere(Read, Experiment), everywhere(Read, Model)]),
    row("PUT api/2.0/mlflow-artifacts/artifacts/{*path}", &[everywhere(Write, Experiment)]),
    row("api/2.0/mlflow-artifacts/artifacts/{*path}", &[everywhere(Alter, Experiment)]),
    row("GET dbfs/{*path}", &[everywhere(Read, Experiment), everywhere(Read, Model)]),
    row("dbfs/{*path}", &[everywhere(Write, Experiment)]),
    row("api/2.0/dbfs/list", &[everywhere(Read, Experiment), everywhere(Read, Model)]),
    row("api/2.0/dbfs/get-status", &[everywhere(Read, Experiment), everywhere(Read, Model)]),
    row("get-artifact", &[everywhere(Read, Experiment)]),
    row("model-versions/get-artifact", &[everywhere(Read, Model)]),

    row("api/2.0/mlflow/registered-models/create", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/registered-models/get", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/search", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/update", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/registered-models/rename", &[everywhere(Alter, Model)]),
    row("api/2.0/mlflow/registered-models/delete", &[everywhere(Alter, Model)]),
    row("api/2.0/mlflow/registered-models/set-tag", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/registered-models/delete-tag", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/registered-models/get-latest-versions", &[everywhere(Describe, Model)]),
    row("GET api/2.0/mlflow/registered-models/alias", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/registered-models/alias", &[everywhere(Alter, Model)]),

    // The run's files become the version's files.
    row("api/2.0/mlflow/model-versions/create", &[everywhere(Write, Model), everywhere(Read, Experiment)]),
    row("api/2.0/mlflow/model-versions/get", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/search", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/update", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/model-versions/delete", &[everywhere(Alter, Model)]),
    row("api/2.0/mlflow/model-versions/transition-stage", &[everywhere(Alter, Model)]),
    row("api/2.0/mlflow/model-versions/get-download-uri", &[everywhere(Describe, Model)]),
    row("api/2.0/mlflow/model-versions/set-tag", &[everywhere(Write, Model)]),
    row("api/2.0/mlflow/model-versions/delete-tag", &[everywhere(Write, Model)]),

    public("version"),
    authenticated("api/{*path}"),
];
