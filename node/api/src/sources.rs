//! The `Sources` service: ingestion sources. A source is visible with its view.

use covey_auth::Visibility;
use covey_http::admission::{ErrorFilter, Guard};
use covey_ingest::sources;
use covey_ops::owners::Succession;
use covey_proto::convert::required;
use covey_proto::metadata::with_warning;
use covey_proto::v1;
use covey_proto::v1::sources_server::Sources;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::access::{Action, Object, ObjectKind, WorkKind};
use covey_state::rows::source::{Decision, Source};
use tonic::{Request, Response, Status};

use crate::locations;

/// The implementation of the service.
pub struct SourcesApi {
    context: Context,
}

impl SourcesApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// A source with its status. One whose view the caller may not describe is not found.
    async fn find(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<v1::GetSourceReply, Failure> {
        let found = sources::get(&self.context, caller, name).await?;
        let source = found.source.as_ref().and_then(|listed| listed.source.as_ref());
        if source.is_some_and(|source| visibility.describes_destination(&source.view)) {
            Ok(found)
        } else {
            Err(Failure::not_found("source", name))
        }
    }

    /// Checks that the caller could have declared a source, unless it may alter the cluster.
    async fn authorize_removal(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<(), Failure> {
        let cluster = Object::all(ObjectKind::Cluster);
        if visibility.allows(Action::Alter, &cluster)
            || visibility.rules().project(project_of(name)).is_none()
        {
            return visibility.require(Action::Alter, cluster);
        }
        let found = self.find(caller, visibility, name).await?.source;
        let source = found.and_then(|listed| listed.source).unwrap_or_default();
        visibility.require(Action::Write, Object::named(ObjectKind::View, &source.view))?;
        authorize_locations(visibility, &source)
    }
}

/// Whether the request lists a source.
pub(crate) fn is_listed(visibility: &Visibility, source: &v1::Source) -> bool {
    visibility.covers(ObjectKind::View, &source.name) && visibility.describes_destination(&source.view)
}

/// Checks that the caller may use every address that a source reads.
fn authorize_locations(visibility: &Visibility, source: &v1::Source) -> Result<(), Failure> {
    let options = source.options.as_ref();
    let catalog = options
        .and_then(|it| it.catalog.as_ref())
        .map(|it| it.url.as_str());
    let registry = options.map(|it| it.schema_registry.as_str());
    let others = catalog.into_iter().chain(registry).filter(|url| !url.is_empty());
    locations::authorize(
        visibility,
        project_of(&source.view),
        others.chain([source.from.as_str()]),
    )
}

impl Sources for SourcesApi {
    async fn apply_source(
        &self,
        request: Request<v1::ApplySourceRequest>,
    ) -> Result<Response<v1::Source>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let source = required(request.into_inner().source, "source").map_err(Failure::from)?;
        authorize_locations(&visibility, &source)?;
        let declared = Source::try_from(source.clone()).map_err(Failure::from)?;
        let succession = Succession::new(
            &self.context,
            &caller,
            &visibility,
            WorkKind::Source,
            &declared.name,
        );
        let store = || sources::apply(&self.context, &caller, declared.clone());
        let ((), warning) = succession.apply(store).await?;
        Ok(with_warning(source, warning))
    }

    async fn list_sources(
        &self,
        request: Request<v1::ListSourcesRequest>,
    ) -> Result<Response<v1::ListSourcesReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let mut sources = sources::list(&self.context, &Caller::of(&request).for_listing()).await?;
        sources.retain(|listed| {
            listed
                .source
                .as_ref()
                .is_some_and(|it| is_listed(&visibility, it))
        });
        ErrorFilter::apply_to_all(request.extensions(), sources.iter_mut().flat_map(messages));
        Ok(Response::new(v1::ListSourcesReply { sources }))
    }

    async fn get_source(
        &self,
        request: Request<v1::GetSourceRequest>,
    ) -> Result<Response<v1::GetSourceReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let mut source = self.find(&caller, &visibility, &request.get_ref().name).await?;
        let trouble = source.source.iter_mut().flat_map(messages);
        let errors = source.parts.iter_mut().map(|it| &mut it.error);
        ErrorFilter::apply_to_all(request.extensions(), errors.chain(trouble));
        Ok(Response::new(source))
    }

    async fn remove_source(
        &self,
        request: Request<v1::RemoveSourceRequest>,
    ) -> Result<Response<v1::RemoveSourceReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        self.authorize_removal(&caller, &visibility, &request.get_ref().name)
            .await?;
        let warning = sources::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(with_warning(v1::RemoveSourceReply {}, warning))
    }

    async fn review_source(
        &self,
        request: Request<v1::ReviewSourceRequest>,
    ) -> Result<Response<v1::ReviewSourceReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let name = &request.get_ref().name;
        self.authorize_removal(&caller, &visibility, name).await?;
        let listed = self
            .find(&caller, &visibility, name)
            .await?
            .source
            .unwrap_or_default();
        let view = listed.source.unwrap_or_default().view;
        visibility.require(Action::Write, Object::named(ObjectKind::View, &view))?;
        let decision = Decision::try_from(request.get_ref()).map_err(Failure::from)?;
        sources::review(&self.context, &caller, name, decision).await?;
        let mass_deletion = listed.mass_deletion;
        Ok(Response::new(v1::ReviewSourceReply { mass_deletion }))
    }
}

/// The texts of a source's status that may name other objects.
fn messages(listed: &mut v1::list_sources_reply::Listed) -> impl Iterator<Item = &mut String> {
    listed.warnings.iter_mut().chain([&mut listed.trouble])
}
