//! Shard splits: the slot table, and exactly-once pushes under stale tables, partial delivery and repeated splits.

use std::collections::BTreeMap;

use covey_plan::invariants::violations;
use covey_plan::plan;
use covey_state::governance::restore::reconcile_splits;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::slot::{SLOTS, Span};
use covey_state::topology::split::{
    AutoSplit, Cut, Fragment, Fragments, Shard, ShardState, SlotTable, SplitCommand, divide, slot_of_key,
};
use covey_state::{Command, GroupId, Key, NodeId, Position, Rejection, RequestId, Value};
use proptest::prelude::*;

use super::samples::{card, init, installed, payment, payments, push};
use super::world::TestGroup;

const ROOT: GroupId = GroupId::new(1);
const SPAN: Span = Span::initial(1);
const PARTS: usize = 4;
const PART_ROWS: usize = 24;
/// The positions of the rows of each part that become dead letters: one has an invalid value, and one an invalid key.
const INVALID_ROWS: [usize; 2] = [5, 17];

/// The groups of one namespace, and every version of its table.
struct World {
    groups: BTreeMap<GroupId, TestGroup>,
    tables: Vec<SlotTable>,
}

#[derive(Debug, Clone)]
enum Step {
    Split(usize),
    /// Sends those fragments of a part that a bit mask selects, by one of the tables, and loses the responses.
    Attempt {
        part: usize,
        table: usize,
        mask: u8,
    },
}

fn rows(part: usize) -> Vec<IncomingRow> {
    let row = |row: usize| payment(&format!("c{}", row % 19), -((part * PART_ROWS + row) as i64), 1.0);
    let mut rows: Vec<IncomingRow> = (0..PART_ROWS).map(row).collect();
    rows[INVALID_ROWS[0]].values[0] = Value::Float64(1e9);
    rows[INVALID_ROWS[1]].key = vec![Value::Null];
    rows
}

fn fragments(part: usize) -> Fragments {
    let slot = |row: &IncomingRow| slot_of_key(&row.key, &card().join_keys).unwrap_or(0);
    Fragments::new(ROOT, rows(part).iter().map(slot).collect())
}

impl World {
    fn new() -> Self {
        let root = TestGroup::after([Command::InstallSchema(installed(payments(), 1))]);
        Self {
            groups: BTreeMap::from([(ROOT, root)]),
            tables: vec![SlotTable::default()],
        }
    }

    fn table(&self) -> SlotTable {
        self.tables.last().unwrap().clone()
    }

    fn apply(
        &mut self,
        group: GroupId,
        id: Option<RequestId>,
        command: Command,
    ) -> Result<CommandOutput, Rejection> {
        let state = self.groups.get_mut(&group).unwrap();
        let mut request = state.request(command);
        request.id = id.unwrap_or(request.id);
        state.index += 1;
        let index = state.index;
        let decision = plan(&state.map, Position { group, index }, &request).unwrap();
        decision
            .changes
            .into_iter()
            .for_each(|change| state.map.apply(change));
        decision.outcome
    }

    fn split(&mut self, parent: GroupId) {
        let child = GroupId::new(self.groups.len() as u64 + 1);
        let mut table = self.table();
        let shard = table.shard(SPAN, parent).unwrap();
        self.apply(parent, None, Command::Split(SplitCommand::Begin(child, shard)))
            .unwrap();
        self.apply(parent, None, Command::Split(SplitCommand::Cut(child)))
            .unwrap();
        let state = self.groups.get_mut(&parent).unwrap();
        let map = divide(&mut state.map).unwrap();
        let index = state.index;
        self.groups.insert(
            child,
            TestGroup {
                map,
                index,
                version: None,
            },
        );
        let shard = shard.halves().unwrap().1;
        table.cuts.entry(parent).or_default().push(Cut {
            parent,
            child,
            shard,
            index,
        });
        self.tables.push(table);
    }

    fn send(&mut self, part: usize, fragment: &Fragment) -> Result<CommandOutput, Rejection> {
        let all = rows(part);
        let id = RequestId::Producer("bank".to_owned(), part as u64, 0);
        let selected = fragment.rows.iter().map(|row| all[*row].clone()).collect();
        self.apply(fragment.group, Some(id), push(selected))
    }

    /// What a gateway does, starting with an old table. Returns the number of accepted rows and the rejected rows.
    fn complete(&mut self, part: usize, first_table: usize) -> (usize, Vec<usize>) {
        let mut fragments = fragments(part);
        let mut total = 0;
        let mut rejected = Vec::new();
        for table in self.tables.clone().split_off(first_table) {
            for fragment in fragments.remaining(&table) {
                let output = match self.send(part, &fragment) {
                    Err(Rejection::Moved(_)) => continue,
                    outcome => outcome.unwrap(),
                };
                let (
                    shard,
                    CommandOutput::Rows {
                        accepted, refused, ..
                    },
                ) = output.fragment()
                else {
                    panic!("{output:?} is not the response to a push");
                };
                if let Some(rows) = fragments.record(shard) {
                    total += *accepted as usize;
                    rejected.extend(refused.iter().map(|row| rows[row.ordinal as usize]));
                }
            }
        }
        assert!(fragments.remaining(&self.table()).is_empty());
        rejected.sort_unstable();
        (total, rejected)
    }
}

fn step() -> impl Strategy<Value = Step> {
    let attempt = (0..PARTS, 0..16usize, any::<u8>());
    prop_oneof![
        (0..16usize).prop_map(Step::Split),
        attempt.prop_map(|(part, table, mask)| Step::Attempt { part, table, mask }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn each_row_is_stored_and_counted_once_across_splits(
        steps in prop::collection::vec(step(), 0..14),
        first_table in 0..16usize,
    ) {
        let mut world = World::new();
        for step in steps {
            match step {
                Step::Split(choice) => world.split(GroupId::new((choice % world.groups.len()) as u64 + 1)),
                Step::Attempt { part, table, mask } => {
                    let all = fragments(part).remaining(&world.tables[table % world.tables.len()]);
                    for (_, fragment) in all.iter().enumerate().filter(|(bit, _)| (mask >> (bit % 8)) & 1 == 1) {
                        let outcome = world.send(part, fragment);
                        prop_assert!(matches!(outcome, Ok(_) | Err(Rejection::Moved(_))), "{:?}", outcome);
                    }
                }
            }
        }
        let valid = PART_ROWS - INVALID_ROWS.len();
        for part in 0..PARTS {
            let counts = world.complete(part, first_table % world.tables.len());
            prop_assert_eq!(counts, (valid, INVALID_ROWS.to_vec()));
        }
        let table = world.table();
        let mut stored = 0;
        let mut letters = 0;
        for (group, state) in &world.groups {
            prop_assert_eq!(violations(&state.map), Vec::new());
            for (entity, _) in state.history() {
                prop_assert_eq!(table.group_of_entity(SPAN, entity), *group);
                stored += 1;
            }
            letters += state.map.entries().filter(|(key, _)| matches!(key, Key::DeadLetter(..))).count();
        }
        prop_assert_eq!((stored, letters), (PARTS * valid, PARTS * INVALID_ROWS.len()));
        let shards: Vec<_> = table.groups(SPAN).into_iter().map(|it| (it, table.shard(SPAN, it).unwrap())).collect();
        for slot in (0..SLOTS).step_by(61) {
            let owners: Vec<GroupId> = shards.iter().filter(|it| it.1.contains(slot)).map(|it| it.0).collect();
            prop_assert_eq!(owners, vec![table.group_of_slot(SPAN, slot)]);
        }
    }
}

#[test]
fn position_from_before_a_split_applies_to_the_descendants() {
    let mut world = World::new();
    let child = GroupId::new(2);
    let grandchild = GroupId::new(3);
    world.split(ROOT);
    world.split(child);
    let position = |pins: &[(GroupId, u64)]| {
        world
            .table()
            .position(&pins.iter().copied().collect(), grandchild)
    };
    assert_eq!(position(&[(ROOT, 1)]), Some(1));
    assert_eq!(
        position(&[(ROOT, 90)]),
        Some(3),
        "later entries of the parent are not the child's"
    );
    assert_eq!(position(&[(ROOT, 90), (child, 4)]), Some(4));
    assert_eq!(position(&[]), None);
}

#[test]
fn control_group_reserves_and_publishes_a_split_once() {
    let parent = GroupId::new(2);
    let child = GroupId::new(3);
    let node = NodeId::new(1);
    let mut control = TestGroup::after([init(), Command::FoundGroup { group: parent, node }]);
    let before = Shard { bits: 1, residue: 1 };
    let shard = Shard { bits: 2, residue: 3 };
    let reserve = |group| Command::Split(SplitCommand::Reserve(group, before));
    let publish = |shard| {
        Command::Split(SplitCommand::Publish(Cut {
            parent,
            child,
            shard,
            index: 9,
        }))
    };
    assert!(control.rejection(publish(shard)).contains("g3 is not reserved"));
    assert!(
        control
            .rejection(reserve(GroupId::CONTROL))
            .contains("not a data group")
    );
    for _ in 0..2 {
        assert_eq!(control.execute(reserve(parent)), Ok(CommandOutput::Number(3)));
        assert_eq!(violations(&control.map), Vec::new());
    }
    assert!(control.rejection(publish(before)).contains("not the upper half"));
    for _ in 0..2 {
        assert_eq!(control.execute(publish(shard)), Ok(CommandOutput::Number(1)));
        assert_eq!(violations(&control.map), Vec::new());
    }
    assert!(
        control
            .rejection(reserve(parent))
            .contains("expected 1 mod 2, found 1 mod 4")
    );
    let table = SlotTable::try_from(control.get(&Key::SlotTable).unwrap()).unwrap();
    let owners = [0, 1, 2, 3].map(|slot| table.group_of_slot(Span::initial(2), slot).get());
    assert_eq!(owners, [1, 2, 1, 3]);
}

#[test]
fn group_cuts_only_the_split_that_has_begun() {
    let child = GroupId::new(2);
    let other = GroupId::new(3);
    let begin = |child| Command::Split(SplitCommand::Begin(child, Shard::ALL));
    let cut = |child| Command::Split(SplitCommand::Cut(child));
    let mut group = TestGroup::after([begin(child), begin(child)]);
    assert!(group.rejection(begin(other)).contains("being split into g2"));
    assert!(
        group
            .rejection(cut(other))
            .contains("no split of g1 into g3 has begun")
    );
    for _ in 0..2 {
        assert_eq!(group.execute(cut(child)), Ok(CommandOutput::Number(5)));
    }
    assert!(
        group
            .rejection(begin(other))
            .contains("expected 0 mod 1, found 0 mod 2")
    );
}

/// A control group that has reserved the split of g2, the cut, and g2's record before and after it.
fn reserved_split() -> (TestGroup, Cut, [ShardState; 2]) {
    let parent = GroupId::new(2);
    let child = GroupId::new(3);
    let node = NodeId::new(1);
    let shard = Shard { bits: 1, residue: 1 };
    let control = TestGroup::after([
        init(),
        Command::FoundGroup { group: parent, node },
        Command::Split(SplitCommand::Reserve(parent, shard)),
    ]);
    let (kept, given) = shard.halves().unwrap();
    let cut = Cut {
        parent,
        child,
        shard: given,
        index: 9,
    };
    let state = |shard, pending, children| ShardState {
        shard,
        pending,
        children,
        lineage: Vec::new(),
    };
    (
        control,
        cut,
        [
            state(shard, Some(child), Vec::new()),
            state(kept, None, vec![cut]),
        ],
    )
}

#[test]
fn restore_follows_the_parent_whether_the_control_group_is_older_or_newer() {
    let (mut control, cut, [begun, after]) = reserved_split();
    let reserved = control.map.clone();
    control
        .execute(Command::Split(SplitCommand::Publish(cut)))
        .unwrap();
    let node = NodeId::new(1);
    let unaware = TestGroup::after([
        init(),
        Command::FoundGroup {
            group: cut.parent,
            node,
        },
    ]);
    for start in [unaware.map, reserved, control.map] {
        for state in [&begun, &after] {
            let mut map = start.clone();
            let shards = [(cut.parent, state.clone())].into();
            for change in reconcile_splits(&map, &shards).unwrap() {
                map.apply(change);
            }
            assert_eq!(violations(&map), Vec::new());
            assert_eq!(reconcile_splits(&map, &shards).unwrap(), Vec::new());
            let record = covey_state::StateReader::get(&map, &Key::SlotTable).unwrap();
            let table = SlotTable::try_from(record.unwrap()).unwrap();
            assert_eq!(table.cuts_of(cut.parent), state.children);
            assert_eq!(table.pending.get(&cut.parent).copied(), state.pending);
            assert_eq!(table.shards(Span::initial(2))[&cut.parent], state.shard);
        }
    }
}

#[test]
fn fenced_control_group_publishes_a_cut() {
    let (mut control, cut, _) = reserved_split();
    control.execute(Command::Fence(true)).unwrap();
    let published = control.execute(Command::Split(SplitCommand::Publish(cut)));
    assert_eq!(published, Ok(CommandOutput::Number(1)));
}

#[test]
fn invalid_split_settings_are_rejected() {
    let mut control = TestGroup::after([init()]);
    let first = GroupId::new(1);
    let auto = |bytes, groups_max| {
        SplitCommand::SetAuto(
            first,
            Some(AutoSplit {
                bytes,
                load: 0,
                groups_max,
            }),
        )
    };
    for (step, reason) in [
        (SplitCommand::SetTarget(first, 1), "groups never merge"),
        (SplitCommand::SetTarget(first, u64::MAX), "data groups"),
        (
            SplitCommand::SetTarget(GroupId::new(2), 4),
            "no namespace begins with g2",
        ),
        (auto(0, 8), "both 0"),
        (auto(1, 1), "1 is not from 2"),
    ] {
        assert!(
            control.rejection(Command::Split(step)).contains(reason),
            "{step:?}"
        );
    }
    assert_eq!(control.get(&Key::SlotTable), None);
}
