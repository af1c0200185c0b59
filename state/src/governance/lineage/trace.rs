//! Follows one column through transformations, selections and spines to the columns that are marked `pii`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, History, Owner, PiiColumn, Provenance};
use crate::access::project::{Succession, local_name, project_of, qualify};
use crate::catalog::rule_features::declared_name;
use crate::catalog::{FeatureService, ViewSelection};
use crate::jobs::dataset::Spine;
use crate::registry::component;

/// Separates role, view and feature in a name.
const SEPARATOR: &str = "__";

/// The PII columns found so far.
pub(super) struct Trace<'a> {
    catalog: Catalog<'a>,
    found: BTreeSet<PiiColumn>,
    /// The projects that have stored the traced values, if those can outlive their views; `None` for an unknown one.
    holders: BTreeSet<Option<String>>,
    /// The request features that were reached, each with whether it has been traced through all services of the object.
    requests: BTreeMap<String, bool>,
}

/// The kind of object that a provenance describes; see [`Owner`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Response,
    Stored,
    Dataset,
}

/// The spine views that request features are traced to; `None` if the caller has sent them.
type Spines<'s> = Option<&'s BTreeSet<String>>;

impl<'a> Trace<'a> {
    pub(super) const fn new(catalog: Catalog<'a>) -> Self {
        Self {
            catalog,
            found: BTreeSet::new(),
            holders: BTreeSet::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(super) fn finish(self) -> BTreeSet<PiiColumn> {
        self.found
    }

    pub(super) fn column(&mut self, owner: Owner<'_>, column: &str) {
        // The components of a vector are as sensitive as the vector.
        let name = declared_name(component::feature(column));
        match owner {
            Owner::View(view) => self.view(view, name),
            Owner::Service(service) => {
                self.feature(service, name, None);
            }
            Owner::Response(provenance) => self.derived(provenance, name, Holder::Response),
            Owner::Stored(provenance) => {
                self.add_holders(provenance);
                self.derived(provenance, name, Holder::Stored);
            }
            Owner::Dataset(spec, provenance) => {
                // Any other training set keeps its views from being deleted.
                if matches!(spec.spine, Spine::Served { .. }) {
                    self.add_holders(provenance);
                }
                if let Some(view) = spec.spine.view() {
                    self.view(view, name);
                }
                if spec.label.as_deref() == Some(name) {
                    self.labels(provenance);
                }
                self.derived(provenance, name, Holder::Dataset);
            }
        }
    }

    /// Notes that the values may come from the views of a deleted project.
    pub(super) fn add_holders(&mut self, provenance: &Provenance) {
        self.holders.extend(provenance.projects.iter().cloned().map(Some));
        if provenance.is_unknown {
            self.holders.insert(None);
        }
    }

    pub(super) fn labels(&mut self, provenance: &Provenance) {
        for (view, column) in &provenance.labels {
            self.view(view, column);
        }
    }

    /// Traces a name through an object's services, and matches it by name if they may not be all that defined it.
    fn derived(&mut self, provenance: &Provenance, name: &str, holder: Holder) {
        let spines = (holder != Holder::Response).then_some(&provenance.spines);
        let mut is_defined = false;
        let mut is_key = false;
        let mut is_lost = provenance.is_unknown;
        for (service, revision) in &provenance.services {
            let definitions = self.catalog.definitions(service, *revision);
            // A revision is deleted with any of its views.
            is_lost |= definitions.is_empty() && (revision.is_some() || !provenance.is_legacy);
            for definition in definitions {
                is_defined |= self.feature(definition, name, spines);
                is_key |= holder == Holder::Dataset && self.is_join_key(definition, name);
            }
        }
        // A training set from a prediction log computes one service's transformations from the values that another one has logged.
        while holder != Holder::Response
            && provenance.services.len() > 1
            && let Some((input, is_traced)) = self.requests.iter_mut().find(|(_, is_traced)| !**is_traced)
        {
            *is_traced = true;
            let input = input.clone();
            self.derived(provenance, &input, holder);
        }
        let is_certain = !is_lost && !provenance.is_legacy;
        // The other columns of a training set come from its spine.
        if (is_certain && (is_defined || holder == Holder::Dataset)) || (is_key && !is_defined) {
            return;
        }
        let catalog = self.catalog;
        let mut projects: BTreeSet<&str> = provenance.projects.iter().map(String::as_str).collect();
        if is_lost {
            let views = catalog.views.values().chain(catalog.deleted_views);
            projects.extend(views.map(|view| project_of(&view.definition.name)));
        }
        let inputs = catalog.derived.get(name).into_iter().flatten();
        for name in inputs.map(String::as_str).chain([name]) {
            self.match_name(&projects, name);
            if let Some(spines) = spines
                && !is_certain
            {
                for (service, _) in &provenance.services {
                    self.request_feature(service, name, spines);
                }
            }
        }
    }

    /// Traces a feature of a service. Returns whether the service defines it.
    fn feature(&mut self, service: &FeatureService, name: &str, spines: Spines<'_>) -> bool {
        let computed = |name: &str| service.transformations.iter().position(|it| it.name == name);
        let Some(first) = computed(name) else {
            return self.input(service, name, spines);
        };
        let mut pending = vec![first];
        let mut seen = BTreeSet::new();
        while let Some(position) = pending.pop() {
            for input in service.transformations[position].expression.features() {
                if !seen.insert(input) {
                    continue;
                }
                if let Some(earlier) = computed(input) {
                    pending.push(earlier);
                } else {
                    self.input(service, input, spines);
                }
            }
        }
        true
    }

    /// Like [`Self::feature`], for one that is not a transformation.
    fn input(&mut self, service: &FeatureService, name: &str, spines: Spines<'_>) -> bool {
        if service.request.iter().any(|feature| feature.name == name) {
            if let Some(spines) = spines {
                self.request_feature(&service.name, name, spines);
                self.requests.entry(name.to_owned()).or_insert(false);
            }
            return true;
        }
        let mut is_defined = false;
        for selection in &service.views {
            if let Some(feature) = feature_of(selection, name) {
                self.view(&selection.view, feature);
                is_defined = true;
            }
        }
        is_defined
    }

    /// A request feature keeps its mark after it is removed, or its service is.
    pub(super) fn request_feature(&mut self, service: &str, name: &str, spines: &BTreeSet<String>) {
        let catalog = self.catalog;
        let current = catalog.services.get(service);
        let is_marked = match current.and_then(|it| it.request.iter().find(|it| it.name == name)) {
            Some(feature) => feature.pii,
            None => catalog
                .history(History::PiiRequests, service)
                .iter()
                .any(|it| it == name),
        };
        if is_marked {
            self.add(service, name);
        }
        for view in spines {
            self.view(view, name);
        }
    }

    /// Traces a current or former column or aggregate of every view that has had this name.
    fn view(&mut self, name: &str, feature: &str) {
        let catalog = self.catalog;
        // A project has nothing from a deleted one with its name, but other projects may.
        let is_foreign = self
            .holders
            .iter()
            .any(|it| it.as_deref() != Some(project_of(name)));
        let deleted = catalog
            .deleted_views
            .iter()
            .filter(|it| it.definition.name == name)
            .filter(|it| is_foreign || it.succession != Some(Succession::Predecessor));
        for view in deleted.chain(catalog.views.get(name)) {
            for column in view.pii_columns(feature) {
                self.add(name, column);
            }
            for join in view.exposed_joins(feature) {
                self.joined(&join.view, &join.column);
            }
            let definition = &view.definition;
            let exposed = definition.exposed_columns(feature).map(|it| it.name.as_str());
            let mut fields = exposed.chain([feature]);
            if let Some(stream) = &definition.stream
                && fields.any(|it| catalog.is_generated_key(definition, it))
            {
                self.key_parts(stream);
            }
        }
    }

    /// Traces a joined column of every view that has had this name. Such a view joins no others.
    fn joined(&mut self, name: &str, column: &str) {
        let catalog = self.catalog;
        let deleted = catalog
            .deleted_views
            .iter()
            .filter(|it| it.definition.name == name);
        for view in deleted.chain(catalog.views.get(name)) {
            for marked in view.pii_columns(column) {
                self.add(name, marked);
            }
        }
    }

    /// Traces the columns that a stream's join key is generated from, if it is.
    pub(super) fn key_parts(&mut self, stream: &str) {
        let catalog = self.catalog;
        let Some((view, parts)) = catalog.views.get(stream).zip(catalog.key_parts.get(stream)) else {
            return;
        };
        for column in parts.iter().flat_map(|part| view.pii_columns(part)) {
            self.add(stream, column);
        }
    }

    /// Reads a name as `view__feature` or `role__view__feature` in each project.
    fn match_name(&mut self, projects: &BTreeSet<&str>, name: &str) {
        let without_role = splits(name).map(|(_, rest)| rest);
        for (view, feature) in [name].into_iter().chain(without_role).flat_map(splits) {
            for project in projects {
                self.view(&qualify(project, view), feature);
            }
        }
    }

    /// Whether a name is that of a join key in requests.
    fn is_join_key(&self, service: &FeatureService, name: &str) -> bool {
        service.views.iter().any(|selection| {
            let view = self.catalog.views.get(&selection.view);
            let mut keys = view.into_iter().flat_map(|view| &view.join_keys);
            keys.any(|key| selection.key_name(&key.name) == name)
        })
    }

    fn add(&mut self, object: &str, column: &str) {
        self.found.insert(PiiColumn {
            object: object.to_owned(),
            column: column.to_owned(),
        });
    }
}

/// The inverse of [`ViewSelection::name_of`].
fn feature_of<'n>(selection: &ViewSelection, name: &'n str) -> Option<&'n str> {
    let name = match &selection.role {
        Some(role) => name.strip_prefix(role.as_str())?.strip_prefix(SEPARATOR)?,
        None => name,
    };
    name.strip_prefix(local_name(&selection.view))?
        .strip_prefix(SEPARATOR)
}

/// All ways to split a name at the separator. The first part may end with an underscore, so separators may overlap.
fn splits(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let underscores = name.match_indices('_');
    underscores.filter_map(|(at, _)| Some((&name[..at], name[at..].strip_prefix(SEPARATOR)?)))
}
