//! A decision under construction: typed reads of the current state, and the changes buffered so far.
//!
//! Reads do not see the draft's own changes; a command that changes a record twice keeps it in a variable meanwhile.

use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::access::WorkOwner;
use covey_state::governance::audit::Origin;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::change::Change;
use covey_state::machine::clock::{Deleted, GroupClock};
use covey_state::machine::decision::Position;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::machine::validation::{check_name, wrong_state};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::record::{Record, WrongKind};
use covey_state::topology::namespace::Namespace;
use covey_state::topology::{Cluster, Placement};

/// The number of keys that are looked up at once, so that their untyped records fit into the CPU cache.
const LOOKUP_KEYS: usize = 256;

/// Why a command did not succeed.
pub(crate) enum PlanError {
    /// The command was rejected, which is returned to the caller.
    Rejected(Rejection),
    /// The map cannot be read.
    Fault(Fault),
}

/// The result of deciding a command.
pub(crate) type PlanResult = Result<CommandOutput, PlanError>;

impl From<Rejection> for PlanError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<Fault> for PlanError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// A decision that is being built.
pub(crate) struct Draft<'a> {
    view: &'a dyn StateReader,
    /// The group and index of the log entry.
    pub(crate) position: Position,
    /// The group's clock, including this request.
    pub(crate) now: Timestamp,
    /// The cluster version that the command is decided at.
    pub(crate) version: ClusterVersion,
    /// The user who sent the request.
    pub(crate) by: &'a str,
    /// Whether the request came from a client rather than a node's driver.
    pub(crate) is_from_client: bool,
    /// See [`Origin::creators`].
    pub(crate) creators: &'a [String],
    /// See [`Origin::owner`].
    pub(crate) owner: Option<&'a WorkOwner>,
    /// The user whose approval this decision has consumed, for its audit record.
    pub(crate) approver: Option<String>,
    /// The group's new fencing state, if this decision sets it.
    pub(crate) fence: Option<bool>,
    /// See [`GroupClock::has_suppressions`].
    pub(crate) has_suppressions: bool,
    /// The clock update comes first, so that the storage layer learns the cluster version before it encodes the others.
    changes: Vec<Change>,
    /// The earliest deletion that this decision has scheduled.
    next_due: Timestamp,
    /// Whether this decision erases an entity.
    erases: bool,
    /// The estimated bytes of this decision's bulk deletion, if it is one.
    deleted_bytes: Option<u64>,
}

impl<'a> Draft<'a> {
    /// Creates a draft that only advances the group's clock to `clock`.
    pub(crate) fn new(view: &'a dyn StateReader, position: Position, clock: GroupClock, by: &'a str) -> Self {
        Self {
            view,
            position,
            now: clock.now,
            version: clock.version,
            by,
            is_from_client: false,
            creators: &[],
            owner: None,
            approver: None,
            fence: None,
            has_suppressions: clock.has_suppressions,
            changes: vec![Change::Put(Key::Clock, clock.into())],
            next_due: Timestamp::MAX,
            erases: false,
            deleted_bytes: None,
        }
    }

    /// Takes the sender from a request's origin. Nodes before cluster version 3 only check that it has one.
    pub(crate) fn set_sender(&mut self, origin: Option<&'a Origin>) {
        self.is_from_client = origin.is_some();
        if let Some(origin) = origin
            && self.version.supports(ClusterFeature::AuditOperations)
        {
            self.is_from_client = origin.on_behalf_of.is_none();
            self.creators = &origin.creators;
            self.owner = if self.version.supports(ClusterFeature::Owners) {
                origin.owner.as_ref()
            } else {
                None
            };
        }
    }

    /// Whether the sender is another person than the approver, whose token has these creators. A token and its creator are one person.
    pub(crate) fn is_second_person(&self, approver: &str, creators: &[String]) -> bool {
        let is_related = approver == self.by
            || creators.iter().any(|creator| creator == self.by)
            || self.creators.iter().any(|creator| creator == approver);
        // Jobs and pipelines cannot be the second person: the user who started one could be the approver.
        self.is_from_client && !is_related
    }

    /// The current state.
    pub(crate) fn view(&self) -> &'a dyn StateReader {
        self.view
    }

    /// The record at `key`, if there is one.
    pub(crate) fn get<T: TryFrom<Record, Error = WrongKind>>(&self, key: &Key) -> Result<Option<T>, Fault> {
        read(self.view, key)
    }

    /// The records at `keys`, in the same order.
    pub(crate) fn get_many<T: TryFrom<Record, Error = WrongKind>>(
        &self,
        keys: &[Key],
    ) -> Result<Vec<Option<T>>, Fault> {
        let mut records = Vec::with_capacity(keys.len());
        for keys in keys.chunks(LOOKUP_KEYS) {
            for record in self.view.get_many(keys)? {
                records.push(record.map(typed).transpose()?);
            }
        }
        Ok(records)
    }

    /// The record at `key`, or a not-found rejection.
    pub(crate) fn require<T: TryFrom<Record, Error = WrongKind>>(
        &self,
        key: &Key,
        kind: &str,
        name: &str,
    ) -> Result<T, PlanError> {
        self.get(key)?.ok_or_else(|| {
            Rejection::NotFound {
                kind: kind.to_owned(),
                name: name.to_owned(),
            }
            .into()
        })
    }

    /// The largest number whose key, as `key` builds it, holds a record. The numbers start at `first` and have no gap, so it
    /// takes a logarithmic number of reads.
    pub(crate) fn newest(&self, first: u64, key: impl Fn(u64) -> Key) -> Result<u64, Fault> {
        let exists = |number| Ok::<bool, Fault>(self.view.get(&key(number))?.is_some());
        let mut newest = first;
        let mut step = 1;
        while exists(newest + step)? {
            newest += step;
            step *= 2;
        }
        while step > 1 {
            step /= 2;
            if exists(newest + step)? {
                newest += step;
            }
        }
        Ok(newest)
    }

    /// Visits records starting at `from` until `visit` breaks.
    pub(crate) fn scan(
        &self,
        from: &Key,
        visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.view.scan(from, visit)
    }

    /// The records of the same kind as `from`, starting there. If `from` has a non-empty name, only those with that name.
    pub(crate) fn list(&self, from: &Key) -> Result<Vec<(Key, Record)>, Fault> {
        let name = from.name().filter(|name| !name.is_empty());
        let mut records = Vec::new();
        self.scan(from, &mut |key, record| {
            if discriminant(&key) != discriminant(from) || name.is_some() && key.name() != name {
                return ControlFlow::Break(());
            }
            records.push((key, record));
            ControlFlow::Continue(())
        })?;
        Ok(records)
    }

    /// The changes that `decide` makes to `view`, at this draft's position and time.
    pub(crate) fn nested(
        &self,
        view: &dyn StateReader,
        decide: &dyn Fn(&mut Draft<'_>) -> PlanResult,
    ) -> Result<Vec<Change>, PlanError> {
        let mut nested = Draft {
            view,
            changes: Vec::new(),
            approver: None,
            ..*self
        };
        decide(&mut nested)?;
        Ok(nested.changes)
    }

    /// Adds the change that stores `record` under `key`.
    pub(crate) fn put(&mut self, key: Key, record: impl Into<Record>) {
        self.changes.push(Change::Put(key, record.into()));
    }

    /// Adds the change that deletes `key`.
    pub(crate) fn delete(&mut self, key: Key) {
        self.changes.push(Change::Delete(key));
    }

    /// Adds the change that deletes every key from `from` (inclusive) to `to` (exclusive), which belong to one table.
    pub(crate) fn delete_range(&mut self, from: Key, to: Key) {
        self.changes.push(Change::DeleteRange(from, to));
    }

    /// Schedules a deletion after `micros` microseconds. A group at cluster version 1 schedules none.
    pub(crate) fn schedule_deletion(&mut self, micros: i64, target: Expiry) {
        if self.version.supports(ClusterFeature::Expiry) {
            let at = self.now.plus_micros(micros);
            self.next_due = self.next_due.min(at);
            self.put(Key::Due(at, target), Record::Marker);
        }
    }

    /// Records that this decision erases an entity, so that every replica removes it from its files, too.
    pub(crate) fn mark_erasure(&mut self) {
        self.erases = true;
    }

    /// Records that this decision deletes about this many bytes of a view, so that every replica reclaims their disk space.
    pub(crate) fn mark_deletion(&mut self, bytes: u64) {
        self.deleted_bytes = Some(bytes);
    }

    /// The changes so far.
    pub(crate) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// The pending change to `key`: `Some(None)` if deleted, `None` if unchanged.
    pub(crate) fn pending_change(&self, key: &Key) -> Option<Option<&Record>> {
        self.changes.iter().find_map(|change| match change {
            Change::Put(changed, record) if changed == key => Some(Some(record)),
            Change::Delete(changed) if changed == key => Some(None),
            Change::Put(..) | Change::Delete(_) | Change::DeleteRange(..) => None,
        })
    }

    /// Removes and returns the record that this decision would store under `key`, so that it can store another.
    pub(crate) fn take_pending(&mut self, key: &Key) -> Option<Record> {
        let is_put = |change: &Change| matches!(change, Change::Put(changed, _) if changed == key);
        let position = self.changes.iter().position(is_put)?;
        match self.changes.remove(position) {
            Change::Put(_, record) => Some(record),
            Change::Delete(_) | Change::DeleteRange(..) => None,
        }
    }

    /// Reserves capacity for `additional` changes.
    pub(crate) fn reserve(&mut self, additional: usize) {
        self.changes.reserve(additional);
    }

    /// Discards all changes except the clock update.
    pub(crate) fn discard(&mut self) {
        self.changes.truncate(1);
        self.next_due = Timestamp::MAX;
        self.erases = false;
        self.deleted_bytes = None;
    }

    /// The changes in the order in which they were decided, with `clock` as the group's clock.
    pub(crate) fn into_changes(mut self, clock: GroupClock) -> Vec<Change> {
        let deleted = self.deleted_bytes.map(|bytes| Deleted {
            index: self.position.index,
            at: self.now,
            bytes: clock.deleted.unwrap_or_default().bytes.saturating_add(bytes),
        });
        let clock = GroupClock {
            deleted: deleted.or(clock.deleted),
            next_due: clock.next_due.min(self.next_due),
            erased: if self.erases { self.position.index } else { clock.erased },
            has_discarded: clock.has_discarded && !self.erases,
            is_fenced: self.fence.unwrap_or(clock.is_fenced),
            has_suppressions: self.has_suppressions,
            ..clock
        };
        self.changes[0] = Change::Put(Key::Clock, clock.into());
        self.changes
    }
}

/// The record at `key` of `view`, if there is one.
pub(crate) fn read<T: TryFrom<Record, Error = WrongKind>>(
    view: &dyn StateReader,
    key: &Key,
) -> Result<Option<T>, Fault> {
    view.get(key)?.map(typed).transpose()
}

fn typed<T: TryFrom<Record, Error = WrongKind>>(record: Record) -> Result<T, Fault> {
    T::try_from(record).map_err(|error| Fault(Box::new(error)))
}

impl Draft<'_> {
    /// The cluster, or a rejection if it is not initialized.
    pub(crate) fn cluster(&self) -> Result<Cluster, PlanError> {
        self.get(&Key::Cluster)?.ok_or_else(|| {
            wrong_state(
                "cluster",
                "-",
                "not initialised",
                "make it with `covey init` on one node first",
            )
            .into()
        })
    }

    /// The namespace of that name, if all its groups have been created.
    pub(crate) fn ready_namespace(&self, name: &str) -> Result<Namespace, PlanError> {
        let namespace: Namespace = self.require(&Key::Namespace(name.to_owned()), "namespace", name)?;
        check_name("namespace", name)?;
        for group in namespace.span.roots() {
            let placement: Placement = self.require(&Key::Placement(group), "group", &group.to_string())?;
            if !placement.is_created() {
                let hint = "wait a moment and try again";
                return Err(wrong_state("namespace", name, "being made", hint).into());
            }
        }
        Ok(namespace)
    }
}
