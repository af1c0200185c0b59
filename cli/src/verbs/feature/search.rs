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
    fn has(&self, words: &[String]) -> bool {
        let texts = [self.name.as_str(), self.description, self.owner];
        let texts = texts.into_iter().chain(self.tags.iter().map(String::as_str));
        let texts: Vec<String> = texts.map(str::to_lowercase).collect();
        words
            .iter()
            .all(|word| texts.iter().any(|text| text.contains(word.as_str())))
    }
}

/// Lists the entries that contain all terms, ignoring case.
pub(super) fn find(catalog: &v1::Catalog, words: &[String]) -> Listing {
    let words: Vec<String> = words.iter().map(|word| word.to_lowercase()).collect();
    let mut listing = Listing::new(&["kind", "name", "owner", "tags", "description"]);
    for entry in entries(catalog).into_iter().filter(|entry| entry.has(&words)) {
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
        let known = FeatureView::try_from(view.clone());
        let features = known.iter().flat_map(FeatureView::feature_names);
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
    fn all_words_have_to_be_somewhere_in_an_entry() {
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
        let found = |words: &[&str]| {
            let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            find(&catalog, &words).len()
        };
        assert_eq!(found(&["risk"]), 2);
        assert_eq!(found(&["GOLD", "amount"]), 1);
        assert_eq!(found(&["gold", "silver"]), 0);
    }
}
