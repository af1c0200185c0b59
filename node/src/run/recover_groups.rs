//! The client side of a recovery in a running cluster: chooses the source of each lost group, and sends it those from backups.
//!
//! Invariant: a group is sent without the rows of entities that the cluster has erased since the backup. The exception is a stream that
//! the cluster reconciles: only its rows lead from an erased entity to the copies in other entities' views, so the repair erases them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use covey_backup::encryption::Keys;
use covey_backup::store::Store;
use covey_backup::{Backup, FileChunks, RestorePoint};
use covey_client::{Client, with_long_timeout};
use covey_features::stream::stored;
use covey_membership::backup::export;
use covey_proto::v1;
use covey_proto::v1::load_group_part::Part;
use covey_state::governance::erasure::files;
use covey_state::rows::suppression::ListFile;
use covey_state::topology::split::{Cut, SlotTable};
use covey_state::{ClusterVersion, GroupId, Key, StateReader as _, Timestamp};
use covey_storage::GroupState;
use covey_storage::artifacts::CHUNK_BYTES;
use futures::channel::mpsc;
use futures::{SinkExt as _, StreamExt as _};

use super::restore::check_version;
use super::scratch::streams::erase_listed_events;
use super::scratch::{Scratch, erase_listed, unapplied};

/// The number of parts that wait to be sent.
const BUFFERED_PARTS: usize = 4;

/// What a lost group is recovered from.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// The best surviving replica.
    Replica,
    /// A backup that is newer than every survivor.
    Backup(Box<RestorePoint>),
    /// Nothing: its data is given up.
    Empty,
}

/// The backups that can fill a cluster's lost groups, oldest first.
pub(crate) fn restore_points(
    path: &Path,
    keys: &Keys,
    plan: &v1::RecoveryPlan,
) -> anyhow::Result<Vec<RestorePoint>> {
    let store = Store::for_path(path)?;
    let all = Backup::all_at(&store, path)?;
    let origin_as_of = Timestamp::from_micros(plan.origin_as_of_micros);
    let mut points = Vec::new();
    for backup in &all {
        let cluster = &backup.manifest.cluster.0;
        let at = backup.manifest.cut_micros.map(Timestamp::from_micros);
        let point = RestorePoint {
            base: backup.clone(),
            next: None,
            at,
        };
        if *cluster == plan.cluster_id
            || (*cluster == plan.origin_cluster_id && point.complete_until() <= origin_as_of)
        {
            points.push(point);
        }
    }
    let is_of_origin = |backup: &&Backup| backup.manifest.cluster.0 == plan.origin_cluster_id;
    if points.iter().all(|point| point.at != Some(origin_as_of))
        && all.len() > 1
        && let Some(origin) = all.iter().find(is_of_origin)
    {
        let named = path.join(&origin.name);
        points.extend(RestorePoint::between(&store, &named, origin_as_of, keys.clone()).ok());
    }
    anyhow::ensure!(
        !points.is_empty(),
        "`{}` has no backup of cluster {}",
        path.display(),
        plan.cluster_id
    );
    points.sort_by_key(RestorePoint::complete_until);
    Ok(points)
}

/// The source that loses least; `None` if the group has none.
pub(crate) fn choose(
    lost: &v1::LostGroup,
    points: &[RestorePoint],
    keys: &Keys,
    slots: &SlotTable,
) -> anyhow::Result<Option<Source>> {
    let group = GroupId::new(lost.group);
    let survivor = (!lost.node.is_empty()).then(|| Timestamp::from_micros(lost.complete_until_micros));
    let newest = points
        .iter()
        .rfind(|point| group != GroupId::CONTROL && has_group(point, group, slots));
    let is_newer = |point: &&RestorePoint| {
        let copied = point
            .base
            .manifest
            .groups
            .get(&lost.group)
            .map_or(0, |copy| copy.index);
        // The survivor may have entries beyond the time that is certain.
        survivor.is_none_or(|until| point.complete_until() > until && copied > lost.last_index)
    };
    let Some(point) = newest.filter(is_newer) else {
        return Ok(survivor.map(|_| Source::Replica));
    };
    check_version(point)?;
    let base = point.base.clone().with_keys(keys.clone())?;
    Ok(Some(Source::Backup(Box::new(RestorePoint {
        base,
        ..point.clone()
    }))))
}

/// Whether a restore point has a group, or the ancestor that had its entities then.
fn has_group(point: &RestorePoint, group: GroupId, slots: &SlotTable) -> bool {
    if point.missing_groups().contains(&group.get()) {
        return false;
    }
    match slots.origin(group) {
        _ if point.base.manifest.groups.contains_key(&group.get()) => true,
        Some(cut) => has_group(point, cut.parent, slots),
        None => point
            .backups()
            .any(|it| it.manifest.groups.contains_key(&group.get())),
    }
}

/// The splits of a plan.
pub(crate) fn slots(plan: &v1::RecoveryPlan) -> anyhow::Result<SlotTable> {
    let mut slots = SlotTable::default();
    for split in &plan.splits {
        let cut = Cut::try_from(*split)?;
        slots.cuts.entry(cut.parent).or_default().push(cut);
    }
    Ok(slots)
}

/// The cluster's suppression list.
pub(crate) async fn suppression_list(client: &Client) -> anyhow::Result<ListFile> {
    let request = with_long_timeout(v1::ExportSuppressionListRequest {});
    let mut chunks = client
        .features()
        .export_suppression_list(request)
        .await?
        .into_inner();
    let mut content = String::new();
    while let Some(chunk) = chunks.message().await? {
        content += &chunk.content;
    }
    Ok(ListFile::parse(content.as_bytes())?)
}

/// The streams that the cluster withholds from reads until it has repeated its erasures in them.
pub(crate) fn reconciled_streams(plan: &v1::RecoveryPlan) -> BTreeSet<&str> {
    if plan.cluster_version < ClusterVersion::V5.get() {
        return BTreeSet::new();
    }
    let streams = plan.streams.iter();
    let incomplete = streams.filter(|it| it.incomplete_views.contains(&it.stream));
    incomplete.map(|it| it.stream.as_str()).collect()
}

/// Restores a group in a temporary store, or creates it empty, and sends it to the cluster. Returns the node that has it.
pub(crate) async fn load(
    client: &Client,
    group: GroupId,
    slots: &SlotTable,
    reconciled_streams: &BTreeSet<&str>,
    point: Option<&RestorePoint>,
) -> anyhow::Result<String> {
    let scratch = Scratch::new()?;
    let state = match point {
        Some(point) => {
            let state = scratch.restore(point, group, slots)?;
            let (catalog, applied) = scratch.catalog(point)?;
            let list = unapplied(suppression_list(client).await?, &applied);
            let streams =
                stored(&catalog).filter(|it| !reconciled_streams.contains(it.definition.name.as_str()));
            erase_listed_events(&state, &catalog, streams, &list)?;
            erase_listed(&state, &list)?;
            state
        }
        None => scratch.empty(group, slots)?,
    };
    let (sender, parts) = mpsc::channel(BUFFERED_PARTS);
    let mut cluster = client.cluster();
    let (sent, loaded) = tokio::join!(
        send(&scratch, &state, point, sender),
        cluster.load_group(with_long_timeout(parts))
    );
    // The node rejects a stream that a local error has ended.
    match (sent, loaded) {
        (_, Ok(reply)) => Ok(reply.into_inner().node),
        (Err(error), Err(_)) if !error.is::<mpsc::SendError>() => Err(error),
        (_, Err(status)) => Err(status.into()),
    }
}

async fn send(
    scratch: &Scratch,
    state: &GroupState,
    point: Option<&RestorePoint>,
    sender: mpsc::Sender<v1::LoadGroupPart>,
) -> anyhow::Result<()> {
    let mut sender = sender
        .with(|part| std::future::ready(Ok::<_, mpsc::SendError>(v1::LoadGroupPart { part: Some(part) })));
    sender.send(Part::Group(state.id().get())).await?;
    let mut referenced = BTreeSet::new();
    state.read().scan(&Key::Clock, &mut |_, record| {
        referenced.extend(
            files::referenced_by(&record)
                .into_iter()
                .map(|file| file.digest.to_string()),
        );
        std::ops::ControlFlow::Continue(())
    })?;
    let backups = point.into_iter().flat_map(RestorePoint::backups);
    let stored: BTreeMap<&String, &Backup> = backups
        .flat_map(|it| it.manifest.files.keys().map(move |file| (file, it)))
        .collect();
    for (sha256, backup) in stored
        .into_iter()
        .filter(|(sha256, _)| referenced.contains(*sha256))
    {
        for chunk in FileChunks::open(backup, sha256, CHUNK_BYTES)? {
            sender.send(Part::Chunk(chunk?.into())).await?;
        }
    }
    let snapshot = (state.clone(), state.read());
    let mut parts = export(
        &scratch.statedb,
        snapshot,
        &scratch.staging(),
        v1::BackupEnd::default(),
    );
    while let Some(part) = parts.next().await {
        let part = part.map_err(|status| anyhow!("{}", status.message()));
        sender
            .send(Part::State(part.context("cannot read the restored group")?))
            .await?;
    }
    Ok(())
}
