//! The gRPC service `covey.v1.Serving`: converts requests and replies for serving.

use covey_auth::work::ChangeAccess;
use covey_http::admission::{ErrorFilter, Guard};
use covey_http::arrow_table::TableFormat;
use covey_http::masking;
use covey_ops::owners::Succession;
use covey_proto::metadata::with_warning;
use covey_proto::v1;
use covey_proto::v1::serving_server::Serving;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_serving::{PredictQuery, ReplicaTable};
use covey_state::access::{Action, Object, ObjectKind, WorkKind};
use covey_state::serving::approval::DeploymentChange;
use covey_state::serving::deployment::Deployment;
use covey_state::serving::rollout::ManualAction;
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use crate::conversion;

/// The implementation of the service.
pub struct ServingApi {
    context: Context,
    /// Looked up once, so that predictions need no lookup.
    replica_table: OnceCell<ReplicaTable>,
}

impl ServingApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self {
            context,
            replica_table: OnceCell::new(),
        }
    }
}

impl Serving for ServingApi {
    async fn apply_deployment(
        &self,
        request: Request<v1::ApplyDeploymentRequest>,
    ) -> Result<Response<v1::Deployment>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let spec = request.into_inner().spec.unwrap_or_default();
        let spec = Deployment::try_from(spec).map_err(Failure::from)?;
        ChangeAccess::new(&self.context, &caller, &visibility)
            .deployment(&spec)
            .await?;
        let succession = Succession::new(
            &self.context,
            &caller,
            &visibility,
            WorkKind::Deployment,
            &spec.name,
        );
        let store = || covey_serving::apply(&self.context, &caller, spec.clone());
        let (mut record, warning) = succession.apply(store).await?;
        if let Some(current) = self.context.control.current().deployments.get(&spec.name)
            && current.owner != record.owner
        {
            record.clone_from(current);
        }
        let mut deployment = v1::Deployment::from(record);
        covey_serving::add_blocked_reasons(&self.context, &caller, std::slice::from_mut(&mut deployment))
            .await;
        deployment.blocked_reason = visibility.conceal(&deployment.blocked_reason);
        Ok(with_warning(deployment, warning))
    }

    async fn remove_deployment(
        &self,
        request: Request<v1::RemoveDeploymentRequest>,
    ) -> Result<Response<v1::RemoveDeploymentReply>, Status> {
        let caller = Caller::of(&request);
        covey_serving::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveDeploymentReply {}))
    }

    async fn list_deployments(
        &self,
        request: Request<v1::ListDeploymentsRequest>,
    ) -> Result<Response<v1::ListDeploymentsReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let (_, extensions, request) = request.into_parts();
        let name = request.name;
        let mut deployments = covey_serving::list(&self.context, &caller, &name).await?;
        let is_listed = |spec: &v1::DeploymentSpec| {
            !name.is_empty() || visibility.lists(ObjectKind::Deployment, &spec.name)
        };
        deployments.retain(|deployment| deployment.spec.as_ref().is_some_and(is_listed));
        covey_serving::add_blocked_reasons(&self.context, &caller, &mut deployments).await;
        ErrorFilter::apply_to_all(
            &extensions,
            deployments.iter_mut().map(|it| &mut it.blocked_reason),
        );
        let replicas = deployments.iter_mut().flat_map(|it| &mut it.replicas);
        let errors = replicas.flat_map(|it| {
            it.members
                .iter_mut()
                .map(|it| &mut it.error)
                .chain([&mut it.error, &mut it.warning])
        });
        ErrorFilter::apply_to_all(&extensions, errors);
        Ok(Response::new(v1::ListDeploymentsReply { deployments }))
    }

    async fn predict(
        &self,
        request: Request<v1::PredictRequest>,
    ) -> Result<Response<v1::PredictReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let replica_table = self
            .replica_table
            .get_or_try_init(|| covey_serving::replica_table(&self.context))
            .await?;
        let (_, extensions, mut request) = request.into_parts();
        let format = TableFormat::of(request.rows.as_ref());
        let (rows, bad_cells) = conversion::prediction_rows(&self.context, &caller, &mut request)?;
        let query = PredictQuery::new(rows, request, self.context.groups.cluster_tag())?;
        let reply = covey_serving::predict(&self.context, replica_table, &caller, &query).await?;
        let mut reply = masking::prediction(reply, &pii_policy);
        conversion::explain(&bad_cells, &mut reply.reasons);
        ErrorFilter::apply_to_all(&extensions, &mut reply.reasons);
        reply.features = format.encode(reply.features)?;
        if let Some(outputs) = &mut reply.output_values {
            outputs.table = format.encode(outputs.table.take())?;
        }
        Ok(Response::new(reply))
    }

    async fn recommend(
        &self,
        request: Request<v1::RecommendRequest>,
    ) -> Result<Response<v1::RecommendReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let look_up = || covey_serving::replica_table(&self.context);
        let replica_table = self.replica_table.get_or_try_init(look_up).await?;
        let access = (&caller, &pii_policy);
        let request = request.into_inner();
        let reply = crate::recommend::recommend(&self.context, replica_table, access, request).await?;
        Ok(Response::new(reply))
    }

    async fn approve_deployment(
        &self,
        request: Request<v1::ApproveDeploymentRequest>,
    ) -> Result<Response<v1::ApproveDeploymentReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        if !request.replay.is_empty() {
            visibility.require(Action::Describe, Object::named(ObjectKind::Job, &request.replay))?;
            let change = DeploymentChange::try_from(request.change.clone().unwrap_or_default())
                .map_err(Failure::from)?;
            covey_batch::replay::check_evidence(
                &self.context,
                &caller,
                &request.replay,
                &request.name,
                &change,
            )
            .await?;
        }
        covey_serving::approve(&self.context, &caller, request).await?;
        Ok(Response::new(v1::ApproveDeploymentReply {}))
    }

    async fn roll_back(
        &self,
        request: Request<v1::RollBackRequest>,
    ) -> Result<Response<v1::RolloutStatus>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(
            covey_serving::roll_back(&self.context, &caller, request.into_inner()).await?,
        ))
    }

    async fn steer_rollout(
        &self,
        request: Request<v1::SteerRolloutRequest>,
    ) -> Result<Response<v1::RolloutStatus>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let order = ManualAction::try_from(request.order()).map_err(Failure::from)?;
        let status =
            covey_serving::apply_action(&self.context, &caller, &request.name, order, request.reason).await?;
        Ok(Response::new(status))
    }
}
