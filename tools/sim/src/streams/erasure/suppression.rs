//! Writes the suppression list and copies it to the data groups. It follows `node/ops/src/erasure/suppression.rs`.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::access::project::DEFAULT_PROJECT;
use covey_state::entity::EntityKey;
use covey_state::rows::suppression::events::{is_tombstone, tombstone_hash, version_hash};
use covey_state::rows::suppression::{
    HashKey, ListFile, Suppression, SuppressionCommand, SuppressionLevel, SuppressionList,
};
use covey_state::{Command, Digest, GroupId, Key, Timestamp, Value};
use covey_streams::{Catalog as _, Error};

use crate::streams::group::{Control, IN_MEMORY};
use crate::streams::network::Access;
use crate::streams::schema::{Field, card_name};

const HASH_KEY: HashKey = HashKey::new([7; 32]);

/// An event's ID, with a created time if only that version is covered.
pub(super) type Tombstone = (EntityKey, Option<Timestamp>);

/// Lists a card as pending, and returns once all groups enforce its entry.
pub(super) async fn record(access: &Access, card: u64) -> Result<(), Error> {
    commit(access, SuppressionCommand::CreateKey(HASH_KEY)).await?;
    let hashes = BTreeSet::from([hash(card)]);
    commit(access, SuppressionCommand::Set(hashes, SuppressionLevel::Sources)).await?;
    replicate(access, |_| true).await
}

/// Records the end of an erasure that began in this history of the cluster.
pub(super) async fn complete(access: &Access, card: u64, history: u128) -> Result<(), Error> {
    let control = access.fresh().sync_control().await?;
    if control.cluster_record().history() != history {
        return Ok(());
    }
    confirm(access, &control, card).await?;
    commit(access, SuppressionCommand::Complete(BTreeSet::from([hash(card)]))).await
}

/// Confirms the erasures that have ended, once no recovery is in progress. Returns whether it has.
pub(in crate::streams) async fn confirm_ended(access: &Access) -> Result<bool, Error> {
    let control = access.fresh().sync_control().await?;
    let cards = access.sim.lock().model.erased_cards.clone();
    for card in cards {
        if entry(access, GroupId::CONTROL, card)
            .await?
            .is_some_and(|it| !it.is_pending)
        {
            confirm(access, &control, card).await?;
        }
    }
    Ok(!is_recovering(&control))
}

async fn confirm(access: &Access, control: &Control, card: u64) -> Result<(), Error> {
    if is_recovering(control) {
        return Ok(());
    }
    let command = SuppressionCommand::Confirm(BTreeSet::from([hash(card)]), control.log_time().time);
    access.broadcast(&Command::Suppress(command), |_| true).await
}

fn is_recovering(control: &Control) -> bool {
    !control.cluster_record().recoveries.repairs.is_empty() || control.awaits_reconciliation()
}

/// A group's entry for a card.
pub(super) async fn entry(access: &Access, group: GroupId, card: u64) -> Result<Option<Suppression>, Error> {
    let key = Key::Suppression(hash(card));
    access.fresh().read(group, |data| Ok(data.get(&key))).await
}

/// Copies a card's entry to its events, and updates the groups that `includes` selects.
pub(super) async fn write_tombstones(
    access: &Access,
    card: u64,
    events: &BTreeSet<Tombstone>,
    includes: impl Fn(GroupId) -> bool + Send + Sync,
) -> Result<(), Error> {
    let control = access.control();
    let mut tombstones = BTreeMap::new();
    if let Some(entry) = entry(access, GroupId::CONTROL, card)
        .await?
        .filter(|it| it.is_pending)
    {
        for (id, created_time) in events {
            let id = Vec::from_iter(id.0.iter().map(Value::from));
            let hash = tombstone_hash(&HASH_KEY, DEFAULT_PROJECT, control.stream(), &key_names(), &id);
            let hash = created_time.map_or(hash, |it| version_hash(&hash, it));
            tombstones.insert(hash, entry);
        }
    }
    commit(access, SuppressionCommand::Import(vec![HASH_KEY], tombstones)).await?;
    replicate(access, includes).await
}

/// Gives the whole list to the groups that `includes` selects.
pub(in crate::streams) async fn replicate(
    access: &Access,
    includes: impl Fn(GroupId) -> bool + Send + Sync,
) -> Result<(), Error> {
    let request = access.fresh();
    let read = request.read(GroupId::CONTROL, |data| {
        let header: Option<SuppressionList> = data.get(&Key::SuppressionList);
        Ok(header.map(|it| (it.revision, ListFile::read(&data.state).expect(IN_MEMORY))))
    });
    let Some((revision, mut list)) = read.await? else {
        return Ok(());
    };
    for (hash, entry) in &mut list.entries {
        entry.is_pending = !is_tombstone(hash);
    }
    let update = SuppressionCommand::Replicate(list.keys, list.entries, revision);
    access.broadcast(&Command::Suppress(update), includes).await
}

async fn commit(access: &Access, command: SuppressionCommand) -> Result<(), Error> {
    let command = Command::Suppress(command);
    access.fresh().commit(GroupId::CONTROL, command).await.map(drop)
}

fn hash(card: u64) -> Digest {
    HASH_KEY.hash(DEFAULT_PROJECT, &key_names(), &[Value::String(card_name(card))])
}

fn key_names() -> [String; 1] {
    [Field::Card.name().to_owned()]
}
