//! Authorizes the object that a request addresses, before its handler runs. The action comes from the permission table.
//!
//! Invariants: a route without a [`Target`] is denied; an ID that the caller may not describe is reported like one that does not
//! exist; in a project, so is an ID of another project.

use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::tracking::{Experiment, RunContent};

use super::artifact_path::ArtifactPath;
use super::error::MlflowError;
use super::experiments::parse_experiment_id;
use super::logged_models::model_error;
use super::request::MlflowRequest;

/// How a route names its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// An experiment, by the name in this field.
    ExperimentName(&'static str),
    /// An experiment by its ID, which defaults to 0.
    ExperimentId,
    Run,
    LoggedModel,
    /// A registered model, or one of its versions.
    Model,
    /// An artifact path.
    Path,
    /// None. The handler filters the results.
    Search,
}

impl Target {
    fn of(route: &str) -> Option<Self> {
        let route = route.strip_prefix("/import").unwrap_or(route);
        let route = route.strip_prefix("/api/2.0").unwrap_or(route);
        let route = route.strip_prefix("/mlflow/").unwrap_or(route);
        let route = route.trim_start_matches('/');
        Some(match route.split_once('/').unwrap_or((route, "")) {
            ("experiments" | "runs" | "logged-models" | "registered-models" | "model-versions", "search") => {
                Self::Search
            }
            ("experiments", "create") => Self::ExperimentName("name"),
            ("experiments", "get-by-name") => Self::ExperimentName("experiment_name"),
            ("experiments", _) | ("runs", "create") | ("logged-models", "") => Self::ExperimentId,
            ("runs" | "metrics" | "artifacts" | "get-artifact", _) => Self::Run,
            ("logged-models", _) => Self::LoggedModel,
            ("registered-models" | "model-versions", _) => Self::Model,
            ("mlflow-artifacts" | "dbfs", _) => Self::Path,
            _ => return None,
        })
    }
}

impl MlflowRequest {
    /// Authorizes the object of a request that matched this route.
    pub(super) async fn authorize(&self, route: &str) -> Result<(), MlflowError> {
        let (Some(target), Some(&(action, _))) = (Target::of(route), self.caller.permission()) else {
            let reason = format!("`{route}` has no access rule");
            return Err(Failure::Denied { reason }.into());
        };
        let fields = &self.fields;
        match target {
            Target::Search => {}
            Target::Model if self.is_unrestricted(action, ObjectKind::Model) => {}
            Target::Model => self.authorize_model(action, &self.stored_model(fields.string("name")?))?,
            Target::Path => match self.artifact_path()? {
                ArtifactPath::Run { id, .. } => self.authorize_run(action, &id).await?,
                ArtifactPath::Version { model, .. } => self.authorize_model(action, &model)?,
            },
            _ if self.is_unrestricted(action, ObjectKind::Experiment) => {}
            Target::ExperimentName(field) => {
                self.authorize_experiment(action, &self.scope().resolve_label(fields.string(field)?))?;
            }
            Target::ExperimentId => {
                let id = parse_experiment_id(fields.optional_string("experiment_id")?.unwrap_or("0"))?;
                self.authorize_experiment_id(action, id).await?;
            }
            Target::Run => self.authorize_run(action, fields.run_id()?).await?,
            Target::LoggedModel => {
                let id = fields.string("model_id")?;
                let result = self.authorize_run(action, id).await;
                result.map_err(|failure| model_error(id, failure))?;
            }
        }
        Ok(())
    }

    /// Whether the request may perform an action on any object of a kind, so that none has to be looked up.
    pub(super) fn is_unrestricted(&self, action: Action, kind: ObjectKind) -> bool {
        self.scope().is_default() && self.visibility.allows(action, &Object::all(kind))
    }

    /// Authorizes an action on a registered model.
    pub(super) fn authorize_model(&self, action: Action, stored: &str) -> Result<(), Failure> {
        self.visibility
            .require(action, Object::named(ObjectKind::Model, stored))
    }

    /// Authorizes an action on an experiment.
    pub(super) fn authorize_experiment(&self, action: Action, stored: &str) -> Result<(), Failure> {
        self.visibility
            .require(action, Object::named(ObjectKind::Experiment, stored))
    }

    /// Authorizes an action on a run or logged model, by its experiment.
    pub(super) async fn authorize_run(&self, action: Action, id: &str) -> Result<(), Failure> {
        if self.is_unrestricted(action, ObjectKind::Experiment) {
            return Ok(());
        }
        let experiment = covey_tracking::experiment_of_run(&self.context, &self.caller, id).await?;
        if self.reaches(&experiment) {
            self.authorize_experiment(action, &experiment.name)
        } else {
            Err(Failure::not_found("run", id))
        }
    }

    /// Reads a run or logged model for a new version. It must be in the model's project, whatever the caller's permissions.
    pub(super) async fn source_run(&self, id: &str) -> Result<RunContent, Failure> {
        let experiment = covey_tracking::experiment_of_run(&self.context, &self.caller, id).await?;
        if !self.reaches(&experiment) || !self.owns(ObjectKind::Experiment, &experiment.name) {
            return Err(Failure::not_found("run", id));
        }
        self.authorize_experiment(Action::Read, &experiment.name)?;
        covey_tracking::run(&self.context, &self.caller, id).await
    }

    /// Whether the request may learn that the ID of this experiment, or of one of its runs, exists.
    pub(super) fn reaches(&self, experiment: &Experiment) -> bool {
        let kind = ObjectKind::Experiment;
        let name = &experiment.name;
        (self.scope().is_default() || self.owns(kind, name)) && self.visibility.describes(kind, name)
    }

    async fn authorize_experiment_id(&self, action: Action, id: u64) -> Result<(), Failure> {
        if let Some(name) = self.project_default()
            && id == Experiment::DEFAULT
        {
            return self.authorize_experiment(action, &name);
        }
        let experiment = covey_tracking::experiment(&self.context, &self.caller, id).await?;
        if id == Experiment::DEFAULT || self.reaches(&experiment) {
            self.authorize_experiment(action, &experiment.name)
        } else {
            Err(Failure::not_found("experiment", id.to_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_proto::access::calls;

    use super::*;

    #[test]
    fn every_route_has_a_target_and_others_have_none() {
        let routes = calls().filter_map(|(call, _)| call.split(' ').next_back());
        let routes = routes
            .filter(|it| it.starts_with("api/2.0/") || it.contains("dbfs") || it.ends_with("get-artifact"));
        let mut count = 0;
        for route in routes {
            let target = Target::of(&format!("/{route}"));
            assert!(target.is_some(), "{route}");
            assert_eq!(Target::of(&format!("/import/{route}")), target);
            count += 1;
        }
        assert!(count > 50, "{count}");
        for (route, target) in [
            ("/api/2.0/mlflow/traces/get", None),
            ("/api/2.0/mlflow/traces/search", None),
            ("/api/2.0/mlflow/logged-models", Some(Target::ExperimentId)),
            (
                "/api/2.0/mlflow/logged-models/{model_id}/tags",
                Some(Target::LoggedModel),
            ),
            ("/api/2.0/mlflow/artifacts/list", Some(Target::Run)),
            ("/api/2.0/mlflow-artifacts/artifacts", Some(Target::Path)),
            ("/model-versions/get-artifact", Some(Target::Model)),
        ] {
            assert_eq!(Target::of(route), target, "{route}");
        }
    }
}
