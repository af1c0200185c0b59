//! One sample of each command, field and variant that came with cluster version 4.

use std::collections::BTreeSet;

use covey_state::access::project::{Project, ProjectCommand, ProjectOrigin, Quota, Share, Succession};
use covey_state::access::{
    AccessCommand, AccessSettings, Action, ApiToken, OwnerCommand, RoleBinding, WorkKind, WorkOwner,
};
use covey_state::catalog::rule_features::RulesService;
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::governance::audit::{Definition, DefinitionChange, Origin};
use covey_state::governance::lifecycle::{Declarations, LifecycleCommand};
use covey_state::jobs::dataset::{DatasetManifest, GridOptions, GridSpine, LabelFunction, Spine};
use covey_state::jobs::pipeline::{Pipeline, Predict, PredictInput};
use covey_state::monitoring::alerting::{AlertCommand, AlertRule, AlertSignal};
use covey_state::rows::suppression::{SuppressionCommand, SuppressionLevel};
use covey_state::serving::approval::{ApprovalCommand, DeploymentChange};
use covey_state::serving::deployment::Deployment;
use covey_state::time_span::DAY;
use covey_state::{ClusterVersion, Command, Digest, Key, Record, Request};

use super::{Lines, comparisons, kind, stored_streams};
use crate::suite::generated::access::{binding, origin, role, token};
use crate::suite::owners::user;
use crate::suite::world::{START, TestGroup};
use crate::suite::{alerts, backups, drift, projects, samples, sources};

fn owned_token() -> ApiToken {
    ApiToken {
        spec: token("ci", "engineer", 1),
        created_at: START,
        created_by: "ada".to_owned(),
        revoked_at: None,
        used_at: None,
        owner: Some(user("ada")),
    }
}

fn members() -> RoleBinding {
    RoleBinding {
        project: Some("ads".to_owned()),
        ..binding("ads.team", "viewer")
    }
}

fn granted() -> FeatureView {
    let mut view = samples::payments();
    view.columns[0].pii = true;
    view.columns[0].model_readers = vec!["ads".to_owned()];
    view
}

fn install(change: impl FnOnce(&mut InstalledView)) -> Command {
    let mut view = samples::installed(samples::payments(), 1);
    change(&mut view);
    Command::InstallSchema(view)
}

fn partial_push() -> Command {
    let mut command = samples::push(vec![samples::payment("c1", 0, 1.0)]);
    if let Command::PushRows { omitted, partial, .. } = &mut command {
        *omitted = [4].into();
        *partial = true;
    }
    command
}

fn marked_push() -> Command {
    let mut command = samples::push(vec![samples::payment("c1", 0, 1.0)]);
    if let Command::PushRows { marks, .. } = &mut command {
        marks.timed = [0].into();
        marks.is_recorded = true;
    }
    command
}

fn dataset(change: impl FnOnce(&mut DatasetManifest)) -> Command {
    let mut manifest = samples::dataset();
    change(&mut manifest);
    Command::PutDataset(manifest)
}

fn grid() -> GridSpine {
    GridSpine {
        view: "payments".to_owned(),
        from: START,
        until: START.plus_micros(DAY),
        every_micros: DAY,
        period_micros: DAY,
        calendar: None,
        horizons: vec![1],
        function: LabelFunction::Sum,
        delay_micros: 0,
        options: GridOptions {
            skip_empty: true,
            skip_inactive: true,
        },
    }
}

/// The current row, a block and a dead letter after partial pushes.
fn partial_records() -> Vec<(&'static str, Record)> {
    let mut group = TestGroup::at_version(ClusterVersion::V4, [install(|_| {})]);
    group
        .execute(samples::push(vec![samples::payment("c1", -1, 1.0)]))
        .unwrap();
    let mut command = partial_push();
    if let Command::PushRows { rows, .. } = &mut command {
        rows.extend([2.0, 3.0, 4.0, 1e7].map(|amount| samples::payment("c1", 0, amount)));
    }
    group.execute(command).unwrap();
    let name = |key: &Key| match key {
        Key::Latest(..) => Some("Row.partial"),
        Key::History(..) => Some("Block.partial"),
        Key::DeadLetter(..) => Some("DeadLetter.written"),
        _ => None,
    };
    let entries = group.map.entries();
    entries
        .filter_map(|(key, record)| Some((name(key)?, record.clone())))
        .collect()
}

/// A report with a warning, and the source after it.
fn source_warning() -> (Request, Record) {
    let mut group = TestGroup::at_version(ClusterVersion::V4, [sources::put("lake", "/lake")]);
    let request = group.request(sources::warn(&sources::record(&group, "lake"), "merged cells"));
    group.apply(&request).outcome.unwrap();
    (request, Record::Source(sources::record(&group, "lake").into()))
}

#[rustfmt::skip]
fn commands() -> Vec<(String, Command)> {
    let bearer = WorkOwner::of_token(&owned_token());
    let owned = Pipeline { owner: Some(user("ada")), ..samples::pipeline() };
    let predict = Some(Box::new(Predict {
        deployment: "fraud-live".to_owned(),
        input: PredictInput::Entities("payments".to_owned()),
        into: "scores".to_owned(),
        declared_by: Some(bearer.clone()),
    }));
    let declared = Declarations { views: vec![granted()], ..Declarations::default() };
    let mut eraser = role("privacy");
    eraser.grants[0].actions = [Action::Erase].into();
    let suppress = SuppressionCommand::SetAfter([Digest::of(b"card")].into(), SuppressionLevel::Pushes, START);
    let restored = Project { name: "again".to_owned(), description: String::new(), namespace: "default".to_owned(), locations: Vec::new(), created_at: START, quota: Quota::default(), suppression_floor: None, origins: vec![project_origin()] };
    let unbind = AccessCommand::RemoveProjectBinding("ads".to_owned(), "ads.team".to_owned());
    let rules_service = Some(Box::new(RulesService { name: "rules".to_owned(), revision: Some(2) }));
    let ruled = Deployment { rules_service, ..samples::deployment(1) };
    let named = vec![
        ("PutView.model_readers", Command::PutView(granted())),
        ("Lifecycle.Apply.model_readers", Command::Lifecycle(LifecycleCommand::Apply(declared))),
        ("InstallSchema.model_readers", install(|it| it.definition = granted())),
        ("InstallSchema.Predecessor", install(|it| it.succession = Some(Succession::Predecessor))),
        ("InstallSchema.Successor", install(|it| it.succession = Some(Succession::Successor(START)))),
        ("InstallSchema.origins", install(|it| it.origins = vec![project_origin()])),
        ("Project.Put.origins", Command::Project(ProjectCommand::Put(Box::new(restored)))),
        ("Suppress.Override", Command::Suppress(SuppressionCommand::Override([Digest::of(b"card")].into()))),
        ("InstallSchema.first_id", install(|it| it.first_id = Some(samples::VIEW))),
        ("Project.Revoke", Command::Project(ProjectCommand::Revoke("payments".to_owned(), ["ads".to_owned()].into()))),
        ("FlushDrift.entities", drift::flush_entities(1)),
        ("ReportDrift.faults", drift::report_fault()),
        ("PutPipeline.skip_faults", Command::PutPipeline(Pipeline { skip_faults: true, ..samples::pipeline() })),
        ("PushRows.partial", partial_push()),
        ("PushRows.marks", marked_push()),
        ("PutDataset.recompute", dataset(|it| (it.spec.recompute, it.rules) = (true, Some(ClusterVersion::V4)))),
        ("PutDataset.at_arrival", dataset(|it| it.spec.at_arrival = true)),
        ("PutDataset.GridOptions", dataset(|it| it.spec.spine = Spine::Grid(grid()))),
        ("PutDataset.keep", dataset(|it| it.spec.keep = vec!["payment_id".to_owned()])),
        ("PutDeployment.rules_service", Command::PutDeployment(ruled.clone())),
        ("Approval.Approve.rules_service", Command::Approval(ApprovalCommand::Approve(ruled.name.clone(), DeploymentChange::Apply(Box::new(ruled))))),
        ("Suppress.SetAfter", Command::Suppress(suppress)),
        ("Access.PutRole.Erase", Command::Access(AccessCommand::PutRole(eraser))),
        ("Access.PutProjectBinding", Command::Access(AccessCommand::PutProjectBinding(members()))),
        ("Access.RemoveProjectBinding", Command::Access(unbind)),
        ("Alert.Put.Owner", Command::Alert(AlertCommand::Put(AlertRule { watch: AlertSignal::Owner, ..alerts::rule() }))),
        ("Alert.Put.EstimatedQuality", Command::Alert(AlertCommand::Put(AlertRule { watch: AlertSignal::EstimatedQuality, ..alerts::rule() }))),
        ("PutPipeline.owner", Command::PutPipeline(owned.clone())),
        ("PutPipeline.secret", Command::PutPipeline(Pipeline { predict, ..samples::pipeline() })),
        ("StartPipeline.owner", Command::StartPipeline { pipeline: owned, cause: None, trigger: "by hand".to_owned(), as_of: START }),
        ("Owner.TransferTokens", Command::Owner(OwnerCommand::TransferTokens("job-1".to_owned(), user("ada")))),
    ];
    let kinds = [WorkKind::Pipeline, WorkKind::BackupSchedule, WorkKind::Source, WorkKind::Job, WorkKind::Deployment];
    let transfers = kinds.into_iter().map(|kind| {
        let transfer = OwnerCommand::Transfer { kind, name: "nightly".to_owned(), from: Some(user("ada")), to: bearer.clone() };
        (format!("Owner.Transfer.{kind:?}"), Command::Owner(transfer))
    });
    named.into_iter().chain(stored_streams::commands()).chain(comparisons::commands()).map(|(name, command)| (name.to_owned(), command)).chain(transfers).collect()
}

fn project_origin() -> ProjectOrigin {
    ProjectOrigin {
        project: "ads".to_owned(),
        floor: Some(START),
        restored_at: START,
    }
}

fn with_origin(request: Request) -> Request {
    let origin = Some(Origin {
        owner: Some(user("ada")),
        account: Some("token:ci@7".to_owned()),
        ..origin(1)
    });
    Request { origin, ..request }
}

/// The records with a field of version 4 after commands that version 3 has too, each with the name of that field.
fn decided_fields(version: ClusterVersion) -> Vec<(&'static str, Record)> {
    let removal = Command::Project(ProjectCommand::Delete("ads".to_owned()));
    let mut group = TestGroup::at_version(version, vec![samples::init(), projects::project("ads"), removal]);
    let commands = vec![
        projects::project("ads"),
        Command::PutEntity(samples::card()),
        Command::PutView(samples::payments()),
        Command::PutDeployment(samples::deployment(1)),
        Command::PutPipeline(samples::pipeline()),
        samples::submit_job(),
        sources::put("lake", "/lake"),
        backups::put("nightly", "/backups", 1),
    ];
    for command in commands {
        let request = with_origin(group.request(command));
        let outcome = group.apply(&request).outcome;
        assert!(outcome.is_ok(), "{request:?} was rejected: {outcome:?}");
    }
    let field = |record: &Record| match record {
        Record::Audit(it) if it.record.change.is_some() => Some("Audit.change"),
        Record::Cluster(it) if it.backup_schedules["nightly"].owner.is_some() => Some("Cluster.owner"),
        Record::Deployment(it) if it.owner.is_some() => Some("Deployment.owner"),
        Record::Job(it) if it.owner.is_some() => Some("Job.owner"),
        Record::Pipeline(it) if it.owner.is_some() => Some("Pipeline.owner"),
        Record::Project(it) if it.suppression_floor.is_some() => Some("Project.suppression_floor"),
        Record::Source(it) if it.owner.is_some() => Some("Source.owner"),
        Record::View(it) if it.first_id.is_some() => Some("View.first_id"),
        _ => None,
    };
    let mut found = Vec::new();
    for (_, record) in group.map.entries() {
        found.extend(field(record).map(|name| (name, record.clone())));
    }
    found
}

/// The kinds of audited definitions that [`decided_fields`] does not change.
fn other_definitions() -> Vec<Definition> {
    let group = TestGroup::at_version(ClusterVersion::V4, [samples::init()]);
    let namespace = group.get(&Key::Namespace("default".to_owned()));
    let share = Share {
        view: "payments".to_owned(),
        entity: "card".to_owned(),
        projects: ["ads".to_owned()].into(),
    };
    vec![
        namespace
            .and_then(Definition::of)
            .expect("every cluster has this namespace"),
        Definition::Share(share.into()),
        Definition::Service(samples::service().into()),
        Definition::Dataset(samples::dataset().spec.into()),
        Definition::Monitor(samples::monitor().into()),
        Definition::AlertRule(alerts::rule().into()),
        Definition::Role(role("caller").into()),
        Definition::RoleBinding(members().into()),
        Definition::AccessSettings(AccessSettings {
            authentication: true,
            audit_kept_micros: 7,
        }),
        Definition::Alias("champion".to_owned(), 2),
    ]
}

/// The encoding of each sample.
pub(super) fn encodings() -> Lines {
    let mut lines = Lines::new();
    let mut keep = |key: [&str; 3], bytes: Vec<u8>| {
        lines.insert(key.map(str::to_owned), hex::encode(bytes));
    };
    let group = TestGroup::at_version(ClusterVersion::V4, []);
    for (name, command) in commands() {
        keep(["entry", &name, "4"], group.request(command).encode());
    }
    keep(
        ["entry", "Origin", "4"],
        with_origin(group.request(samples::submit_job())).encode(),
    );
    let delegated = RoleBinding {
        delegated: members().subjects,
        ..members()
    };
    let mut records = decided_fields(ClusterVersion::V4);
    let mut definitions = other_definitions();
    records.push(("RoleBinding.delegated", Record::RoleBinding(delegated)));
    records.push(("Token.owner", Record::Token(owned_token().into())));
    records.extend(partial_records());
    records.push(("PairSet.span", comparisons::paced_set()));
    records.extend(stored_streams::records());
    let (entry, record) = source_warning();
    keep(["entry", "Source.Advance.warnings", "4"], entry.encode());
    records.push(("Source.warnings", record));
    for (name, record) in records {
        keep(
            ["record", name, "numbered"],
            minicbor::to_vec(&record).expect("records can be encoded"),
        );
        if let Record::Audit(sealed) = record {
            let versions = sealed.record.change.as_ref().and_then(DefinitionChange::versions);
            let [_, after] = versions.expect("the record has a readable change");
            definitions.extend(after);
        }
    }
    for definition in definitions {
        let bytes = minicbor::to_vec(&definition).expect("definitions can be encoded");
        keep(["definition", &kind(&definition), "numbered"], bytes);
    }
    lines
}

#[test]
fn commands_are_rejected_at_version_3_and_survive_the_log_at_version_4() {
    for (name, command) in commands() {
        let request = |version| TestGroup::at_version(version, []).request(command.clone());
        let rejection = request(ClusterVersion::V3).check_version().expect_err(&name);
        assert!(rejection.to_string().contains("came with version 4"), "{name}");
        let request = request(ClusterVersion::V4);
        assert_eq!(request.check_version(), Ok(()), "{name}");
        assert_eq!(Request::decode(&request.encode()).unwrap(), request, "{name}");
    }
}

#[test]
fn decisions_store_the_new_fields_only_from_version_4() {
    let names = |version| -> BTreeSet<&'static str> {
        decided_fields(version)
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    };
    assert_eq!(names(ClusterVersion::V3), BTreeSet::new());
    let expected = [
        "Audit.change",
        "Cluster.owner",
        "Deployment.owner",
        "Job.owner",
        "Pipeline.owner",
        "Project.suppression_floor",
        "Source.owner",
        "View.first_id",
    ];
    assert_eq!(names(ClusterVersion::V4), BTreeSet::from(expected));
}
