//! The gRPC service `Features`.

mod builds;
mod counts;
mod derived;
mod events;
mod files;
mod grants;
mod letters;
pub(crate) mod pushes;
mod scans;
mod vectors;

use std::collections::BTreeMap;
use std::pin::Pin;

use covey_auth::work::ChangeAccess;
use covey_datasets::dataset;
use covey_features::{catalog, examples, load, nearest, profile, push};
use covey_http::admission::{ErrorFilter, Guard};
use covey_http::arrow_table::{Inference, TableDecoder, TableFormat};
use covey_http::masking;
use covey_ingest::dead_letters;
use covey_ops::{erasure, event_order};
use covey_proto::convert::{required, try_convert_all};
use covey_proto::online::others::features_server::{Features, FeaturesServer};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::governance::lifecycle::Declarations;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::{DatasetSpec, Spine};
use covey_state::rows::suppression::ListFile;
use covey_state::{Digest, ViewId};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;
use uuid::Uuid;

use self::pushes::{broken_stream, parse_push, push_reply, with_masked};
use crate::conversion::{self, destination_types};

/// The maximum message size, which allows for large pushes.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 20;
/// The maximum number of build progress messages buffered for the caller.
const PROGRESS_MAX: usize = 16;

/// The implementation of the service.
#[derive(Clone)]
pub struct FeaturesApi {
    ctx: Context,
    uploads: files::Limits,
}

impl FeaturesApi {
    /// Erases the entities in a request's table, or plans that.
    async fn erase(
        &self,
        request: Request<Option<v1::Table>>,
        options: erasure::Options,
    ) -> Result<Response<v1::EraseEntitiesReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let entities = conversion::entity_rows(&self.ctx, &caller, request.into_inner())?;
        let reply = erasure::erase(&self.ctx, &caller, &entities, options, &visibility).await?;
        Ok(Response::new(reply))
    }

    /// The handler of the online reads, which [`Self::server`] does not serve.
    pub const READ: covey_http::online::ReadFeatures = vectors::read;

    /// The gRPC service of a running node.
    pub fn server(ctx: Context) -> FeaturesServer<Self> {
        let uploads = files::Limits::default();
        FeaturesServer::new(Self { ctx, uploads }).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

impl Features for FeaturesApi {
    async fn apply_catalog(
        &self,
        mut request: Request<v1::ApplyCatalogRequest>,
    ) -> Result<Response<v1::ApplyCatalogReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let visibility = Guard::visibility(request.extensions())?;
        crate::projects::fill_namespaces(
            &self.ctx.control.current().access.rules,
            &[],
            &mut request.get_mut().entities,
        );
        let is_atomic = request.get_ref().atomic;
        let declared = declarations(request.into_inner())?;
        ChangeAccess::new(&self.ctx, &caller, &visibility)
            .catalog(&declared)
            .await?;
        masking::check_marks(&declared.views, &pii_policy)?;
        counts::check(&self.ctx.control.current(), &declared.views, &pii_policy)?;
        grants::check(
            &self.ctx.control.current(),
            &declared.views,
            &visibility,
            &pii_policy,
        )?;
        derived::check(&self.ctx.control.current(), &declared, &visibility, &pii_policy)?;
        masking::check_services(&declared.services, &pii_policy)?;
        crate::impact::check_views(&self.ctx, &caller, &declared).await?;
        let applied = if is_atomic || declared.expected_version.is_some() {
            catalog::apply_atomically(&self.ctx, &caller, declared).await?
        } else {
            catalog::apply(&self.ctx, &caller, declared).await?
        };
        let applied = applied.into_iter().map(|it| v1::Applied {
            kind: it.kind.to_owned(),
            name: it.name,
            version: it.version,
        });
        Ok(Response::new(v1::ApplyCatalogReply {
            applied: applied.collect(),
        }))
    }

    async fn get_catalog(
        &self,
        request: Request<v1::GetCatalogRequest>,
    ) -> Result<Response<v1::Catalog>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let declared = catalog::read(&self.ctx, &caller).await?;
        let mut declared = crate::schemas::visible(&self.ctx, &caller, &visibility, declared).await?;
        for view in &mut declared.views {
            grants::conceal(&mut view.definition, &visibility);
        }
        let is_filling = |view: &covey_state::catalog::InstalledView| {
            view.is_derived() && view.phase == covey_state::catalog::Phase::Installing
        };
        let fills = if declared.views.iter().any(is_filling) {
            covey_membership::report::fills(&self.ctx, &caller).await
        } else {
            Default::default()
        };
        let with_indexes = |view: covey_state::catalog::InstalledView| v1::InstalledView {
            fill: fills
                .get(&view.id.get().into())
                .copied()
                .filter(|_| is_filling(&view)),
            indexes: covey_vectors::statuses(&self.ctx, &view),
            ..view.into()
        };
        Ok(Response::new(v1::Catalog {
            entities: declared.entities.into_iter().map(Into::into).collect(),
            views: declared.views.into_iter().map(with_indexes).collect(),
            services: declared.services.into_iter().map(Into::into).collect(),
            cluster_version: self.ctx.control.current().version().get(),
        }))
    }

    async fn remove_service(
        &self,
        request: Request<v1::RemoveServiceRequest>,
    ) -> Result<Response<v1::RemoveServiceReply>, Status> {
        let caller = Caller::of(&request);
        catalog::remove_service(&self.ctx, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemoveServiceReply {}))
    }

    async fn push(&self, request: Request<v1::PushRequest>) -> Result<Response<v1::PushReply>, Status> {
        let caller = Caller::of(&request);
        let (_, extensions, mut request) = request.into_parts();
        let converted = match request.rows.take_if(|rows| !rows.arrow.is_empty()) {
            Some(rows) => {
                let types = destination_types(&self.ctx, &caller, &request.view, request.load).await?;
                let mut decoder = TableDecoder::new("rows", Inference::Rows);
                Some(decoder.read((&self.ctx.memory.requests, &caller), &rows, &types)?)
            }
            None => None,
        };
        let batch = parse_push(request, converted, &caller, caller.request_id)?;
        let outcome = push::push(&self.ctx, &caller, with_masked(batch, &extensions)).await?;
        Ok(Response::new(push_reply(&self.ctx, outcome, &extensions)))
    }

    async fn push_stream(
        &self,
        request: Request<Streaming<v1::PushRequest>>,
    ) -> Result<Response<v1::PushReply>, Status> {
        let caller = Caller::of(&request);
        let memory = (&self.ctx.memory.requests, &caller);
        let (_, extensions, batches) = request.into_parts();
        // Each destination has its own conventions.
        let state = (batches, BTreeMap::new());
        let batches = stream::try_unfold(state, move |(mut batches, mut decoders)| async move {
            let Some(mut batch) = batches.message().await.map_err(broken_stream)? else {
                return Ok(None);
            };
            let converted = match batch.rows.take_if(|rows| !rows.arrow.is_empty()) {
                Some(rows) => {
                    let types = destination_types(&self.ctx, memory.1, &batch.view, batch.load).await?;
                    let decoder = decoders.entry((batch.view.clone(), batch.load));
                    let decoder = decoder.or_insert_with(|| TableDecoder::new("rows", Inference::Rows));
                    Some(decoder.read_queued(memory, &rows, &types).await?)
                }
                None => None,
            };
            // Each batch is a separate request. If the client gave it no id, it gets a new one.
            let push = parse_push(batch, converted, memory.1, Uuid::new_v4().as_u128())?;
            Ok(Some((push, (batches, decoders))))
        });
        let batches = batches.map_ok(|push| with_masked(push, &extensions));
        let outcome = push::push_all(&self.ctx, &caller, batches.boxed()).await?;
        Ok(Response::new(push_reply(&self.ctx, outcome, &extensions)))
    }

    async fn update_events(
        &self,
        request: Request<v1::UpdateEventsRequest>,
    ) -> Result<Response<v1::PushReply>, Status> {
        Ok(Response::new(events::update(&self.ctx, request).await?))
    }

    async fn compare_events(
        &self,
        request: Request<Streaming<v1::CompareEventsRequest>>,
    ) -> Result<Response<v1::CompareEventsReply>, Status> {
        Ok(Response::new(events::compare(&self.ctx, request).await?))
    }

    async fn convert_rows(
        &self,
        request: Request<v1::ConvertRowsRequest>,
    ) -> Result<Response<v1::ConvertRowsReply>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(conversion::convert_rows(
            &self.ctx,
            &caller,
            request.into_inner(),
        )?))
    }

    type ReadFilesStream = ReceiverStream<Result<v1::ReadFilesReply, Status>>;

    async fn read_files(
        &self,
        request: Request<Streaming<v1::ReadFilesRequest>>,
    ) -> Result<Response<Self::ReadFilesStream>, Status> {
        let caller = Caller::of(&request);
        let replies = files::read(&self.ctx, &caller, &self.uploads, request.into_inner()).await?;
        Ok(Response::new(replies))
    }

    async fn begin_load(
        &self,
        request: Request<v1::BeginLoadRequest>,
    ) -> Result<Response<v1::BeginLoadReply>, Status> {
        let load = load::begin(&self.ctx, &Caller::of(&request), &request.get_ref().view).await?;
        Ok(Response::new(v1::BeginLoadReply { load: load.get() }))
    }

    async fn end_load(
        &self,
        request: Request<v1::EndLoadRequest>,
    ) -> Result<Response<v1::EndLoadReply>, Status> {
        let caller = Caller::of(&request);
        let v1::EndLoadRequest { view, load, abandon } = request.into_inner();
        let schema_version = if abandon {
            load::abandon(&self.ctx, &caller, &view, ViewId::new(load))
                .await
                .map(|()| 0)?
        } else {
            load::switch(&self.ctx, &caller, &view, ViewId::new(load)).await?
        };
        Ok(Response::new(v1::EndLoadReply { schema_version }))
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Result<Response<v1::ListDeadLettersReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let (_, extensions, request) = request.into_parts();
        let mut reply = letters::list(&self.ctx, &caller, request, &pii_policy).await?;
        ErrorFilter::apply_to_all(&extensions, reply.letters.iter_mut().map(|it| &mut it.reason));
        Ok(Response::new(reply))
    }

    async fn replay_dead_letters(
        &self,
        request: Request<v1::ReplayDeadLettersRequest>,
    ) -> Result<Response<v1::ReplayDeadLettersReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let selection = dead_letters::Selection {
            view: request.view,
            source: request.source,
            page_token: request.page_token,
        };
        let reply = dead_letters::replay(&self.ctx, &caller, &selection).await?;
        Ok(Response::new(reply))
    }

    async fn discard_dead_letters(
        &self,
        request: Request<v1::DiscardDeadLettersRequest>,
    ) -> Result<Response<v1::DiscardDeadLettersReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let selection = dead_letters::Selection {
            view: request.view,
            source: request.source,
            page_token: request.page_token,
        };
        let reply = dead_letters::discard(&self.ctx, &caller, &selection).await?;
        Ok(Response::new(reply))
    }

    async fn repair_event_order(
        &self,
        request: Request<v1::RepairEventOrderRequest>,
    ) -> Result<Response<v1::RepairEventOrderReply>, Status> {
        let caller = Caller::of(&request);
        let changed_events = event_order::repair(&self.ctx, &caller, &request.get_ref().view).await?;
        Ok(Response::new(v1::RepairEventOrderReply { changed_events }))
    }

    async fn profile_view(
        &self,
        request: Request<v1::ProfileViewRequest>,
    ) -> Result<Response<v1::ViewProfile>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let view = request.into_inner().view;
        let is_hidden = |column: &str| pii_policy.hides_in_view(&view, column);
        let found = profile::compute(&self.ctx, &caller, &view, is_hidden).await?;
        Ok(Response::new(found))
    }

    async fn profile_events(
        &self,
        request: Request<v1::ProfileEventsRequest>,
    ) -> Result<Response<v1::EventProfile>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let is_hidden = |owner: Owner<'_>, column: &str| pii_policy.hides(owner, column);
        let found = profile::events::compute(&self.ctx, &caller, request.get_ref(), &is_hidden).await?;
        Ok(Response::new(found))
    }

    async fn find_nearest(
        &self,
        request: Request<v1::FindNearestRequest>,
    ) -> Result<Response<v1::FindNearestReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let mut request = request.into_inner();
        let catalog = self.ctx.control.current();
        let types = catalog.views.get(&request.view).map(conversion::view_types);
        let types = types.unwrap_or_default();
        let access = (&self.ctx, &caller);
        let format = conversion::to_columns(access, "entity", &mut request.entity, &types)?;
        request
            .entity
            .take_if(|entity| format == TableFormat::Arrow && entity.columns.is_empty());
        conversion::to_columns(access, "exclude", &mut request.exclude, &types)?;
        let view = request.view.clone();
        let is_hidden = move |column: &str| pii_policy.hides_in_view(&view, column);
        let mut found = nearest::find(&self.ctx, &caller, request, is_hidden).await?;
        found.entities = format.encode(found.entities)?;
        Ok(Response::new(found))
    }

    type ReadRowsStream = Pin<Box<dyn Stream<Item = Result<v1::ReadRowsReply, Status>> + Send>>;

    async fn read_rows(
        &self,
        request: Request<v1::ReadRowsRequest>,
    ) -> Result<Response<Self::ReadRowsStream>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let format = if request.get_ref().arrow { TableFormat::Arrow } else { TableFormat::Columns };
        let scan = scans::begin(&self.ctx, &caller, request.into_inner(), &pii_policy).await?;
        let schema = scan.columns();
        let replies = scan.tables().map(move |columns| {
            let rows = Some(scans::encode_page(format, &schema, columns?)?);
            Ok(v1::ReadRowsReply { rows })
        });
        Ok(Response::new(Box::pin(replies)))
    }

    type SurveyExamplesStream = Pin<Box<dyn Stream<Item = Result<v1::ExampleSurvey, Status>> + Send>>;

    async fn survey_examples(
        &self,
        request: Request<v1::SurveyExamplesRequest>,
    ) -> Result<Response<Self::SurveyExamplesStream>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let request = request.into_inner();
        let view = request.view.clone();
        let is_hidden = |column: &str| pii_policy.hides_in_view(&view, column);
        let totals = examples::survey(&self.ctx, &caller, request, &is_hidden).await?;
        Ok(Response::new(Box::pin(totals.map_err(Status::from))))
    }

    type BuildDatasetStream = Pin<Box<dyn Stream<Item = Result<v1::BuildDatasetProgress, Status>> + Send>>;

    async fn build_dataset(
        &self,
        request: Request<v1::BuildDatasetRequest>,
    ) -> Result<Response<Self::BuildDatasetStream>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let files = Guard::files(request.extensions())?;
        let v1::BuildDatasetRequest {
            spec,
            no_wait,
            part_rows,
        } = request.into_inner();
        let spec = required(spec, "spec").map_err(Failure::from)?;
        let spec = DatasetSpec::try_from(spec).map_err(Failure::from)?;
        ChangeAccess::new(&self.ctx, &caller, &visibility)
            .dataset(&spec)
            .await?;
        if let Spine::File { artifact, .. } = &spec.spine {
            files.check_inputs(std::slice::from_ref(artifact)).await?;
        }
        let (sender, receiver) = tokio::sync::mpsc::channel(PROGRESS_MAX);
        let ctx = self.ctx.clone();
        let building = async move {
            let request = builds::BuildRequest {
                spec,
                part_rows,
                no_wait,
            };
            let last = builds::build(&ctx, &caller, request, &pii_policy, &sender).await;
            // An error means that the caller has closed the stream and needs no response.
            let _ = sender.send(last.map_err(Status::from)).await;
        };
        tokio::spawn(building.in_current_span());
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn verify_dataset(
        &self,
        request: Request<v1::VerifyDatasetRequest>,
    ) -> Result<Response<v1::VerifyDatasetReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let v1::VerifyDatasetRequest { name, version } = request.into_inner();
        let manifest = dataset::manifest(&self.ctx, &caller, &name, (version > 0).then_some(version)).await?;
        let (identical, rebuilt) = dataset::verify(&self.ctx, &caller, &manifest).await?;
        let indexes = &manifest.log_indexes;
        let views = &manifest.view_versions;
        let erased_since_build =
            !identical && dataset::is_erased_since(&self.ctx, &caller, &name, indexes, views).await?;
        // A hash would let the caller test guesses of the hidden values.
        let is_visible = pii_policy
            .hidden_in_dataset(&self.ctx, &caller, &manifest)
            .await?
            .is_empty();
        let mask = |digest: Digest| if is_visible { digest.to_string() } else { String::new() };
        Ok(Response::new(v1::VerifyDatasetReply {
            identical,
            recorded_sha256: mask(manifest.content),
            rebuilt_sha256: rebuilt.map(mask).unwrap_or_default(),
            compared_by_row: rebuilt.is_none(),
            erased_since_build,
        }))
    }

    async fn check_dataset(
        &self,
        request: Request<v1::CheckDatasetRequest>,
    ) -> Result<Response<v1::CheckDatasetReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let spec = required(request.spec, "spec")
            .and_then(DatasetSpec::try_from)
            .map_err(Failure::from)?;
        let mut reply = v1::CheckDatasetReply::default();
        if let Some(mut manifest) = dataset::staleness::up_to_date(&self.ctx, &caller, &spec).await? {
            reply.version = manifest.version;
            if !request.definitions_only {
                // The warnings count the new rows of each view.
                let reads_service =
                    visibility.allows(Action::Read, &Object::named(ObjectKind::Service, &spec.service));
                manifest.view_versions.retain(|view, _| {
                    visibility.describes(ObjectKind::View, view)
                        || reads_service && spec.spine.view() != Some(view.as_str())
                });
                reply.warnings = dataset::staleness::row_warnings(&self.ctx, &caller, &manifest).await?;
            }
        }
        Ok(Response::new(reply))
    }

    async fn list_datasets(
        &self,
        request: Request<v1::ListDatasetsRequest>,
    ) -> Result<Response<v1::ListDatasetsReply>, Status> {
        let caller = Caller::of(&request).for_listing();
        let pii_policy = Guard::pii_policy(request.extensions());
        let visibility = Guard::visibility(request.extensions())?;
        let v1::ListDatasetsRequest { name, chunks_of } = request.into_inner();
        let mut datasets = dataset::list(&self.ctx, &caller, &name).await?;
        datasets.retain(|it| !name.is_empty() || visibility.lists(ObjectKind::Dataset, &it.spec.name));
        crate::outputs::omit_chunks(&mut datasets, &name, chunks_of);
        let mut listed = Vec::with_capacity(datasets.len());
        for manifest in datasets {
            let hidden = pii_policy
                .hidden_in_dataset(&self.ctx, &caller, &manifest)
                .await?;
            listed.push(v1::DatasetManifest {
                stale_features: self.ctx.control.current().stale_features(&manifest),
                ..masking::dataset(manifest, hidden)
            });
        }
        Ok(Response::new(v1::ListDatasetsReply { datasets: listed }))
    }

    type ExportSuppressionListStream =
        Pin<Box<dyn Stream<Item = Result<v1::SuppressionListChunk, Status>> + Send>>;

    async fn export_suppression_list(
        &self,
        request: Request<v1::ExportSuppressionListRequest>,
    ) -> Result<Response<Self::ExportSuppressionListStream>, Status> {
        let caller = Caller::of(&request);
        let chunks = erasure::suppression::export(&self.ctx, &caller).await?;
        Ok(Response::new(Box::pin(
            futures::stream::iter(chunks).map(Ok::<_, Status>),
        )))
    }

    async fn import_suppression_list(
        &self,
        request: Request<v1::ImportSuppressionListRequest>,
    ) -> Result<Response<v1::ImportSuppressionListReply>, Status> {
        let caller = Caller::of(&request);
        let list = ListFile::parse(request.into_inner().content.as_bytes());
        let list = list.map_err(|error| Failure::invalid("content", error.to_string()))?;
        Ok(Response::new(
            erasure::suppression::import(&self.ctx, &caller, list).await?,
        ))
    }

    async fn suppress_pushes(
        &self,
        request: Request<v1::SuppressPushesRequest>,
    ) -> Result<Response<v1::SuppressPushesReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let entities = conversion::entity_rows(&self.ctx, &caller, request.into_inner().entities)?;
        erasure::suppression::suppress_pushes(&self.ctx, &caller, &entities, &visibility).await?;
        Ok(Response::new(v1::SuppressPushesReply {}))
    }

    async fn remove_suppressions(
        &self,
        request: Request<v1::RemoveSuppressionsRequest>,
    ) -> Result<Response<v1::RemoveSuppressionsReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let entities = conversion::entity_rows(&self.ctx, &caller, request.into_inner().entities)?;
        let removed = erasure::suppression::remove(&self.ctx, &caller, &entities, &visibility).await?;
        Ok(Response::new(v1::RemoveSuppressionsReply { removed }))
    }

    async fn erase_entities(
        &self,
        request: Request<v1::EraseEntitiesRequest>,
    ) -> Result<Response<v1::EraseEntitiesReply>, Status> {
        let options = erasure::Options {
            defer_purge: request.get_ref().defer_purge,
            ..erasure::Options::default()
        };
        self.erase(request.map(|it| it.entities), options).await
    }

    async fn erase_and_rewrite(
        &self,
        request: Request<v1::EraseEntitiesRequest>,
    ) -> Result<Response<v1::EraseEntitiesReply>, Status> {
        let options = erasure::Options {
            dry_run: false,
            rewrite_datasets: true,
            defer_purge: request.get_ref().defer_purge,
        };
        self.erase(request.map(|it| it.entities), options).await
    }

    async fn list_erasures(
        &self,
        request: Request<v1::ListErasuresRequest>,
    ) -> Result<Response<v1::ListErasuresReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let reply = erasure::list(&self.ctx, &Caller::of(&request), &visibility).await?;
        Ok(Response::new(reply))
    }

    async fn plan_erasure(
        &self,
        request: Request<v1::PlanErasureRequest>,
    ) -> Result<Response<v1::EraseEntitiesReply>, Status> {
        let options = erasure::Options {
            dry_run: true,
            rewrite_datasets: request.get_ref().rewrite_datasets,
            defer_purge: false,
        };
        self.erase(request.map(|it| it.entities), options).await
    }
}

fn declarations(request: v1::ApplyCatalogRequest) -> Result<Declarations, Failure> {
    let v1::ApplyCatalogRequest {
        entities,
        views,
        services,
        expected_version,
        ..
    } = request;
    Ok(Declarations {
        entities: try_convert_all(entities, "entities").map_err(Failure::from)?,
        views: try_convert_all(views, "views").map_err(Failure::from)?,
        services: try_convert_all(services, "services").map_err(Failure::from)?,
        expected_version,
    })
}
