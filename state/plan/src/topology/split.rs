//! Handles the steps of a split, and rejects rows for slots that a group has given away. See [`covey_state::topology::split`].

use covey_state::catalog::InstalledView;
use covey_state::id::GroupId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_limit, conflict, ensure, invalid, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::row::IncomingRow;
use covey_state::slot::{SLOTS, Span};
use covey_state::topology::split::{
    AutoSplit, Cut, Shard, ShardState, SlotTable, SplitCommand, SplitPolicy, slot_of_key,
};
use covey_state::topology::{Cluster, Pins, Placement, Weight};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology::namespace;

/// Handles a step of a split.
pub(crate) fn decide(draft: &mut Draft<'_>, command: SplitCommand) -> PlanResult {
    match command {
        SplitCommand::Reserve(parent, shard) => reserve(draft, parent, shard),
        SplitCommand::Begin(child, shard) => begin(draft, child, shard),
        SplitCommand::Cut(child) => cut(draft, child),
        SplitCommand::Publish(cut) => publish(draft, cut),
        SplitCommand::SetTarget(first, groups) => set_target(draft, first, groups),
        SplitCommand::SetAuto(first, auto) => set_auto(draft, first, auto),
    }
}

/// Rejects a push that has a row of another group. Returns the group's shard if it has been split.
pub(crate) fn check_owned(
    draft: &Draft<'_>,
    schema: &InstalledView,
    rows: &[IncomingRow],
) -> Result<Option<Shard>, PlanError> {
    let entities = rows.chunk_by(|one, next| one.has_same_key(next));
    check_slots(
        draft,
        entities.filter_map(|rows| slot_of_key(&rows[0].key, &schema.join_keys)),
    )
}

/// Like [`check_owned`], for the slots of the rows.
pub(crate) fn check_slots(
    draft: &Draft<'_>,
    mut slots: impl Iterator<Item = u16>,
) -> Result<Option<Shard>, PlanError> {
    let state = ShardState::read(draft.view())?.filter(ShardState::is_split);
    let Some(ShardState { shard, .. }) = state else {
        return Ok(None);
    };
    if slots.all(|slot| shard.contains(slot)) {
        Ok(Some(shard))
    } else {
        Err(Rejection::Moved(draft.position.group).into())
    }
}

/// Whether this group's history includes an entry, so that its index can be compared with this group's.
pub(crate) fn shares_entry(draft: &Draft<'_>, group: GroupId, index: u64) -> Result<bool, Fault> {
    if group == draft.position.group {
        return Ok(true);
    }
    let state = ShardState::read(draft.view())?;
    Ok(state.is_some_and(|state| state.descends_from(group, index)))
}

/// The control group's slot table.
pub(crate) fn table(draft: &Draft<'_>) -> Result<SlotTable, Fault> {
    Ok(draft.get(&Key::SlotTable)?.unwrap_or_default())
}

/// Removes the split settings of a namespace that is deleted.
pub(crate) fn remove_policy(draft: &mut Draft<'_>, span: Span) -> Result<(), Fault> {
    let mut table = table(draft)?;
    if table.policies.remove(&GroupId::new(span.first)).is_some() {
        draft.put(Key::SlotTable, table);
    }
    Ok(())
}

fn set_target(draft: &mut Draft<'_>, first: GroupId, groups: u64) -> PlanResult {
    let span = span_of(draft, first)?;
    let mut table = table(draft)?;
    let current = table.groups(span).len() as u64;
    ensure(groups >= current, "groups", || {
        format!("{groups} is fewer than the namespace's {current}, and groups never merge")
    })?;
    let is_pending = |group: &GroupId| table.pending.contains_key(group);
    let reserved = table.groups(span).into_iter().filter(is_pending).count() as u64;
    let others = draft.cluster()?.next_group.saturating_sub(current + reserved);
    let total = usize::try_from(others.saturating_add(groups) - 1).unwrap_or(usize::MAX);
    check_limit(total, usize::from(SLOTS), "data groups of all namespaces")?;
    table.policies.entry(first).or_default().target = groups;
    draft.put(Key::SlotTable, table);
    Ok(CommandOutput::Done)
}

fn set_auto(draft: &mut Draft<'_>, first: GroupId, auto: Option<AutoSplit>) -> PlanResult {
    span_of(draft, first)?;
    if let Some(AutoSplit {
        bytes,
        load,
        groups_max,
    }) = auto
    {
        ensure(bytes > 0 || load > 0, "auto_split", || {
            "the size and the load are both 0; set at least one".to_owned()
        })?;
        let is_in_range = (2..=u64::from(SLOTS)).contains(&groups_max);
        ensure(is_in_range, "auto_split.max_groups", || {
            format!("{groups_max} is not from 2 to {SLOTS}")
        })?;
    }
    let mut table = table(draft)?;
    table.policies.entry(first).or_default().auto = auto;
    table
        .policies
        .retain(|_, policy| *policy != SplitPolicy::default());
    draft.put(Key::SlotTable, table);
    Ok(CommandOutput::Done)
}

/// The span of the namespace that begins with a group.
fn span_of(draft: &Draft<'_>, first: GroupId) -> Result<Span, PlanError> {
    let mut namespaces = namespace::all(draft)?.into_iter();
    let found = namespaces.find(|it| it.span.first == first.get() && !it.is_deleted());
    let found = found.ok_or_else(|| invalid("group", format!("no namespace begins with {first}")))?;
    Ok(found.span)
}

fn reserve(draft: &mut Draft<'_>, parent: GroupId, expected: Shard) -> PlanResult {
    let cluster = draft.cluster()?;
    let mut table = table(draft)?;
    check_shard(parent, expected, listed_shard(draft, &table, parent)?)?;
    if let Some(child) = table.pending.get(&parent) {
        return Ok(CommandOutput::Number(child.get()));
    }
    if !placement(draft, parent)?.is_created() {
        return Err(wrong_state("group", &parent.to_string(), "being created", "try again shortly").into());
    }
    let child = cluster.next_group;
    let groups = usize::try_from(child).unwrap_or(usize::MAX);
    check_limit(groups, usize::from(SLOTS), "data groups of all namespaces")?;
    table.pending.insert(parent, GroupId::new(child));
    let next_group = child + 1;
    draft.put(
        Key::Cluster,
        Cluster {
            next_group,
            ..cluster
        },
    );
    draft.put(Key::SlotTable, table);
    Ok(CommandOutput::Number(child))
}

fn begin(draft: &mut Draft<'_>, child: GroupId, shard: Shard) -> PlanResult {
    let parent = draft.position.group;
    ensure(parent != GroupId::CONTROL && child > parent, "child", || {
        format!("{child} cannot be split from {parent}")
    })?;
    let mut state = ShardState::read(draft.view())?.unwrap_or(ShardState {
        shard,
        pending: None,
        children: Vec::new(),
        lineage: Vec::new(),
    });
    if state.pending == Some(child) || state.children.iter().any(|cut| cut.child == child) {
        return Ok(CommandOutput::Done);
    }
    if let Some(other) = state.pending {
        let state = format!("being split into {other}");
        let hint = "wait until that has finished";
        return Err(wrong_state("group", &parent.to_string(), state, hint).into());
    }
    check_shard(parent, shard, state.shard)?;
    state.pending = Some(child);
    draft.put(Key::Shard, state);
    Ok(CommandOutput::Done)
}

fn cut(draft: &mut Draft<'_>, child: GroupId) -> PlanResult {
    let parent = draft.position.group;
    let index = draft.position.index;
    let not_begun = || invalid("child", format!("no split of {parent} into {child} has begun"));
    let mut state = ShardState::read(draft.view())?.ok_or_else(not_begun)?;
    if let Some(earlier) = state.children.iter().find(|cut| cut.child == child) {
        return Ok(CommandOutput::Number(earlier.index));
    }
    if state.pending != Some(child) {
        return Err(not_begun().into());
    }
    let (kept, shard) = state.shard.halves().ok_or_else(not_begun)?;
    state.shard = kept;
    state.pending = None;
    state.children.push(Cut {
        parent,
        child,
        shard,
        index,
    });
    draft.put(Key::Shard, state);
    Ok(CommandOutput::Number(index))
}

fn publish(draft: &mut Draft<'_>, cut: Cut) -> PlanResult {
    let Cut { parent, child, .. } = cut;
    let mut table = table(draft)?;
    if table.cuts_of(parent).contains(&cut) {
        return Ok(CommandOutput::Number(table.epoch));
    }
    ensure(table.pending.get(&parent) == Some(&child), "child", || {
        format!("{child} is not reserved for a split of {parent}")
    })?;
    let halves = listed_shard(draft, &table, parent)?.halves();
    ensure(
        halves.is_some_and(|(_, upper)| upper == cut.shard),
        "shard",
        || format!("slots {} are not the upper half of {parent}", cut.shard),
    )?;
    let mut placement = placement(draft, parent)?;
    let Weight { bytes, load } = placement.weight;
    placement.weight = Weight {
        bytes: bytes / 2,
        load: load / 2,
    };
    placement.revision += 1;
    let inherited = Placement {
        revision: 1,
        pins: Pins::default(),
        absent_leader: None,
        ..placement.clone()
    };
    draft.put(Key::Placement(parent), placement);
    draft.put(Key::Placement(child), inherited);
    inherit_repair(draft, cut)?;
    table.pending.remove(&parent);
    table.cuts.entry(parent).or_default().push(cut);
    table.epoch += 1;
    let epoch = table.epoch;
    draft.put(Key::SlotTable, table);
    Ok(CommandOutput::Number(epoch))
}

/// The child of a recovered group lacks the same schemas and erasures until the parent has been repaired.
fn inherit_repair(draft: &mut Draft<'_>, cut: Cut) -> Result<(), PlanError> {
    if draft.version.lacks(ClusterFeature::StreamRecovery) {
        return Ok(());
    }
    let mut cluster = draft.cluster()?;
    let repairs = &mut cluster.recoveries.repairs;
    if let Some(as_of) = repairs.get(&cut.parent).copied() {
        repairs.insert(cut.child, as_of);
        draft.put(Key::Cluster, cluster);
    }
    Ok(())
}

fn placement(draft: &Draft<'_>, group: GroupId) -> Result<Placement, PlanError> {
    draft.require(&Key::Placement(group), "group", &group.to_string())
}

/// A data group's shard according to the table.
fn listed_shard(draft: &Draft<'_>, table: &SlotTable, group: GroupId) -> Result<Shard, PlanError> {
    let namespaces = namespace::all(draft)?;
    let shard = namespaces.iter().find_map(|it| table.shard(it.span, group));
    Ok(shard.ok_or_else(|| invalid("group", format!("{group} is not a data group")))?)
}

/// Rejects a split of a shard that has changed or cannot be halved.
fn check_shard(group: GroupId, expected: Shard, found: Shard) -> Result<(), Rejection> {
    if expected != found {
        let name = group.to_string();
        return Err(conflict(
            "shard of group",
            &name,
            expected.to_string(),
            found.to_string(),
        ));
    }
    ensure(found.halves().is_some(), "group", || {
        format!("{group} owns slots {found}, which cannot be halved")
    })
}
