//! Creates the restored definitions in the running cluster, and deletes them again after an error.

use anyhow::{Context as _, bail, ensure};
use covey_cli_core::output::warn;
use covey_client::Client;
use covey_proto::v1;
use covey_runtime::control::ControlState;
use covey_state::access::project::{DEFAULT_NAMESPACE, ProjectOrigin};
use covey_state::catalog::InstalledView;
use covey_state::time_span::{DAY, SECOND};
use tonic::{Code, Status};

use super::interrupt::Interrupt;
use crate::run::RegionCheck;

/// The description of a view or project until it is complete.
const INCOMPLETE: &str = "Incomplete restore. Delete it unless `covey restore` is still running.";
/// The longest future tolerance that a view can have.
const FUTURE_TOLERANCE_MAX: i64 = 36_500 * DAY;

/// An object that the restore has created, by its local name.
#[derive(Debug)]
pub(super) enum Created {
    Project(String),
    Entity(String),
    View(String),
    Service(String),
    Model(String),
}

/// The project that receives the objects.
pub(super) struct Target<'a> {
    /// Covers all projects.
    pub(super) cluster: &'a Client,
    pub(super) client: &'a Client,
    pub(super) interrupt: &'a Interrupt,
    regions: RegionCheck,
    namespaces: Vec<v1::Namespace>,
    /// The project's definitions.
    catalog: v1::Catalog,
    pub(super) created: Vec<Created>,
}

impl<'a> Target<'a> {
    pub(super) async fn open(
        cluster: &'a Client,
        client: &'a Client,
        regions: RegionCheck,
        interrupt: &'a Interrupt,
    ) -> anyhow::Result<Self> {
        let listed = cluster
            .cluster()
            .list_namespaces(v1::ListNamespacesRequest::default())
            .await?;
        Ok(Self {
            cluster,
            client,
            interrupt,
            regions,
            namespaces: listed.into_inner().namespaces,
            catalog: v1::Catalog::default(),
            created: Vec::new(),
        })
    }

    /// Reads the definitions of a project that exists.
    pub(super) async fn load_catalog(&mut self) -> anyhow::Result<()> {
        self.catalog = self
            .client
            .features()
            .get_catalog(v1::GetCatalogRequest::default())
            .await?
            .into_inner();
        Ok(())
    }

    pub(super) fn entity(&self, name: &str) -> Option<v1::Entity> {
        self.catalog.entities.iter().find(|it| it.name == name).cloned()
    }

    /// Fails unless the cluster's namespace `to` keeps data within the regions of the backup's namespace `from`.
    pub(super) fn check_regions(&self, backup: &ControlState, from: &str, to: &str) -> anyhow::Result<()> {
        let [from, to] = [from, to].map(|name| if name.is_empty() { DEFAULT_NAMESPACE } else { name });
        let live = self.namespaces.iter().find(|it| it.name == to);
        let live = live.with_context(|| {
            format!("namespace `{to}` does not exist: create it with `covey namespace create`")
        })?;
        let Some(restricted) = backup.restricted().find(|it| it.name == from) else {
            return Ok(());
        };
        let is_within =
            !live.regions.is_empty() && live.regions.iter().all(|it| restricted.regions.admits(it));
        ensure!(
            is_within || self.regions.allow_outside_regions,
            "the data was restricted to {}, and namespace `{to}` is not: restrict it, or pass --allow-outside-regions",
            restricted.regions
        );
        Ok(())
    }

    pub(super) async fn create_project(
        &mut self,
        project: v1::Project,
        origins: Vec<ProjectOrigin>,
    ) -> anyhow::Result<()> {
        let name = project.name.clone();
        let listed = self
            .cluster
            .projects()
            .list_projects(v1::ListProjectsRequest::default())
            .await?;
        if listed.into_inner().projects.iter().any(|it| it.name == name) {
            bail!("project `{name}` exists: choose another name with --as");
        }
        let incomplete = v1::Project {
            description: INCOMPLETE.to_owned(),
            ..project
        };
        self.apply_project(incomplete, origins).await?;
        self.created.push(Created::Project(name));
        Ok(())
    }

    pub(super) async fn finish_project(&self, project: v1::Project) -> anyhow::Result<()> {
        self.apply_project(project, Vec::new()).await
    }

    async fn apply_project(&self, project: v1::Project, origins: Vec<ProjectOrigin>) -> anyhow::Result<()> {
        let request = v1::ApplyProjectRequest {
            project: Some(project),
            origins: origins.into_iter().map(Into::into).collect(),
        };
        self.cluster
            .projects()
            .apply_project(request)
            .await
            .context("declaring the project")
            .map(drop)
    }

    pub(super) async fn create_entity(&mut self, entity: v1::Entity) -> anyhow::Result<()> {
        let request = v1::ApplyCatalogRequest {
            entities: vec![entity.clone()],
            ..Default::default()
        };
        self.apply(request)
            .await
            .with_context(|| format!("declaring entity `{}`", entity.name))?;
        self.created.push(Created::Entity(entity.name.clone()));
        self.catalog.entities.push(entity);
        Ok(())
    }

    /// Creates a view that accepts every row that was once stored, also under earlier rules. It reports incomplete history where
    /// the `original` does.
    pub(super) async fn create_view(
        &mut self,
        view: &v1::FeatureView,
        original: &InstalledView,
    ) -> anyhow::Result<()> {
        let name = &view.name;
        let mut existing = self.catalog.views.iter().filter_map(|it| it.definition.as_ref());
        ensure!(
            existing.all(|it| it.name != *name),
            "view `{name}` exists: choose another name with --as"
        );
        let mut lenient = v1::FeatureView {
            description: INCOMPLETE.to_owned(),
            retention_micros: 0,
            future_tolerance_micros: FUTURE_TOLERANCE_MAX,
            indexes: Vec::new(),
            stream: String::new(),
            ..view.clone()
        };
        // A partial row may be older than a condition, and lack the columns that it needs.
        lenient.aggregates.retain(|it| it.condition.is_empty());
        for column in &mut lenient.columns {
            column.nullable = !view.event_key.contains(&column.name);
            column.rules = Vec::new();
        }
        lenient.columns.extend(super::rows::placeholder(original));
        // A view remembers the start of an earlier retention.
        let short = original.kept_since.map(|since| v1::FeatureView {
            aggregates: Vec::new(),
            ttl_micros: SECOND,
            retention_micros: (covey_cli_core::clock::now().micros() - since.micros()).max(SECOND),
            ..lenient.clone()
        });
        let mut steps = short.into_iter().chain([lenient]);
        self.finish_view(steps.next().expect("there is a lenient view"))
            .await?;
        self.created.push(Created::View(name.clone()));
        match steps.next() {
            Some(lenient) => self.finish_view(lenient).await,
            None => Ok(()),
        }
    }

    /// Declares a view of a stored stream, and waits for its backfill. Returns the reason if it is rejected.
    pub(super) async fn create_derived_view(
        &mut self,
        view: v1::FeatureView,
    ) -> anyhow::Result<Result<(), String>> {
        self.created.push(Created::View(view.name.clone()));
        let request = v1::ApplyCatalogRequest {
            views: vec![view],
            ..Default::default()
        };
        loop {
            self.interrupt.check()?;
            match self.client.features().apply_catalog(request.clone()).await {
                Err(status) if status.code() == Code::DeadlineExceeded => {}
                result => {
                    let result = rejection(result.map(drop))?;
                    if result.is_err() {
                        self.created.pop();
                    }
                    return Ok(result);
                }
            }
        }
    }

    pub(super) async fn finish_view(&self, view: v1::FeatureView) -> anyhow::Result<()> {
        self.interrupt.check()?;
        let what = format!("declaring view `{}`", view.name);
        self.apply(v1::ApplyCatalogRequest {
            views: vec![view],
            ..Default::default()
        })
        .await
        .context(what)
    }

    /// Creates a service, or returns why the cluster rejects it.
    pub(super) async fn create_service(
        &mut self,
        service: v1::FeatureService,
    ) -> anyhow::Result<Result<(), String>> {
        let name = service.name.clone();
        let created = rejection(
            self.apply(v1::ApplyCatalogRequest {
                services: vec![service],
                ..Default::default()
            })
            .await,
        )?;
        if created.is_ok() {
            self.created.push(Created::Service(name));
        }
        Ok(created)
    }

    async fn apply(&self, request: v1::ApplyCatalogRequest) -> Result<(), Status> {
        self.client.features().apply_catalog(request).await.map(drop)
    }

    /// Deletes the created objects, and warns about those that remain.
    pub(super) async fn undo(self) {
        for object in self.created.iter().rev() {
            if let Err(status) = self.delete(object).await {
                let (Created::Project(name)
                | Created::Entity(name)
                | Created::View(name)
                | Created::Service(name)
                | Created::Model(name)) = object;
                warn(&format!(
                    "`{name}` remains from the failed restore: {}",
                    status.message()
                ));
            }
        }
    }

    async fn delete(&self, object: &Created) -> Result<(), Status> {
        let mut definitions = self.client.definitions();
        let named = |name: &String| v1::DeleteRequest { name: name.clone() };
        match object {
            Created::Project(name) => {
                let request = v1::DeleteProjectRequest { name: name.clone() };
                self.cluster.projects().delete_project(request).await.map(drop)
            }
            Created::Entity(name) => definitions.delete_entity(named(name)).await.map(drop),
            Created::View(name) => definitions.delete_view(named(name)).await.map(drop),
            Created::Service(name) => {
                let request = v1::RemoveServiceRequest { name: name.clone() };
                self.client.features().remove_service(request).await.map(drop)
            }
            Created::Model(name) => {
                let request = v1::DeleteVersionedRequest {
                    name: name.clone(),
                    ..Default::default()
                };
                definitions.delete_model(request).await.map(drop)
            }
        }
    }
}

/// Separates the rejection of an object, for example because a view that it reads is not shared, from a failure of the restore.
pub(super) fn rejection<T>(result: Result<T, Status>) -> Result<Result<T, String>, Status> {
    match result {
        Err(status)
            if matches!(
                status.code(),
                Code::InvalidArgument
                    | Code::NotFound
                    | Code::FailedPrecondition
                    | Code::Aborted
                    | Code::PermissionDenied
            ) =>
        {
            Ok(Err(status.message().to_owned()))
        }
        result => result.map(Ok),
    }
}
