//! The `Sources` service: ingestion sources. It only converts requests and replies.

use covey_features::sources;
use covey_proto::convert::required;
use covey_proto::v1;
use covey_proto::v1::sources_server::Sources;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::source::Source;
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
        let declared = Source::try_from(source.clone()).map_err(Failure::from)?;
        sources::apply(&self.context, &caller, declared).await?;
        Ok(Response::new(source))
    }

    async fn list_sources(
        &self,
        request: Request<v1::ListSourcesRequest>,
    ) -> Result<Response<v1::ListSourcesReply>, Status> {
        let sources = sources::list(&self.context, &Caller::of(&request).for_listing()).await?;
        Ok(Response::new(v1::ListSourcesReply { sources }))
    }

    async fn get_source(
        &self,
        request: Request<v1::GetSourceRequest>,
    ) -> Result<Response<v1::GetSourceReply>, Status> {
        let caller = Caller::of(&request);
        let source = sources::get(&self.context, &caller, &request.into_inner().name).await?;
        Ok(Response::new(source))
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
