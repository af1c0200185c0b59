//! Brings the copy up to date by reading only the records that have changed.
//!
//! Published copies are immutable, so a few of them rotate: the oldest one that no request uses is updated next. The catalog is cloned
//! only if all are in use. Invariant: the result equals [`ControlState::read`] of the same view.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_state::machine::clock::GroupClock;
use covey_state::{Fault, Key, Record, StateReader, ViewId};

use super::state::read_slots;
use super::{AccessState, ControlState, Lookups};

/// A request that declares a view holds its copy across two changes, which takes two spares. The third is for a long request.
const SPARES_MAX: usize = 3;
/// A spare that has missed more keys is dropped.
const MISSED_KEYS_MAX: usize = 16_384;

/// The published copy and its predecessors.
pub(super) struct Copies {
    pub(super) current: Arc<ControlState>,
    /// Earlier copies, oldest first, each with the keys that have changed since.
    spares: Vec<(Arc<ControlState>, Vec<Key>)>,
}

impl Copies {
    /// Advances to `view`, which has applied `index`. Reads all of it if there are no copies yet, or the changes are unknown.
    pub(super) fn advance(
        previous: Option<Self>,
        view: &dyn StateReader,
        changed: Option<Vec<Key>>,
        index: u64,
    ) -> Result<Self, Fault> {
        if let Some((Self { current, mut spares }, mut changed)) = previous.zip(changed) {
            changed.retain(|key| !is_outside_copy(key));
            let (mut next, missed) = match spares.iter().position(|(spare, _)| Arc::strong_count(spare) == 1)
            {
                Some(unused) => spares.remove(unused),
                None => (Arc::clone(&current), Vec::new()),
            };
            let state = Arc::make_mut(&mut next);
            state.index = index;
            state.lookups = Lookups::default();
            if state.refresh(view, missed.iter().chain(&changed).collect())? {
                spares.retain_mut(|(_, missed)| {
                    missed.extend_from_slice(&changed);
                    missed.len() <= MISSED_KEYS_MAX
                });
                if spares.len() == SPARES_MAX {
                    spares.remove(0);
                }
                spares.push((current, changed));
                return Ok(Self {
                    current: next,
                    spares,
                });
            }
        }
        Ok(Self {
            current: Arc::new(ControlState::read(view, index)?),
            spares: Vec::new(),
        })
    }
}

impl ControlState {
    /// Reads these keys again. Returns false, and leaves the copy incomplete, if one is of a kind that needs a full read.
    fn refresh(&mut self, view: &dyn StateReader, keys: BTreeSet<&Key>) -> Result<bool, Fault> {
        let mut has_access = false;
        let mut has_deleted_views = false;
        for key in keys {
            match key {
                Key::Clock => {
                    let clock = view
                        .get(key)?
                        .and_then(|record| GroupClock::try_from(record).ok());
                    self.time = clock.map(|clock| clock.now).unwrap_or_default();
                    self.is_fenced = clock.is_some_and(|clock| clock.is_fenced);
                    self.has_suppressions = clock.is_some_and(|clock| clock.has_suppressions);
                }
                Key::Role(_) | Key::RoleBinding(_) | Key::Token(_) | Key::AccessSettings => has_access = true,
                Key::Project(_) | Key::Share(_) | Key::DeletedProject(_) => has_access = true,
                Key::SlotTable => self.slots = read_slots(view)?,
                Key::DeletedView(_) => has_deleted_views = true,
                Key::Derived(name, input) => self.set_input(name, input, view.get(key)?.as_ref()),
                Key::Revision(name, number) => self.set_revision(name, *number, view.get(key)?),
                _ => {
                    if !self.remove(key) {
                        return Ok(false);
                    }
                    if let Some(record) = view.get(key)? {
                        self.insert(key.clone(), record);
                    }
                }
            }
        }
        if has_access {
            self.access = AccessState::read(view)?;
        }
        if has_deleted_views {
            self.deleted_views.clear();
            view.scan(&Key::DeletedView(ViewId::new(0)), &mut |key, record| {
                let (Key::DeletedView(_), Record::View(deleted)) = (key, record) else {
                    return ControlFlow::Break(());
                };
                self.deleted_views.push(*deleted);
                ControlFlow::Continue(())
            })?;
        }
        Ok(true)
    }

    /// Removes the object at a key. Returns whether the key is of a kind that [`Self::insert`] handles.
    fn remove(&mut self, key: &Key) -> bool {
        match key {
            Key::Cluster => self.cluster = None,
            Key::Node(id) => drop(self.nodes.remove(id)),
            Key::Placement(group) => drop(self.placements.remove(group)),
            Key::Namespace(name) => drop(self.namespaces.remove(name)),
            Key::Entity(name) => drop(self.entities.remove(name)),
            Key::View(name) => drop(self.views.remove(name)),
            Key::Service(name) => drop(self.services.remove(name)),
            Key::Deployment(name) => drop(self.deployments.remove(name)),
            Key::Monitor(name) => drop(self.monitors.remove(name)),
            Key::Pipeline(name) => drop(self.pipelines.remove(name)),
            _ => return false,
        }
        true
    }

    fn set_input(&mut self, name: &str, input: &str, record: Option<&Record>) {
        let inputs = self.derived.entry(name.to_owned()).or_default();
        inputs.retain(|known| known != input);
        inputs.extend(record.map(|_| input.to_owned()));
        inputs.sort_unstable();
        if inputs.is_empty() {
            self.derived.remove(name);
        }
    }

    fn set_revision(&mut self, name: &str, number: u64, record: Option<Record>) {
        let revisions = self.revisions.entry(name.to_owned()).or_default();
        revisions.remove(&number);
        if let Some(Record::Revision(revision)) = record {
            revisions.insert(number, *revision);
        }
        if revisions.is_empty() {
            self.revisions.remove(name);
        }
    }
}

/// Whether the copy is known not to depend on a key. A kind that is missing here only costs a full read.
#[rustfmt::skip]
const fn is_outside_copy(key: &Key) -> bool {
    matches!(
        key,
        Key::Request(_) | Key::RequestAge(..) | Key::ProducerFloor(_) | Key::Response(..) | Key::Due(..)
            | Key::Schema(..) | Key::SchemaHead(_) | Key::Retired(_) | Key::LastNumber(_) | Key::Plain(_)
            | Key::Audit(_) | Key::AuditBounds | Key::AuditCount(..) | Key::AlertRule(_) | Key::Source(_)
            | Key::Experiment(_) | Key::ExperimentName(_) | Key::NextExperiment | Key::ProtectedAlias(..)
            | Key::SuppressionList | Key::Suppression(_) | Key::Usage(_)
    )
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use covey_state::topology::Placement;
    use covey_state::{Change, GroupId};
    use covey_storage::{StateDb, StateDbConfig};

    use super::*;

    struct Fixture {
        db: StateDb,
        copies: Option<Copies>,
        index: u64,
        _dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            Self {
                db: StateDb::open(dir.path(), StateDbConfig::default()).unwrap(),
                copies: None,
                index: 0,
                _dir: dir,
            }
        }

        /// Commits the changes and checks the updated copy against a full read. Returns whether the update was incremental.
        fn apply(&mut self, changes: impl IntoIterator<Item = Change>) -> bool {
            let mut batch = self.db.group(GroupId::CONTROL).batch();
            changes.into_iter().for_each(|change| batch.stage(change));
            batch.commit(Bytes::from_static(b"applied")).unwrap();
            self.index += 1;
            let (view, changed) = self.db.control_changes();
            let copies = Copies::advance(self.copies.take(), &view, changed, self.index).unwrap();
            assert_eq!(*copies.current, ControlState::read(&view, self.index).unwrap());
            !self.copies.insert(copies).spares.is_empty()
        }

        fn current(&self) -> Arc<ControlState> {
            Arc::clone(&self.copies.as_ref().unwrap().current)
        }
    }

    fn key(group: u64) -> Key {
        Key::Placement(GroupId::new(group))
    }

    fn place(group: u64, revision: u64) -> Change {
        let placement = Placement {
            revision,
            ..Placement::default()
        };
        Change::Put(key(group), Record::Placement(placement))
    }

    fn input(name: &str) -> Key {
        Key::Derived("ratio".to_owned(), name.to_owned())
    }

    #[test]
    fn incremental_updates_equal_a_full_read_and_leave_held_copies_unchanged() {
        let mut fixture = Fixture::new();
        assert!(!fixture.apply([place(1, 1), place(2, 1)]));
        let held = fixture.current();
        assert!(fixture.apply([place(1, 2), Change::Put(input("b"), Record::Number(0))]));
        assert!(fixture.apply([Change::Delete(key(2)), Change::Put(input("a"), Record::Number(0))]));
        assert!(fixture.apply([place(3, 1), Change::Delete(input("b"))]));
        assert!(fixture.apply([Change::Delete(input("a"))]));
        assert!(fixture.apply([Change::Put(Key::NextExperiment, Record::Number(1))]));
        assert_eq!((held.index, held.placements.len()), (1, 2));
        assert_eq!(held.placements[&GroupId::new(1)].revision, 1);
    }

    #[test]
    fn holding_a_copy_across_two_changes_reuses_three_copies() {
        let mut fixture = Fixture::new();
        let mut addresses = BTreeSet::new();
        fixture.apply([place(1, 1)]);
        for group in 2..10 {
            let held = fixture.current();
            addresses.insert(Arc::as_ptr(&held).addr());
            assert!(fixture.apply([place(group, 1)]));
            assert!(fixture.apply([Change::Delete(key(group - 1))]));
            assert_eq!(fixture.copies.as_ref().unwrap().spares.len(), 2);
        }
        assert_eq!(addresses.len(), 3);
    }

    #[test]
    fn spares_are_bounded_and_catch_up_once_released() {
        let mut fixture = Fixture::new();
        let mut held = Vec::new();
        for group in 1..10 {
            fixture.apply([place(group, 1)]);
            held.push(fixture.current());
        }
        assert_eq!(fixture.copies.as_ref().unwrap().spares.len(), SPARES_MAX);
        drop(held);
        for group in 1..10 {
            assert!(fixture.apply([place(group, 2)]));
        }
    }

    #[test]
    fn a_reused_copy_keeps_no_lookups() {
        let mut fixture = Fixture::new();
        for revision in 1..4 {
            fixture.apply([place(1, revision)]);
            assert!(!fixture.current().has_pii());
        }
        let mark = Key::Derived("checkout/pii".to_owned(), "email".to_owned());
        assert!(fixture.apply([Change::Put(mark, Record::Number(0))]));
        assert!(fixture.current().has_pii());
        assert!(fixture.apply([place(1, 4)]));
        assert!(fixture.current().has_pii());
    }

    #[test]
    fn range_deletes_unknown_keys_and_erasure_cause_a_full_read() {
        let mut fixture = Fixture::new();
        fixture.apply([place(1, 1), place(2, 1), place(3, 1)]);
        assert!(!fixture.apply([Change::DeleteRange(key(1), key(3))]));
        assert!(!fixture.apply([Change::Put(Key::OpenJob("j".to_owned()), Record::Number(0))]));
        assert!(fixture.apply([place(4, 1)]));
        fixture.db.group(GroupId::CONTROL).clear().unwrap();
        assert!(!fixture.apply([place(5, 1)]));
        assert_eq!(fixture.current().placements.len(), 1);
    }
}
