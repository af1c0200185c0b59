//! The gRPC service `covey.v1.Registry`: converts requests and replies for the registry.

use std::collections::BTreeMap;

use covey_auth::PiiPolicy;
use covey_http::admission::Guard;
use covey_http::masking;
use covey_proto::v1;
use covey_proto::v1::registry_server::Registry;
use covey_registry::import::{self, Import};
use covey_registry::registry::{self, AliasChange};
use covey_registry::{python, stale_inputs};
use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_state::Timestamp;
use covey_state::access::project::project_of;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::{Artifact, Model, ModelVersion, ProtectionCommand, ProtectionStep, VersionSpec};
use futures::stream::{BoxStream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

/// The implementation of the service.
pub struct RegistryApi {
    context: Context,
}

impl RegistryApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Checks that the caller may describe a version's model, or predict with it. Returns whether it may describe it.
    fn authorize_version(&self, request: &Request<v1::GetVersionRequest>) -> Result<bool, Failure> {
        let visibility = Guard::visibility(request.extensions())?;
        let model = &request.get_ref().model;
        if !visibility.describes(ObjectKind::Model, model)
            && crate::schemas::may_predict_with(&self.context, &visibility, model)
        {
            return Ok(false);
        }
        visibility.require(Action::Describe, Object::named(ObjectKind::Model, model))?;
        Ok(true)
    }

    /// A version as the caller may see it. One of an earlier release gets its training lineage, so that a copy keeps it.
    async fn masked_version(
        &self,
        caller: &Caller,
        mut version: ModelVersion,
        pii_policy: &PiiPolicy,
    ) -> Result<v1::ModelVersion, Failure> {
        if version.spec.lineage.training.is_none() && self.context.control.current().has_pii() {
            lineage::complete(&self.context, caller, &mut version.spec).await?;
        }
        let hidden = pii_policy
            .hidden_in_model(&self.context, caller, &version)
            .await?;
        Ok(masking::version(version, hidden, pii_policy))
    }

    /// The version that a request names.
    async fn version(
        &self,
        caller: &Caller,
        request: v1::GetVersionRequest,
    ) -> Result<ModelVersion, Failure> {
        let v1::GetVersionRequest { model, which } = request;
        match which {
            Some(v1::get_version_request::Which::Number(number)) => {
                registry::version(&self.context, caller, &model, number).await
            }
            Some(v1::get_version_request::Which::Alias(alias)) => {
                registry::by_alias(&self.context, caller, &model, &alias).await
            }
            None => Err(Failure::invalid(
                "which",
                "neither a number nor an alias is given",
            )),
        }
    }
}

/// Converts a model to its API message.
fn model_reply(model: Model, aliases: BTreeMap<String, u64>) -> v1::Model {
    let mut reply = v1::Model::from(model);
    reply.aliases = aliases.into_iter().collect();
    reply
}

/// Checks that the caller may write to the location of an export, and returns the output's project.
fn authorize_export(request: &Request<v1::ExportOutputRequest>) -> Result<String, Failure> {
    let visibility = Guard::visibility(request.extensions())?;
    let export = request.get_ref();
    let project = match export.job.as_str() {
        "" => project_of(&export.dataset),
        job => visibility.rules().project_of(ObjectKind::Job, job),
    };
    crate::locations::authorize(&visibility, project, [export.location.as_str()])?;
    Ok(project.to_owned())
}

impl Registry for RegistryApi {
    async fn create_model(
        &self,
        request: Request<v1::CreateModelRequest>,
    ) -> Result<Response<v1::Model>, Status> {
        let caller = Caller::of(&request);
        let v1::CreateModelRequest { name, description } = request.into_inner();
        let model = registry::create_model(&self.context, &caller, &name, &description).await?;
        let aliases = registry::aliases(&self.context, &caller, &name).await?;
        Ok(Response::new(model_reply(model, aliases)))
    }

    async fn create_version(
        &self,
        request: Request<v1::CreateVersionRequest>,
    ) -> Result<Response<v1::ModelVersion>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let files = Guard::files(request.extensions())?;
        let v1::CreateVersionRequest { model, spec } = request.into_inner();
        let spec = VersionSpec::try_from(spec.unwrap_or_default()).map_err(Failure::from)?;
        visibility.require_uses(&spec)?;
        files.check_inputs(&spec.artifacts).await?;
        if spec.algorithm == python::ALGORITHM {
            files.check_run_python(&model)?;
        }
        let id = caller.next_request_id();
        // A copied version has the revision number of another cluster; its digest selects the local one.
        let spec = VersionSpec {
            service_revision: None,
            ..spec
        };
        let version = registry::create_version(&self.context, &caller, id, &model, spec).await?;
        Ok(Response::new(version.into()))
    }

    async fn import_model(
        &self,
        request: Request<v1::ImportModelRequest>,
    ) -> Result<Response<v1::ModelVersion>, Status> {
        let caller = Caller::of(&request);
        let files = Guard::files(request.extensions())?;
        let pii_policy = Guard::pii_policy(request.extensions());
        let visibility = Guard::visibility(request.extensions())?;
        let model_import = Import::from_wire(request.into_inner())?;
        if model_import.file.name == python::DESCRIPTION_FILE {
            files.check_run_python(&model_import.model)?;
        }
        let inputs: Vec<Artifact> = model_import.artifacts().map(|(_, file)| file.clone()).collect();
        files.check_inputs(&inputs).await?;
        let is_pinned = model_import.service_revision.is_some();
        let (version, mut warnings) = import::import(&self.context, &caller, model_import).await?;
        if !is_pinned {
            let is_visible = |name: &str| visibility.lists(ObjectKind::Dataset, name);
            warnings.extend(stale_inputs::warning(&self.context, &caller, &version.spec, &is_visible).await);
        }
        let personal = pii_policy.hidden_in_import(&version);
        let reply = v1::ModelVersion::from(version);
        Ok(Response::new(v1::ModelVersion {
            personal,
            warnings,
            ..reply
        }))
    }

    async fn get_version(
        &self,
        request: Request<v1::GetVersionRequest>,
    ) -> Result<Response<v1::ModelVersion>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let is_described = self.authorize_version(&request)?;
        let version = self.version(&caller, request.into_inner()).await?;
        if !is_described {
            return Ok(Response::new(crate::schemas::inputs_only(version)));
        }
        Ok(Response::new(
            self.masked_version(&caller, version, &pii_policy).await?,
        ))
    }

    async fn get_report(
        &self,
        request: Request<v1::GetVersionRequest>,
    ) -> Result<Response<v1::ModelReport>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let version = self.version(&caller, request.into_inner()).await?;
        let report = registry::report::load(&self.context, &version).await?;
        let hidden = pii_policy
            .hidden_in_model(&self.context, &caller, &version)
            .await?;
        Ok(Response::new(masking::report(report, &hidden, &pii_policy)))
    }

    async fn list_models(
        &self,
        request: Request<v1::ListModelsRequest>,
    ) -> Result<Response<v1::ListModelsReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let models = registry::models(&self.context, &Caller::of(&request).for_listing()).await?;
        let models = models
            .into_iter()
            .filter(|(model, _)| visibility.lists(ObjectKind::Model, &model.name))
            .map(|(model, aliases)| model_reply(model, aliases))
            .collect();
        Ok(Response::new(v1::ListModelsReply { models }))
    }

    async fn list_versions(
        &self,
        request: Request<v1::ListVersionsRequest>,
    ) -> Result<Response<v1::ListVersionsReply>, Status> {
        let caller = Caller::of(&request).for_listing();
        let pii_policy = Guard::pii_policy(request.extensions());
        let mut versions = Vec::new();
        let visibility = Guard::visibility(request.extensions())?;
        let model = request.into_inner().model;
        let mut stored = registry::versions(&self.context, &caller, &model).await?;
        stored.retain(|it| !model.is_empty() || visibility.lists(ObjectKind::Model, &it.model));
        for version in stored {
            versions.push(self.masked_version(&caller, version, &pii_policy).await?);
        }
        Ok(Response::new(v1::ListVersionsReply { versions }))
    }

    async fn set_alias(
        &self,
        request: Request<v1::SetAliasRequest>,
    ) -> Result<Response<v1::SetAliasReply>, Status> {
        let caller = Caller::of(&request);
        let v1::SetAliasRequest {
            model,
            alias,
            version,
            expected,
            reason,
            force,
            check_meaning,
        } = request.into_inner();
        let check = match (force, check_meaning) {
            (false, false) => registry::MeaningCheck::Declared,
            (false, true) => registry::MeaningCheck::Strict,
            (true, false) => registry::MeaningCheck::Forced,
            (true, true) => {
                return Err(Failure::invalid("check_meaning", "it cannot be combined with `force`").into());
            }
        };
        let some = |number: u64| (number > 0).then_some(number);
        let expected = expected.map(some);
        let change = AliasChange {
            model,
            alias,
            version: some(version),
            expected,
            reason,
        };
        if !force {
            registry::check_alias_unused(&self.context, &caller, &change).await?;
        }
        let warnings = registry::check_alias_meaning(&self.context, &caller, &change, check).await?;
        registry::set_alias(&self.context, &caller, change).await?;
        Ok(Response::new(v1::SetAliasReply { warnings }))
    }

    async fn protect_alias(
        &self,
        request: Request<v1::ProtectAliasRequest>,
    ) -> Result<Response<v1::ProtectAliasReply>, Status> {
        let caller = Caller::of(&request);
        Guard::visibility(request.extensions())?
            .require_admin_of(ObjectKind::Model, &request.get_ref().model)?;
        let v1::ProtectAliasRequest { model, alias, lift } = request.into_inner();
        let step = if lift { ProtectionStep::Unprotect } else { ProtectionStep::Protect };
        registry::protect(&self.context, &caller, ProtectionCommand { model, alias, step }).await?;
        Ok(Response::new(v1::ProtectAliasReply {}))
    }

    async fn approve_alias(
        &self,
        request: Request<v1::ApproveAliasRequest>,
    ) -> Result<Response<v1::ApproveAliasReply>, Status> {
        let caller = Caller::of(&request);
        let v1::ApproveAliasRequest {
            model,
            alias,
            version,
        } = request.into_inner();
        let step = ProtectionStep::Approve((version > 0).then_some(version));
        registry::protect(&self.context, &caller, ProtectionCommand { model, alias, step }).await?;
        Ok(Response::new(v1::ApproveAliasReply {}))
    }

    async fn alias_history(
        &self,
        request: Request<v1::AliasHistoryRequest>,
    ) -> Result<Response<v1::AliasHistoryReply>, Status> {
        let caller = Caller::of(&request);
        let v1::AliasHistoryRequest {
            model,
            alias,
            at_micros,
        } = request.into_inner();
        let moves = registry::alias_history(&self.context, &caller, &model, &alias).await?;
        let moves = match at_micros.map(Timestamp::from_micros) {
            None => moves,
            Some(at) => registry::effective_move(moves, at).into_iter().collect(),
        };
        let moves = moves.into_iter().map(v1::AliasMove::from).collect();
        Ok(Response::new(v1::AliasHistoryReply { moves }))
    }

    async fn upload_artifact(
        &self,
        request: Request<Streaming<v1::UploadArtifactRequest>>,
    ) -> Result<Response<v1::Artifact>, Status> {
        let caller = Caller::of(&request);
        let files = Guard::files(request.extensions())?;
        let mut parts = request.into_inner();
        let first = parts
            .message()
            .await?
            .ok_or_else(|| Failure::invalid("data", "the stream is empty"))?;
        let artifacts = self.context.groups.artifacts_of_caller(&caller).await?;
        let mut upload = Upload::new(artifacts, &first.name);
        upload.push(first.data).await?;
        while let Some(part) = parts.message().await? {
            upload.push(part.data).await?;
        }
        let artifact = upload.finish().await?;
        files.record_upload(&artifact);
        Ok(Response::new(artifact.into()))
    }

    type ExportOutputStream = BoxStream<'static, Result<v1::ExportOutputProgress, Status>>;

    async fn export_output(
        &self,
        request: Request<v1::ExportOutputRequest>,
    ) -> Result<Response<Self::ExportOutputStream>, Status> {
        let caller = Caller::of(&request);
        let files = Guard::files(request.extensions())?;
        let project = authorize_export(&request)?;
        let request = request.into_inner();
        let ctx = &self.context;
        let location = request.location.as_str();
        let export = crate::outputs::open(ctx, &caller, &files, &request).await?;
        let progress = match &request.table {
            Some(table) => {
                export
                    .start_table(ctx, &caller, &project, location, table)
                    .await?
            }
            None => export.start(ctx, &caller, location).await?,
        };
        let progress = tokio_stream::wrappers::ReceiverStream::new(progress);
        Ok(Response::new(progress.map(|it| it.map_err(Status::from)).boxed()))
    }

    type DownloadArtifactStream = BoxStream<'static, Result<v1::DownloadArtifactReply, Status>>;

    async fn download_artifact(
        &self,
        request: Request<v1::DownloadArtifactRequest>,
    ) -> Result<Response<Self::DownloadArtifactStream>, Status> {
        let files = Guard::files(request.extensions())?;
        let artifact = request.into_inner().artifact.unwrap_or_default();
        let artifact = Artifact::try_from(artifact).map_err(Failure::from)?;
        let chunks = files.download(artifact).await?;
        let chunks = chunks.map(|data| Ok(v1::DownloadArtifactReply { data: data? }));
        Ok(Response::new(chunks.boxed()))
    }
}
