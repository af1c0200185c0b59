//! Bad input to the control group.

use std::collections::BTreeSet;

use covey_state::catalog::window::Function;
use covey_state::catalog::{Removable, Rule};
use covey_state::id::{GroupId, NodeId};
use covey_state::time_span::{DAY, MINUTE};
use covey_state::topology::namespace::Policy;
use covey_state::topology::{NodeState, Placement};
use covey_state::{Command, DataType};

use crate::suite::samples;
use crate::suite::world::TestGroup;

fn init_with(groups: u64, replication_factor: u32) -> Command {
    let name = "birds".to_owned();
    Command::InitCluster {
        id: 1,
        name,
        groups,
        replication_factor,
        first: samples::node(1),
    }
}

fn set_state(node: u64, state: NodeState) -> Command {
    Command::SetNodeState(NodeId::new(node), state)
}

fn set_placement(group: u64, expected: u64, voters: &[u64], learners: &[u64]) -> Command {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<BTreeSet<_>>();
    let placement = Placement {
        revision: 0,
        voters: ids(voters),
        learners: ids(learners),
        preferred_leader: None,
        ..Placement::default()
    };
    Command::SetPlacement {
        group: GroupId::new(group),
        expected,
        placement,
    }
}

#[test]
fn second_init_reports_the_existing_cluster() {
    let mut world = TestGroup::after([samples::init()]);
    assert_eq!(world.rejection(samples::init()), "cluster `birds` exists already");
}

#[test]
fn groups_must_be_a_power_of_two_and_the_replication_factor_odd() {
    let mut world = TestGroup::default();
    assert_eq!(
        world.rejection(init_with(6, 3)),
        "groups is invalid: 6 is not a power of two from 1 to 16384"
    );
    assert_eq!(
        world.rejection(init_with(0, 3)),
        "groups is invalid: 0 is not a power of two from 1 to 16384"
    );
    assert_eq!(
        world.rejection(init_with(8, 2)),
        "replication_factor is invalid: 2 is not an odd number from 1 to 7"
    );
    assert_eq!(
        world.rejection(init_with(8, 9)),
        "replication_factor is invalid: 9 is not an odd number from 1 to 7"
    );
}

#[test]
fn commands_require_an_initialized_cluster() {
    let mut world = TestGroup::default();
    let expected = "cluster `-` is not initialised: make it with `covey init` on one node first";
    assert_eq!(world.rejection(Command::RegisterNode(samples::node(2))), expected);
    assert_eq!(world.rejection(Command::PutEntity(samples::card())), expected);
}

#[test]
fn duplicate_peer_address_is_rejected() {
    let mut world = TestGroup::after([samples::init()]);
    assert_eq!(
        world.rejection(Command::RegisterNode(samples::node(1))),
        "node with peer address `10.0.0.1:7401` exists already"
    );
}

#[test]
fn node_removal_requires_no_replicas_and_is_permanent() {
    let mut world = TestGroup::after([samples::init(), Command::RegisterNode(samples::node(2))]);
    assert_eq!(
        world.rejection(set_state(1, NodeState::Removed)),
        "node `n1` is active: decommission it and wait until it holds no replicas"
    );
    world
        .execute(set_state(1, NodeState::Decommissioning))
        .expect("an active node may leave");
    assert_eq!(
        world.rejection(set_state(1, NodeState::Removed)),
        "node `n1` is still a member of 3 group(s): g0, g1, g2: wait until its replicas have moved"
    );
    for group in 0..3 {
        world
            .execute(set_placement(group, 1, &[2], &[]))
            .expect("the other node can take it");
    }
    world
        .execute(set_state(1, NodeState::Removed))
        .expect("it holds nothing");
    let expected = "node n1 has been removed from the cluster; its id is never used again";
    assert_eq!(world.rejection(set_state(1, NodeState::Active)), expected);
    assert_eq!(
        world.rejection(Command::UpdateNode(NodeId::new(1), samples::node(1))),
        expected
    );
    assert_eq!(world.rejection(set_placement(0, 2, &[1], &[])), expected);
    let again = world
        .execute(Command::RegisterNode(samples::node(1)))
        .expect("its address is free again");
    assert_eq!(
        again,
        covey_state::machine::output::CommandOutput::Node(NodeId::new(3))
    );
}

#[test]
fn placement_must_be_consistent_and_match_the_current_revision() {
    let mut world = TestGroup::after([samples::init(), Command::RegisterNode(samples::node(2))]);
    assert_eq!(
        world.rejection(set_placement(1, 7, &[1], &[])),
        "placement `g1` has changed: expected 7, found 1"
    );
    assert_eq!(
        world.rejection(set_placement(9, 0, &[1], &[])),
        "group `g9` does not exist"
    );
    let expected = "placement.voters is invalid: 0 voters are not an odd number";
    assert_eq!(world.rejection(set_placement(1, 1, &[], &[1])), expected);
    let expected = "placement.voters is invalid: 2 voters are not an odd number";
    assert_eq!(world.rejection(set_placement(1, 1, &[1, 2], &[])), expected);
    assert_eq!(
        world.rejection(set_placement(1, 1, &[1], &[1])),
        "placement.learners is invalid: n1 is a voter too"
    );
    assert_eq!(
        world.rejection(set_placement(1, 1, &[5], &[])),
        "node `n5` does not exist"
    );
}

#[test]
fn namespace_group_count_is_a_fixed_power_of_two() {
    let put = |name: &str, groups| Command::PutNamespace {
        name: name.to_owned(),
        policy: Policy::Anywhere,
        groups: Some(groups),
        regions: None,
    };
    let mut world = TestGroup::after([samples::init(), put("cards", 2)]);
    let expected = "groups is invalid: 4, but namespace `cards` has 2 for ever";
    assert_eq!(world.rejection(put("cards", 4)), expected);
    let expected = "groups is invalid: 3 is not a power of two from 1 to 16384";
    assert_eq!(world.rejection(put("shops", 3)), expected);
    let expected = "data groups of all namespaces would exceed its limit of 16384";
    assert_eq!(world.rejection(put("shops", 16_384)), expected);
}

#[test]
fn names_are_lower_case_and_have_no_double_underscore() {
    let mut world = TestGroup::after([samples::init()]);
    let mut entity = samples::card();
    entity.name = "Card".to_owned();
    assert_eq!(
        world.rejection(Command::PutEntity(entity.clone())),
        "name is invalid: `Card` is not a name: it must start with a lower-case letter, go on with lower-case \
         letters, digits, `_` and `-`, and have at most 63 characters"
    );
    entity.name = "my__card".to_owned();
    assert_eq!(
        world.rejection(Command::PutEntity(entity)),
        "name is invalid: `my__card` has two underscores in a row, which separate view and feature in feature names"
    );
}

#[test]
fn join_keys_are_int64_or_string_and_never_change() {
    let mut world = TestGroup::after([samples::init(), Command::PutEntity(samples::card())]);
    let mut entity = samples::card();
    entity.join_keys[0].data_type = DataType::Float64;
    assert_eq!(
        world.rejection(Command::PutEntity(entity.clone())),
        "join_keys[0].data_type is invalid: `card_id` is float64, a join key must be int64 or string"
    );
    entity.join_keys[0].data_type = DataType::Int64;
    assert_eq!(
        world.rejection(Command::PutEntity(entity)),
        "join_keys is invalid: entity `card` has join keys `card_id` (string), which cannot change"
    );
}

#[test]
fn invalid_views_are_rejected() {
    let mut world = TestGroup::after([samples::init(), Command::PutEntity(samples::card())]);
    let mut rejection = |change: fn(&mut covey_state::catalog::FeatureView)| {
        let mut view = samples::payments();
        change(&mut view);
        world.rejection(Command::PutView(view))
    };
    assert_eq!(
        rejection(|view| view.entity = "shop".to_owned()),
        "entity `shop` does not exist"
    );
    assert_eq!(
        rejection(|view| view.columns[1].name = "amount".to_owned()),
        "columns[1].name is invalid: `amount` names another column, aggregate or join key too"
    );
    assert_eq!(
        rejection(|view| view.columns[0].name = "card_id".to_owned()),
        "columns[0].name is invalid: `card_id` names another column, aggregate or join key too"
    );
    assert_eq!(
        rejection(|view| view.columns[2].rules = vec![Rule::Min(1.0)]),
        "columns[2].rules[0] is invalid: `country` is string, only numbers have bounds"
    );
    assert_eq!(
        rejection(|view| {
            view.aggregates[0].column = "country".to_owned();
            view.aggregates[0].function = covey_state::catalog::window::Function::Sum;
        }),
        "aggregates[0].column is invalid: `country` is string, aggregates need a number or a truth value"
    );
    assert_eq!(
        rejection(|view| view.aggregates[0].window_micros = 7 * MINUTE),
        "aggregates[0].window_micros is invalid: 7m is not a multiple of 5m, the width of its tiles"
    );
    assert_eq!(
        rejection(|view| view.aggregates[0].window_micros = 3_700 * DAY),
        "aggregates[0].window_micros is invalid: 3700d is not a window from 1m to 3653d"
    );
    assert_eq!(
        rejection(|view| view.ttl_micros = Some(0)),
        "ttl_micros is invalid: 0 is not a positive length of time of at most a hundred years"
    );
    assert_eq!(
        rejection(|view| view.aggregates = vec![view.aggregates[0].clone(); 201]),
        "aggregates of a feature view would exceed its limit of 200"
    );
}

#[test]
fn view_changes_must_be_backward_compatible_before_version_3() {
    let mut world = TestGroup::at_version(covey_state::ClusterVersion::V2, samples::catalog());
    let mut rejection = |change: fn(&mut covey_state::catalog::FeatureView)| {
        let mut view = samples::payments();
        change(&mut view);
        world.rejection(Command::PutView(view))
    };
    assert_eq!(
        rejection(|view| view.columns.swap(0, 1)),
        "columns[0] is invalid: `amount` (float64) must stay where it is: columns can only be appended; declare a \
         new view for another shape"
    );
    assert_eq!(
        rejection(|view| view.aggregates.swap(0, 2)),
        "aggregates is invalid: the aggregated columns were amount, count in this order; others can only follow them"
    );
    assert_eq!(
        rejection(|view| view
            .aggregates
            .push(samples::aggregate("missing", Function::Sum, MINUTE))),
        "aggregates[3].column is invalid: there is no column `missing`"
    );
    assert_eq!(
        rejection(|view| view.aggregates[1].function = Function::Min),
        "aggregates is invalid: feature `amount_mean_1d` is missing, which feature service `fraud` lists"
    );
    let mut view = samples::payments();
    view.name = "visits".to_owned();
    view.aggregates.clear();
    world
        .execute(Command::PutView(view.clone()))
        .expect("a view needs no aggregates");
    view.aggregates
        .push(samples::aggregate("amount", Function::Sum, DAY));
    assert_eq!(
        world.rejection(Command::PutView(view)),
        "aggregates[0].window_micros is invalid: amount_sum_1d needs tiles of 1h, which this view does not keep; \
         declare a new view for it"
    );
}

#[test]
fn a_service_lists_features_that_exist() {
    let mut world = TestGroup::after(samples::catalog());
    let mut service = samples::service();
    service.views[0].features = vec!["colour".to_owned()];
    assert_eq!(
        world.rejection(Command::PutService(service.clone())),
        "feature of view `payments` `colour` does not exist"
    );
    service.views[0].features = vec!["amount".to_owned(), "amount".to_owned()];
    assert_eq!(
        world.rejection(Command::PutService(service.clone())),
        "views[0] is invalid: feature `amount` of view `payments` is there twice"
    );
    service.views.clear();
    service.request.clear();
    assert_eq!(
        world.rejection(Command::PutService(service)),
        "views is invalid: a feature service needs at least one feature"
    );
}

#[test]
fn only_the_newest_schema_version_is_activated() {
    let mut world = TestGroup::after(samples::catalog());
    let activate = Command::ActivateView {
        name: "payments".to_owned(),
        schema_version: 2,
    };
    assert_eq!(
        world.rejection(activate),
        "schema version of feature view `payments` has changed: expected 2, found 1"
    );
}

#[test]
fn deployment_needs_replicas_and_a_queue_limit() {
    let mut world = TestGroup::after([samples::init()]);
    let expected = "replicas is invalid: 0 is not a number from 1 to 64";
    assert_eq!(
        world.rejection(Command::PutDeployment(samples::deployment(0))),
        expected
    );
    let mut deployment = samples::deployment(1);
    deployment.queue_limit = 0;
    let expected = "queue_limit is invalid: 0 is not a number from 1 to 1000000";
    assert_eq!(world.rejection(Command::PutDeployment(deployment)), expected);
}

#[test]
fn a_deployment_is_placed_at_its_revision_on_active_nodes() {
    let mut world = TestGroup::after([samples::init(), Command::PutDeployment(samples::deployment(1))]);
    let place = |expected, nodes: &[u64]| Command::PlaceDeployment {
        name: "fraud-live".to_owned(),
        expected,
        placement: nodes.iter().copied().map(NodeId::new).collect(),
    };
    assert_eq!(
        world.rejection(place(2, &[1])),
        "deployment `fraud-live` has changed: expected revision 2, found revision 1"
    );
    assert_eq!(
        world.rejection(place(1, &[1, 1])),
        "placed replicas would exceed its limit of 1"
    );
    world
        .execute(set_state(1, NodeState::Draining))
        .expect("an active node may drain");
    assert_eq!(
        world.rejection(place(1, &[1])),
        "node `n1` is draining: replicas are placed on active nodes"
    );
}

#[test]
fn monitor_dependencies_cannot_be_removed() {
    let mut world = TestGroup::after([samples::init()]);
    assert_eq!(
        world.rejection(Command::PutMonitor(samples::monitor())),
        "deployment `fraud-live` does not exist"
    );
    world
        .execute(Command::PutDeployment(samples::deployment(1)))
        .expect("it is valid");
    assert_eq!(
        world.rejection(Command::PutMonitor(samples::monitor())),
        "pipeline `retrain` does not exist"
    );
    world
        .execute(Command::PutPipeline(samples::pipeline()))
        .expect("it is valid");
    world
        .execute(Command::PutMonitor(samples::monitor()))
        .expect("its dependencies exist");
    assert_eq!(
        world.rejection(Command::Remove(Removable::Deployment, "fraud-live".to_owned())),
        "deployment `fraud-live` is watched by monitor `fraud-drift`: remove the monitor first"
    );
    assert_eq!(
        world.rejection(Command::Remove(Removable::Pipeline, "retrain".to_owned())),
        "pipeline `retrain` is started by monitor `fraud-drift`: remove the monitor first"
    );
    assert_eq!(
        world.rejection(Command::Remove(Removable::Service, "fraud".to_owned())),
        "feature service `fraud` does not exist"
    );
}
