//! Translates MLflow's names and experiment IDs between the request's project and the store.
//!
//! Clients assume that ID 0 is the experiment `Default`. In a project, it stands for `PROJECT.Default`, which the first write creates.

use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::{Scope, qualify};
use covey_state::registry::tracking::{Experiment, Run};

use super::artifact_path::ArtifactPath;
use super::error::MlflowError;
use super::names::to_internal_name;
use super::request::MlflowRequest;

impl MlflowRequest {
    /// The request's project.
    pub(super) const fn scope(&self) -> &Scope {
        self.caller.scope()
    }

    /// Whether an object belongs to the request's project.
    pub(super) fn owns(&self, kind: ObjectKind, stored: &str) -> bool {
        self.visibility.rules().project_of(kind, stored) == self.scope().project()
    }

    /// The stored name for an MLflow model name, in which a dot is an ordinary character.
    pub(super) fn stored_model(&self, name: &str) -> String {
        qualify(self.scope().project(), &to_internal_name(name))
    }

    /// The field `path`, with a stored model name.
    pub(super) fn artifact_path(&self) -> Result<ArtifactPath, MlflowError> {
        let mut path = ArtifactPath::parse(self.fields.string_or_empty("path")?)?;
        if let ArtifactPath::Version { model, .. } = &mut path {
            *model = self.scope().resolve(&*model).into_owned();
        }
        Ok(path)
    }

    /// The stored name of the experiment that ID 0 stands for; `None` in the default project, where it is a real ID.
    pub(super) fn project_default(&self) -> Option<String> {
        let scope = self.scope();
        (!scope.is_default()).then(|| qualify(scope.project(), Experiment::DEFAULT_NAME))
    }

    /// The project's default experiment before its first use. Its ID is only for display.
    pub(super) fn initial_default(&self) -> Option<Experiment> {
        let project = self.visibility.rules().project(self.scope().project())?;
        Some(Experiment {
            name: self.project_default()?,
            ..Experiment::initial(project.created_at)
        })
    }

    /// The stored ID of an experiment that the request writes to.
    pub(super) async fn experiment_for_write(&self, id: u64) -> Result<u64, Failure> {
        if id != Experiment::DEFAULT {
            return Ok(id);
        }
        let Some(name) = self.project_default() else {
            return Ok(id);
        };
        // A retry skips the creation, which must therefore not shift the numbers of the request's other parts.
        let mut caller = self.caller.restart(self.caller.deadline);
        caller.request_id = self.caller.isolated_id(self.caller.request_id);
        let experiment = covey_tracking::ensure_experiment(&self.context, &caller, &name).await?;
        Ok(experiment.id)
    }

    /// An experiment with the name and ID that the project's clients use.
    pub(super) fn display_experiment(&self, mut experiment: Experiment) -> Experiment {
        if self.project_default().is_some_and(|name| name == experiment.name) {
            experiment.id = Experiment::DEFAULT;
        }
        experiment.name = self.scope().display_label(&experiment.name).into_owned();
        experiment
    }

    /// Gives a run the experiment ID that the project's clients use.
    pub(super) async fn display_run(&self, run: &mut Run) -> Result<(), Failure> {
        if !self.scope().is_default() {
            let experiment = covey_tracking::experiment(&self.context, &self.caller, run.experiment).await?;
            run.experiment = self.display_experiment(experiment).id;
        }
        Ok(())
    }
}
