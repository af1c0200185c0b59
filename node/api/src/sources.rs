//! The `Sources` service: ingestion sources. It only converts requests and replies.

use covey_features::sources;
use covey_proto::convert::required;
use covey_proto::v1;
use covey_proto::v1::sources_server::Sources;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use tonic::{Request, Response, Status};

/// The implementation of the service.
pub struct SourcesApi {
    context: Context,
}

impl SourcesApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }
}

impl Sources for SourcesApi {
    async fn apply_source(
        &self,
        request: Request<v1::ApplySourceRequest>,
    ) -> Result<Response<v1::Source>, Status> {
        let caller = Caller::of(&request);
        let source = required(request.into_inner().source, "source").map_err(Failure::from)?;
        sources::apply(&self.context, &caller, source.clone().into()).await?;
        Ok(Response::new(source))
    }

    async fn list_sources(
        &self,
        request: Request<v1::ListSourcesRequest>,
    ) -> Result<Response<v1::ListSourcesReply>, Status> {
        let records = sources::list(&self.context, &Caller::of(&request)).await?;
        let sources = records.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::ListSourcesReply { sources }))
    }

    async fn remove_source(
        &self,
        request: Request<v1::RemoveSourceRequest>,
    ) -> Result<Response<v1::RemoveSourceReply>, Status> {
        let caller = Caller::of(&request);
        sources::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveSourceReply {}))
    }
}
