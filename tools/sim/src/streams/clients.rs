//! The clients: they push new events, corrections and deletions through random nodes, and read single entities.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::marks::RowMarks;
use covey_state::time_span::SECOND;
use covey_state::{Command, GroupId, Rejection, Timestamp};
use covey_streams::{Catalog as _, Error, Groups as _};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cluster::{Cluster, Sim};
use super::group::Control;
use super::network::{Access, DELAY_MS_MAX, TIMEOUT};
use super::schema::{View, Write, event_id};
use super::{checks, node};

/// The numbers of entities. They are small, so that each has simultaneous events.
pub(super) const CARDS: u64 = 6;
const MERCHANTS: u64 = 3;
/// Event times are multiples of this.
const EVENT_TIME_STEP_MICROS: i64 = 8 * SECOND;
/// The maximum number of rows in a push.
const PUSH_ROWS_MAX: u64 = 3;

/// The clients' memory. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Clients(Arc<Mutex<BTreeMap<i64, Sent>>>);

/// What clients have sent of an event.
struct Sent {
    last: Write,
    /// Until then, a write may still reach the stream.
    busy_until: Instant,
}

impl Clients {
    /// Pushes and reads until it is dropped.
    pub(super) async fn run(self, sim: Sim) {
        loop {
            sim.pause(50, 1_800).await;
            let cluster = &mut *sim.lock();
            if let Some(node) = node::any_running(cluster) {
                node::spawn(&sim, cluster, node, checks::read);
            }
            if let Some(node) = node::any_running(cluster) {
                let timeout = cluster.duration(300, 1_000 * TIMEOUT.as_secs());
                let writes = self.choose_writes(cluster, timeout);
                let clients = self.clone();
                node::spawn(&sim, cluster, node, |it| {
                    clients.push(it.with_timeout(timeout), writes)
                });
            }
        }
    }

    /// Whether no write to these events can reach the stream any more.
    pub(super) fn have_finished(&self, is_selected: impl Fn(i64) -> bool) -> bool {
        let events = self.0.lock();
        let mut selected = events.iter().filter(|(id, _)| is_selected(**id));
        selected.all(|(_, it)| it.busy_until <= Instant::now())
    }

    /// The rows of a push, for distinct events.
    fn choose_writes(&self, cluster: &mut Cluster, timeout: Duration) -> Vec<Write> {
        let mut events = self.0.lock();
        let busy_until = Instant::now() + timeout + Duration::from_millis(DELAY_MS_MAX);
        let mut writes = Vec::<Write>::new();
        for _ in 0..cluster.rng.gen_range(1, PUSH_ROWS_MAX) {
            let recent = cluster.model.sent.iter().rev().take(30).map(|it| it.event);
            let recent = Vec::from_iter(recent.filter(|id| writes.iter().all(|it| it.event != *id)));
            let known = cluster.rng.pick(&recent).map(|id| &events[id]);
            let known = known.filter(|it| cluster.rng.gen_bool(0.6) && is_writable(cluster, it));
            let write = match known {
                Some(sent) => change(cluster, &sent.last),
                None => create(cluster, event_id(events.len() as i64)),
            };
            let earlier = events.get(&write.event).map(|it| it.busy_until);
            let sent = Sent {
                last: write.clone(),
                busy_until: earlier.map_or(busy_until, |it| it.max(busy_until)),
            };
            events.insert(write.event, sent);
            cluster.model.sent.push(write.clone());
            writes.push(write);
        }
        writes
    }

    async fn push(self, access: Access, writes: Vec<Write>) {
        let losses = access.sim.lock().losses;
        let result = store_and_derive(&access, &writes).await;
        let mut cluster = access.sim.lock();
        let Ok(control) = result else {
            return cluster.tally.count("failed pushes");
        };
        cluster.tally.count("acknowledged pushes");
        for write in &writes {
            // A group that was lost meanwhile may have had the only copy.
            if cluster.losses == losses {
                acknowledge(&mut cluster, &control, write);
            }
            if let Some(sent) = self.0.lock().get_mut(&write.event)
                && has_created_time(write)
                && sent.last == *write
            {
                sent.busy_until = Instant::now();
            }
        }
    }
}

/// Writes with a created time follow each other, so that the model's order of versions is the stream's. Others may be concurrent.
fn is_writable(cluster: &Cluster, sent: &Sent) -> bool {
    let event = cluster.model.events.get(&sent.last.event);
    let is_erased = event.is_some_and(|it| it.erasure.is_some());
    !is_erased && (!has_created_time(&sent.last) || sent.busy_until <= Instant::now())
}

fn has_created_time(write: &Write) -> bool {
    write.created_time != write.event_time
}

fn create(cluster: &mut Cluster, event: i64) -> Write {
    let event_time = any_event_time(cluster);
    let is_timed = cluster.rng.gen_bool(0.3);
    Write {
        event,
        amount: cluster.model.sent.len() as i64,
        card: any_card(cluster),
        merchant: any_merchant(cluster),
        event_time,
        created_time: if is_timed { cluster.now() } else { event_time },
        is_deletion: false,
    }
}

/// A correction or a deletion of the event that was last sent as `last`.
fn change(cluster: &mut Cluster, last: &Write) -> Write {
    let mut write = Write {
        amount: cluster.model.sent.len() as i64,
        is_deletion: false,
        ..last.clone()
    };
    match cluster.rng.gen_range(0, 9) {
        0..=1 => write.is_deletion = true,
        2..=4 => write.card = any_card(cluster),
        5..=6 => write.merchant = any_merchant(cluster),
        7 => write.event_time = any_event_time(cluster),
        _ => {}
    }
    write.created_time = if has_created_time(last) {
        cluster.now().max(last.created_time.plus_micros(1))
    } else {
        write.event_time
    };
    let name = if write.is_deletion {
        "deletions"
    } else if write.card != last.card || write.merchant != last.merchant {
        "moves"
    } else {
        "corrections"
    };
    cluster.tally.count(name);
    write
}

fn any_event_time(cluster: &mut Cluster) -> Timestamp {
    let steps = cluster.pick(&[1, 1, 2, 5]);
    let time = cluster.now().plus_micros(-steps * EVENT_TIME_STEP_MICROS);
    time.floor_to(EVENT_TIME_STEP_MICROS)
}

/// A card that is not erased.
fn any_card(cluster: &mut Cluster) -> u64 {
    let cards = Vec::from_iter((0..CARDS).filter(|it| !cluster.model.erased_cards.contains(it)));
    cluster.pick(&cards)
}

fn any_merchant(cluster: &mut Cluster) -> Option<u64> {
    let merchant = cluster.rng.gen_range(0, MERCHANTS - 1);
    cluster.rng.gen_bool(0.93).then_some(merchant)
}

/// A node's part of a push. Returns a catalog whose views have the events.
async fn store_and_derive(access: &Access, writes: &[Write]) -> Result<Arc<Control>, Error> {
    let handle = access.sim.lock().nodes[access.node].outbox.clone();
    let mut written = handle.begin(access.control().stream().id);
    let mut pending = Vec::from_iter(writes);
    while !pending.is_empty() {
        let control = access.control();
        let mut by_group = BTreeMap::<GroupId, Vec<&Write>>::new();
        for write in pending.drain(..) {
            let group = control.group_of(&EntityKey::integer(write.event));
            by_group.entry(group).or_default().push(write);
        }
        let stores = by_group
            .iter()
            .map(|(group, own)| store(access, &control, *group, own));
        let indexes = try_join_all(Vec::from_iter(stores)).await?;
        for ((group, own), index) in by_group.into_iter().zip(indexes) {
            match index {
                Some(index) => written.add(&[(group, index)]),
                None => pending.extend(own),
            }
        }
    }
    let control = access.control();
    let ids = Vec::from_iter(writes.iter().map(|it| EntityKey::integer(it.event)));
    written.derive(access, &ids).await?;
    Ok(control)
}

/// Returns the index of the log entry; `None` if the rows must be routed again.
async fn store(
    access: &Access,
    control: &Control,
    group: GroupId,
    writes: &[&Write],
) -> Result<Option<u64>, Error> {
    let stream = control.stream();
    let deletions = (0..).zip(writes).filter(|(_, it)| it.is_deletion);
    let command = Command::PushRows {
        view: stream.id,
        schema_version: stream.schema_version,
        rows: writes.iter().map(|it| it.row()).collect(),
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: deletions.map(|(position, _)| position).collect(),
        omitted: BTreeSet::new(),
        partial: false,
        marks: RowMarks {
            entity_keys: control.entity_keys(stream),
            ..RowMarks::default()
        },
    };
    let result = access.commit(group, command).await;
    if let Err(Error::Rejected(Rejection::Moved(_))) = result {
        access.follow_split(group, control.last_cut(group)).await?;
        return Ok(None);
    }
    let applied = result?;
    let is_accepted =
        matches!(applied.response.fragment().1, CommandOutput::Rows { refused, .. } if refused.is_empty());
    assert!(
        is_accepted,
        "{writes:?} are valid, but got {:?}",
        applied.response
    );
    Ok(Some(applied.position.index))
}

/// Records that the views of the node's catalog have a write. So will those that are declared later, once they are active.
fn acknowledge(cluster: &mut Cluster, control: &Control, write: &Write) {
    let id = write.event;
    let Some(event) = cluster.model.events.get(&id) else {
        return;
    };
    let Some(version) = event.last_version(write.amount) else {
        return;
    };
    if event.erasure.is_some() {
        return;
    }
    let mut row = Some(write.clone());
    if write.is_deletion {
        // It reaches the entities of the rows that the stream has.
        let previous = event.versions[..version].iter().rfind(|it| !it.is_deletion);
        row = previous.filter(|_| !event.is_exposed()).cloned();
    }
    for view in View::ALL {
        let is_known = control.view(view).is_some();
        if is_known || cluster.control.view(view).is_none() {
            let acknowledged = cluster.model.acknowledged.entry((id, view)).or_default();
            *acknowledged = version.max(*acknowledged);
        }
        if is_known && let Some(entity) = row.as_ref().and_then(|it| it.entity(view)) {
            let group = cluster.owner(&entity);
            cluster.hosted(group).data.copies.add(id, view, entity, version);
        }
    }
}
