//! One interface to the kinds of objects that have an owner.

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_ingest::sources;
use covey_membership::backup::schedules;
use covey_proto::v1;
use covey_registry::readers;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::{Action, Object, ObjectKind, WorkKind, WorkOwner};
use covey_state::jobs::custom_job::Program;
use covey_state::jobs::job::Job;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::rows::source::SourceRecord;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::topology::backup::ScheduleState;
use covey_state::{Fault, GroupId, Key};
use futures::future::{BoxFuture, join_all};

use super::OwnerStatus;

/// The maximum number of jobs per read.
const JOBS_PER_READ: usize = 16;

/// An object that acts with the permissions of its owner.
#[derive(Clone)]
pub(crate) enum Work {
    Pipeline(Box<Pipeline>),
    BackupSchedule(Box<ScheduleState>),
    Source(Box<SourceRecord>),
    Job(Box<Job>),
    Deployment(Box<DeploymentRecord>),
}

impl Work {
    /// All objects that were created before the call, except finished jobs.
    pub(super) async fn all(context: &Context, caller: &Caller) -> Result<Vec<Self>, Failure> {
        context.groups.sync_catalog(caller).await?;
        let (all, failure) = Self::read(context, caller, Consistency::Linearizable).await;
        failure.map_or(Ok(all), Err)
    }

    /// The object with this stored name, unless it is a finished job.
    pub(super) async fn find(
        context: &Context,
        caller: &Caller,
        kind: WorkKind,
        name: &str,
    ) -> Result<Option<Self>, Failure> {
        let groups = &context.groups;
        let catalog = groups.sync_catalog(caller).await?;
        let read = || {
            groups.get(
                caller,
                groups.group_of_name(name),
                kind.key(name),
                Consistency::Linearizable,
            )
        };
        Ok(match kind {
            WorkKind::Pipeline => catalog
                .pipelines
                .get(name)
                .cloned()
                .map(Box::new)
                .map(Self::Pipeline),
            WorkKind::Deployment => catalog
                .deployments
                .get(name)
                .cloned()
                .map(Box::new)
                .map(Self::Deployment),
            WorkKind::BackupSchedule => {
                let found = schedules::all(&catalog).find(|it| it.spec.name == name);
                found.cloned().map(Box::new).map(Self::BackupSchedule)
            }
            WorkKind::Source => {
                let found = read().await?.map(SourceRecord::try_from).transpose();
                found.map_err(Fault::from)?.map(Box::new).map(Self::Source)
            }
            WorkKind::Job => {
                let found = read().await?.map(Job::try_from).transpose();
                let unfinished = found.map_err(Fault::from)?.filter(|job| !job.state.is_final());
                unfinished.map(Box::new).map(Self::Job)
            }
        })
    }

    /// The objects by kind and name, and the failure of a group whose objects are missing.
    pub(super) async fn read(
        context: &Context,
        caller: &Caller,
        consistency: Consistency,
    ) -> (Vec<Self>, Option<Failure>) {
        let mut reads = Vec::new();
        let mut all = Vec::new();
        let mut failure = None;
        for group in context.groups.data_groups() {
            reads.push(Self::read_group(context, caller, group, consistency));
        }
        for read in join_all(reads).await {
            match read {
                Ok(found) => all.extend(found),
                Err(error) => failure = Some(error),
            }
        }
        let catalog = context.control.current();
        all.extend(
            catalog
                .pipelines
                .values()
                .cloned()
                .map(Box::new)
                .map(Self::Pipeline),
        );
        all.extend(
            schedules::all(&catalog)
                .cloned()
                .map(Box::new)
                .map(Self::BackupSchedule),
        );
        all.extend(
            catalog
                .deployments
                .values()
                .cloned()
                .map(Box::new)
                .map(Self::Deployment),
        );
        all.sort_by(|one, other| (one.kind(), one.name()).cmp(&(other.kind(), other.name())));
        (all, failure)
    }

    pub(super) const fn kind(&self) -> WorkKind {
        match self {
            Self::Pipeline(_) => WorkKind::Pipeline,
            Self::BackupSchedule(_) => WorkKind::BackupSchedule,
            Self::Source(_) => WorkKind::Source,
            Self::Job(_) => WorkKind::Job,
            Self::Deployment(_) => WorkKind::Deployment,
        }
    }

    /// Its stored name.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Pipeline(it) => &it.name,
            Self::BackupSchedule(it) => &it.spec.name,
            Self::Source(it) => &it.source.name,
            Self::Job(it) => &it.id,
            Self::Deployment(it) => &it.spec.name,
        }
    }

    /// `KIND/NAME`.
    pub(crate) fn subject(&self) -> String {
        format!("{}/{}", self.kind(), self.name())
    }

    pub(super) fn owner(&self) -> Option<&WorkOwner> {
        match self {
            Self::Pipeline(it) => it.owner(),
            Self::BackupSchedule(it) => it.owner.as_ref(),
            Self::Source(it) => it.owner.as_ref(),
            Self::Job(it) => it.owner.as_ref(),
            Self::Deployment(it) => it.owner.as_ref(),
        }
    }

    /// `token:NAME` or `user:NAME`; empty without an owner.
    pub(crate) fn owner_name(&self) -> String {
        WorkOwner::label(self.owner())
    }

    /// A copy with another owner.
    pub(super) fn with_owner(&self, owner: &WorkOwner) -> Self {
        let mut copy = self.clone();
        let field = match &mut copy {
            Self::Pipeline(it) => it.owner_mut(),
            Self::BackupSchedule(it) => &mut it.owner,
            Self::Source(it) => &mut it.owner,
            Self::Job(it) => &mut it.owner,
            Self::Deployment(it) => &mut it.owner,
        };
        *field = Some(owner.clone());
        copy
    }

    /// The custom job that it runs.
    pub(super) fn program(&self) -> Option<&Program> {
        match self {
            Self::Pipeline(it) => it.run.as_deref(),
            Self::Job(it) => it.spec.run.as_deref(),
            Self::BackupSchedule(_) | Self::Source(_) | Self::Deployment(_) => None,
        }
    }

    /// The group that stores it.
    pub(super) fn group(&self, context: &Context) -> GroupId {
        match self {
            Self::Pipeline(_) | Self::BackupSchedule(_) | Self::Deployment(_) => GroupId::CONTROL,
            Self::Source(_) | Self::Job(_) => context.groups.group_of_name(self.name()),
        }
    }

    /// Fails with [`Failure::Denied`] if its owner lacks a permission that it needs.
    pub(super) fn check<'a>(
        &'a self,
        context: &'a Context,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            match self {
                Self::Pipeline(it) => covey_auth::work::check_pipeline(context, caller, it).await,
                Self::BackupSchedule(it) => schedules::check_owner(context, it),
                Self::Source(it) => sources::check_owner(context, it),
                Self::Job(it) => covey_auth::work::check_job(context, caller, it).await,
                Self::Deployment(it) => readers::check_deployment(context, caller, it).await,
            }
        })
    }

    /// Fails with [`Failure::Denied`] if it is, or predicts with, a deployment that is stopped regardless of this object's owner.
    pub(super) fn check_serving<'a>(
        &'a self,
        context: &'a Context,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let predict = match self {
                Self::Deployment(it) => return readers::check_shares(context, caller, it).await,
                Self::Pipeline(it) => it.predict.as_deref(),
                Self::BackupSchedule(_) | Self::Source(_) | Self::Job(_) => None,
            };
            let catalog = context.control.current();
            let Some(record) = predict.and_then(|it| catalog.deployments.get(&it.deployment)) else {
                return Ok(());
            };
            readers::check_shares(context, caller, record).await?;
            if record.candidate().is_some() {
                // A denial may concern only the candidate, which the pipeline does not use.
                return Ok(());
            }
            readers::check_deployment(context, caller, record).await
        })
    }

    /// The permissions that changing it requires.
    pub(super) fn change_permissions(&self, context: &Context) -> Vec<(Action, Object)> {
        match self {
            Self::BackupSchedule(_) => schedules::permissions(),
            Self::Source(it) => sources::permissions(context, &it.source),
            Self::Pipeline(_) | Self::Job(_) | Self::Deployment(_) => {
                vec![(Action::Alter, Object::named(self.object_kind(), self.name()))]
            }
        }
    }

    /// Whether the caller may describe it.
    pub(super) fn is_visible(&self, visibility: &Visibility) -> bool {
        match self {
            Self::BackupSchedule(_) => visibility.sees_cluster(),
            Self::Source(it) => {
                // A share includes a view, but not its sources.
                visibility.is_member(covey_state::access::project::project_of(self.name()))
                    && visibility.describes_destination(&it.source.view)
            }
            Self::Pipeline(_) | Self::Job(_) | Self::Deployment(_) => {
                visibility.describes(self.object_kind(), self.name())
            }
        }
    }

    /// Whether it is in the request's project. Backup schedules count as part of the default one.
    pub(super) fn is_in_scope(&self, visibility: &Visibility) -> bool {
        match self.object_kind() {
            ObjectKind::Cluster => visibility.scope().is_default(),
            kind => visibility.covers(kind, self.name()),
        }
    }

    /// Its state while its owner lacks access.
    pub(super) const fn denied_state(&self) -> &'static str {
        match self {
            Self::Pipeline(_) | Self::BackupSchedule(_) | Self::Source(_) => "paused",
            Self::Job(_) | Self::Deployment(_) => "blocked",
        }
    }

    pub(crate) fn describe(&self, status: &OwnerStatus) -> v1::OwnedObject {
        let (state, reason) = match status {
            OwnerStatus::Active => ("active", ""),
            OwnerStatus::Ownerless => ("ownerless", ""),
            OwnerStatus::Denied(reason) => (self.denied_state(), reason.as_str()),
            OwnerStatus::Blocked(reason) => ("blocked", reason.as_str()),
            OwnerStatus::Unknown => ("unknown", ""),
        };
        v1::OwnedObject {
            kind: self.kind().name().to_owned(),
            name: self.name().to_owned(),
            owner: self.owner_name(),
            state: state.to_owned(),
            reason: reason.to_owned(),
        }
    }

    /// The kind whose permissions cover it.
    const fn object_kind(&self) -> ObjectKind {
        match self {
            Self::Pipeline(_) => ObjectKind::Pipeline,
            Self::BackupSchedule(_) => ObjectKind::Cluster,
            Self::Source(_) => ObjectKind::View,
            Self::Job(_) => ObjectKind::Job,
            Self::Deployment(_) => ObjectKind::Deployment,
        }
    }

    /// The sources and unfinished jobs of a data group.
    async fn read_group(
        context: &Context,
        caller: &Caller,
        group: GroupId,
        consistency: Consistency,
    ) -> Result<Vec<Self>, Failure> {
        let groups = &context.groups;
        let mut found = Vec::new();
        let mut jobs = Vec::new();
        let scan = |from: Key| groups.scan_all(caller, group, from, same_kind, consistency);
        for (_, record) in scan(Key::Source(String::new())).await? {
            found.push(Self::Source(Box::new(
                SourceRecord::try_from(record).map_err(Fault::from)?,
            )));
        }
        for (key, _) in scan(Key::OpenJob(String::new())).await? {
            jobs.extend(key.name().cloned().map(Key::Job));
        }
        for keys in jobs.chunks(JOBS_PER_READ) {
            let records = groups.get_many(caller, group, keys.to_vec(), consistency).await?;
            for record in records.into_iter().flatten() {
                found.push(Self::Job(Box::new(Job::try_from(record).map_err(Fault::from)?)));
            }
        }
        Ok(found)
    }
}
