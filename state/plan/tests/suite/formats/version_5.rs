//! Samples of the formats that cluster version 5 adds.

use covey_state::catalog::calendar::Calendar;
use covey_state::catalog::event_roles::{EventDefinition, KnownAt};
use covey_state::catalog::joined::JoinedColumn;
use covey_state::catalog::joined_values::{JoinedValue, JoinedValues};
use covey_state::catalog::load::LoadCommand;
use covey_state::catalog::stream::Field;
use covey_state::catalog::transformation::Expression;
use covey_state::catalog::window::{Aggregate, Function, Tumbling};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::jobs::dataset::ExampleFilter;
use covey_state::jobs::pipeline::{Cause, Pipeline};
use covey_state::monitoring::monitor::{Alert, AlertAction, DriftReport};
use covey_state::registry::typed::TypedSignature;
use covey_state::rows::derivation::OutboxEntry;
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::event_rules::Writer;
use covey_state::rows::last_copies::Content;
use covey_state::serving::deployment::Deployment;
use covey_state::topology::recovery::RecoveryCommand;
use covey_state::topology::skip::{SkipCommand, SkippedEntry};
use covey_state::{ClusterVersion, Command, Key, Request};

use super::Lines;
use crate::suite::completeness::Control;
use crate::suite::outbox::claim;
use crate::suite::retraining::{RETEST, drift, first_run, start};
use crate::suite::sequence_claims;
use crate::suite::world::{START, TestGroup};
use crate::suite::{builds, combined, erasure_jobs, event_rules, last_copies, samples};

fn alert(run: Result<u64, String>) -> Command {
    Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: START,
        report: DriftReport {
            rows: 5,
            scores: Vec::new(),
            drifted: true,
            scored_at: START,
            preliminary: None,
            details: None,
        },
        alert: Some(Alert {
            monitor: "fraud-drift".to_owned(),
            version: samples::version_id(1),
            window: START,
            features: Vec::new(),
            at: START,
            segments: Vec::new(),
            faults: Vec::new(),
            action: Some(Box::new(AlertAction {
                drift_start: START,
                run,
            })),
        }),
    }
}

fn declared_score() -> Command {
    let mut spec = samples::version();
    spec.typed = Some(Box::new(TypedSignature {
        is_score_declared: Some(true),
        ..TypedSignature::default()
    }));
    let model = "fraud".to_owned();
    Command::CreateVersion { model, spec }
}

/// Its release is fixed, so that the encoding does not change with the next one.
fn replacement() -> covey_state::topology::NodeSpec {
    covey_state::topology::NodeSpec {
        binary: "0.5.0".to_owned(),
        ..samples::node(2)
    }
}

fn reconciled() -> Command {
    let command = RecoveryCommand::Reconciled {
        stream: samples::VIEW,
        history: 1 << 100,
        rebuilt: 3,
        kept: 2,
    };
    Command::Recover(command.into())
}

/// The record of a cluster whose stream has been reconciled once, and has lost writes again.
fn recovered_cluster() -> Vec<u8> {
    let mut control = Control::new(ClusterVersion::V5);
    control.lose(&[(1, 10)]);
    control.reconcile(control.cluster().history(), 2);
    control.lose(&[(2, 5)]);
    minicbor::to_vec(control.0.get(&Key::Cluster).expect("it is stored")).expect("records can be encoded")
}

/// The record of a cluster with a finished repair.
fn repaired_cluster() -> Vec<u8> {
    let mut control = Control::new(ClusterVersion::V5);
    control.lose(&[(1, 10)]);
    control.repair();
    minicbor::to_vec(control.0.get(&Key::Cluster).expect("it is stored")).expect("records can be encoded")
}

fn lookups() -> JoinedValues {
    let mut lookups = JoinedValues::default();
    lookups.keep(&JoinedValue {
        target: (samples::VIEW, Field::Key(0)),
        keys: vec![(Field::Column(1), covey_state::Value::Int64(7))],
        event_time: covey_state::Timestamp::from_micros(5),
        value: covey_state::Value::String("food".to_owned()),
    });
    lookups
}

fn keep_joined() -> Command {
    Command::Stream(StreamCommand::KeepJoined(
        samples::VIEW,
        vec![(EntityKey::integer(9), lookups())],
    ))
}

/// A view with a joined column, and a window over it on a calendar.
fn joining_view() -> Command {
    let calendar = Calendar::declared(
        "3mo".parse().unwrap(),
        Some("Europe/Berlin".to_owned()),
        Some("2020-02-01"),
    );
    let tumbling = Tumbling {
        calendar: calendar.unwrap(),
        periods: 2,
        lag: 1,
    };
    let mut view = samples::payments();
    view.aggregates = vec![Aggregate::new("cost", Function::Skewness, 0).over(tumbling)];
    view.joined.push(JoinedColumn {
        name: "cost".to_owned(),
        view: "products".to_owned(),
        column: "price".to_owned(),
        keys: [("item".to_owned(), "sku".to_owned())].into(),
        tolerance_micros: Some(9),
    });
    Command::PutView(view)
}

fn repair_order() -> Command {
    let event = (EntityKey::text("c1"), EntityKey::integer(9));
    Command::Stream(StreamCommand::RepairOrder(samples::VIEW, [event].into()))
}

fn filtered_dataset() -> Command {
    let mut manifest = samples::dataset();
    manifest.spec.filter = Some(Box::new(ExampleFilter {
        text: "present".to_owned(),
        expression: Expression::Feature("present".to_owned()),
    }));
    Command::PutDataset(manifest)
}

fn declared_events() -> Command {
    let known = [
        ("fraud".to_owned(), KnownAt::Delay(7)),
        ("refund".to_owned(), KnownAt::Column("refunded".to_owned())),
    ];
    let mut entity = samples::card();
    entity.events = Some(Box::new(EventDefinition {
        id: vec!["shop".to_owned(), "number".to_owned()],
        time: "ts".to_owned(),
        arrived: Some("received".to_owned()),
        known: known.into(),
        long_names: vec!["long".to_owned()],
    }));
    Command::PutEntity(entity)
}

fn commands() -> Vec<(&'static str, Command)> {
    let following = Pipeline {
        deployment: Some("fraud-live".to_owned()),
        ..samples::pipeline()
    };
    let inheriting = Pipeline {
        champion_features: true,
        ..samples::pipeline()
    };
    let mut spec = samples::version();
    spec.lineage.trained_until = Some(START);
    let model = "fraud".to_owned();
    let finish = first_run(Cause::User).pop().expect("a run ends at its gate");
    vec![
        (
            "ClaimSequence",
            Command::ClaimSequence(sequence_claims::every_kind()),
        ),
        ("CreateVersion.score_declared", declared_score()),
        (
            "CreateVersion.trained_until",
            Command::CreateVersion { model, spec },
        ),
        ("FinishGate.holdout", finish),
        ("PutDataset.filter", filtered_dataset()),
        ("PutEntity.events", declared_events()),
        ("PutPipeline.champion_features", Command::PutPipeline(inheriting)),
        ("PutPipeline.deployment", Command::PutPipeline(following)),
        (
            "PutPipeline.incarnation",
            Command::PutPipeline(Pipeline {
                incarnation: Some(START),
                ..samples::pipeline()
            }),
        ),
        (
            "PushRows.rules",
            event_rules::write(Writer::Restore, 10, Some(true)),
        ),
        ("ReportDrift.run", alert(Ok(1))),
        (
            "ReportDrift.skipped",
            alert(Err("the monitor has no pipeline".to_owned())),
        ),
        (
            "Erase.DerivedVersions",
            last_copies::erased_derived_versions(&[0]).1,
        ),
        (
            "Erase.Withhold",
            last_copies::withhold(last_copies::kept_event().lost()[0].row),
        ),
        ("Erase.Build", builds::filter(7..9)),
        (
            "Erase.FilteredNotice",
            Command::Erase(Erasure::FilteredNotice {
                projects: ["ads".to_owned()].into(),
            }),
        ),
        ("Load.Drop", Command::Load(LoadCommand::Drop(samples::VIEW))),
        ("RegisterBuild.filtered", builds::register_filtered(1)),
        ("Suppress.Confirm", last_copies::confirm(START)),
        ("Recover.Reconciled", reconciled()),
        (
            "ReplaceNode",
            Command::ReplaceNode(covey_state::NodeId::new(2), replacement()),
        ),
        ("Stream.RepairOrder", repair_order()),
        ("Stream.KeepJoined", keep_joined()),
        ("PutView.joined", joining_view()),
        ("StartPipeline.drift", start(7, drift(0))),
        ("StartPipeline.retest", start(7, RETEST)),
        ("StartPipeline.schedule", start(7, Cause::Schedule)),
        ("StartPipeline.user", start(7, Cause::User)),
        (
            "Stream.Return",
            last_copies::returned(
                9,
                vec![
                    (0, Content::Deletion),
                    (1, Content::Unknown),
                    (2, last_copies::card_copy()),
                ],
            ),
        ),
        ("Stream.Settle", last_copies::settled()),
        (
            "Stream.Derive.deletions",
            last_copies::derive(last_copies::derived(0, 9, 1, Some([0].into()))),
        ),
        ("Stream.Claim", claim(&[3, 5])),
        (
            "Stream.DeriveAll",
            Command::Stream(StreamCommand::DeriveAll(vec![last_copies::derived(
                0, 9, 1, None,
            )])),
        ),
    ]
}

fn maintenance_commands() -> [(&'static str, Command); 4] {
    [
        ("Erase.Begin", erasure_jobs::begin()),
        ("Erase.Progress", erasure_jobs::progress("rows")),
        ("Erase.End", erasure_jobs::end()),
        (
            "Lifecycle.CountBackfill",
            Command::Lifecycle(LifecycleCommand::CountBackfill {
                view: "cards".to_owned(),
                schema_version: 2,
                rows: 7,
            }),
        ),
    ]
}

/// The commands of sources and prediction logs, and a deployment that limits its input lag.
fn ingestion_commands() -> [(&'static str, Command); 4] {
    let rows = [samples::payment("c1", 0, 2.5)];
    let batches = [0, 1].map(|partition| combined::batch(partition, &rows));
    let flushes = [combined::flush("fraud", 1), combined::flush("churn", 2)];
    let limited = Deployment {
        max_input_lag_micros: Some(30_000_000),
        ..samples::deployment(1)
    };
    [
        ("PushColumns.provenance", batches[0].1.clone()),
        ("Combine.Pushes", combined::combine(&batches)),
        ("Combine.Appends", combined::combine(&flushes)),
        ("PutDeployment.max_input_lag", Command::PutDeployment(limited)),
    ]
}

fn all_commands() -> impl Iterator<Item = (&'static str, Command)> {
    commands()
        .into_iter()
        .chain(skip_commands())
        .chain(ingestion_commands().into_iter().chain(maintenance_commands()))
        .chain(review_commands())
        .chain(replay_commands())
}

/// The commands that submit, schedule, watch and cite a replay.
fn replay_commands() -> [(&'static str, Command); 4] {
    use covey_state::jobs::pipeline::{Predict, PredictInput};
    use covey_state::jobs::replay::{ProposedView, Replay, Traffic};
    use covey_state::monitoring::alerting::{AlertCommand, AlertRule, AlertSignal};
    use covey_state::serving::approval::{ApprovalCommand, DeploymentChange};
    let name = || "fraud-live".to_owned();
    let until = START.plus_micros(7);
    let replay = Replay {
        from: START,
        until,
        log_indexes: [(covey_state::GroupId::new(3), 17)].into(),
        baseline: samples::deployment(1),
        baseline_service: None,
        keeps_models: true,
        has_current_data: true,
        rules: None,
        proposed_views: [
            ("cards".to_owned(), ProposedView::Extended(2)),
            ("shops".to_owned(), ProposedView::Temporary),
        ]
        .into(),
        events: Some("payments".to_owned()),
        views: vec!["cards".to_owned()],
        decision: "verdict".to_owned(),
        cost: None,
        thresholds: vec![0.5],
        segments: vec!["country".to_owned()],
        observed: vec!["approve".to_owned()],
        has_all_rows: true,
        shown: vec!["card".to_owned()],
        traffic: Some(Traffic {
            from: START,
            until,
            served: 9,
        }),
        warnings: vec!["a node was not flushed".to_owned()],
        has_default_segments: true,
    };
    let mut spec = samples::batch_job();
    spec.batch.as_mut().expect("it is a batch job").replay = Some(Box::new(replay));
    let predict = Predict {
        deployment: name(),
        input: PredictInput::Replay(7),
        into: String::new(),
        declared_by: None,
    };
    let pipeline = Pipeline {
        predict: Some(predict.into()),
        ..samples::pipeline()
    };
    let rule = AlertRule {
        watch: AlertSignal::Replay,
        ..crate::suite::alerts::rule()
    };
    let id = "replay-1".to_owned();
    let approval = ApprovalCommand::ApproveReplayed(name(), DeploymentChange::Remove, id.clone());
    [
        ("SubmitJob.replay", Command::SubmitJob { id, spec }),
        ("PutPipeline.replay", Command::PutPipeline(pipeline)),
        ("Alert.Put.Replay", Command::Alert(AlertCommand::Put(rule))),
        ("Approval.ApproveReplayed", Command::Approval(approval)),
    ]
}

/// The commands that confirm a source's deletions and reread its history.
fn review_commands() -> [(&'static str, Command); 3] {
    use covey_state::rows::backdate::{Backdate, OwnTime, Redeclarations};
    use covey_state::rows::source::{
        Advance, Decision, DeletionStage, MassDeletion, Reread, RereadScope, Review, ReviewChange,
        SourceCommand,
    };
    let to = Review {
        deletion: Some(MassDeletion {
            rows: 9,
            view_rows: 10,
            at: START,
            stage: DeletionStage::Held,
        }),
        redeclared_at: vec![START],
        requested: Some(RereadScope::Everything),
        reread: Some(Reread {
            events: 3,
            changed_at: Some(START),
        }),
        decisions: 2,
        reread_at: Vec::new(),
    };
    let from = Review::default();
    let advance = Advance {
        review: Some(Box::new(ReviewChange { from, to })),
        ..Advance::default()
    };
    let backdate = Backdate {
        view: samples::VIEW,
        changes: Redeclarations::At(vec![START]),
        rules: None,
        events: vec![(EntityKey::text("c1"), EntityKey::integer(9), OwnTime::At(START))],
    };
    let decide = SourceCommand::Decide("orders".to_owned(), Decision::Reread(RereadScope::Redeclared));
    [
        (
            "Source.Advance.review",
            Command::Source(SourceCommand::Advance("orders".to_owned(), Box::new(advance))),
        ),
        ("Source.Decide", Command::Source(decide)),
        (
            "Stream.Backdate",
            Command::Stream(StreamCommand::Backdate(Box::new(backdate))),
        ),
    ]
}

fn skip_commands() -> [(&'static str, Command); 2] {
    let group = covey_state::GroupId::new(3);
    let index = 17;
    [
        (
            "Erase.SkippedEntry",
            Command::Erase(Erasure::SkippedEntry { group, index }),
        ),
        (
            "Skip.Confirm",
            Command::Skip(SkipCommand::Confirm { group, index }),
        ),
    ]
}

fn skipped_entry() -> String {
    let record = covey_state::Record::from(SkippedEntry {
        at: START,
        contents: vec![2, 7],
        skipped_by: Some("ada".to_owned()),
    });
    hex::encode(record.encode_numbered(Vec::new()))
}

fn claimed_entry() -> String {
    let record = covey_state::Record::from(OutboxEntry {
        at: START,
        events: Vec::new(),
        dropped: Vec::new(),
        claimed: Some(9),
        dropped_times: Vec::new(),
    });
    hex::encode(record.encode_numbered(Vec::new()))
}

/// The encoding of each sample.
pub(super) fn encodings() -> Lines {
    let mut lines = Lines::new();
    lines.insert(
        ["record", "Outbox.claimed", "numbered"].map(str::to_owned),
        claimed_entry(),
    );
    lines.insert(
        ["record", "Skipped", "numbered"].map(str::to_owned),
        skipped_entry(),
    );
    let erasure = minicbor::to_vec(covey_state::Record::from(erasure_jobs::job()));
    lines.insert(
        ["record", "Erasure", "numbered"].map(str::to_owned),
        hex::encode(erasure.expect("records can be encoded")),
    );
    let mut group = TestGroup::at_version(ClusterVersion::V5, first_run(drift(0)));
    for (name, command) in all_commands() {
        let bytes = group.request(command).encode();
        lines.insert(["entry", name, "5"].map(str::to_owned), hex::encode(bytes));
    }
    let kept = minicbor::to_vec(covey_state::Record::from(last_copies::kept_event()))
        .expect("records can be encoded");
    lines.insert(
        ["record", "Event.notes", "numbered"].map(str::to_owned),
        hex::encode(kept),
    );
    let mut sourced = event_rules::group();
    let row = event_rules::write(Writer::Source, 10, Some(true));
    sourced.execute(row).expect("the row is valid");
    let record = covey_state::Record::from(event_rules::event(&sourced));
    lines.insert(
        ["record", "Event.source_row", "numbered"].map(str::to_owned),
        hex::encode(record.encode_numbered(Vec::new())),
    );
    let mut joined = covey_state::rows::event::Event::default();
    joined.joined = lookups();
    lines.insert(
        ["record", "Event.joined", "numbered"].map(str::to_owned),
        hex::encode(covey_state::Record::from(joined).encode_numbered(Vec::new())),
    );
    let claim = TestGroup::default().execute(Command::ClaimSequence(sequence_claims::every_kind()));
    lines.insert(
        ["outcome", "SequenceClaim", "5"].map(str::to_owned),
        hex::encode(covey_state::machine::output::encode_outcome(
            &claim,
            ClusterVersion::V5,
        )),
    );
    group
        .execute(start(10, RETEST))
        .expect("the candidate is undecided");
    let run = group.get(&Key::PipelineRun("retrain".to_owned(), 1));
    let bytes = minicbor::to_vec(run.expect("the run is stored")).expect("records can be encoded");
    lines.insert(
        ["record", "PipelineRun.retested", "numbered"].map(str::to_owned),
        hex::encode(bytes),
    );
    lines.insert(
        ["record", "Cluster.stream_recoveries", "numbered"].map(str::to_owned),
        hex::encode(recovered_cluster()),
    );
    lines.insert(
        ["record", "Cluster.finished_repairs", "numbered"].map(str::to_owned),
        hex::encode(repaired_cluster()),
    );
    lines
}

#[test]
fn commands_are_rejected_at_version_4_and_survive_the_log_at_version_5() {
    for (name, command) in all_commands() {
        let request = |version| TestGroup::at_version(version, []).request(command.clone());
        let rejection = request(ClusterVersion::V4).check_version().expect_err(name);
        assert!(rejection.to_string().contains("came with version 5"), "{name}");
        let request = request(ClusterVersion::V5);
        assert_eq!(request.check_version(), Ok(()), "{name}");
        assert_eq!(Request::decode(&request.encode()).unwrap(), request, "{name}");
    }
}
