//! Determines from recorded lineage which columns of a stored object identify the entities.
//!
//! Invariant: a column that the lineage attributes only to another join key identifies none of them, whatever its name.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use covey_datasets::dataset::row_search::{RowFilter, matches_loosely};
use covey_runtime::control::ControlState;
use covey_state::DataType;
use covey_state::access::project::project_of;
use covey_state::catalog::revision::{ServiceRef, ServiceRevision};
use covey_state::catalog::{InstalledView, ViewSelection};
use covey_state::registry::{VersionId, VersionSpec};

use super::Target;

/// Sets of column names, each in the order of [`Target::names`].
pub(super) type Aliases = BTreeSet<Vec<String>>;

/// What an object's lineage says about its columns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct KeyColumns {
    /// The columns by which a view of the entities was read: their join keys, aliases of them, or features of a chained lookup.
    pub(super) bound: Aliases,
    /// Columns that may refer to the entities, but by which none of their views was read. A match is reported, and not erased.
    pub(super) related: Aliases,
    /// The columns that are their join keys within the composite key of another entity of their project.
    parts: Aliases,
    /// The columns by which views were read as other join keys.
    claimed: BTreeSet<String>,
    /// The sets of columns that were read as the entities' join keys, each with the types of those keys.
    types: Vec<(Vec<String>, Vec<DataType>)>,
}

/// The definitions that stored objects refer to.
pub(super) struct Lineage<'a> {
    catalog: &'a ControlState,
    target: &'a Target,
    /// Every service and every revision, including those of removed services.
    pub(super) services: Vec<(Cow<'a, ServiceRevision>, KeyColumns)>,
    /// The model versions at the start of the erasure.
    pub(super) versions: BTreeMap<VersionId, VersionSpec>,
}

impl KeyColumns {
    /// The columns of a service's requests and feature vectors.
    pub(super) fn of_service(target: &Target, definitions: &ServiceRevision) -> Self {
        let mut columns = Self::default();
        // The keys in a list are searched like the copies in a window.
        for selection in definitions.service.views.iter().filter(|it| it.element.is_none()) {
            if let Some(view) = definitions.views.get(&selection.view) {
                columns.add_view(target, view, Some(selection));
            }
        }
        columns
    }

    /// The columns of an object that has one of these lineages. Those that they attribute to different entities are only related.
    pub(super) fn agreed(candidates: &[Self]) -> Self {
        let mut all = Self::default();
        for candidate in candidates {
            all.related.extend(candidate.related.iter().cloned());
            all.claimed.extend(candidate.claimed.iter().cloned());
            all.types.extend(candidate.types.iter().cloned());
            for (own, agreed) in [
                (&candidate.bound, &mut all.bound),
                (&candidate.parts, &mut all.parts),
            ] {
                for names in own {
                    let disputes = |other: &Self| {
                        !other.bound.contains(names) && !other.parts.contains(names) && other.claims(names)
                    };
                    if candidates.iter().any(disputes) {
                        all.related.insert(names.clone());
                    } else {
                        agreed.insert(names.clone());
                    };
                }
            }
        }
        all
    }

    /// Adds a view that a service selects, or without a selection one whose rows the object has.
    pub(super) fn add_view(
        &mut self,
        target: &Target,
        view: &InstalledView,
        selection: Option<&ViewSelection>,
    ) {
        let key_name = |name: &String| match selection {
            Some(selection) => selection.key_name(name).to_owned(),
            None => name.clone(),
        };
        let names: Vec<String> = target.names.iter().map(key_name).collect();
        if target.owns(view) {
            self.types.push((names.clone(), target.types_in(&view.join_keys)));
            self.bound.insert(names);
            return;
        }
        let is_own_project =
            !target.is_exclusive() && target.has_project(project_of(&view.definition.entity));
        let is_key = |name: &String| view.join_keys.iter().any(|key| key.name == *name);
        // Within a project, join keys of the same name are the same key.
        for key in &view.join_keys {
            if !is_own_project || !target.names.contains(&key.name) {
                self.claimed.insert(key_name(&key.name));
            }
        }
        if is_own_project && target.names.iter().all(is_key) {
            self.types.push((names.clone(), target.types_in(&view.join_keys)));
            self.parts.insert(names);
        }
        let column = |name: &String| {
            if is_key(name) {
                return Some(key_name(name));
            }
            // A spine also provides a column under its previous name.
            view.column(name)
                .filter(|(_, column)| selection.is_none() || column.name == *name)?;
            Some(selection.map_or_else(|| name.clone(), |selection| selection.name_of(name)))
        };
        if is_own_project {
            self.related
                .extend(target.names.iter().map(column).collect::<Option<Vec<String>>>());
        }
    }

    /// The columns that identify the entities in an object of this project. Within the entities' own project, these include columns
    /// that are named like their join keys or an alias, and that the lineage does not attribute, such as the inputs of a model without
    /// a service.
    pub(super) fn identifying(&self, target: &Target, project: &str) -> Aliases {
        let mut found = self.bound.clone();
        found.extend(self.parts.iter().cloned());
        if target.has_project(project) && !target.is_exclusive() {
            let aliases = target.aliases.get(project).into_iter().flatten();
            let named = aliases.chain([&target.names]);
            found.extend(named.filter(|names| !self.claims(names)).cloned());
        }
        found
    }

    /// Together, these select the rows of the entities, whose join keys are in the columns `names` of a file with this lineage.
    pub(super) fn filters(&self, target: &Target, names: &[String]) -> Vec<RowFilter> {
        let filter = |types: &Vec<DataType>| {
            let columns = names.iter().cloned().zip(types.iter().copied());
            RowFilter::with_keys(columns, target.keys_as(types))
        };
        self.key_types(target, names).iter().map(filter).collect()
    }

    /// The types that these columns were read as, or else all that the entities give their join keys.
    pub(super) fn key_types(&self, target: &Target, names: &[String]) -> Vec<Vec<DataType>> {
        let mut known = Vec::new();
        for (columns, types) in &self.types {
            if columns == names && !known.contains(types) {
                known.push(types.clone());
            }
        }
        if known.is_empty() { target.key_types() } else { known }
    }

    fn claims(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.claimed.contains(name))
    }
}

impl<'a> Lineage<'a> {
    /// The lineage of the entities in a catalog with these model versions.
    pub(super) fn new(
        catalog: &'a ControlState,
        target: &'a Target,
        versions: BTreeMap<VersionId, VersionSpec>,
    ) -> Self {
        let pinned = catalog
            .revisions
            .values()
            .flat_map(BTreeMap::values)
            .map(Cow::Borrowed);
        let current = catalog.services.keys();
        let current = current.filter_map(|name| catalog.definitions(ServiceRef::current(name)).ok());
        let mut services = Vec::new();
        for definitions in pinned.chain(current) {
            let columns = KeyColumns::of_service(target, &definitions);
            services.push((definitions, columns));
        }
        Self {
            catalog,
            target,
            services,
            versions,
        }
    }

    /// The columns of a pinned service; `None` if its definitions are gone.
    pub(super) fn columns_of(&self, service: ServiceRef<'_>) -> Option<KeyColumns> {
        let definitions = self.catalog.definitions(service).ok()?;
        Some(KeyColumns::of_service(self.target, &definitions))
    }

    /// The columns of an object whose service is unknown, from those of its project's definitions that could have produced it.
    pub(super) fn candidates(
        &self,
        project: &str,
        fits: impl Fn(&ServiceRevision) -> bool,
    ) -> Vec<KeyColumns> {
        let mut found = Vec::new();
        for (definitions, columns) in &self.services {
            if project_of(&definitions.service.name) == project && fits(definitions) {
                found.push(columns.clone());
            }
        }
        found
    }

    /// Whether a project has the entities, or a service that has ever read one of their views.
    pub(super) fn reaches(&self, project: &str) -> bool {
        let mut services = self.services.iter();
        self.target.has_project(project)
            || services
                .any(|(it, columns)| !columns.bound.is_empty() && project_of(&it.service.name) == project)
    }

    /// Whether a model version's inputs come from a service that reads a view of the entities.
    pub(super) fn feeds_version(&self, spec: &VersionSpec) -> bool {
        spec.lineage
            .view_versions
            .keys()
            .any(|view| self.target.has_view(view))
            || self.reads(spec.pinned_service())
    }

    /// Whether a deployment reads a view of the entities, with any version of its model.
    pub(super) fn feeds_deployment(&self, name: &str) -> bool {
        self.catalog.deployments.get(name).is_some_and(|record| {
            let mut versions = self.versions.iter();
            self.reads(record.pinned_service())
                || self.reads(record.spec.rules_reference())
                || versions.any(|(id, spec)| id.model == record.spec.model && self.feeds_version(spec))
        })
    }

    fn reads(&self, service: Option<ServiceRef<'_>>) -> bool {
        let columns = service.and_then(|service| self.columns_of(service));
        columns.is_some_and(|columns| !columns.bound.is_empty())
    }
}

/// Whether a service reads a view by a column with this name.
pub(super) fn has_key(definitions: &ServiceRevision, column: &str) -> bool {
    definitions.service.views.iter().any(|selection| {
        let mut keys = definitions
            .views
            .get(&selection.view)
            .into_iter()
            .flat_map(|view| &view.join_keys);
        keys.any(|key| matches_loosely(selection.key_name(&key.name), column))
    })
}

/// The selection of a service that has a feature with this name.
pub(super) fn selection_of<'a>(definitions: &'a ServiceRevision, feature: &str) -> Option<&'a ViewSelection> {
    let mut selections = definitions.service.views.iter();
    selections.find(|selection| feature.starts_with(&selection.name_of("")))
}

#[cfg(test)]
mod tests {
    use covey_state::catalog::FeatureService;

    use super::*;
    use crate::erasure::target::tests::{airport, catalog};

    /// The columns of a service that reads these views, each with this name for the join key `origin`.
    fn columns(selections: &[(&str, &str)]) -> KeyColumns {
        let select = |(view, alias): &(&str, &str)| ViewSelection {
            view: (*view).to_owned(),
            keys: [("origin".to_owned(), (*alias).to_owned())].into(),
            ..ViewSelection::default()
        };
        let service = FeatureService {
            views: selections.iter().map(select).collect(),
            ..FeatureService::default()
        };
        let views = catalog().views;
        KeyColumns::of_service(&airport(), &ServiceRevision { service, views })
    }

    fn aliases(names: &[&str]) -> Aliases {
        names.iter().map(|name| vec![(*name).to_owned()]).collect()
    }

    #[test]
    fn aliases_and_lookups_identify_the_entity_in_any_project() {
        let found = columns(&[("weather", "destination"), ("weather", "flights__hub")]);
        assert_eq!(
            found.identifying(&airport(), "ads"),
            aliases(&["destination", "flights__hub"])
        );
        assert_eq!(
            found.identifying(&airport(), "default"),
            aliases(&["destination", "flights__hub", "origin"])
        );
    }

    #[test]
    fn same_name_for_another_entity_identifies_nothing() {
        let foreign = columns(&[("ads.weather", "origin")]);
        assert!(foreign.identifying(&airport(), "default").is_empty() && foreign.related.is_empty());
    }

    #[test]
    fn part_of_a_composite_key_identifies_the_entity() {
        let composite = KeyColumns::agreed(&[columns(&[("routes", "origin")])]);
        assert_eq!(composite.identifying(&airport(), "default"), aliases(&["origin"]));
        assert_eq!(
            columns(&[("routes", "hub")]).identifying(&airport(), "ads"),
            aliases(&["hub"])
        );
        let both = columns(&[("routes", "origin"), ("weather", "origin")]);
        assert_eq!(both.identifying(&airport(), "default"), aliases(&["origin"]));
    }

    #[test]
    fn column_that_candidates_dispute_is_only_reported() {
        let found = KeyColumns::agreed(&[
            columns(&[("weather", "origin"), ("weather", "destination")]),
            columns(&[("ads.weather", "origin")]),
        ]);
        assert_eq!(
            found.identifying(&airport(), "default"),
            aliases(&["destination"])
        );
        assert_eq!(found.related, aliases(&["origin"]));
    }
}
