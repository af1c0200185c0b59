//! Applies definitions in dependency order.

use std::collections::{BTreeSet, VecDeque};

use covey_client::Client;
use covey_proto::metadata::{ALL_PROJECTS, warning};
use covey_proto::v1;
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::status::{self, during, with_next_step};
use crate::{Defined as _, Kind, Object, ordered, project, prune, settings, topology};

/// Limits of catalog requests. A request with few objects finishes long before its deadline; requests in flight at the same time
/// share disk syncs.
const OBJECTS_PER_REQUEST: usize = 100;
const REQUESTS_IN_FLIGHT: usize = 16;
/// A call begins new steps only in this fraction of its time, so that each step has most of the client's timeout.
const STEPS_WITHIN: f64 = 0.1;

/// A definition and its position in the request.
type Entry<'a> = (u32, &'a Object);

/// One call of `Apply`.
struct Call<'a> {
    client: Client,
    request: &'a v1::ApplyRequest,
    objects: Vec<Entry<'a>>,
    pending: VecDeque<Entry<'a>>,
    steps_end: Instant,
    deadline: Instant,
    reply: v1::ApplyReply,
}

/// Applies the next definitions by `deadline`. A temporary error is returned only if the call has made no progress, so that the client
/// can repeat it on another node. Any other error is in the reply, with the definitions that precede it.
pub fn apply<'a>(
    client: &'a Client,
    request: &'a v1::ApplyRequest,
    deadline: Instant,
) -> BoxFuture<'a, Result<v1::ApplyReply, Status>> {
    Box::pin(async move {
        let mut objects = ordered(request)?;
        let now = Instant::now();
        if request.atomic {
            objects.sort_by_key(|(_, it)| (it.kind() > Kind::FeatureService, it.kind() == Kind::Share));
        }
        let applied: BTreeSet<u32> = request.applied.iter().map(|it| it.position).collect();
        let mut call = Call {
            client: client.in_project(&request.project),
            request,
            pending: objects
                .iter()
                .copied()
                .filter(|(position, _)| !applied.contains(position))
                .collect(),
            objects,
            steps_end: now + deadline.saturating_duration_since(now).mul_f64(STEPS_WITHIN),
            deadline,
            reply: v1::ApplyReply::default(),
        };
        match call.run().await {
            Ok(()) => {}
            Err(status) if !status::is_temporary(&status) => {
                call.reply.failure = Some(status::failure(&status))
            }
            Err(_) if call.has_progressed() => {}
            Err(status) => return Err(status),
        }
        Ok(call.reply)
    })
}

impl Call<'_> {
    fn has_progressed(&self) -> bool {
        !self.reply.applied.is_empty() || !self.reply.removed.is_empty()
    }

    fn is_over(&self) -> bool {
        self.has_progressed() && Instant::now() >= self.steps_end
    }

    async fn run(&mut self) -> Result<(), Status> {
        while !self.is_over() {
            let next = self.pending.front().copied();
            let done = &self.objects[..self.objects.len() - self.pending.len()];
            let Some((position, object)) = next else {
                return self.finish().await;
            };
            if object.kind().is_delegated() {
                self.reply.delegated = Some(position);
                break;
            } else if object.kind().is_in_catalog() {
                if !done.iter().any(|(_, it)| it.kind().is_in_catalog()) {
                    let objects = self.objects.iter().map(|(_, it)| *it).collect();
                    self.reply.settings =
                        settings::plan_readers(&self.client, objects, self.request.atomic).await;
                }
                self.declare_catalog(object.kind()).await?;
            } else {
                let version = self
                    .apply(object)
                    .await
                    .map_err(|status| during(&status, &object.title()))?;
                self.advance(version);
            }
        }
        Ok(())
    }

    /// Records that the first pending definition is applied.
    fn advance(&mut self, version: u64) {
        let applied = self
            .pending
            .pop_front()
            .map(|(position, _)| v1::AppliedDefinition { position, version });
        self.reply.applied.extend(applied);
    }

    /// Declares catalog objects of one kind, which do not refer to each other, or all of them atomically. The views are active
    /// when it returns.
    async fn declare_catalog(&mut self, kind: Kind) -> Result<(), Status> {
        let atomic = self.request.atomic;
        // An older server would ignore the flag, so first call an RPC that came with it.
        if atomic
            && let Err(status) = self
                .client
                .definitions()
                .plan_definitions(v1::CheckDefinitionsRequest::default())
                .await
            && status.code() != Code::PermissionDenied
        {
            return Err(during(&status, "checking that the server supports --atomic"));
        }
        // A stored stream and its views must be in one request, and so must the views that they join.
        let has_stream = self
            .pending
            .iter()
            .any(|(_, it)| matches!(it, Object::FeatureView(view) if view.stream == view.name || !view.joined.is_empty()));
        let size = if atomic || has_stream && kind == Kind::FeatureView {
            self.pending.len()
        } else {
            OBJECTS_PER_REQUEST
        };
        let next = self
            .pending
            .iter()
            .map(|(_, it)| *it)
            .take(size * REQUESTS_IN_FLIGHT);
        let next: Vec<&Object> = next
            .take_while(|it| it.kind() == kind || atomic && it.kind().is_in_catalog())
            .collect();
        let calls: Vec<_> = next
            .chunks(size)
            .map(|chunk| declare(&self.client, chunk, atomic))
            .collect();
        for reply in join_all(calls).await {
            reply?.applied.iter().for_each(|it| self.advance(it.version));
        }
        Ok(())
    }

    /// Applies an object that is neither delegated nor in the catalog, and returns its version. Formatted manually.
    #[rustfmt::skip]
    async fn apply(&mut self, object: &Object) -> Result<u64, Status> {
        // The client's project may not exist yet.
        let client = &self.client;
        let cluster = self.client.in_project(ALL_PROJECTS);
        match object.clone() {
            Object::Namespace(it) => self.reply.warnings.extend(topology::declare_namespace(&cluster, &it, self.deadline).await?),
            Object::Project(it) => drop(cluster.projects().apply_project(v1::ApplyProjectRequest { project: Some(it), origins: Vec::new() }).await?),
            Object::Share(it) => drop(client.projects().share_view(v1::ShareViewRequest { share: Some(it), force: false }).await?),
            Object::Source(it) => self.reply.warnings.extend(apply_source(client, it).await?),
            Object::Pipeline(it) => {
                let reply = client.monitoring().apply_pipeline(v1::ApplyPipelineRequest { pipeline: Some(it) }).await?;
                self.reply.warnings.extend(warning(&reply));
            }
            Object::Deployment(it) => {
                let reply = client.serving().apply_deployment(v1::ApplyDeploymentRequest { spec: Some(it) }).await?;
                self.reply.warnings.extend(warning(&reply));
                return Ok(reply.into_inner().revision);
            }
            Object::Monitor(it) => drop(client.monitoring().apply_monitor(v1::ApplyMonitorRequest { monitor: Some(it) }).await?),
            Object::AlertRule(it) => drop(client.alerting().apply_alert_rule(v1::ApplyAlertRuleRequest { rule: Some(it) }).await?),
            Object::Role(it) => drop(client.access().apply_role(v1::ApplyRoleRequest { role: Some(it) }).await?),
            Object::RoleBinding(it) => {
                project::require_support(client, &it.project).await?;
                client.access().apply_role_binding(v1::ApplyRoleBindingRequest { binding: Some(it) }).await?;
            }
            Object::Entity(_) | Object::FeatureView(_) | Object::FeatureService(_)
            | Object::Model(_) | Object::Dataset(_) | Object::Training(_) | Object::BatchPrediction(_) => {}
        }
        Ok(0)
    }

    /// Prunes, and then checks the settings of all definitions.
    async fn finish(&mut self) -> Result<(), Status> {
        let objects: Vec<&Object> = self.objects.iter().map(|(_, it)| *it).collect();
        for object in prune::find_undefined(&self.client, self.request, &objects).await? {
            if self.is_over() {
                return Ok(());
            }
            prune::remove(&self.client, &object).await?;
            self.reply.removed.push(prune::step(&object));
        }
        let applied = self.request.applied.iter().chain(&self.reply.applied);
        let checked = applied.filter_map(|it| {
            let object = self
                .request
                .definitions
                .get(it.position as usize)?
                .object
                .as_ref()?;
            let kind = object.kind().to_string();
            let name = object.name().to_owned();
            (!object.kind().is_in_catalog() || settings::has_features(&kind)).then_some(v1::AppliedObject {
                kind,
                name,
                version: it.version,
                reference: None,
            })
        });
        let checked = checked.collect();
        let found = settings::check_applied(&self.client, checked).await;
        let report = self.reply.settings.get_or_insert_default();
        report.warnings.extend(found.warnings);
        report.incomplete |= found.incomplete;
        self.reply.done = true;
        Ok(())
    }
}

async fn declare(
    client: &Client,
    objects: &[&Object],
    atomic: bool,
) -> Result<v1::ApplyCatalogReply, Status> {
    let mut all = v1::CheckDefinitionsRequest::default();
    for object in objects {
        crate::plan::add(&mut all, object);
    }
    let request = v1::ApplyCatalogRequest {
        entities: all.entities,
        views: all.views,
        services: all.services,
        atomic,
        expected_version: None,
    };
    Ok(client.features().apply_catalog(request).await?.into_inner())
}

/// Returns the node's warning. A node of an earlier release ignores a source's options, and so does not return them.
async fn apply_source(client: &Client, source: v1::Source) -> Result<Option<String>, Status> {
    let request = v1::ApplySourceRequest {
        source: Some(source.clone()),
    };
    let reply = client.sources().apply_source(request).await?;
    let found = warning(&reply);
    if reply.into_inner().options.unwrap_or_default() == source.options.unwrap_or_default() {
        return Ok(found);
    }
    let message = format!(
        "source `{}` was applied without its options, which this node does not support",
        source.name
    );
    Err(with_next_step(
        Status::unimplemented(message),
        "remove the source, upgrade the cluster, and apply it again",
    ))
}
