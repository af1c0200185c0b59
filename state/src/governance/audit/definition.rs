//! The declared part of a stored object, which `covey plan` and audit records compare before and after a change.

use minicbor::{Decode, Encode};

use crate::access::project::{Project, Share};
use crate::access::{AccessSettings, Role, RoleBinding};
use crate::catalog::{Entity, FeatureService, FeatureView};
use crate::jobs::dataset::DatasetSpec;
use crate::jobs::job::JobSpec;
use crate::jobs::pipeline::Pipeline;
use crate::monitoring::alerting::AlertRule;
use crate::monitoring::monitor::Monitor;
use crate::record::Record;
use crate::rows::source::Source;
use crate::serving::deployment::Deployment;
use crate::topology::backup::BackupSchedule;
use crate::topology::namespace::Namespace;

/// An object without its status and owner.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub enum Definition {
    #[n(0)]
    Namespace(#[n(0)] Box<Namespace>),
    #[n(1)]
    Project(#[n(0)] Box<Project>),
    /// The share of a view.
    #[n(2)]
    Share(#[n(0)] Box<Share>),
    #[n(3)]
    Entity(#[n(0)] Box<Entity>),
    #[n(4)]
    View(#[n(0)] Box<FeatureView>),
    #[n(5)]
    Service(#[n(0)] Box<FeatureService>),
    #[n(6)]
    Source(#[n(0)] Box<Source>),
    /// A training set.
    #[n(7)]
    Dataset(#[n(0)] Box<DatasetSpec>),
    /// A training, batch prediction or custom job.
    #[n(8)]
    Job(#[n(0)] Box<JobSpec>),
    #[n(9)]
    Pipeline(#[n(0)] Box<Pipeline>),
    #[n(10)]
    Deployment(#[n(0)] Box<Deployment>),
    /// A drift monitor.
    #[n(11)]
    Monitor(#[n(0)] Box<Monitor>),
    #[n(12)]
    AlertRule(#[n(0)] Box<AlertRule>),
    /// A custom role.
    #[n(13)]
    Role(#[n(0)] Box<Role>),
    #[n(14)]
    RoleBinding(#[n(0)] Box<RoleBinding>),
    /// The authentication and audit settings.
    #[n(15)]
    AccessSettings(#[n(0)] AccessSettings),
    #[n(16)]
    BackupSchedule(#[n(0)] Box<BackupSchedule>),
    /// A model alias and its version.
    #[n(17)]
    Alias(#[n(0)] String, #[n(1)] u64),
}

impl Definition {
    /// The definition in a record, if it holds exactly one.
    pub fn of(record: Record) -> Option<Self> {
        Some(match record {
            Record::Namespace(it) => Self::Namespace(it.into()),
            Record::Project(it) => Self::Project(it),
            Record::Share(it) => Self::Share(it),
            Record::Entity(it) => Self::Entity(it.into()),
            Record::View(it) => Self::View(it.definition.into()),
            Record::Service(it) => Self::Service(it.into()),
            Record::Source(it) => Self::Source(it.source.into()),
            Record::Dataset(it) => Self::Dataset(it.spec.into()),
            Record::Job(it) => Self::of_job(it.spec),
            Record::Pipeline(mut it) => {
                *it.owner_mut() = None;
                Self::Pipeline(it)
            }
            Record::Deployment(it) => Self::Deployment(it.spec.into()),
            Record::Monitor(it) => Self::Monitor(it),
            Record::AlertRule(it) => Self::AlertRule(it.rule.into()),
            Record::Role(it) => Self::Role(it.into()),
            Record::RoleBinding(mut it) => {
                it.delegated.clear();
                Self::RoleBinding(it.into())
            }
            Record::AccessSettings(it) => Self::AccessSettings(it),
            _ => return None,
        })
    }

    fn of_job(mut spec: JobSpec) -> Self {
        if let Some(build) = spec.build {
            return Self::Dataset(build.spec.into());
        }
        if let Some(batch) = &mut spec.batch {
            batch.file.clear();
            batch.pinned_deployment = None;
        }
        Self::Job(spec.into())
    }
}
