//! The permissions that each kind of owner requires for its files.

use covey_cluster::Consistency;
use covey_runtime::error::Failure;
use covey_runtime::lineage::stored_manifest;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::Job;
use covey_state::registry::tracking::RunPart;
use covey_state::registry::{Artifact, ModelVersion};
use covey_state::{Key, Record};

use super::{FileAccess, NO_OWNER};
use crate::Visibility;

/// Whether one owner lets the caller read a file.
pub(super) enum Decision {
    /// This object grants access.
    Allow(Object),
    /// This object denies access, for this reason.
    Deny(Object, String),
}

impl FileAccess {
    /// The current record at the key of an owner.
    pub(super) async fn record(&self, key: &Key) -> Result<Option<Record>, Failure> {
        let groups = &self.context.groups;
        let group = groups.group_of_key(key);
        groups
            .get(&self.caller, group, key.clone(), Consistency::Linearizable)
            .await
    }

    /// Authorizes access to one of a record's files.
    pub(super) async fn decide(
        &self,
        key: &Key,
        record: &Record,
        file: &Artifact,
    ) -> Result<Decision, Failure> {
        match (key, record) {
            (_, Record::ModelVersion(version)) => self.decide_model(version, file).await,
            (_, Record::Dataset(manifest)) => self.decide_dataset(manifest, file).await,
            (_, Record::Job(job)) => self.decide_job(job).await,
            (Key::RunFile(run, _), Record::RunFile(_)) => self.decide_run(run).await,
            _ => Err(Failure::internal(
                "authorizing a file",
                format!("{key:?} has no access rule"),
            )),
        }
    }

    async fn decide_model(&self, version: &ModelVersion, file: &Artifact) -> Result<Decision, Failure> {
        let model = Object::named(ObjectKind::Model, &version.model);
        if !self.may(Action::Read, &model) {
            return Ok(self.unreadable(model));
        }
        let hidden = self
            .pii_policy
            .hidden_in_model(&self.context, &self.caller, version)
            .await?;
        let mut hidden = hidden.into_columns();
        if version.spec.example_files().contains(&file.digest) {
            hidden.extend(self.pii_policy.hidden_in_examples(version));
        }
        Ok(unless_hidden(model, &hidden))
    }

    async fn decide_dataset(&self, manifest: &DatasetManifest, file: &Artifact) -> Result<Decision, Failure> {
        let dataset = Object::named(ObjectKind::Dataset, &manifest.spec.name);
        if !self.may(Action::Read, &dataset) {
            return Ok(self.unreadable(dataset));
        }
        // The other file of a training set is its uploaded spine, which has no values from the feature store.
        let policy = &self.pii_policy;
        let hidden = if file.chunks == manifest.artifact.chunks {
            policy
                .hidden_in_dataset(&self.context, &self.caller, manifest)
                .await?
        } else {
            policy.hidden_in_spine(&manifest.spec, manifest.service_revision)
        };
        Ok(unless_hidden(dataset, &hidden))
    }

    /// The files of a batch prediction are readable by callers that may read the job or could have submitted it. The output repeats
    /// the input rows, so the rules of their view or training set apply too, as do those of the PII that it holds.
    async fn decide_job(&self, job: &Job) -> Result<Decision, Failure> {
        let object = Object::named(ObjectKind::Job, &job.id);
        let spec = &job.spec;
        // The only file of a running build is its uploaded spine, which follows the rule of the training set.
        if let Some(build) = &spec.build {
            let dataset = Object::named(ObjectKind::Dataset, &spec.dataset);
            return Ok(if self.may(Action::Read, &dataset) {
                unless_hidden(
                    dataset,
                    &self
                        .pii_policy
                        .hidden_in_spine(&build.spec, build.pinned.service_revision),
                )
            } else {
                self.unreadable(dataset)
            });
        }
        let may_submit = spec.batch.as_ref().is_some_and(|batch| {
            let deployment = Object::named(ObjectKind::Deployment, &batch.deployment);
            self.may(Action::Write, &object) && self.may(Action::Predict, &deployment)
        });
        if !may_submit && !self.may(Action::Read, &object) {
            return Ok(self.unreadable(object));
        }
        if let Some(batch) = &spec.batch {
            let mut inputs = Vec::from_iter(batch.input.as_ref().and_then(|input| input.object()));
            inputs.extend(batch.replay.iter().flat_map(|it| it.inputs()));
            if let Some(input) = inputs.into_iter().find(|input| !self.may(Action::Read, input)) {
                return Ok(self.unreadable(input));
            }
            let hidden = self
                .pii_policy
                .hidden_in_batch(&self.context, &self.caller, job, batch)
                .await?;
            if !hidden.is_empty() {
                return Ok(unless_hidden(object, &hidden));
            }
        }
        if spec.dataset.is_empty() {
            return Ok(Decision::Allow(object));
        }
        let manifest =
            stored_manifest(&self.context, &self.caller, &spec.dataset, spec.dataset_version).await?;
        let Some(manifest) = manifest else {
            let reason = "the training set of its job no longer exists";
            return Ok(Decision::Deny(object, reason.to_owned()));
        };
        Ok(match self.decide_dataset(&manifest, &manifest.artifact).await? {
            Decision::Allow(_) => Decision::Allow(object),
            denied @ Decision::Deny(..) => denied,
        })
    }

    async fn decide_run(&self, run: &str) -> Result<Decision, Failure> {
        // The files of a run that is being purged can outlive the run and its experiment.
        let mut experiment = Object::all(ObjectKind::Experiment);
        if let Some(Record::Run(run)) = self.record(&Key::Run(run.to_owned(), RunPart::Head)).await? {
            match covey_tracking::experiment(&self.context, &self.caller, run.experiment).await {
                Ok(found) => experiment.name = Some(found.name),
                Err(Failure::NotFound { .. }) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(if self.may(Action::Read, &experiment) {
            Decision::Allow(experiment)
        } else {
            self.unreadable(experiment)
        })
    }

    /// A denial that names the owner only if the caller may know of it.
    fn unreadable(&self, owner: Object) -> Decision {
        let visibility = Visibility::new(&self.authorizer, &self.requester, &self.caller);
        if !visibility.knows(owner.kind, owner.name.as_deref().unwrap_or_default()) {
            return Decision::Deny(owner, NO_OWNER.to_owned());
        }
        let reason = if self.may(Action::Describe, &owner) {
            format!("it requires the permission `read {owner}`")
        } else {
            format!("it requires permission to read the {} that owns it", owner.kind)
        };
        Decision::Deny(owner, reason)
    }
}

fn unless_hidden(owner: Object, hidden: &[String]) -> Decision {
    if hidden.is_empty() {
        return Decision::Allow(owner);
    }
    let columns = hidden.join("`, `");
    let reason =
        format!("{owner} holds personal data from `{columns}`, which requires `read` on the PII columns");
    Decision::Deny(owner, reason)
}
