//! Projects: qualified names, references, shares and deletion. `roles` covers authorization.

mod roles;
mod usage;

use covey_plan::invariants::violations;
use covey_state::access::project::{Project, ProjectCommand, Quota, qualify};
use covey_state::access::{AccessCommand, ObjectKind, RoleBinding, Rules, TokenSpec};
use covey_state::catalog::{Entity, FeatureService, FeatureView, Removable, ViewSelection};
use covey_state::governance::lifecycle::{Deletion, LifecycleCommand};
use covey_state::jobs::dataset::Spine;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::monitoring::monitor::Monitor;
use covey_state::registry::tracking::{ExperimentChange, TrackingCommand};
use covey_state::serving::deployment::Deployment;
use covey_state::topology::namespace::Policy;
use covey_state::{ClusterVersion, Command, GroupId, Key, NodeId, Timestamp};

use crate::suite::generated::access::{binding, token};
use crate::suite::samples;
use crate::suite::world::TestGroup;

fn project_in(name: &str, namespace: &str) -> Command {
    Command::Project(ProjectCommand::Put(Box::new(Project {
        name: name.to_owned(),
        description: String::new(),
        namespace: namespace.to_owned(),
        locations: Vec::new(),
        created_at: Timestamp::MIN,
        quota: Quota::default(),
        suppression_floor: None,
        origins: Vec::new(),
    })))
}

pub(crate) fn project(name: &str) -> Command {
    project_in(name, "default")
}

fn delete(name: &str) -> Command {
    Command::Project(ProjectCommand::Delete(name.to_owned()))
}

fn share(view: &str, projects: &[&str]) -> Command {
    let projects = projects.iter().map(|name| (*name).to_owned()).collect();
    Command::Project(ProjectCommand::Share(view.to_owned(), projects))
}

fn entity(name: &str) -> Command {
    let name = name.to_owned();
    Command::PutEntity(Entity {
        name,
        ..samples::card()
    })
}

fn view(name: &str, entity: &str) -> Command {
    Command::PutView(FeatureView {
        name: name.to_owned(),
        entity: entity.to_owned(),
        ..samples::payments()
    })
}

/// A service that selects `amount` from each view, with its role if there is one.
fn service(name: &str, views: &[(&str, &str)]) -> Command {
    let select = |&(view, role): &(&str, &str)| ViewSelection {
        view: view.to_owned(),
        features: vec!["amount".to_owned()],
        role: (!role.is_empty()).then(|| role.to_owned()),
        ..ViewSelection::default()
    };
    Command::PutService(FeatureService {
        name: name.to_owned(),
        views: views.iter().map(select).collect(),
        ..samples::service()
    })
}

fn experiment(name: &str) -> Command {
    Command::Track(TrackingCommand::CreateExperiment {
        name: name.to_owned(),
        tags: [].into(),
        files_at: None,
    })
}

/// The projects `default`, `risk` and `ads`, each with an entity `card` and a view `payments`.
fn cluster() -> TestGroup {
    let mut commands = vec![samples::init(), project("risk"), project("ads")];
    for name in ["default", "risk", "ads"] {
        let card = qualify(name, "card");
        commands.extend([entity(&card), view(&qualify(name, "payments"), &card)]);
    }
    TestGroup::after(commands)
}

fn rules(world: &TestGroup) -> Rules {
    Rules::read(&world.map).expect("in-memory reads cannot fail")
}

#[track_caller]
fn assert_rejected(world: &mut TestGroup, command: Command, expected: &str) {
    let error = world.rejection(command);
    assert!(error.contains(expected), "no `{expected}` in: {error}");
}

#[test]
fn a_grant_to_models_needs_cluster_version_4() {
    let mut view = samples::payments();
    (view.columns[0].pii, view.columns[0].model_readers) = (true, vec!["default".to_owned()]);
    let command = Command::PutView(view);
    let request = TestGroup::at_version(ClusterVersion::V3, samples::catalog()).request(command.clone());
    let rejection = request.check_version().unwrap_err().to_string();
    assert!(rejection.contains("version"), "{rejection}");
    TestGroup::at_version(ClusterVersion::V4, samples::catalog())
        .execute(command)
        .unwrap();
}

#[test]
fn qualified_name_needs_cluster_version_3_and_its_project() {
    let mut old = TestGroup::at_version(ClusterVersion::V2, [samples::init()]);
    assert_rejected(&mut old, entity("risk.card"), "`risk.card` is not a name");
    assert!(old.request(project("risk")).check_version().is_err());

    let mut world = cluster();
    assert_rejected(
        &mut world,
        entity("hr.card"),
        "project `hr`, which does not exist",
    );
    for name in ["default.card", "risk.a.b", "risk.", ".card", "risk.Card"] {
        assert_rejected(&mut world, entity(name), "is not a name");
    }
    assert_rejected(&mut world, project("risk.eu"), "is not a name");
    assert_rejected(&mut world, project("default"), "every cluster has");
    world.execute(entity(&qualify("risk", &"a".repeat(63)))).unwrap();
}

#[test]
fn references_to_other_projects_are_rejected_whether_or_not_the_object_exists() {
    let deployment = Deployment {
        name: "risk.live".to_owned(),
        ..samples::deployment(1)
    };
    let monitor = Monitor {
        name: "risk.drift".to_owned(),
        ..samples::monitor()
    };
    let pipeline = Pipeline {
        dataset: "ads.set".to_owned(),
        ..samples::pipeline()
    };
    let mut world = cluster();
    for (command, field) in [
        (view("risk.other", "ads.card"), "entity"),
        (view("risk.other", "ads.unknown"), "entity"),
        (view("other", "risk.card"), "entity"),
        (Command::PutDeployment(deployment), "model"),
        (Command::PutMonitor(monitor), "deployment"),
        (Command::PutPipeline(pipeline), "dataset"),
    ] {
        let error = world.rejection(command);
        assert!(
            error.starts_with(field) && error.contains("belongs to project"),
            "{error}"
        );
    }
}

#[test]
fn commands_for_data_groups_are_checked_against_the_rules() {
    let mut world = cluster();
    let check = |world: &TestGroup, command: &Command| {
        let rules = rules(world);
        let definitions = command.stores().qualified_definitions();
        definitions
            .iter()
            .all(|definition| definition.check(&rules).is_ok())
    };
    let job = |id: &str| {
        let mut command = samples::submit_job();
        if let Command::SubmitJob { id: stored, .. } = &mut command {
            id.clone_into(stored);
        }
        command
    };
    assert!(check(&world, &job("fraud.v2")), "the prefix is not a project");
    assert!(
        !check(&world, &job("risk.v2")),
        "its dataset is in the default project"
    );

    let mut manifest = samples::dataset();
    manifest.spec.name = "ads.set".to_owned();
    manifest.spec.service = "ads.offers".to_owned();
    manifest.spec.spine = Spine::View {
        view: "risk.payments".to_owned(),
        timestamp: None,
        from: Timestamp::MIN,
        until: Timestamp::MAX,
    };
    let dataset = Command::PutDataset(manifest);
    assert!(!check(&world, &dataset));
    world.execute(share("risk.payments", &["ads"])).unwrap();
    assert!(check(&world, &dataset));
}

#[test]
fn share_is_needed_to_select_a_view_and_lasts_while_it_is_selected() {
    let mut world = cluster();
    let offers = || service("ads.offers", &[("risk.payments", "")]);
    assert_rejected(&mut world, offers(), "is not shared with project `ads`");
    assert_rejected(
        &mut world,
        share("risk.payments", &["hr"]),
        "project `hr` does not exist",
    );
    assert_rejected(&mut world, share("risk.payments", &["risk"]), "needs no share");
    world
        .execute(share("risk.payments", &["ads", "default"]))
        .unwrap();
    world.execute(offers()).unwrap();
    let pin = LifecycleCommand::Pin("ads.offers".to_owned());
    world.execute(Command::Lifecycle(pin)).unwrap();

    let deletion = || {
        Command::Lifecycle(LifecycleCommand::Delete(Deletion::View(
            "risk.payments".to_owned(),
        )))
    };
    for command in [share("risk.payments", &["default"]), deletion()] {
        assert_rejected(&mut world, command, "used by service `ads.offers`");
    }
    world.execute(share("risk.payments", &["ads"])).unwrap();
    let removal = Command::Remove(Removable::Service, "ads.offers".to_owned());
    world.execute(removal).unwrap();
    world.execute(share("risk.payments", &["default"])).unwrap();
    assert_eq!(world.get(&Key::Revision("ads.offers".to_owned(), 1)), None);

    world.execute(deletion()).unwrap();
    world.execute(view("risk.payments", "risk.card")).unwrap();
    assert_eq!(rules(&world).shares().count(), 0, "a new view inherits no share");
    assert_eq!(violations(&world.map), []);
}

#[test]
fn revocation_keeps_the_dependents_and_their_revisions() {
    let mut world = cluster();
    let offers = || service("ads.offers", &[("risk.payments", "")]);
    let remaining = ["default".to_owned()].into();
    for command in [
        share("risk.payments", &["ads", "default"]),
        offers(),
        Command::Lifecycle(LifecycleCommand::Pin("ads.offers".to_owned())),
        Command::Project(ProjectCommand::Revoke("risk.payments".to_owned(), remaining)),
    ] {
        world.execute(command).unwrap();
    }
    let available = ["ads", "default"].map(|it| rules(&world).is_view_available("risk.payments", it));
    assert_eq!(available, [false, true]);
    assert!(world.get(&Key::Revision("ads.offers".to_owned(), 1)).is_some());
    assert_rejected(&mut world, offers(), "is not shared with project `ads`");
    assert_eq!(violations(&world.map), []);
}

#[test]
fn views_with_one_local_name_need_a_role() {
    let mut world = cluster();
    world.execute(share("risk.payments", &["ads"])).unwrap();
    let both = |role| service("ads.offers", &[("ads.payments", ""), ("risk.payments", role)]);
    assert_rejected(&mut world, both(""), "give one of them a `role`");
    world.execute(both("theirs")).unwrap();
    let stored =
        FeatureService::try_from(world.get(&Key::Service("ads.offers".to_owned())).unwrap()).unwrap();
    let names: Vec<String> = stored.views.iter().map(|it| it.name_of("amount")).collect();
    assert_eq!(names, ["payments__amount", "theirs__payments__amount"]);
}

#[test]
fn deletion_names_everything_that_the_project_has() {
    let limit = || Some("ads".to_owned());
    let mut world = cluster();
    for command in [
        experiment("ads.v1.2"),
        share("risk.payments", &["ads"]),
        Command::Access(AccessCommand::PutBinding(RoleBinding {
            project: limit(),
            ..binding("team", "admin")
        })),
        Command::Access(AccessCommand::CreateToken(TokenSpec {
            project: limit(),
            ..token("ci", "viewer", 9)
        })),
    ] {
        world.execute(command).unwrap();
    }
    assert_eq!(
        world.rejection(delete("ads")),
        "project `ads` is used by entity `ads.card`, view `ads.payments`, experiment `ads.v1.2`, binding `team`, token `ci`, \
         the share of view `risk.payments`: delete those first"
    );
}

#[test]
fn experiments_never_pass_between_projects() {
    let change = |id, change| Command::Track(TrackingCommand::ChangeExperiment(id, change));
    let mut world = TestGroup::after([
        samples::init(),
        experiment("hr.v1"),
        project("ads"),
        experiment("ads.v1"),
    ]);
    assert_rejected(&mut world, project("hr"), "experiment `hr.v1` would pass");
    let rename = ExperimentChange::Rename("ads.v2".to_owned());
    assert_rejected(&mut world, change(1, rename), "from project `default` to `ads`");

    world.execute(change(2, ExperimentChange::Delete)).unwrap();
    world.execute(delete("ads")).unwrap();
    assert_eq!(rules(&world).project_of(ObjectKind::Experiment, "ads.v1"), "ads");
    for command in [change(2, ExperimentChange::Restore), experiment("ads.v3")] {
        assert_rejected(&mut world, command, "project `ads` does not exist");
    }
    assert_rejected(&mut world, project("ads"), "experiment `ads.v1` would pass");
}

#[test]
fn namespace_of_a_project_cannot_change_or_be_deleted() {
    let namespace = Command::PutNamespace {
        name: "europe".to_owned(),
        policy: Policy::Anywhere,
        groups: None,
        regions: None,
    };
    let created = Command::FoundGroup {
        group: GroupId::new(3),
        node: NodeId::new(1),
    };
    let mut world = TestGroup::after([samples::init(), namespace, created, project_in("risk", "europe")]);
    assert_rejected(
        &mut world,
        project_in("ads", "asia"),
        "namespace `asia` does not exist",
    );
    assert_rejected(&mut world, project("risk"), "cannot change");
    let deletion = Command::Lifecycle(LifecycleCommand::Delete(Deletion::Namespace("europe".to_owned())));
    assert_rejected(&mut world, deletion.clone(), "used by project `risk`");
    // Erasure and garbage collection must still find the jobs and logs that the project has left in group 3.
    for command in [delete("risk"), deletion] {
        world.execute(command).unwrap();
        assert_eq!(rules(&world).former_homes().get("risk"), Some(&3));
    }
    world.execute(project("risk")).unwrap();
    assert!(!rules(&world).is_deleted_project("risk"));
}
