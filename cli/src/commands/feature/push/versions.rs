//! Finds batches that must not overtake earlier ones. Of two versions of a row, the one that is stored later wins.

use covey_files::{Batch, DuplicateCounter, EVENT_TIME};
use covey_proto::v1;

/// The number of rows after which a batch waits anyway, which bounds the memory.
const TRACKED_ROWS_MAX: usize = 1 << 19;

/// Each view of a push, with the columns in which the versions of one of its rows are equal.
pub(super) type Identities = Vec<(String, Vec<String>)>;

/// The identities of the view with this name, or else of the views of the stream.
pub(super) fn identities(catalog: &v1::Catalog, name: &str) -> Identities {
    let views = catalog.views.iter().filter_map(|view| view.definition.as_ref());
    let is_view = views.clone().any(|view| view.name == name);
    let identity = |view: &v1::FeatureView| {
        let entities = catalog.entities.iter().filter(|it| it.name == view.entity);
        let keys = entities.flat_map(|it| &it.join_keys).map(|key| key.name.clone());
        let time = view.event_key.is_empty().then(|| EVENT_TIME.to_owned());
        let columns: Vec<String> = keys.chain(view.event_key.iter().cloned()).chain(time).collect();
        (view.name.clone(), columns)
    };
    views
        .filter(|view| if is_view { view.name == name } else { view.stream == name })
        .map(identity)
        .collect()
}

/// The rows of the batches that may be in flight.
pub(super) struct VersionTracker {
    identities: Identities,
    seen: DuplicateCounter,
    rows: usize,
}

impl VersionTracker {
    pub(super) fn new(identities: Identities) -> Self {
        Self {
            identities,
            seen: DuplicateCounter::default(),
            rows: 0,
        }
    }

    /// Whether the next batch must wait until all earlier ones are stored.
    pub(super) fn must_wait(&mut self, batch: &Batch) -> bool {
        let must_wait = self.rows > TRACKED_ROWS_MAX || self.add(batch);
        if must_wait {
            self.seen = DuplicateCounter::default();
            self.rows = 0;
            self.add(batch);
        }
        must_wait
    }

    /// Returns whether the batch has another version of a tracked row.
    fn add(&mut self, batch: &Batch) -> bool {
        let mut repeats = false;
        for (view, columns) in &self.identities {
            repeats |= self.seen.number_for(view, columns, batch).repeats_earlier;
            self.rows += batch.rows();
        }
        repeats
    }
}
