//! The Open Inference Protocol with the extensions of the Triton Inference Server, over gRPC and HTTP: converts requests and replies
//! for serving.
//!
//! Model names are deployment names. For example, `POST /v2/models/fraud/infer` is a prediction of the deployment `fraud`, with tensors
//! as its input and output columns. Each deployment also has MLflow's scoring protocol, in `invocations`.

mod explain;
mod http;
mod infer;
mod invocations;
mod models;
mod settings;

use std::sync::Arc;

use covey_http::admission::{ErrorFilter, Guard};
use covey_proto::convert::inference::repository;
use covey_proto::inference::grpc_inference_service_server::{
    GrpcInferenceService, GrpcInferenceServiceServer,
};
use covey_proto::inference::{
    CudaSharedMemoryRegisterRequest, CudaSharedMemoryRegisterResponse, CudaSharedMemoryStatusRequest,
    CudaSharedMemoryStatusResponse, CudaSharedMemoryUnregisterRequest, CudaSharedMemoryUnregisterResponse,
    LogSettingsRequest, LogSettingsResponse, ModelConfig, ModelConfigRequest, ModelConfigResponse,
    ModelInferRequest, ModelInferResponse, ModelMetadataRequest, ModelMetadataResponse, ModelReadyRequest,
    ModelReadyResponse, ModelStatisticsRequest, ModelStatisticsResponse, ModelStreamInferResponse,
    RepositoryIndexRequest, RepositoryIndexResponse, RepositoryModelLoadRequest, RepositoryModelLoadResponse,
    RepositoryModelUnloadRequest, RepositoryModelUnloadResponse, ServerLiveRequest, ServerLiveResponse,
    ServerMetadataRequest, ServerMetadataResponse, ServerReadyRequest, ServerReadyResponse,
    SystemSharedMemoryRegisterRequest, SystemSharedMemoryRegisterResponse, SystemSharedMemoryStatusRequest,
    SystemSharedMemoryStatusResponse, SystemSharedMemoryUnregisterRequest,
    SystemSharedMemoryUnregisterResponse, TraceSettingRequest, TraceSettingResponse,
};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_serving::ReplicaTable;
use futures::stream::{BoxStream, TryStreamExt as _};
use tokio::sync::OnceCell;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

/// The implementation of the protocol. Clones share it.
#[derive(Clone)]
pub struct InferenceApi {
    context: Context,
    /// Looked up once, so that predictions need no lookup.
    replica_table: Arc<OnceCell<ReplicaTable>>,
}

impl InferenceApi {
    /// The protocol on a running node.
    pub fn new(context: Context) -> Self {
        Self {
            context,
            replica_table: Arc::default(),
        }
    }

    /// Adds the gRPC service and the HTTP endpoints to `routes`.
    pub fn add_to(self, routes: Routes) -> Routes {
        let service = GrpcInferenceServiceServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Routes::from(
            routes
                .add_service(service)
                .into_axum_router()
                .merge(self.routes()),
        )
    }
}

impl GrpcInferenceService for InferenceApi {
    async fn server_live(
        &self,
        _: Request<ServerLiveRequest>,
    ) -> Result<Response<ServerLiveResponse>, Status> {
        Ok(Response::new(ServerLiveResponse { live: true }))
    }

    async fn server_ready(
        &self,
        _: Request<ServerReadyRequest>,
    ) -> Result<Response<ServerReadyResponse>, Status> {
        let ready = self.context.groups.is_ready();
        Ok(Response::new(ServerReadyResponse { ready }))
    }

    async fn server_metadata(
        &self,
        _: Request<ServerMetadataRequest>,
    ) -> Result<Response<ServerMetadataResponse>, Status> {
        Ok(Response::new(settings::server()))
    }

    async fn model_ready(
        &self,
        request: Request<ModelReadyRequest>,
    ) -> Result<Response<ModelReadyResponse>, Status> {
        let caller = Caller::of(&request);
        let ModelReadyRequest { name, version } = request.into_inner();
        let ready = self.is_ready(&caller, (&name, &version)).await?;
        Ok(Response::new(ModelReadyResponse { ready }))
    }

    async fn model_metadata(
        &self,
        request: Request<ModelMetadataRequest>,
    ) -> Result<Response<ModelMetadataResponse>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let ModelMetadataRequest { name, version } = request.into_inner();
        let model = self.model(&caller, (&name, &version), &pii_policy).await?;
        Ok(Response::new((&model).into()))
    }

    async fn model_config(
        &self,
        request: Request<ModelConfigRequest>,
    ) -> Result<Response<ModelConfigResponse>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let ModelConfigRequest { name, version } = request.into_inner();
        let model = self.model(&caller, (&name, &version), &pii_policy).await?;
        let mut config = ModelConfig::from(&model);
        // Admission control translates only the configuration's own name.
        for group in &mut config.instance_group {
            group.name = models::local(&caller, &group.name);
        }
        Ok(Response::new(ModelConfigResponse { config: Some(config) }))
    }

    async fn model_statistics(
        &self,
        request: Request<ModelStatisticsRequest>,
    ) -> Result<Response<ModelStatisticsResponse>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let ModelStatisticsRequest { name, version } = request.into_inner();
        let model_stats = self.statistics(&visibility, (&name, &version)).await?;
        Ok(Response::new(ModelStatisticsResponse { model_stats }))
    }

    async fn model_infer(
        &self,
        request: Request<ModelInferRequest>,
    ) -> Result<Response<ModelInferResponse>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let response = self
            .infer_message(&caller, &pii_policy, request.into_inner())
            .await?;
        Ok(Response::new(response.into()))
    }

    type ModelStreamInferStream = BoxStream<'static, Result<ModelStreamInferResponse, Status>>;

    async fn model_stream_infer(
        &self,
        request: Request<Streaming<ModelInferRequest>>,
    ) -> Result<Response<Self::ModelStreamInferStream>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions()).into();
        let errors = ErrorFilter::of(request.extensions());
        let responses = self
            .clone()
            .infer_each(caller, pii_policy, request.into_inner())
            .map_ok(move |mut response: ModelStreamInferResponse| {
                errors.apply(&mut response.error_message);
                response
            });
        let responses: Self::ModelStreamInferStream = Box::pin(responses);
        Ok(Response::new(responses))
    }

    async fn repository_index(
        &self,
        request: Request<RepositoryIndexRequest>,
    ) -> Result<Response<RepositoryIndexResponse>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let index = self
            .index(&caller, &visibility, request.into_inner().ready)
            .await?;
        Ok(Response::new(index))
    }

    async fn repository_model_load(
        &self,
        request: Request<RepositoryModelLoadRequest>,
    ) -> Result<Response<RepositoryModelLoadResponse>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let model_name = repository::to_load(request.into_inner())?;
        self.load(&caller, &visibility, &model_name).await?;
        Ok(Response::new(RepositoryModelLoadResponse {
            model_name,
            is_loaded: true,
        }))
    }

    async fn repository_model_unload(
        &self,
        request: Request<RepositoryModelUnloadRequest>,
    ) -> Result<Response<RepositoryModelUnloadResponse>, Status> {
        let caller = Caller::of(&request);
        let model_name = repository::to_unload(request.into_inner())?;
        self.unload(&caller, &model_name).await?;
        Ok(Response::new(RepositoryModelUnloadResponse {
            model_name,
            is_unloaded: true,
        }))
    }

    async fn system_shared_memory_status(
        &self,
        request: Request<SystemSharedMemoryStatusRequest>,
    ) -> Result<Response<SystemSharedMemoryStatusResponse>, Status> {
        settings::no_region(&request.into_inner().name)?;
        Ok(Response::new(Default::default()))
    }

    async fn system_shared_memory_register(
        &self,
        _: Request<SystemSharedMemoryRegisterRequest>,
    ) -> Result<Response<SystemSharedMemoryRegisterResponse>, Status> {
        Err(settings::no_shared_memory())
    }

    async fn system_shared_memory_unregister(
        &self,
        _: Request<SystemSharedMemoryUnregisterRequest>,
    ) -> Result<Response<SystemSharedMemoryUnregisterResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn cuda_shared_memory_status(
        &self,
        request: Request<CudaSharedMemoryStatusRequest>,
    ) -> Result<Response<CudaSharedMemoryStatusResponse>, Status> {
        settings::no_region(&request.into_inner().name)?;
        Ok(Response::new(Default::default()))
    }

    async fn cuda_shared_memory_register(
        &self,
        _: Request<CudaSharedMemoryRegisterRequest>,
    ) -> Result<Response<CudaSharedMemoryRegisterResponse>, Status> {
        Err(settings::no_shared_memory())
    }

    async fn cuda_shared_memory_unregister(
        &self,
        _: Request<CudaSharedMemoryUnregisterRequest>,
    ) -> Result<Response<CudaSharedMemoryUnregisterResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn trace_setting(
        &self,
        request: Request<TraceSettingRequest>,
    ) -> Result<Response<TraceSettingResponse>, Status> {
        let TraceSettingRequest { settings, model_name } = request.into_inner();
        if !model_name.is_empty() {
            self.check_exists(&model_name)?;
        }
        settings::reject_changes(settings.keys())?;
        Ok(Response::new(settings::trace()))
    }

    async fn log_settings(
        &self,
        request: Request<LogSettingsRequest>,
    ) -> Result<Response<LogSettingsResponse>, Status> {
        settings::reject_changes(request.into_inner().settings.keys())?;
        Ok(Response::new(settings::log()))
    }
}
