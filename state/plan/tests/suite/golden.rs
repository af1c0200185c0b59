//! Golden traces of whole scenarios: each command, its response, and its changes to the map.
//!
//! Each trace is compared with its file under `tests/golden`. After an intended change, regenerate the files with
//! `UPDATE_GOLDEN=1 cargo test -p covey-plan golden` and review the diff before committing.

mod access;
mod jobs;
mod tracking;

use std::fmt::Write as _;
use std::path::Path;

use covey_state::catalog::window::Function;
use covey_state::catalog::{Entity, Removable};
use covey_state::governance::audit::Origin;
use covey_state::id::{GroupId, NodeId};
use covey_state::jobs::pipeline::Stage;
use covey_state::monitoring::monitor::{
    Alert, DriftReport, FeatureCounts, FlushSource, LoggedPrediction, WindowCounts,
};
use covey_state::time_span::{DAY, HOUR};
use covey_state::topology::namespace::Policy;
use covey_state::topology::{NodeState, Placement};
use covey_state::{Change, ClusterVersion, Command, Value};

use crate::suite::difference::differences;
use crate::suite::samples;
use crate::suite::world::{START, TestGroup, is_envelope};

/// The cluster version of the traces, and the release of their nodes. Later releases must replay them identically.
const VERSION: ClusterVersion = ClusterVersion::V4;
const RELEASE: &str = "0.4.0";

/// Identifiers that have been renamed since a release, with the names that the golden files keep.
const RELEASED_NAMES: [(&str, &str); 6] = [
    ("AuditBounds", "AuditBook"),
    ("CachedResponse", "Answered"),
    ("DriftSummary", "DriftBook"),
    ("Responses(", "Answers("),
    ("partition_rows", "piece_rows"),
    ("responded_at", "answered_at"),
];

/// The fields of later cluster versions, when they are unset. The golden files of version 4 do not have them.
const UNSET_LATER_FIELDS: [&str; 7] = [
    ", finished_repairs: []",
    ", deployment: None, champion_features: false, incarnation: None",
    ", cause: None, retested_by: None",
    ", action: None",
    ", trained_until: None",
    ", replay: None",
    ", streams: {}",
];

/// `Debug` output as the golden files have it.
pub(crate) fn with_released_names(text: &str) -> String {
    let rename = |text: String, (now, released): &(&str, &str)| text.replace(now, released);
    let renamed = RELEASED_NAMES.iter().fold(text.to_owned(), rename);
    UNSET_LATER_FIELDS
        .iter()
        .fold(renamed, |text, field| text.replace(field, ""))
}

/// Makes the node that a command adds run [`RELEASE`].
fn with_release(mut command: Command) -> Command {
    if let Command::InitCluster { first: node, .. } | Command::RegisterNode(node) = &mut command {
        RELEASE.clone_into(&mut node.binary);
    }
    command
}

/// A scenario being recorded: its state and the trace so far.
struct Scenario {
    world: TestGroup,
    trace: String,
    /// The requests' origin, if they are audited.
    origin: Option<Origin>,
}

impl Default for Scenario {
    fn default() -> Self {
        Self::after([])
    }
}

impl Scenario {
    /// Applies a command under a heading, and records the result.
    fn step(mut self, heading: &str, command: Command) -> Self {
        let mut request = self.world.request(with_release(command));
        request.origin = self.origin.clone();
        let decision = self.world.apply(&request);
        let _ = writeln!(self.trace, "# {heading}");
        match decision.outcome {
            Ok(answer) => drop(writeln!(self.trace, "answer {answer:?}")),
            Err(rejection) => drop(writeln!(self.trace, "refusal {rejection}")),
        }
        for change in decision.changes {
            match change {
                Change::Put(key, _) | Change::Delete(key) | Change::DeleteRange(key, _)
                    if is_envelope(&key) => {}
                Change::Put(key, record) => drop(writeln!(self.trace, "put {key:?}\n    {record:?}")),
                Change::Delete(key) => drop(writeln!(self.trace, "delete {key:?}")),
                Change::DeleteRange(from, to) => {
                    let _ = writeln!(self.trace, "delete {from:?}\n    to {to:?}");
                }
            }
        }
        self.trace.push('\n');
        self
    }

    /// Applies commands without recording them.
    fn after(commands: impl IntoIterator<Item = Command>) -> Self {
        Self {
            world: TestGroup::at_version(VERSION, commands.into_iter().map(with_release)),
            trace: String::new(),
            origin: None,
        }
    }

    /// Compares the trace with the golden file with this name.
    #[track_caller]
    fn assert_golden(self, name: &str) {
        let path = Path::new("tests/golden").join(format!("{name}.txt"));
        let trace = with_released_names(&self.trace);
        // Tests may use the file system and the environment; the state machine under test does not.
        #[allow(clippy::disallowed_methods)]
        if std::env::var("UPDATE_GOLDEN").is_ok() {
            std::fs::write(&path, &trace).expect("the golden directory can be written");
        }
        #[allow(clippy::disallowed_methods)]
        let golden = std::fs::read_to_string(&path).expect("the golden file exists");
        let differences = differences(&golden, &trace);
        assert!(
            differences.is_empty(),
            "{name} differs from its golden file (- expected, + actual):\n{differences}"
        );
    }
}

#[test]
fn a_cluster_grows_and_a_node_leaves() {
    let placement = |voters: &[u64]| Placement {
        revision: 0,
        voters: voters.iter().copied().map(NodeId::new).collect(),
        learners: [].into(),
        preferred_leader: voters.first().copied().map(NodeId::new),
        ..Placement::default()
    };
    let set = |group, expected, voters: &[u64]| Command::SetPlacement {
        group: GroupId::new(group),
        expected,
        placement: placement(voters),
    };
    let state = |node, state| Command::SetNodeState(NodeId::new(node), state);
    Scenario::default()
        .step("the first node makes the cluster", samples::init())
        .step("a second node joins", Command::RegisterNode(samples::node(2)))
        .step("a third node joins", Command::RegisterNode(samples::node(3)))
        .step("group 1 gets three voters", set(1, 1, &[1, 2, 3]))
        .step("a planner that was late is refused", set(1, 1, &[1]))
        .step(
            "the third node cannot leave: three voters need three nodes",
            state(3, NodeState::Decommissioning),
        )
        .step("a fourth node joins", Command::RegisterNode(samples::node(4)))
        .step(
            "now the third node is to leave",
            state(3, NodeState::Decommissioning),
        )
        .step("it cannot go while it votes", state(3, NodeState::Removed))
        .step("group 1 falls back to one voter", set(1, 2, &[2]))
        .step("now it can go", state(3, NodeState::Removed))
        .assert_golden("cluster");
}

#[test]
fn namespace_gets_its_own_groups_and_a_home_region() {
    let put = |policy, groups| Command::PutNamespace {
        name: "payments".to_owned(),
        policy,
        groups,
        regions: None,
    };
    let home = || Policy::SurviveZone {
        home: "eu".to_owned(),
    };
    let found = |group, node| Command::FoundGroup {
        group: GroupId::new(group),
        node: NodeId::new(node),
    };
    let entity = || Entity {
        namespace: "payments".to_owned(),
        ..samples::card()
    };
    Scenario::after([samples::init(), Command::RegisterNode(samples::node(2))])
        .step(
            "two zones are too few for a home that survives one",
            put(home(), Some(2)),
        )
        .step(
            "a third node joins, in the third zone",
            Command::RegisterNode(samples::node(3)),
        )
        .step("a namespace of two groups at home", put(home(), Some(2)))
        .step(
            "no entity lives in it before its groups are made",
            Command::PutEntity(entity()),
        )
        .step("one who is not to make a group cannot have made it", found(3, 2))
        .step("its first group is made", found(3, 1))
        .step("its maker may say so again", found(3, 1))
        .step("who was to make it before has not", found(3, 2))
        .step("its second group is made", found(4, 2))
        .step("now an entity may live in it", Command::PutEntity(entity()))
        .step(
            "its view's rows live in the groups of the namespace",
            Command::PutView(samples::payments()),
        )
        .step("it lives there for ever", Command::PutEntity(samples::card()))
        .step(
            "a zone that the home needs cannot leave",
            Command::SetNodeState(NodeId::new(3), NodeState::Decommissioning),
        )
        .step("the home can be given up", put(Policy::Anywhere, None))
        .assert_golden("namespace");
}

#[test]
fn a_view_is_declared_installed_and_grows() {
    let mut wider = samples::payments();
    wider
        .aggregates
        .push(samples::aggregate("amount", Function::Max, 24 * HOUR));
    Scenario::after([samples::init()])
        .step("the entity", Command::PutEntity(samples::card()))
        .step("the view", Command::PutView(samples::payments()))
        .step("the same view again", Command::PutView(samples::payments()))
        .step(
            "a data group learns it",
            Command::InstallSchema(samples::installed(samples::payments(), 1)),
        )
        .step(
            "it is active",
            Command::ActivateView {
                name: "payments".to_owned(),
                schema_version: 1,
            },
        )
        .step("the service", Command::PutService(samples::service()))
        .step("another aggregate", Command::PutView(wider))
        .step(
            "the service goes",
            Command::Remove(Removable::Service, "fraud".to_owned()),
        )
        .assert_golden("catalog");
}

#[test]
fn late_tied_and_invalid_rows_are_handled() {
    let install = Command::InstallSchema(samples::installed(samples::payments(), 1));
    let mut broken = samples::payment("c1", 0, 5.0);
    broken.values[0] = Value::Null;
    Scenario::after([install])
        .step("a row", samples::push(vec![samples::payment("c1", 0, 5.0)]))
        .step(
            "a late row leaves the current one",
            samples::push(vec![samples::payment("c1", -90, 2.5)]),
        )
        .step(
            "two rows of one moment in one push: the later one wins",
            samples::push(vec![
                samples::payment("c1", 1, 1.0),
                samples::payment("c1", 1, 3.0),
            ]),
        )
        .step("a broken row", samples::push(vec![broken]))
        .assert_golden("rows");
}

#[test]
fn a_model_is_promoted_and_rolled_back() {
    Scenario::default()
        .step("the model", samples::create_model())
        .step("its first version", samples::create_version())
        .step("its second version", samples::create_version())
        .step("the first one leads", samples::set_alias(Some(1), Some(None)))
        .step(
            "the second one takes over",
            samples::set_alias(Some(2), Some(Some(1))),
        )
        .step(
            "a late promotion is refused",
            samples::set_alias(Some(1), Some(Some(1))),
        )
        .step("the alias goes", samples::set_alias(None, None))
        .step("a dataset", Command::PutDataset(samples::dataset()))
        .step("the dataset again", Command::PutDataset(samples::dataset()))
        .assert_golden("registry");
}

#[test]
fn drift_is_counted_scored_and_labelled() {
    let deployment = || "fraud-live".to_owned();
    let window = START.floor_to(HOUR);
    let counts = WindowCounts {
        rows: 3,
        features: vec![FeatureCounts {
            bins: vec![1, 2],
            ..FeatureCounts::default()
        }],
    };
    let flush = |sequence| Command::FlushDrift {
        deployment: deployment(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence,
        windows: vec![(samples::version_id(1), window, counts.clone())],
        predictions: vec![LoggedPrediction {
            id: "q1".to_owned(),
            version: samples::version_id(1),
            score: 0.25,
            at: START,
        }],
        served: None,
        details: Vec::new(),
    };
    let alert = Alert {
        monitor: "fraud-drift".to_owned(),
        version: samples::version_id(1),
        window,
        features: Vec::new(),
        at: START,
        segments: Vec::new(),
        faults: Vec::new(),
        action: None,
    };
    let report = |rows| Command::ReportDrift {
        deployment: deployment(),
        version: samples::version_id(1),
        window,
        report: DriftReport {
            rows,
            scores: Vec::new(),
            drifted: true,
            scored_at: START,
            preliminary: None,
            details: None,
        },
        alert: Some(alert.clone()),
    };
    let labels = Command::RecordLabels {
        deployment: deployment(),
        window_micros: DAY,
        labels: vec![("q1".to_owned(), 1.0), ("q2".to_owned(), 0.0)],
    };
    Scenario::default()
        .step("a first flush", flush(1))
        .step("the same flush in another request", flush(1))
        .step("a second flush", flush(2))
        .step("the verdict", report(6))
        .step("a second verdict raises no second alert", report(6))
        .step("labels come", labels)
        .assert_golden("drift");
}

#[test]
fn a_pipeline_runs_and_keeps_the_champion() {
    let advance = |from, stage| Command::AdvancePipeline {
        name: "retrain".to_owned(),
        number: 1,
        from,
        stage,
    };
    Scenario::default()
        .step("a run", samples::start_pipeline(0))
        .step("another one must wait", samples::start_pipeline(1))
        .step(
            "training",
            advance(
                0,
                Stage::Training {
                    dataset_version: 1,
                    job: "job-1".to_owned(),
                },
            ),
        )
        .step(
            "the gate",
            advance(
                1,
                Stage::Gate {
                    dataset_version: 1,
                    candidate: 2,
                },
            ),
        )
        .step(
            "an old driver",
            advance(
                1,
                Stage::Failed {
                    reason: "lost".to_owned(),
                },
            ),
        )
        .step(
            "the champion stays",
            advance(
                2,
                Stage::Kept {
                    candidate: 2,
                    evidence: (0.5, 0.75),
                },
            ),
        )
        .step("the next run", samples::start_pipeline(60))
        .assert_golden("pipeline");
}
