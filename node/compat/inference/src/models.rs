//! Model queries and repository changes.

use covey_auth::work::ChangeAccess;
use covey_auth::{PiiPolicy, Visibility};
use covey_http::masking;
use covey_proto::convert::inference::model::ServedModel;
use covey_proto::convert::inference::repository;
use covey_proto::convert::inference::request::version;
use covey_proto::inference::{ModelStatistics, RepositoryIndexResponse};
use covey_proto::node::v1::DeploymentFilter;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_serving::ReplicaTable;
use covey_state::access::ObjectKind;
use tonic::{Code, Status};

use super::InferenceApi;

/// A model name and version from a request. An empty version selects the served one.
pub(super) type NameAndVersion<'a> = (&'a str, &'a str);

impl InferenceApi {
    /// The replicas of this node.
    pub(super) async fn replicas(&self) -> Result<&ReplicaTable, Failure> {
        let find = || covey_serving::replica_table(&self.context);
        self.replica_table.get_or_try_init(find).await
    }

    /// Rejects an unknown model.
    pub(super) fn check_exists(&self, name: &str) -> Result<(), Status> {
        let catalog = self.context.control.current();
        if catalog.deployments.contains_key(name) {
            return Ok(());
        }
        match Status::from(self.context.control.missing("deployment", name)) {
            // Use Triton's wording, which clients recognize.
            status if status.code() == Code::NotFound => Err(unknown_model(format!("'{name}' is not found"))),
            status => Err(status),
        }
    }

    /// Whether a replica can predict with this version.
    pub(super) async fn is_ready(
        &self,
        caller: &Caller,
        (name, number): NameAndVersion<'_>,
    ) -> Result<bool, Status> {
        let requested = version(number)?;
        if self.check_exists(name).is_err() {
            return Ok(false);
        }
        let is_ready = |replica: &v1::Replica| {
            replica.state == "ready" && requested.is_none_or(|requested| requested == replica.version)
        };
        // Query other nodes only if needed, because an unreachable node delays the response.
        let filter = DeploymentFilter {
            names: vec![name.to_owned()],
            with_busy: false,
        };
        let local = self
            .replicas()
            .await?
            .report(self.context.groups.node(), Some(&filter));
        let mut local = local.iter().filter(|report| report.deployment == name);
        if local.any(|report| report.replicas.iter().any(is_ready)) {
            return Ok(true);
        }
        let deployments = covey_serving::list(&self.context, caller, name).await?;
        let mut replicas = deployments.iter().flat_map(|deployment| &deployment.replicas);
        Ok(replicas.any(is_ready))
    }

    /// The description of a model. Only its own name is a stored one.
    pub(super) async fn model(
        &self,
        caller: &Caller,
        (name, number): NameAndVersion<'_>,
        pii_policy: &PiiPolicy,
    ) -> Result<ServedModel, Status> {
        let requested = version(number)?;
        self.check_exists(name)?;
        let model = covey_serving::describe(&self.context, caller, name).await?;
        match requested.filter(|requested| !model.versions.contains(requested)) {
            None => {
                let mut model = masking::served_model(&self.context, caller, model, pii_policy).await?;
                model.model = local(caller, &model.model);
                model.service = model.service.map(|service| local(caller, &service));
                Ok(model)
            }
            Some(requested) => Err(unknown_model(format!(
                "'{name}' version {requested} is not found"
            ))),
        }
    }

    /// The statistics of one model, or of all that the request may list, on this node.
    pub(super) async fn statistics(
        &self,
        visibility: &Visibility,
        (name, number): NameAndVersion<'_>,
    ) -> Result<Vec<ModelStatistics>, Status> {
        let requested = version(number)?;
        if !name.is_empty() {
            self.check_exists(name)?;
        }
        let mut statistics = self.replicas().await?.statistics();
        statistics.retain(|model| {
            let is_match = match name {
                "" => visibility.lists(ObjectKind::Deployment, &model.name),
                name => model.name == name,
            };
            is_match && requested.is_none_or(|requested| model.version == requested.to_string())
        });
        Ok(statistics)
    }

    /// The deployments that the request may list, or only those that can predict.
    pub(super) async fn index(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        ready: bool,
    ) -> Result<RepositoryIndexResponse, Status> {
        let deployments = covey_serving::list(&self.context, caller, "").await?;
        let mut index = repository::index(&deployments, ready);
        index
            .models
            .retain(|model| visibility.lists(ObjectKind::Deployment, &model.name));
        for model in &mut index.models {
            model.reason = visibility.conceal(&model.reason);
        }
        Ok(index)
    }

    /// Deploys a registered model.
    pub(super) async fn load(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<(), Status> {
        let loading = async {
            let new = covey_serving::deployment_to_load(&self.context, caller, name).await?;
            if let Some(spec) = &new {
                ChangeAccess::new(&self.context, caller, visibility)
                    .deployment(spec)
                    .await?;
            }
            covey_serving::load(&self.context, caller, name, new).await
        };
        let loaded: Result<(), Failure> = loading.await;
        loaded.map_err(|failure| with_context(failure, &format!("failed to load '{name}'")))
    }

    /// Removes a deployment.
    pub(super) async fn unload(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        let unloaded = covey_serving::unload(&self.context, caller, name).await;
        unloaded.map_err(|failure| with_context(failure, &format!("failed to unload '{name}'")))
    }
}

/// The name of an object in the caller's project.
pub(super) fn local(caller: &Caller, stored: &str) -> String {
    caller.scope().display(stored).into_owned()
}

/// The error for a model or version that does not exist.
pub(super) fn unknown_model(detail: String) -> Status {
    Status::not_found(format!("Request for unknown model: {detail}"))
}

/// Converts a failure to a status, prefixing the message with the failed operation.
fn with_context(failure: Failure, operation: &str) -> Status {
    let status = Status::from(failure);
    let message = format!("{operation}, {}", status.message());
    Status::with_metadata(status.code(), message, status.metadata().clone())
}
