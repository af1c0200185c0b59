//! Restores one view or project of a backup into a running cluster, under a new name (`docs/internals/design/recovery.md`).
//!
//! Everything is written through the public API, so the caller's permissions, quotas and placement rules apply.
//!
//! Invariants: no existing object changes; erased entities do not return; after an error, what was created is deleted.

mod interrupt;
mod marks;
mod models;
mod rows;
mod suppression;
mod target;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use covey_backup::RestorePoint;
use covey_cli_core::output::warn;
use covey_client::Client;
use covey_features::stream::{self, source_of};
use covey_proto::v1;
use covey_runtime::control::ControlState;
use covey_state::access::project::{DEFAULT_PROJECT, Scope, project_of};
use covey_state::catalog::InstalledView;
use covey_state::rows::suppression::ListFile;
use covey_state::{GroupId, Key, ViewId};
use covey_storage::GroupState;

use self::interrupt::Interrupt;
use self::suppression::Inheritance;
use self::target::Target;
use super::scratch::streams::{EventIds, erase_derived, erase_listed_events};
use super::scratch::{Scratch, erase_listed, scan_kind, unapplied};
use super::{Erasures, RegionCheck, recover_groups, restore_suppression};

/// A part of a backup, by its stored name.
pub(crate) enum Object {
    View(String),
    Project(String),
}

/// What to restore.
pub(crate) struct Selection {
    pub(crate) object: Object,
    pub(crate) new_name: String,
    /// The erasures to apply besides those of the running cluster.
    pub(crate) erasures: Erasures,
    pub(crate) regions: RegionCheck,
}

/// The result.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) restored: Vec<Restored>,
    /// Descriptions of what the backup has and the restored object lacks.
    pub(crate) left_out: Vec<String>,
    /// Messages for the operator.
    pub(crate) notices: Vec<String>,
}

/// A new object.
pub(crate) struct Restored {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    /// Its rows or versions.
    pub(crate) count: Option<u64>,
    /// The entities that were erased since the backup.
    pub(crate) erased_entities: Option<u64>,
    /// For a stored stream instead, the events that have lost some or all versions.
    pub(crate) erased_events: Option<u64>,
}

impl Restored {
    fn view(view: &InstalledView, name: &str, rows: Option<u64>, erased: u64) -> Self {
        let is_stream = view.definition.stores_stream();
        Self {
            kind: "view",
            name: name.to_owned(),
            count: rows,
            erased_entities: (!is_stream).then_some(erased),
            erased_events: is_stream.then_some(erased),
        }
    }
}

/// The backup's side of a restore.
struct Origin<'a> {
    point: &'a RestorePoint,
    catalog: ControlState,
    /// The project that is restored, or that has the view.
    scope: Scope,
    /// The erasures that the backup lacks.
    list: ListFile,
    inheritance: Inheritance,
}

/// Restores a part of a backup. The first client covers all projects, and the second is in that of the new objects.
pub(crate) async fn restore(
    cluster: &Client,
    client: &Client,
    point: &RestorePoint,
    mut selection: Selection,
) -> anyhow::Result<Report> {
    super::restore::check_version(point)?;
    let interrupt = Interrupt::listen()?;
    let mut report = Report::default();
    let (catalog, applied) = Scratch::new()?.catalog(point)?;
    let mut list = std::mem::take(&mut selection.erasures.list);
    let live = recover_groups::suppression_list(cluster)
        .await
        .context("reading the cluster's erasures")?;
    list.merge(live.clone());
    if selection.erasures.follows_newer_backups {
        report.notices = restore_suppression::add_newer_backup(point, &mut list);
    }
    list.merge(applied.clone());
    let inheritance = Inheritance::new(&list, live);
    if matches!(selection.object, Object::View(_)) && inheritance.is_incomplete() {
        warn(
            "this cluster's suppression list lacks erasures of the backup's cluster: before you declare a source for the view, add \
             them with `covey feature suppression import`",
        );
    }
    let project = match &selection.object {
        Object::View(name) => project_of(name),
        Object::Project(name) => name,
    };
    let origin = Origin {
        point,
        scope: Scope::new(project),
        list: unapplied(list, &applied),
        catalog,
        inheritance,
    };
    let mut target = Target::open(cluster, client, selection.regions, &interrupt).await?;
    let new_name = &selection.new_name;
    let result = match &selection.object {
        Object::View(name) => {
            origin
                .restore_view(&mut target, name, new_name, &mut report)
                .await
        }
        Object::Project(name) => {
            origin
                .restore_project(&mut target, name, new_name, &mut report)
                .await
        }
    };
    let result = result.and_then(|()| interrupt.check());
    if result.is_err() {
        target.undo().await;
    }
    result.map(|()| report)
}

impl Origin<'_> {
    async fn restore_view(
        &self,
        target: &mut Target<'_>,
        name: &str,
        new_name: &str,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let view = self
            .catalog
            .views
            .get(name)
            .ok_or_else(|| self.lacks("view", name))?;
        target.load_catalog().await?;
        self.copy_views(target, &[(view, new_name.to_owned())], report)
            .await?;
        if view.definition.stores_stream() {
            self.inheritance
                .copy_tombstones(target.cluster, name, new_name)
                .await?;
        }
        Ok(())
    }

    async fn restore_project(
        &self,
        target: &mut Target<'_>,
        name: &str,
        new_name: &str,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let stored = self
            .catalog
            .access
            .rules
            .project(name)
            .cloned()
            .map(v1::Project::from);
        let project = match stored {
            Some(project) => project,
            None if name == DEFAULT_PROJECT => v1::Project::default(),
            None => return Err(self.lacks("project", name)),
        };
        target.check_regions(&self.catalog, &project.namespace, &project.namespace)?;
        let project = v1::Project {
            name: new_name.to_owned(),
            ..project
        };
        let origins = self
            .inheritance
            .origins(name, self.catalog.access.rules.project(name));
        target.create_project(project.clone(), origins.clone()).await?;
        self.inheritance.import(target.cluster, &origins).await?;
        let is_own = |stored: &str| project_of(stored) == name;
        for entity in self.catalog.entities.keys().filter(|it| is_own(it)) {
            self.ensure_entity(target, entity).await?;
        }
        let views = self.catalog.views.iter().filter(|(stored, _)| is_own(stored));
        let views: Vec<_> = views.map(|(stored, view)| (view, self.local(stored))).collect();
        self.copy_views(target, &views, report).await?;
        for (stored, service) in self.catalog.services.iter().filter(|(stored, _)| is_own(stored)) {
            let mut service = v1::FeatureService {
                name: self.local(stored),
                ..service.clone().into()
            };
            service
                .views
                .iter_mut()
                .for_each(|it| it.view = self.local(&it.view));
            match target.create_service(service).await? {
                Ok(()) => report.add("service", self.local(stored), None),
                Err(reason) => report
                    .left_out
                    .push(format!("service `{}`: {reason}", self.local(stored))),
            }
        }
        let home = self
            .catalog
            .home_of(&covey_state::access::project::qualify(name, ""))
            .context("the project has no namespace")?;
        let mut others = self.others_in_catalog();
        for group in home.span.roots() {
            let scratch = Scratch::new()?;
            let state = scratch.restore(self.point, group, &self.catalog.slots)?;
            models::copy(self, target, &state, report).await?;
            self.add_others(&state, &mut others)?;
        }
        for (kind, names) in others.into_iter().filter(|(_, names)| !names.is_empty()) {
            report
                .left_out
                .push(format!("{kind}: {}", Vec::from_iter(names).join(", ")));
        }
        report.left_out.push(
            "role bindings, shares, alert rules, experiments, jobs, dead letters and prediction logs"
                .to_owned(),
        );
        target.finish_project(project).await
    }

    /// Creates views under these local names, and copies their rows one group at a time. The views of a stored stream that is among them are
    /// derived again instead.
    async fn copy_views(
        &self,
        target: &mut Target<'_>,
        views: &[(&InstalledView, String)],
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let has_stream = |view: &InstalledView| {
            source_of(&self.catalog, view)
                .is_some_and(|stream| views.iter().any(|(it, _)| it.id == stream.id))
        };
        let (derived, views): (Vec<_>, Vec<_>) =
            views.iter().cloned().partition(|(view, _)| has_stream(view));
        let views = views.as_slice();
        let mut groups = BTreeSet::<GroupId>::new();
        let mut definitions = Vec::new();
        for (view, name) in views {
            let mut definition = self.definition(target, view, name).await?;
            let is_renamed = matches!(views, [(view, _)] if self.local(&view.definition.name) != *name);
            if view.definition.stores_stream() {
                definition.stream.clone_from(name);
            } else if (is_renamed || view.is_derived()) && !definition.stream.is_empty() {
                report.left_out.push(format!(
                    "its membership in stream `{}`",
                    std::mem::take(&mut definition.stream)
                ));
                for window in marks::detach(&mut definition, &view.definition, self.catalog.lineage()) {
                    report
                        .left_out
                        .push(format!("window `{window}`, which a PII mark would not mask"));
                }
            }
            target.create_view(&definition, view).await?;
            groups.extend(self.catalog.slots.groups(view.span));
            definitions.push(definition);
        }
        let mut rows = BTreeMap::<ViewId, u64>::new();
        let mut erased = BTreeMap::<ViewId, u64>::new();
        let erased_events = self.erased_events(views)?;
        for group in groups {
            let scratch = Scratch::new()?;
            let state = scratch.restore(self.point, group, &self.catalog.slots)?;
            for (stream, ids) in
                erase_listed_events(&state, &self.catalog, stream::stored(&self.catalog), &self.list)?
            {
                *erased.entry(stream).or_default() += ids.len() as u64;
            }
            for (view, _) in views {
                if let Some(stream) = source_of(&self.catalog, view)
                    && let Some(ids) = erased_events.get(&stream.id)
                {
                    erase_derived(&state, stream, view, ids)?;
                }
            }
            erase_listed(&state, &self.list)?
                .into_iter()
                .for_each(|(id, count)| *erased.entry(id).or_default() += count);
            for (view, name) in views {
                let stored = state.read();
                let at = self.point.complete_until();
                let copy = rows::copy(target.client, &stored, view, name, at);
                let copied = target.interrupt.cancels(copy).await;
                *rows.entry(view.id).or_default() +=
                    copied.with_context(|| format!("copying the rows of view `{name}`"))?;
            }
        }
        for ((view, name), definition) in views.iter().zip(definitions) {
            target.finish_view(definition).await?;
            let rows = rows.get(&view.id).copied();
            let erased = erased.get(&view.id).copied().unwrap_or(0);
            report.restored.push(Restored::view(view, name, rows, erased));
        }
        for (view, name) in derived {
            let definition = self.definition(target, view, &name).await?;
            match target.create_derived_view(definition).await? {
                Ok(()) => report.add("view", name, None),
                Err(reason) => report.left_out.push(format!("view `{name}`: {reason}")),
            }
        }
        Ok(())
    }

    /// The declaration of a view under a new name. Creates its entity.
    async fn definition(
        &self,
        target: &mut Target<'_>,
        view: &InstalledView,
        name: &str,
    ) -> anyhow::Result<v1::FeatureView> {
        let entity = self.ensure_entity(target, &view.definition.entity).await?;
        let mut definition = v1::FeatureView {
            name: name.to_owned(),
            entity,
            ..view.definition.clone().into()
        };
        definition
            .columns
            .iter_mut()
            .for_each(|column| column.renamed_from.clear());
        definition.stream = self.local(&definition.stream);
        for join in &mut definition.joined {
            join.view = self.local(&join.view);
        }
        Ok(definition)
    }

    /// The events that were erased since the backup, in the streams that these views are derived from.
    fn erased_events(&self, views: &[(&InstalledView, String)]) -> anyhow::Result<EventIds> {
        let streams = views
            .iter()
            .filter_map(|(view, _)| source_of(&self.catalog, view));
        let mut erased = EventIds::new();
        if self.list.entries.is_empty() {
            return Ok(erased);
        }
        for group in streams.flat_map(|it| self.catalog.slots.groups(it.span)) {
            let scratch = Scratch::new()?;
            let state = scratch.restore(self.point, group, &self.catalog.slots)?;
            for (stream, ids) in
                erase_listed_events(&state, &self.catalog, stream::stored(&self.catalog), &self.list)?
            {
                erased.entry(stream).or_default().extend(ids);
            }
        }
        Ok(erased)
    }

    /// Creates an entity unless the target has it, and returns its local name.
    async fn ensure_entity(&self, target: &mut Target<'_>, stored: &str) -> anyhow::Result<String> {
        let entity = self
            .catalog
            .entities
            .get(stored)
            .ok_or_else(|| self.lacks("entity", stored))?;
        let entity = v1::Entity {
            name: self.local(stored),
            ..entity.clone().into()
        };
        let Some(existing) = target.entity(&entity.name) else {
            target.check_regions(&self.catalog, &entity.namespace, &entity.namespace)?;
            target.create_entity(entity.clone()).await?;
            return Ok(entity.name);
        };
        ensure!(
            existing.join_keys == entity.join_keys,
            "entity `{}` has other join keys than in the backup",
            entity.name
        );
        target.check_regions(&self.catalog, &entity.namespace, &existing.namespace)?;
        Ok(entity.name)
    }

    /// The project's objects in the control group that would act on their own, by kind.
    fn others_in_catalog(&self) -> BTreeMap<&'static str, BTreeSet<String>> {
        let own = |names: Vec<&String>| {
            names
                .into_iter()
                .filter(|it| self.owns(it))
                .map(|it| self.local(it))
                .collect()
        };
        BTreeMap::from([
            ("deployments", own(self.catalog.deployments.keys().collect())),
            ("monitors", own(self.catalog.monitors.keys().collect())),
            ("pipelines", own(self.catalog.pipelines.keys().collect())),
        ])
    }

    /// Adds the project's sources and training sets in a group.
    fn add_others(
        &self,
        state: &GroupState,
        others: &mut BTreeMap<&'static str, BTreeSet<String>>,
    ) -> anyhow::Result<()> {
        for (kind, from) in [
            ("sources", Key::Source(String::new())),
            ("training sets", Key::Dataset(String::new(), 0)),
        ] {
            scan_kind(&state.read(), &from, &mut |key, _| {
                others
                    .entry(kind)
                    .or_default()
                    .extend(key.name().filter(|it| self.owns(it)).map(|it| self.local(it)));
            })?;
        }
        Ok(())
    }

    fn owns(&self, stored: &str) -> bool {
        project_of(stored) == self.scope.project()
    }

    /// The name by which the project refers to an object.
    fn local(&self, stored: &str) -> String {
        match stored {
            "" => String::new(),
            _ => self.scope.display(stored).into_owned(),
        }
    }

    fn lacks(&self, kind: &str, name: &str) -> anyhow::Error {
        let backup = &self.point.base.name;
        let at = covey_files::format_timestamp(self.point.complete_until().micros());
        let project = if kind == "view" { ", --project" } else { "" };
        anyhow!(
            "backup `{backup}` has no {kind} `{name}` as of {at}; choose another backup{project} or --as-of"
        )
    }
}

impl Report {
    fn add(&mut self, kind: &'static str, name: String, count: Option<u64>) {
        self.restored.push(Restored {
            kind,
            name,
            count,
            erased_entities: None,
            erased_events: None,
        });
    }
}
