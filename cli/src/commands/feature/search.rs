//! `covey feature search`: finds entities, views, features and services by their metadata.

use covey_cli_core::output::Listing;
use covey_proto::v1;
use covey_state::catalog::{FeatureView, ViewSelection};

/// A catalog object and its searchable metadata.
struct Entry<'a> {
    kind: &'static str,
    name: String,
    description: &'a str,
    owner: &'a str,
    tags: &'a [String],
}

impl Entry<'_> {
    /// Whether every lowercase term occurs in some field.
    fn matches_all(&self, terms: &[String]) -> bool {
        let fields = [self.name.as_str(), self.description, self.owner];
        let fields = fields.into_iter().chain(self.tags.iter().map(String::as_str));
        let fields: Vec<String> = fields.map(str::to_lowercase).collect();
        terms
            .iter()
            .all(|term| fields.iter().any(|text| text.contains(term.as_str())))
    }
}

/// Lists the entries that contain all terms, ignoring case.
pub(super) fn find(catalog: &v1::Catalog, terms: &[String]) -> Listing {
    let terms: Vec<String> = terms.iter().map(|term| term.to_lowercase()).collect();
    let mut listing = Listing::new(&["kind", "name", "owner", "tags", "description"]);
    for entry in entries(catalog)
        .into_iter()
        .filter(|entry| entry.matches_all(&terms))
    {
        listing.row([
            entry.kind.into(),
            entry.name.into(),
            entry.owner.into(),
            entry.tags.join(", ").into(),
            entry.description.into(),
        ]);
    }
    listing
}

/// All searchable entries. A feature inherits its view's owner, tags and description.
fn entries(catalog: &v1::Catalog) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    for entity in &catalog.entities {
        entries.push(Entry {
            kind: "entity",
            name: entity.name.clone(),
            description: &entity.description,
            owner: &entity.owner,
            tags: &entity.tags,
        });
    }
    for view in catalog.views.iter().filter_map(|view| view.definition.as_ref()) {
        let entry = |kind, name| Entry {
            kind,
            name,
            description: &view.description,
            owner: &view.owner,
            tags: &view.tags,
        };
        entries.push(entry("view", view.name.clone()));
        let selection = ViewSelection {
            view: view.name.clone(),
            ..ViewSelection::default()
        };
        let parsed = FeatureView::try_from(view.clone());
        let features = parsed.iter().flat_map(FeatureView::feature_names);
        entries.extend(features.map(|feature| entry("feature", selection.name_of(&feature))));
    }
    for service in &catalog.services {
        let entry = |kind, name: &String| Entry {
            kind,
            name: name.clone(),
            description: &service.description,
            owner: &service.owner,
            tags: &service.tags,
        };
        entries.push(entry("service", &service.name));
        let computed = service.transformations.iter();
        entries.extend(computed.map(|transformation| entry("feature", &transformation.name)));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_term_must_match_some_field() {
        let definition = v1::FeatureView {
            name: "payments".to_owned(),
            owner: "Risk team".to_owned(),
            tags: vec!["gold".to_owned()],
            columns: vec![v1::Column {
                name: "amount".to_owned(),
                data_type: v1::DataType::Float64.into(),
                ..v1::Column::default()
            }],
            ..v1::FeatureView::default()
        };
        let catalog = v1::Catalog {
            views: vec![v1::InstalledView {
                definition: Some(definition),
                ..v1::InstalledView::default()
            }],
            ..v1::Catalog::default()
        };
        let found = |terms: &[&str]| {
            let terms: Vec<String> = terms.iter().map(|term| (*term).to_owned()).collect();
            find(&catalog, &terms).len()
        };
        assert_eq!(found(&["risk"]), 2);
        assert_eq!(found(&["GOLD", "amount"]), 1);
        assert_eq!(found(&["gold", "silver"]), 0);
    }
}
