//! Data residency: restrictions of namespaces, and the definitions, moves and node changes that they reject.

use covey_state::catalog::{Entity, FeatureView};
use covey_state::governance::residency::{Flow, Rule};
use covey_state::jobs::pipeline::{Pipeline, Predict, PredictInput};
use covey_state::topology::namespace::Policy;
use covey_state::topology::{NodeSpec, NodeState, Placement};
use covey_state::{ClusterVersion, Command, GroupId, Key, NodeId, Record};

use crate::suite::samples;
use crate::suite::world::TestGroup;

/// The group of the namespace `europe`.
const GROUP: GroupId = GroupId::new(3);

fn put(name: &str, policy: Policy, regions: Option<&str>) -> Command {
    Command::PutNamespace {
        name: name.to_owned(),
        policy,
        groups: None,
        regions: regions.map(|names| names.split_whitespace().map(str::to_owned).collect()),
    }
}

fn restrict(name: &str, regions: &str) -> Command {
    put(name, Policy::Anywhere, Some(regions))
}

fn in_us(number: u64) -> NodeSpec {
    NodeSpec {
        region: "us".to_owned(),
        ..samples::node(number)
    }
}

/// Nodes 1 to 3 in `eu` and 4 and 5 in `us`, with the sample entity, view and service in the restricted namespace `europe`.
fn cluster() -> TestGroup {
    let nodes = [samples::node(2), samples::node(3), in_us(4), in_us(5)];
    let mut commands = vec![samples::init()];
    commands.extend(nodes.map(Command::RegisterNode));
    commands.extend([
        restrict("europe", "eu"),
        Command::FoundGroup {
            group: GROUP,
            node: NodeId::new(1),
        },
        Command::PutEntity(Entity {
            namespace: "europe".to_owned(),
            ..samples::card()
        }),
        Command::PutView(samples::payments()),
        Command::ActivateView {
            name: "payments".to_owned(),
            schema_version: 1,
        },
        Command::PutService(samples::service()),
    ]);
    TestGroup::after(commands)
}

fn regions(world: &TestGroup, name: &str) -> Vec<String> {
    match world.get(&Key::Namespace(name.to_owned())) {
        Some(Record::Namespace(namespace)) => namespace.regions.names(),
        other => panic!("{other:?}"),
    }
}

fn violations(world: &TestGroup, flows: &[Flow]) -> Vec<String> {
    let found = Rule::read(&world.map).unwrap().violations(flows).unwrap();
    found.iter().map(|it| it.rejection.to_string()).collect()
}

#[test]
fn restriction_changes_only_when_regions_are_given() {
    let mut world = cluster();
    let home = "eu".to_owned();
    world
        .execute(put("europe", Policy::SurviveZone { home }, None))
        .unwrap();
    world.execute(put("europe", Policy::Anywhere, None)).unwrap();
    assert_eq!(regions(&world, "europe"), ["eu"]);
    world.execute(restrict("europe", "")).unwrap();
    assert!(regions(&world, "europe").is_empty());
}

#[test]
fn restriction_needs_cluster_version_3() {
    let world = TestGroup::at_version(ClusterVersion::V2, [samples::init()]);
    assert!(world.request(restrict("default", "eu")).check_version().is_err());
    let unchanged = put("default", Policy::Anywhere, None);
    assert!(world.request(unchanged).check_version().is_ok());
}

#[test]
fn goals_that_cannot_be_met_inside_are_rejected() {
    let mut world = cluster();
    let zone = |home: &str| Policy::SurviveZone {
        home: home.to_owned(),
    };
    let region = Policy::SurviveRegion {
        home: "eu".to_owned(),
    };
    for (command, expected) in [
        (restrict("asia", "ap"), "no active node is in region ap"),
        (put("europe", zone("us"), None), "`us` is outside region eu"),
        (
            put("europe", region, None),
            "within region eu: to survive the loss of a region",
        ),
        (
            restrict("default", "us"),
            "each group would have 1 of 3 voters within region us",
        ),
    ] {
        let error = world.rejection(command);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn new_groups_are_created_inside() {
    let mut world = cluster();
    world.execute(restrict("america", "us")).unwrap();
    let placement = Placement::try_from(world.get(&Key::Placement(GroupId::new(4))).unwrap()).unwrap();
    assert_eq!(placement.members().collect::<Vec<_>>(), [NodeId::new(4)]);
}

#[test]
fn replicas_cannot_be_moved_or_relabeled_out() {
    let mut world = cluster();
    let place = |voters: [u64; 3], learner: Option<u64>| Command::SetPlacement {
        group: GROUP,
        expected: 2,
        placement: Placement {
            voters: voters.map(NodeId::new).into(),
            learners: learner.map(NodeId::new).into_iter().collect(),
            ..Placement::default()
        },
    };
    for command in [
        place([1, 2, 4], None),
        place([1, 2, 3], Some(5)),
        Command::UpdateNode(NodeId::new(1), in_us(1)),
    ] {
        let error = world.rejection(command);
        assert!(
            error.contains("namespace `europe` is restricted to region eu"),
            "{error}"
        );
    }
    world.execute(place([1, 2, 3], None)).unwrap();
    let leave = |node| Command::SetNodeState(NodeId::new(node), NodeState::Decommissioning);
    assert!(world.rejection(leave(3)).contains("1 of 3 voters"));
    world.execute(leave(4)).unwrap();
}

#[test]
fn dataset_of_a_restricted_view_needs_a_restricted_home() {
    let mut world = cluster();
    let flows = Flow::of_record(&Record::from(samples::dataset()));
    assert_eq!(
        violations(&world, &flows)[0],
        "dataset `fraud-set` is in namespace `default` (any region) and would take data of view `payments` out of \
         region eu: define it in a project with namespace `europe`, or first run `covey namespace restrict default \
         --regions eu`"
    );
    world.execute(restrict("default", "eu us")).unwrap();
    assert!(!violations(&world, &flows).is_empty());
    world.execute(restrict("default", "eu")).unwrap();
    assert!(violations(&world, &flows).is_empty());
}

#[test]
fn scheduled_predictions_must_be_written_to_a_view_inside() {
    let mut world = cluster();
    world.execute(restrict("default", "eu")).unwrap();
    world.execute(restrict("europe", "eu us")).unwrap();
    let predict = Predict {
        deployment: "fraud-live".to_owned(),
        input: PredictInput::Entities("payments".to_owned()),
        into: "payments".to_owned(),
        declared_by: None,
    };
    let pipeline = Pipeline {
        predict: Some(Box::new(predict)),
        ..samples::pipeline()
    };
    let found = violations(&world, &Flow::of_record(&Record::from(pipeline)));
    assert_eq!(found.len(), 1);
    assert!(
        found[0].starts_with("view `payments` is in namespace `europe`"),
        "{found:?}"
    );
}

#[test]
fn views_of_a_stream_keep_the_same_regions() {
    let mut world = cluster();
    let entity = Entity {
        name: "global".to_owned(),
        ..samples::card()
    };
    world.execute(Command::PutEntity(entity)).unwrap();
    let member = |name: &str, entity: &str| {
        Command::PutView(FeatureView {
            name: name.to_owned(),
            entity: entity.to_owned(),
            stream: Some("events".to_owned()),
            ..samples::payments()
        })
    };
    world.execute(member("inside", "card")).unwrap();
    let expected =
        "view `outside` is in namespace `default` (any region) and would take data of view `inside`";
    assert!(world.rejection(member("outside", "global")).starts_with(expected));
    world.execute(restrict("default", "eu")).unwrap();
    world.execute(member("outside", "global")).unwrap();
    assert!(world.rejection(restrict("default", "")).starts_with(expected));
}
