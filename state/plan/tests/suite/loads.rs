//! Bulk loads: one entry replaces all rows, and the old rows are fully deleted.

use std::collections::BTreeMap;

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::InstalledView;
use covey_state::catalog::load::LoadCommand::{Abandon, Begin, Clear, Close, Forget, Switch};
use covey_state::catalog::load::{LoadCommand, RETIRED_MAX, RetiredState};
use covey_state::entity::EntityKey;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::output::CommandOutput;
use covey_state::{Command, Key, Record, ViewId};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::TestGroup;

const LOAD: ViewId = ViewId::new(2);

fn name() -> String {
    samples::payments().name
}

/// An arbitrary load command.
pub(crate) fn steps() -> impl Strategy<Value = Command> {
    let id = || (2..5_u32).prop_map(ViewId::new);
    let step = prop_oneof![
        Just(Begin(name())),
        id().prop_map(|id| Switch(name(), id, BTreeMap::new())),
        id().prop_map(|id| Abandon(name(), id)),
        id().prop_map(|id| Forget(name(), id)),
        id().prop_map(|id| if id.get().is_multiple_of(2) { Close(id) } else { LoadCommand::Drop(id) }),
        id().prop_map(|id| Clear(id, vec![EntityKey::text("c1")])),
    ];
    step.prop_map(Command::Load)
}

fn view(world: &TestGroup) -> InstalledView {
    match world.get(&Key::View(name())) {
        Some(Record::View(view)) => *view,
        other => panic!("{other:?}"),
    }
}

/// An active view with an open load.
fn with_open_load() -> TestGroup {
    let mut world = TestGroup::after(samples::catalog());
    assert_eq!(
        world.execute(Command::Load(Begin(name()))),
        Ok(CommandOutput::View(LOAD, 2))
    );
    world
}

fn switch(load: ViewId) -> Command {
    Command::Load(Switch(name(), load, BTreeMap::new()))
}

#[test]
fn switch_creates_a_version_under_a_new_id_and_is_idempotent() {
    let mut world = with_open_load();
    assert_eq!((view(&world).id, view(&world).schema_version), (VIEW, 1));
    for _ in 0..2 {
        assert_eq!(world.execute(switch(LOAD)), Ok(CommandOutput::View(LOAD, 2)));
        assert_eq!(view(&world).ids().collect::<Vec<_>>(), [LOAD, VIEW]);
    }
    world.execute(Command::Load(Abandon(name(), LOAD))).unwrap();
    world.execute(Command::Load(Forget(name(), VIEW))).unwrap();
    assert_eq!(view(&world).ids().collect::<Vec<_>>(), [LOAD]);
}

#[test]
fn new_load_or_declaration_abandons_the_open_load() {
    let mut changed = samples::payments();
    changed.description = "other".to_owned();
    for ending in [Command::Load(Begin(name())), Command::PutView(changed)] {
        let mut world = with_open_load();
        world.execute(ending).unwrap();
        assert!(world.rejection(switch(LOAD)).contains("not open"));
        assert!(view(&world).loads.retired.contains_key(&LOAD) && view(&world).id == VIEW);
    }
}

#[test]
fn loads_are_rejected_until_earlier_ones_are_cleaned_up() {
    let mut world = with_open_load();
    for _ in 1..RETIRED_MAX {
        world.execute(Command::Load(Begin(name()))).unwrap();
    }
    assert!(
        world
            .rejection(Command::Load(Begin(name())))
            .contains("being cleared away")
    );
}

#[test]
fn clearing_requires_a_closed_id_and_preserves_other_ids() {
    let rows =
        || (0..40).map(|hour| samples::payment(if hour == 0 { "few" } else { "many" }, -3_600 * hour, 5.0));
    let mut world = with_open_load();
    world
        .execute(Command::InstallSchema(view(&world).staging_view(LOAD).unwrap()))
        .unwrap();
    let mut loaded = samples::push(rows().collect());
    if let Command::PushRows {
        view, schema_version, ..
    } = &mut loaded
    {
        *view = LOAD;
        *schema_version = 2;
    }
    world.execute(loaded).unwrap();
    let row_keys = |world: &TestGroup| -> Vec<Key> {
        let keys = world.map.entries().map(|(key, _)| key.clone());
        keys.filter(|key| {
            matches!(
                key,
                Key::Latest(..) | Key::History(..) | Key::Tile(..) | Key::DeadLetter(..)
            )
        })
        .collect()
    };
    let expected = row_keys(&world);
    world
        .execute(samples::push(
            rows().chain([samples::payment("few", 0, 1e9)]).collect(),
        ))
        .unwrap();

    let clear = || Command::Load(Clear(VIEW, ["few", "many"].map(EntityKey::text).to_vec()));
    assert!(world.rejection(clear()).contains("in use"));
    world.execute(Command::Load(Close(VIEW))).unwrap();
    assert!(
        world
            .rejection(samples::push(rows().collect()))
            .contains("a load has ended")
    );
    world.execute(clear()).unwrap();
    assert_eq!((row_keys(&world), violations(&world.map)), (expected, Vec::new()));
}

fn clock(world: &TestGroup) -> GroupClock {
    GroupClock::try_from(world.get(&Key::Clock).unwrap()).unwrap()
}

#[test]
fn dropping_an_id_is_a_deletion_only_in_a_group_with_its_rows() {
    for has_rows in [false, true] {
        let mut world =
            TestGroup::after([Command::InstallSchema(samples::installed(samples::payments(), 1))]);
        if has_rows {
            world
                .execute(samples::push(vec![samples::payment("c1", 0, 1.0)]))
                .unwrap();
        }
        world.execute(Command::Load(LoadCommand::Drop(VIEW))).unwrap();
        assert_eq!(clock(&world).deleted.is_some(), has_rows);
        assert_eq!(clock(&world).may_have_remnants(), has_rows);
        assert_eq!(world.get(&Key::Retired(VIEW)), Some(RetiredState::Dropped.into()));
    }
}
