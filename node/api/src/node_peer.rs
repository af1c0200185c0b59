//! The gRPC service for peers. It delegates each call to the module that handles it.

mod records;

use std::sync::Arc;

use covey_cluster::Probation;
use covey_cluster::membership::MemberStatus;
use covey_membership::backup;
use covey_membership::{Membership, activity, reclaim, report};
use covey_ops::garbage::held;
use covey_ops::{cost, doctor, erasure};
use covey_proto::node::v1 as node_v1;
use covey_proto::node::v1::node_peer_server::{NodePeer, NodePeerServer};
use covey_proto::v1;
use covey_runtime::artifacts::{Check, WriteKind};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_serving::ReplicaTable;
use covey_state::{ClusterFeature, Digest, GroupId};
use futures::stream::BoxStream;
use tokio::sync::OnceCell;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

/// The implementation of the service.
#[derive(Clone)]
pub struct NodePeerApi {
    context: Context,
    membership: Membership,
    /// Looked up once, so that predictions need no lookup.
    replica_table: Arc<OnceCell<ReplicaTable>>,
}

impl NodePeerApi {
    /// The service of the node that `context` belongs to.
    pub fn server(
        context: Context,
        membership: Membership,
    ) -> InterceptedService<NodePeerServer<Self>, impl Interceptor + Clone> {
        let interceptor_context = context.clone();
        let service = NodePeerServer::new(Self {
            context,
            membership,
            replica_table: Arc::default(),
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
        InterceptedService::new(service, move |request: Request<()>| {
            check_caller(&interceptor_context, &request)?;
            Ok(request)
        })
    }
}

/// Rejects calls meant for another cluster, which can happen when an address is reused. Release 0.1 nodes do not identify
/// themselves, so anonymous calls are accepted until the cluster version rules out that release.
fn check_caller(context: &Context, request: &Request<()>) -> Result<(), Status> {
    let caller = context.groups.host().caller_of(request)?;
    if caller.is_none()
        && context
            .control
            .current()
            .version()
            .supports(ClusterFeature::AccessControl)
    {
        return Err(Status::unauthenticated(
            "only nodes of this cluster are served here, and the call has no node identity",
        ));
    }
    Ok(())
}

fn parse_digest(bytes: bytes::Bytes) -> Result<Digest, Failure> {
    let invalid = |_| Failure::invalid("digest", format!("expected 32 bytes, got {}", bytes.len()));
    Ok(Digest::new((*bytes).try_into().map_err(invalid)?))
}

impl NodePeer for NodePeerApi {
    async fn put_chunk(
        &self,
        request: Request<node_v1::PutChunkRequest>,
    ) -> Result<Response<node_v1::PutChunkReply>, Status> {
        let node_v1::PutChunkRequest { data, repair } = request.into_inner();
        let kind = if repair { WriteKind::Repair } else { WriteKind::Upload };
        let digest = self.context.artifacts.put_local(data, kind).await?;
        Ok(Response::new(node_v1::PutChunkReply {
            digest: bytes::Bytes::copy_from_slice(digest.as_bytes()),
        }))
    }

    async fn get_chunk(
        &self,
        request: Request<node_v1::GetChunkRequest>,
    ) -> Result<Response<node_v1::GetChunkReply>, Status> {
        let digest = parse_digest(request.into_inner().digest)?;
        let data = self.context.artifacts.local_for_peer(digest).await?;
        Ok(Response::new(node_v1::GetChunkReply { data }))
    }

    async fn check_chunks(
        &self,
        request: Request<node_v1::CheckChunksRequest>,
    ) -> Result<Response<node_v1::CheckChunksReply>, Status> {
        let node_v1::CheckChunksRequest { digests, verify } = request.into_inner();
        let chunks = digests.into_iter().map(parse_digest).collect::<Result<_, _>>()?;
        let check = if verify { Check::Checksum } else { Check::Presence };
        let present = self.context.artifacts.check_local(chunks, check).await?;
        Ok(Response::new(node_v1::CheckChunksReply { present }))
    }

    async fn list_held_uploads(
        &self,
        request: Request<v1::ListHeldUploadsRequest>,
    ) -> Result<Response<v1::ListHeldUploadsReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let page = held::list_local(&self.context, &caller, &request).await?;
        Ok(Response::new(page))
    }

    async fn release_held_uploads(
        &self,
        request: Request<v1::ReleaseHeldUploadsRequest>,
    ) -> Result<Response<v1::ReleaseHeldUploadsReply>, Status> {
        held::release_local(&self.context, &request.into_inner()).await?;
        Ok(Response::new(v1::ReleaseHeldUploadsReply::default()))
    }

    async fn find_uploads(
        &self,
        request: Request<node_v1::FindUploadsRequest>,
    ) -> Result<Response<node_v1::FindUploadsReply>, Status> {
        let mut found = Vec::new();
        for receipt in request.into_inner().receipts {
            found.push(self.context.upload_receipts.contains(parse_digest(receipt)?));
        }
        Ok(Response::new(node_v1::FindUploadsReply { found }))
    }

    async fn read_records(
        &self,
        request: Request<node_v1::ReadRecordsRequest>,
    ) -> Result<Response<node_v1::ReadRecordsReply>, Status> {
        let caller = Caller::of(&request);
        let reply = records::read(&self.context.groups, &caller, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn read_features_batch(
        &self,
        request: Request<node_v1::ReadFeaturesBatchRequest>,
    ) -> Result<Response<node_v1::ReadFeaturesBatchReply>, Status> {
        let caller = Caller::of(&request);
        let reply = covey_features::group::serve_batch(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn read_features(
        &self,
        request: Request<node_v1::ReadFeaturesRequest>,
    ) -> Result<Response<node_v1::ReadFeaturesReply>, Status> {
        let caller = Caller::of(&request);
        let reply = covey_features::group::serve(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn read_vector_index(
        &self,
        request: Request<node_v1::ReadVectorIndexRequest>,
    ) -> Result<Response<node_v1::ReadVectorIndexReply>, Status> {
        let page = covey_vectors::read_stored(&self.context, request.into_inner()).await?;
        Ok(Response::new(page))
    }

    async fn train(
        &self,
        request: Request<node_v1::TrainRequest>,
    ) -> Result<Response<node_v1::TrainReply>, Status> {
        Ok(Response::new(
            covey_training::train(&self.context, request.into_inner()).await?,
        ))
    }

    type GrowStream = BoxStream<'static, Result<node_v1::GrowReply, Status>>;

    async fn grow(
        &self,
        request: Request<Streaming<node_v1::GrowRequest>>,
    ) -> Result<Response<Self::GrowStream>, Status> {
        let replies = covey_training::grow(self.context.clone(), request.into_inner());
        Ok(Response::new(replies))
    }

    async fn predict_piece(
        &self,
        request: Request<node_v1::PredictPieceRequest>,
    ) -> Result<Response<node_v1::PredictPieceReply>, Status> {
        Ok(Response::new(
            covey_batch::predict_piece(&self.context, request.into_inner()).await?,
        ))
    }

    async fn wake_coordinator(
        &self,
        _request: Request<node_v1::WakeCoordinatorRequest>,
    ) -> Result<Response<node_v1::WakeCoordinatorReply>, Status> {
        self.context.jobs.wake();
        Ok(Response::new(node_v1::WakeCoordinatorReply {}))
    }

    async fn tell_progress(
        &self,
        request: Request<node_v1::TellProgressRequest>,
    ) -> Result<Response<node_v1::TellProgressReply>, Status> {
        let progress = covey_training::local_progress(&self.context, &request.into_inner().job);
        Ok(Response::new(node_v1::TellProgressReply { progress }))
    }

    async fn flush_drift(
        &self,
        request: Request<node_v1::FlushDriftRequest>,
    ) -> Result<Response<node_v1::FlushDriftReply>, Status> {
        Ok(Response::new(
            covey_drift::flush_local(&self.context, request.into_inner()).await?,
        ))
    }

    async fn predict(
        &self,
        request: Request<v1::PredictRequest>,
    ) -> Result<Response<v1::PredictReply>, Status> {
        let caller = Caller::of(&request);
        let look_up = || covey_serving::replica_table(&self.context);
        let replica_table = self.replica_table.get_or_try_init(look_up).await?;
        Ok(covey_serving::predict_local(&self.context, replica_table, &caller, request).await?)
    }

    async fn await_catalog(
        &self,
        request: Request<node_v1::AwaitCatalogRequest>,
    ) -> Result<Response<node_v1::AwaitCatalogReply>, Status> {
        let caller = Caller::of(&request);
        let index = request.into_inner().index;
        let is_applied = |catalog: &ControlState| catalog.index >= index;
        self.context.control.wait_for(is_applied, caller.deadline).await?;
        Ok(Response::new(node_v1::AwaitCatalogReply {}))
    }

    async fn lock_models(
        &self,
        request: Request<node_v1::LockModelsRequest>,
    ) -> Result<Response<node_v1::LockModelsReply>, Status> {
        let lease = covey_runtime::model_lock::serve(&self.context, request.get_ref());
        Ok(Response::new(node_v1::LockModelsReply { lease }))
    }

    async fn tell_time(
        &self,
        request: Request<node_v1::TellTimeRequest>,
    ) -> Result<Response<node_v1::TellTimeReply>, Status> {
        let (_, disk_full) = self.context.disks.local();
        let groups = &self.context.groups;
        let catalog = self.context.control.current();
        let peer = groups.host().caller_of(&request)?;
        let peer = peer.and_then(|peer| catalog.nodes.get(&peer));
        Ok(Response::new(node_v1::TellTimeReply {
            control_staleness_micros: u64::try_from(groups.control_staleness().as_micros()).ok(),
            is_caller_removed: peer.is_some_and(|it| it.state == covey_state::topology::NodeState::Removed),
            micros: self.context.clock.now().micros(),
            disk_full,
        }))
    }

    async fn report(
        &self,
        request: Request<node_v1::ReportRequest>,
    ) -> Result<Response<node_v1::ReportReply>, Status> {
        let filter = request.into_inner().deployments;
        let deployments = covey_serving::report(&self.context, filter.as_ref())
            .await
            .unwrap_or_default();
        Ok(Response::new(node_v1::ReportReply {
            deployments,
            ..report::local_report(&self.context)
        }))
    }

    async fn open_replica(
        &self,
        request: Request<node_v1::OpenReplicaRequest>,
    ) -> Result<Response<node_v1::OpenReplicaReply>, Status> {
        let request = request.into_inner();
        let probation = Probation {
            term: request.term,
            index: request.last_log_index,
        };
        let members = self.membership.members();
        let opened = members.open_replica(GroupId::new(request.group), probation).await;
        opened.map_err(Failure::from)?;
        Ok(Response::new(node_v1::OpenReplicaReply {}))
    }

    async fn is_member(
        &self,
        request: Request<node_v1::IsMemberRequest>,
    ) -> Result<Response<node_v1::IsMemberReply>, Status> {
        let caller = Caller::of(&request);
        let message = request.into_inner();
        let node = message
            .node
            .parse()
            .map_err(|_| Failure::invalid("node", format!("`{}` is not a node id", message.node)))?;
        let part = self
            .membership
            .members()
            .member_status(GroupId::new(message.group), node, caller.deadline)
            .await;
        let known = part != MemberStatus::Unknown;
        let member = part == MemberStatus::Member;
        Ok(Response::new(node_v1::IsMemberReply { known, member }))
    }

    async fn dismiss(
        &self,
        request: Request<node_v1::DismissRequest>,
    ) -> Result<Response<node_v1::DismissReply>, Status> {
        let caller = Caller::of(&request);
        let node_v1::DismissRequest { group, node } = request.into_inner();
        let id = node
            .parse()
            .map_err(|_| Failure::invalid("node", format!("`{node}` is not a node id")))?;
        let members = self.membership.members();
        let dismissed = members.dismiss(GroupId::new(group), id, caller.deadline).await;
        dismissed.map_err(Failure::from)?;
        Ok(Response::new(node_v1::DismissReply {}))
    }

    async fn condemn(
        &self,
        request: Request<node_v1::CondemnRequest>,
    ) -> Result<Response<node_v1::CondemnReply>, Status> {
        let node_v1::CondemnRequest { group, reason } = request.into_inner();
        self.context
            .groups
            .host()
            .mark_diverged(GroupId::new(group), &reason);
        Ok(Response::new(node_v1::CondemnReply {}))
    }

    type BackupGroupStream = ReceiverStream<Result<v1::BackupPart, Status>>;

    async fn backup_group(
        &self,
        request: Request<v1::BackupGroupRequest>,
    ) -> Result<Response<Self::BackupGroupStream>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(
            backup::export_local_group(&self.context, &caller, request.into_inner()).await?,
        ))
    }

    async fn read_log(&self, request: Request<v1::ReadLogRequest>) -> Result<Response<v1::LogPage>, Status> {
        let page =
            backup::log::read_local(&self.context, &Caller::of(&request), request.into_inner()).await?;
        Ok(Response::new(page))
    }

    async fn survey_replicas(
        &self,
        _: Request<node_v1::SurveyReplicasRequest>,
    ) -> Result<Response<node_v1::SurveyReplicasReply>, Status> {
        Ok(Response::new(self.membership.survey_replicas()))
    }

    async fn recover_group(
        &self,
        request: Request<node_v1::RecoverGroupRequest>,
    ) -> Result<Response<node_v1::RecoverGroupReply>, Status> {
        self.membership.restart_replica(request.into_inner()).await?;
        Ok(Response::new(node_v1::RecoverGroupReply {}))
    }

    async fn load_group(
        &self,
        request: Request<Streaming<v1::LoadGroupPart>>,
    ) -> Result<Response<v1::LoadGroupReply>, Status> {
        Ok(Response::new(
            self.membership
                .load_group_here(Box::pin(request.into_inner()))
                .await?,
        ))
    }

    async fn reclaim(
        &self,
        _: Request<node_v1::ReclaimRequest>,
    ) -> Result<Response<node_v1::ReclaimReply>, Status> {
        let freed_bytes = reclaim::reclaim_local(&self.context).await?;
        Ok(Response::new(node_v1::ReclaimReply { freed_bytes }))
    }

    async fn clean_erased(
        &self,
        request: Request<node_v1::CleanErasedRequest>,
    ) -> Result<Response<node_v1::CleanErasedReply>, Status> {
        let caller = Caller::of(&request);
        let positions = request.into_inner().positions.into_iter();
        let positions = positions.map(|position| (GroupId::new(position.group), position.index));
        erasure::purge_local(&self.context, &caller, positions.collect()).await?;
        Ok(Response::new(node_v1::CleanErasedReply {}))
    }

    async fn tell_activity(
        &self,
        request: Request<node_v1::TellActivityRequest>,
    ) -> Result<Response<v1::NodeActivity>, Status> {
        let history_of = request.into_inner().history_of;
        Ok(Response::new(activity::report(&self.context, &history_of).await))
    }

    async fn tell_costs(
        &self,
        _: Request<node_v1::TellCostsRequest>,
    ) -> Result<Response<node_v1::NodeCosts>, Status> {
        Ok(Response::new(cost::local_costs(&self.context).await))
    }

    async fn tell_evidence(
        &self,
        _: Request<node_v1::TellEvidenceRequest>,
    ) -> Result<Response<v1::Evidence>, Status> {
        Ok(Response::new(doctor::local_diagnostics(&self.context)?))
    }
}
