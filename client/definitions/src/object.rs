//! The kinds of definitions, and what identifies a definition.

use std::fmt;

use crate::Object;

/// The kinds of objects, in the order in which they are applied: each may refer to those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, schemars::JsonSchema)]
pub enum Kind {
    /// Separate groups for some entities, and the failures that these must survive.
    Namespace,
    /// The owner of a team's objects.
    Project,
    /// What features describe, such as a customer, with its join keys.
    Entity,
    /// Columns and aggregates of one entity.
    FeatureView,
    /// The other projects that may read a view.
    Share,
    /// The features that a model is trained on and served with.
    FeatureService,
    /// An external location from which the cluster ingests rows.
    Source,
    /// A model that another library has trained.
    Model,
    /// A point-in-time training set.
    Dataset,
    /// A training job.
    Training,
    /// Automatic retraining; a new model replaces the champion only if it is better.
    Pipeline,
    /// A served model.
    Deployment,
    /// Drift detection on a deployment.
    Monitor,
    /// An alert condition and its receivers.
    AlertRule,
    /// A named set of permissions.
    Role,
    /// Assigns a role to subjects.
    RoleBinding,
    /// Predictions for every row of a file.
    BatchPrediction,
    /// A command or a container image that a node runs once.
    Job,
}

impl Kind {
    /// Whether objects of this kind belong to a project, instead of to the cluster.
    pub const fn is_in_project(self) -> bool {
        !matches!(
            self,
            Self::Namespace | Self::Project | Self::Role | Self::RoleBinding
        )
    }

    /// All kinds, in order. Formatted manually.
    #[rustfmt::skip]
    pub const ALL: [Self; 18] = [
        Self::Namespace, Self::Project, Self::Entity, Self::FeatureView, Self::Share, Self::FeatureService, Self::Source, Self::Model, Self::Dataset,
        Self::Training, Self::Pipeline, Self::Deployment, Self::Monitor, Self::AlertRule, Self::Role, Self::RoleBinding, Self::BatchPrediction, Self::Job,
    ];

    /// Whether the client applies it, because it has local files or runs as a job.
    pub const fn is_delegated(self) -> bool {
        matches!(
            self,
            Self::Model | Self::Dataset | Self::Training | Self::BatchPrediction | Self::Job
        )
    }

    /// Whether `ApplyCatalog` declares it.
    pub const fn is_in_catalog(self) -> bool {
        matches!(self, Self::Entity | Self::FeatureView | Self::FeatureService)
    }
}

/// The kind as it is written in YAML.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The identity of a definition.
pub trait Defined {
    /// Its kind, and its name, which is unique within the kind.
    fn id(&self) -> (Kind, &str);

    fn kind(&self) -> Kind {
        self.id().0
    }

    fn name(&self) -> &str {
        self.id().1
    }

    /// Both, for messages.
    fn title(&self) -> String {
        format!("{} `{}`", self.kind(), self.name())
    }
}

impl Defined for Object {
    fn id(&self) -> (Kind, &str) {
        match self {
            Self::Namespace(it) => (Kind::Namespace, &it.name),
            Self::Project(it) => (Kind::Project, &it.name),
            Self::Entity(it) => (Kind::Entity, &it.name),
            Self::FeatureView(it) => (Kind::FeatureView, &it.name),
            Self::Share(it) => (Kind::Share, &it.view),
            Self::FeatureService(it) => (Kind::FeatureService, &it.name),
            Self::Source(it) => (Kind::Source, &it.name),
            Self::Model(it) => (Kind::Model, &it.name),
            Self::Dataset(it) => (Kind::Dataset, &it.name),
            Self::Training(it) if it.spec.as_ref().is_some_and(|spec| spec.run.is_some()) => {
                (Kind::Job, &it.id)
            }
            Self::Training(it) => (Kind::Training, &it.id),
            Self::Pipeline(it) => (Kind::Pipeline, &it.name),
            Self::Deployment(it) => (Kind::Deployment, &it.name),
            Self::Monitor(it) => (Kind::Monitor, &it.name),
            Self::AlertRule(it) => (Kind::AlertRule, &it.name),
            Self::Role(it) => (Kind::Role, &it.name),
            Self::RoleBinding(it) => (Kind::RoleBinding, &it.name),
            Self::BatchPrediction(it) => (Kind::BatchPrediction, &it.id),
        }
    }
}
