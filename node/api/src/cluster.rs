//! The `Cluster` and `Admin` services. They only convert requests and replies; other modules do the work.

use covey_auth::Visibility;
use covey_http::admission::Guard;
use covey_membership::{
    IfTaken, Membership, PeerDiscovery, activity, admin, groups, namespaces, replication, report,
};
use covey_membership::{backup, reclaim, recovery, skip, splits, upgrade, verify};
use covey_ops::doctor::TaskCauses;
use covey_ops::garbage::held;
use covey_ops::owners::Succession;
use covey_ops::{cost, doctor};
use covey_proto::access::names::kind_of;
use covey_proto::metadata::with_warning;
use covey_proto::v1;
use covey_proto::v1::admin_server::{Admin, AdminServer};
use covey_proto::v1::cluster_server::{Cluster, ClusterServer};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::access::{Action, Object, ObjectKind, WorkKind};
use covey_state::topology::NodeSpec;
use covey_state::topology::backup::BackupCommand;
use covey_tls::TlsConnectInfo;
use futures::stream::BoxStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument as _;

/// The maximum number of progress messages buffered for the caller.
const PROGRESS_MAX: usize = 16;

/// The implementation of both services.
#[derive(Clone)]
pub struct ClusterApi {
    context: Context,
    membership: Membership,
}

impl ClusterApi {
    /// Creates the services of the node to which `context` belongs.
    pub fn new(context: Context, membership: Membership) -> Self {
        Self { context, membership }
    }

    /// The `Cluster` service.
    pub fn cluster(&self) -> ClusterServer<Self> {
        ClusterServer::new(self.clone())
    }

    /// The `Admin` service.
    pub fn admin(&self) -> AdminServer<Self> {
        AdminServer::new(self.clone())
    }
}

/// Whether the request lists a finding about the cluster, a deployment, a source or a view.
fn is_listed(visibility: &Visibility, finding: &v1::Finding) -> bool {
    match finding.topic.as_str() {
        "deployment" => visibility.lists(ObjectKind::Deployment, &finding.subject),
        // The nodes' settings hold the locations and receivers of every project.
        "settings" => visibility.sees_cluster(),
        _ => crate::references::of_subject(&finding.subject)
            .is_none_or(|(kind, name)| visibility.lists(kind, name)),
    }
}

impl Cluster for ClusterApi {
    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::ClusterStatus>, Status> {
        // A corrupt node asks for the groups on the peer port, where it has no guard and so sees no views.
        let visibility = Guard::visibility(request.extensions()).ok();
        let mut status = admin::status(&self.context, &Caller::of(&request)).await?;
        let is_listed = |view: &str| {
            let visibility = visibility.as_ref();
            visibility.is_some_and(|it| it.lists(ObjectKind::View, view))
        };
        status.stream_recoveries.retain_mut(|recovery| {
            recovery.incomplete.retain(|it| is_listed(&it.view));
            if is_listed(&recovery.stream) {
                return true;
            }
            // A caller who sees only a view still learns that it is incomplete.
            *recovery = v1::StreamRecovery {
                in_progress: true,
                incomplete: std::mem::take(&mut recovery.incomplete),
                ..v1::StreamRecovery::default()
            };
            !recovery.incomplete.is_empty()
        });
        Ok(Response::new(status))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinReply>, Status> {
        let caller = Caller::of(&request);
        // The certificate name comes from the connection.
        let certificate_name = request.extensions().get::<TlsConnectInfo>();
        let certificate_name = certificate_name.and_then(|connection| connection.subject.as_ref()?.node());
        let if_taken = if request.get_ref().replace { IfTaken::Replace } else { IfTaken::Fail };
        let spec = NodeSpec {
            certificate: certificate_name.map(str::to_owned),
            ..request.into_inner().into()
        };
        let reply = covey_membership::admit(&self.context, &caller, spec, if_taken).await?;
        Ok(Response::new(reply))
    }

    async fn meet(&self, request: Request<v1::MeetRequest>) -> Result<Response<v1::MeetReply>, Status> {
        let meeting = PeerDiscovery::new(self.context.clone());
        Ok(Response::new(meeting.handle_probe(request.into_inner()).await?))
    }

    async fn set_node_state(
        &self,
        request: Request<v1::SetNodeStateRequest>,
    ) -> Result<Response<v1::SetNodeStateReply>, Status> {
        let caller = Caller::of(&request);
        let node = admin::set_node_state(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(v1::SetNodeStateReply { node: Some(node) }))
    }

    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsReply>, Status> {
        let caller = Caller::of(&request);
        let replicas = if request.into_inner().all_nodes {
            admin::all_replicas(&self.context, &caller).await
        } else {
            report::local_replicas(&self.context)
        };
        Ok(Response::new(v1::ListGroupsReply { replicas }))
    }

    async fn get_group(
        &self,
        request: Request<v1::GetGroupRequest>,
    ) -> Result<Response<v1::GroupDetail>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let group = covey_state::GroupId::new(request.into_inner().group);
        let mut detail = groups::show(&self.context, &caller, group).await?;
        let is_visible =
            visibility.sees_cluster() || visibility.describes(ObjectKind::Namespace, &detail.namespace);
        if !is_visible && !detail.namespace.is_empty() {
            "(hidden)".clone_into(&mut detail.namespace);
        }
        Ok(Response::new(detail))
    }

    async fn move_replica(
        &self,
        request: Request<v1::MoveReplicaRequest>,
    ) -> Result<Response<v1::GroupDetail>, Status> {
        let caller = Caller::of(&request);
        let detail = groups::move_replica(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(detail))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::GroupDetail>, Status> {
        let caller = Caller::of(&request);
        let detail = groups::transfer_leader(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(detail))
    }

    async fn rebalance(
        &self,
        request: Request<v1::RebalanceRequest>,
    ) -> Result<Response<v1::RebalanceReply>, Status> {
        let caller = Caller::of(&request);
        let reply = groups::rebalance(&self.context, &caller, request.into_inner().dry_run).await?;
        Ok(Response::new(reply))
    }

    type VerifyGroupStream = BoxStream<'static, Result<v1::VerifyGroupReply, Status>>;

    async fn verify_group(
        &self,
        request: Request<v1::VerifyGroupRequest>,
    ) -> Result<Response<Self::VerifyGroupStream>, Status> {
        let caller = Caller::of(&request);
        let context = self.context.clone();
        let (replies, receiver) = tokio::sync::mpsc::channel(PROGRESS_MAX);
        let verifying = async move {
            let last = tokio::select! {
                last = verify::verify(&context, &caller, request.into_inner(), &replies) => last,
                // The caller has closed the stream.
                () = replies.closed() => return,
            };
            // An error means that the caller has closed the stream and needs no response.
            let _ = replies.send(last.map_err(Status::from)).await;
        };
        tokio::spawn(verifying.in_current_span());
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type BackupGroupStream = ReceiverStream<Result<v1::BackupPart, Status>>;

    async fn backup_group(
        &self,
        request: Request<v1::BackupGroupRequest>,
    ) -> Result<Response<Self::BackupGroupStream>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(
            backup::export_group(&self.context, &caller, request.into_inner()).await?,
        ))
    }

    async fn read_log(&self, request: Request<v1::ReadLogRequest>) -> Result<Response<v1::LogPage>, Status> {
        let page = backup::log::read(&self.context, &Caller::of(&request), request.into_inner()).await?;
        Ok(Response::new(page))
    }

    async fn put_backup_schedule(
        &self,
        request: Request<v1::PutBackupScheduleRequest>,
    ) -> Result<Response<v1::PutBackupScheduleReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let spec = request.into_inner().schedule.unwrap_or_default();
        let kind = WorkKind::BackupSchedule;
        let succession = Succession::new(&self.context, &caller, &visibility, kind, &spec.name);
        let store = || backup::schedules::put(&self.context, &caller, spec.clone().into());
        let ((), warning) = succession.apply(store).await?;
        Ok(with_warning(v1::PutBackupScheduleReply {}, warning))
    }

    async fn list_backup_schedules(
        &self,
        request: Request<v1::ListBackupSchedulesRequest>,
    ) -> Result<Response<v1::ListBackupSchedulesReply>, Status> {
        let schedules = backup::schedules::list(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(v1::ListBackupSchedulesReply { schedules }))
    }

    async fn run_backup_schedule(
        &self,
        request: Request<v1::RunBackupScheduleRequest>,
    ) -> Result<Response<v1::RunBackupScheduleReply>, Status> {
        let caller = Caller::of(&request);
        backup::schedules::request(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RunBackupScheduleReply {}))
    }

    async fn remove_backup_schedule(
        &self,
        request: Request<v1::RemoveBackupScheduleRequest>,
    ) -> Result<Response<v1::RemoveBackupScheduleReply>, Status> {
        let caller = Caller::of(&request);
        let command = BackupCommand::Remove(request.into_inner().name);
        backup::schedules::propose(&self.context, &caller, command).await?;
        Ok(Response::new(v1::RemoveBackupScheduleReply {}))
    }

    async fn list_held_uploads(
        &self,
        request: Request<v1::ListHeldUploadsRequest>,
    ) -> Result<Response<v1::ListHeldUploadsReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let page = held::list(&self.context, &caller, &request).await?;
        Ok(Response::new(page))
    }

    async fn release_held_uploads(
        &self,
        request: Request<v1::ReleaseHeldUploadsRequest>,
    ) -> Result<Response<v1::ReleaseHeldUploadsReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let reply = held::release(&self.context, &caller, &request).await?;
        Ok(Response::new(reply))
    }

    async fn set_fence(
        &self,
        request: Request<v1::SetFenceRequest>,
    ) -> Result<Response<v1::SetFenceReply>, Status> {
        backup::log::fence(&self.context, &Caller::of(&request), request.into_inner()).await?;
        Ok(Response::new(v1::SetFenceReply {}))
    }

    async fn plan_recovery(
        &self,
        request: Request<v1::PlanRecoveryRequest>,
    ) -> Result<Response<v1::RecoveryPlan>, Status> {
        let plan = recovery::plan(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        Ok(Response::new(plan))
    }

    async fn recover_groups(
        &self,
        request: Request<v1::RecoverGroupsRequest>,
    ) -> Result<Response<v1::RecoveryPlan>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(
            self.membership
                .recover_groups(&caller, request.into_inner())
                .await?,
        ))
    }

    async fn load_group(
        &self,
        request: Request<Streaming<v1::LoadGroupPart>>,
    ) -> Result<Response<v1::LoadGroupReply>, Status> {
        let caller = Caller::of(&request);
        let parts = Box::pin(request.into_inner());
        Ok(Response::new(self.membership.load_group(&caller, parts).await?))
    }

    async fn skip_entry(
        &self,
        request: Request<v1::SkipEntryRequest>,
    ) -> Result<Response<v1::SkipEntryReply>, Status> {
        let reply = skip::skip(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn list_skipped_entries(
        &self,
        request: Request<v1::ListSkippedEntriesRequest>,
    ) -> Result<Response<v1::ListSkippedEntriesReply>, Status> {
        let reply = skip::list(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(reply))
    }

    async fn get_skipped_entry(
        &self,
        request: Request<v1::SkippedEntryRequest>,
    ) -> Result<Response<v1::GetSkippedEntryReply>, Status> {
        let reply = skip::show(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn delete_skipped_entry(
        &self,
        request: Request<v1::SkippedEntryRequest>,
    ) -> Result<Response<v1::DeleteSkippedEntryReply>, Status> {
        skip::delete(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        Ok(Response::new(v1::DeleteSkippedEntryReply {}))
    }

    async fn reclaim(
        &self,
        request: Request<v1::ReclaimRequest>,
    ) -> Result<Response<v1::ReclaimReply>, Status> {
        let reply = reclaim::reclaim(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn set_replication_factor(
        &self,
        request: Request<v1::SetReplicationFactorRequest>,
    ) -> Result<Response<v1::SetReplicationFactorReply>, Status> {
        let caller = Caller::of(&request);
        let reply = replication::set_factor(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn list_namespaces(
        &self,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Result<Response<v1::ListNamespacesReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let mut reply = namespaces::list(&self.context, &Caller::of(&request), *request.get_ref()).await?;
        reply
            .namespaces
            .retain(|it| visibility.lists(ObjectKind::Namespace, &it.name));
        Ok(Response::new(reply))
    }

    async fn put_namespace(
        &self,
        request: Request<v1::PutNamespaceRequest>,
    ) -> Result<Response<v1::PutNamespaceReply>, Status> {
        let caller = Caller::of(&request);
        let namespace = namespaces::put(&self.context, &caller, request.into_inner()).await?;
        Ok(Response::new(v1::PutNamespaceReply {
            namespace: Some(namespace),
        }))
    }

    async fn split_group(
        &self,
        request: Request<v1::SplitGroupRequest>,
    ) -> Result<Response<v1::SplitGroupReply>, Status> {
        let caller = Caller::of(&request);
        let group = covey_state::GroupId::new(request.into_inner().group);
        let child = splits::split_group(&self.context, &caller, group).await?;
        Ok(Response::new(v1::SplitGroupReply { child }))
    }

    async fn split_namespace(
        &self,
        request: Request<v1::SplitNamespaceRequest>,
    ) -> Result<Response<v1::SplitNamespaceReply>, Status> {
        splits::split_namespace(&self.context, &Caller::of(&request), request.into_inner()).await?;
        Ok(Response::new(v1::SplitNamespaceReply {}))
    }

    async fn set_auto_split(
        &self,
        request: Request<v1::SetAutoSplitRequest>,
    ) -> Result<Response<v1::SetAutoSplitReply>, Status> {
        splits::set_auto_split(&self.context, &Caller::of(&request), request.into_inner()).await?;
        Ok(Response::new(v1::SetAutoSplitReply {}))
    }

    async fn get_upgrade(
        &self,
        request: Request<v1::GetUpgradeRequest>,
    ) -> Result<Response<v1::Upgrade>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let mut status = upgrade::status(&self.context, &Caller::of(&request)).await?;
        status
            .changes
            .retain(|it| kind_of(&it.kind).is_none_or(|kind| visibility.describes(kind, &it.name)));
        covey_ops::owners::add_ownerless(&self.context, &Caller::of(&request), &visibility, &mut status)
            .await;
        Ok(Response::new(status))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::Upgrade>, Status> {
        let status = upgrade::finalize(&self.context, &Caller::of(&request)).await?;
        Ok(Response::new(status))
    }

    async fn get_activity(
        &self,
        request: Request<v1::GetActivityRequest>,
    ) -> Result<Response<v1::GetActivityReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let wanted = request.get_ref().deployment.as_str();
        let history_of = if visibility.describes(ObjectKind::Deployment, wanted) { wanted } else { "" };
        let mut nodes = activity::collect_all(&self.context, &Caller::of(&request), history_of).await;
        for node in &mut nodes {
            node.deployments
                .retain(|it| visibility.lists(ObjectKind::Deployment, &it.deployment));
            node.queues.retain(|it| {
                it.deployment.is_empty() || visibility.lists(ObjectKind::Deployment, &it.deployment)
            });
        }
        Ok(Response::new(v1::GetActivityReply { nodes }))
    }

    async fn get_costs(
        &self,
        request: Request<v1::GetCostsRequest>,
    ) -> Result<Response<v1::GetCostsReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let costs = cost::cluster_costs(&self.context, &caller, &visibility).await?;
        Ok(Response::new(costs))
    }

    async fn examine(
        &self,
        request: Request<v1::ExamineRequest>,
    ) -> Result<Response<v1::ExamineReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let settings = crate::settings::Audit::new(&self.context, &request)?.findings();
        // The permission of `GetEvidence`, which returns the same errors in a node's log.
        let may_read_logs = visibility.allows(Action::Alter, &Object::all(ObjectKind::Cluster));
        let causes = if may_read_logs { TaskCauses::Message } else { TaskCauses::Kind };
        let cluster = doctor::examine_with(&self.context, &caller, doctor::ArtifactCounts::Fresh, causes);
        let deployments = covey_serving::findings(&self.context, &caller);
        let sources = covey_ingest::sources::findings(&self.context, &caller);
        let owners = covey_ops::owners::findings(&self.context, &caller, &visibility);
        let (cluster, deployments, sources, settings, owners) =
            tokio::join!(cluster, deployments, sources, settings, owners);
        let mut findings = [cluster?, deployments, sources].concat();
        findings.retain(|finding| is_listed(&visibility, finding));
        findings.extend(settings.into_iter().chain(owners));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        Ok(Response::new(v1::ExamineReply { findings }))
    }

    async fn get_evidence(
        &self,
        request: Request<v1::GetEvidenceRequest>,
    ) -> Result<Response<v1::Evidence>, Status> {
        let caller = Caller::of(&request);
        let evidence = doctor::node_diagnostics(&self.context, &caller, &request.into_inner().node).await?;
        Ok(Response::new(evidence))
    }
}

impl Admin for ClusterApi {
    async fn get_node(
        &self,
        request: Request<v1::GetNodeRequest>,
    ) -> Result<Response<v1::GetNodeReply>, Status> {
        let mut node = admin::describe(&self.context);
        // It holds the locations and receivers of every project.
        if !Guard::visibility(request.extensions())?.sees_cluster() {
            node.config.clear();
        }
        Ok(Response::new(node))
    }

    async fn take_snapshot(
        &self,
        request: Request<v1::TakeSnapshotRequest>,
    ) -> Result<Response<v1::TakeSnapshotReply>, Status> {
        let group = covey_state::GroupId::new(request.into_inner().group);
        let index = admin::take_snapshot(&self.context, group).await?;
        Ok(Response::new(v1::TakeSnapshotReply { index }))
    }
}
