//! Identifies a feature by its definition over stored column positions, so that a rename keeps its identity and an edit does not.
//!
//! Invariant: prediction logs store fingerprints, so the hashed values never change.

use covey_state::catalog::InstalledView;
use covey_state::catalog::rule_features::declared_name;
use covey_state::catalog::window::Aggregate;
use covey_state::monitoring::prediction_log::Fingerprint;

use super::{FeatureSource, ServicePlan};

impl ServicePlan {
    /// The fingerprint of each feature, in vector order.
    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        let mut found: Vec<Fingerprint> = Vec::with_capacity(self.names.len());
        let type_of = |position: usize| self.data_types[position].to_string();
        for read in &self.views {
            let key = |name: &String| match self.service.transformations.iter().find(|it| it.name == *name) {
                Some(it) => format!("={}", Fingerprint::of(&(&it.expression, it.is_rounded))),
                None => self.identify(name, &found),
            };
            let mut keys: Vec<String> = read.keys.iter().map(|it| key(&it.name)).collect();
            keys.extend(read.element.map(|it| format!("[{it}]")));
            let view = &*read.view;
            let declared = &read.view.definition;
            for (position, source) in (read.first..).zip(read.sources.iter()) {
                let origin = (&declared.name, view.first_id, &keys, type_of(position));
                found.push(match *source {
                    FeatureSource::Column(column) => {
                        Fingerprint::of(&("column", origin, column, declared.ttl_micros))
                    }
                    FeatureSource::Aggregate(index) => {
                        Fingerprint::of(&("aggregate", origin, by_position(view, index)))
                    }
                    FeatureSource::EventTime => Fingerprint::of(&("event time", origin)),
                });
            }
        }
        let mut reads_request = vec![false; found.len()];
        for feature in &self.request {
            found.push(Fingerprint::of(&("request", &feature.name, type_of(found.len()))));
            reads_request.push(true);
        }
        for computed in &self.computed {
            let name = &computed.formula.name;
            let declared = self.service.transformations.iter().find(|it| it.name == *name);
            let definition = declared.map(|it| {
                (
                    it.expression.renamed(&|name| self.identify(name, &found)),
                    it.is_rounded,
                )
            });
            // A service marks its request features as PII, and only the name leads from a logged value to that service.
            let has_request = computed.positions.iter().any(|position| reads_request[*position]);
            found.push(Fingerprint::of(&(
                "computed",
                definition,
                has_request.then_some(declared_name(name)),
            )));
            reads_request.push(has_request);
        }
        found
    }

    /// The fingerprint of an earlier feature, or else the name of a request column.
    fn identify(&self, name: &str, earlier: &[Fingerprint]) -> String {
        let fingerprint = self.position(name).and_then(|position| earlier.get(position));
        fingerprint.map_or_else(|| name.to_owned(), |it| format!("#{it}"))
    }
}

/// A stored aggregate without its name, and with positions instead of the names of its columns.
fn by_position(view: &InstalledView, index: usize) -> Aggregate {
    let mut aggregate = view.stored().aggregates[index].clone();
    aggregate.title = None;
    let filters = aggregate.conditions.iter_mut().map(|it| &mut it.column);
    for name in filters.chain([&mut aggregate.column]) {
        if let Some(position) = view.stored().column_position(name) {
            *name = position.to_string();
        }
    }
    aggregate
}
