//! The subcommands that may use a node's local state while there is no quorum.
//!
//! Invariant: a subcommand that changes the cluster, waits for a state or writes a copy of data is never one of them.

use super::{
    ClientCommand, alert, audit, auth, dataset, drift, experiment, feature, group, job, model, namespace,
    node, owner, pipeline, project, rollout, run, source, token, upgrade,
};

impl ClientCommand {
    /// Whether the subcommand only displays what it reads.
    pub(super) fn is_read_only(&self) -> bool {
        match self {
            Self::Status(_)
            | Self::Top(_)
            | Self::Cost(_)
            | Self::Doctor(_)
            | Self::Debug(_)
            | Self::Lineage(_)
            | Self::Recommend(_)
            | Self::Login(_) => true,
            Self::Node(it) => matches!(it, node::Node::List),
            Self::Group(it) => matches!(it, group::Group::List { .. } | group::Group::Show { .. }),
            Self::Upgrade(it) => matches!(it, upgrade::Upgrade::Status),
            Self::Namespace(it) => {
                matches!(it, namespace::Namespace::List | namespace::Namespace::Show { .. })
            }
            Self::Project(it) => !matches!(it, project::Project::Delete { .. }),
            Self::Experiment(it) => matches!(it, experiment::Experiment::List { .. }),
            Self::Feature(it) => feature_is_read_only(it),
            Self::Source(it) => matches!(it, source::Source::List | source::Source::Show { .. }),
            Self::Dataset(it) => matches!(it, dataset::Dataset::List { .. } | dataset::Dataset::Show { .. }),
            Self::Job(it) => matches!(
                it,
                job::Job::List { .. } | job::Job::Show { .. } | job::Job::Logs { .. }
            ),
            Self::Run(it) => !matches!(it, run::Run::Upload(_) | run::Run::Download(_)),
            Self::Model(it) => model_is_read_only(it),
            Self::Deploy(it) => it.is_read_only(),
            Self::Rollout(it) => matches!(it, rollout::Rollout::Status { .. }),
            Self::Predict(it) => it.is_read_only(),
            Self::Drift(it) => !matches!(it, drift::Drift::Flush { .. }),
            Self::Alert(it) => matches!(it, alert::Alert::List | alert::Alert::Rules),
            Self::Pipeline(it) => matches!(it, pipeline::Pipeline::List | pipeline::Pipeline::Runs { .. }),
            Self::Owner(it) => matches!(it, owner::Owner::List { .. }),
            Self::Token(it) => matches!(it, token::Token::List),
            Self::Auth(it) => matches!(it, auth::Auth::Roles | auth::Auth::Bindings),
            Self::Audit(it) => matches!(it, audit::Audit::List(_)),
            Self::Rebalance(_)
            | Self::Reclaim(_)
            | Self::ReplicationFactor(_)
            | Self::Verify(_)
            | Self::Backup(_)
            | Self::Sql(_)
            | Self::Feast(_)
            | Self::Train(_)
            | Self::Rollback(_)
            | Self::Predictions(_)
            | Self::Replay(_)
            | Self::Label(_)
            | Self::Apply(_)
            | Self::Plan(_)
            | Self::Schema
            | Self::Delete(_)
            | Self::Logout(_)
            | Self::Context(_)
            | Self::Cert(_)
            | Self::Version(_) => false,
        }
    }
}

fn feature_is_read_only(command: &feature::Feature) -> bool {
    use feature::{Feature, Service};
    match command {
        Feature::DeadLetters(it) => it.is_read_only(),
        Feature::Service(it) => matches!(it, Service::List | Service::Show { .. }),
        other => matches!(
            other,
            Feature::List
                | Feature::Show { .. }
                | Feature::Get(_)
                | Feature::Nearest(_)
                | Feature::Search { .. }
                | Feature::Usage { .. }
                | Feature::Freshness { .. }
        ),
    }
}

fn model_is_read_only(command: &model::Model) -> bool {
    use model::Model;
    use model::alias::Alias;
    matches!(
        command,
        Model::List
            | Model::Show(_)
            | Model::Report(_)
            | Model::Versions { .. }
            | Model::Alias(Alias::Protected | Alias::History { .. })
    )
}
