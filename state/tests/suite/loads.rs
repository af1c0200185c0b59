//! Bulk loads: one entry replaces all rows, and the old rows are fully deleted.

use std::collections::BTreeMap;

use proptest::prelude::*;

use covey_state::answer::Answer;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::invariants::violations;
use covey_state::load::LoadCommand::{Abandon, Begin, Clear, Close, Forget, Switch};
use covey_state::load::RETIRED_MAX;
use covey_state::{Command, Key, Record, ViewId};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::World;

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
        id().prop_map(Close),
        id().prop_map(|id| Clear(id, vec![EntityKey::text("c1")])),
    ];
    step.prop_map(Command::Load)
}

fn view(world: &World) -> InstalledView {
    match world.get(&Key::View(name())) {
        Some(Record::View(view)) => *view,
        other => panic!("{other:?}"),
    }
}

/// An active view with an open load.
fn loading() -> World {
    let mut world = World::after(samples::catalog());
    assert_eq!(world.ask(Command::Load(Begin(name()))), Ok(Answer::View(LOAD, 2)));
    world
}

fn switch(load: ViewId) -> Command {
    Command::Load(Switch(name(), load, BTreeMap::new()))
}

#[test]
fn a_switch_is_a_new_version_under_another_id_and_may_be_repeated() {
    let mut world = loading();
    assert_eq!((view(&world).id, view(&world).schema_version), (VIEW, 1));
    for _ in 0..2 {
        assert_eq!(world.ask(switch(LOAD)), Ok(Answer::View(LOAD, 2)));
        assert_eq!(view(&world).ids().collect::<Vec<_>>(), [LOAD, VIEW]);
    }
    world.ask(Command::Load(Abandon(name(), LOAD))).unwrap();
    world.ask(Command::Load(Forget(name(), VIEW))).unwrap();
    assert_eq!(view(&world).ids().collect::<Vec<_>>(), [LOAD]);
}

#[test]
fn another_load_or_another_declaration_ends_a_load() {
    let mut changed = samples::payments();
    changed.description = "other".to_owned();
    for ending in [Command::Load(Begin(name())), Command::PutView(changed)] {
        let mut world = loading();
        world.ask(ending).unwrap();
        assert!(world.refusal(switch(LOAD)).contains("not open"));
        assert!(view(&world).loads.retired.contains_key(&LOAD) && view(&world).id == VIEW);
    }
}

#[test]
fn loads_wait_until_earlier_ones_are_cleared_away() {
    let mut world = loading();
    for _ in 1..RETIRED_MAX {
        world.ask(Command::Load(Begin(name()))).unwrap();
    }
    assert!(
        world
            .refusal(Command::Load(Begin(name())))
            .contains("being cleared away")
    );
}

#[test]
fn rows_are_cleared_away_only_once_no_more_are_taken_and_those_of_other_ids_stay() {
    let rows =
        || (0..40).map(|hour| samples::payment(if hour == 0 { "few" } else { "many" }, -3_600 * hour, 5.0));
    let mut world = loading();
    world
        .ask(Command::InstallSchema(view(&world).loading(LOAD).unwrap()))
        .unwrap();
    let mut loaded = samples::push(rows().collect());
    if let Command::PushRows {
        view, schema_version, ..
    } = &mut loaded
    {
        (*view, *schema_version) = (LOAD, 2);
    }
    world.ask(loaded).unwrap();
    let of_rows = |world: &World| -> Vec<Key> {
        let keys = world.map.entries().map(|(key, _)| key.clone());
        keys.filter(|key| {
            matches!(
                key,
                Key::Latest(..) | Key::History(..) | Key::Tile(..) | Key::DeadLetter(..)
            )
        })
        .collect()
    };
    let expected = of_rows(&world);
    world
        .ask(samples::push(
            rows().chain([samples::payment("few", 0, 1e9)]).collect(),
        ))
        .unwrap();

    let clear = || Command::Load(Clear(VIEW, ["few", "many"].map(EntityKey::text).to_vec()));
    assert!(world.refusal(clear()).contains("in use"));
    world.ask(Command::Load(Close(VIEW))).unwrap();
    assert!(
        world
            .refusal(samples::push(rows().collect()))
            .contains("a load has ended")
    );
    world.ask(clear()).unwrap();
    assert_eq!((of_rows(&world), violations(&world.map)), (expected, Vec::new()));
}
