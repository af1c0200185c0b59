//! The subcommands, one per file. Each parses its options, calls the API and prints the response.

pub(crate) mod alert;
pub(crate) mod apply;
pub(crate) mod artifact;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod cert;
pub(crate) mod context;
pub(crate) mod cost;
pub(crate) mod dataset;
pub(crate) mod dataset_build;
pub(crate) mod debug;
pub(crate) mod delete;
pub(crate) mod deploy;
pub(crate) mod doctor;
pub(crate) mod drift;
pub(crate) mod experiment;
pub(crate) mod export_table;
pub(crate) mod feast;
pub(crate) mod feature;
pub(crate) mod group;
pub(crate) mod input;
pub(crate) mod job;
pub(crate) mod label;
pub(crate) mod lineage;
mod login;
pub(crate) mod model;
pub(crate) mod namespace;
pub(crate) mod node;
pub(crate) mod output_files;
pub(crate) mod owner;
pub(crate) mod performance;
pub(crate) mod pipeline;
pub(crate) mod predict;
pub(crate) mod predictions;
pub(crate) mod project;
mod project_scope;
mod read_only;
pub(crate) mod rebalance;
pub(crate) mod reclaim;
pub(crate) mod replay;
pub(crate) mod replication;
pub(crate) mod rollout;
pub(crate) mod run;
pub(crate) mod source;
pub(crate) mod sql;
pub(crate) mod status;
pub(crate) mod table_upload;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod train;
pub(crate) mod upgrade;
pub(crate) mod verify;
pub(crate) mod version;

use clap::Subcommand;
use covey_cli_core::error::CliError;
use futures::future::LocalBoxFuture;

use crate::access::Access;

/// What a client of a cluster can ask for, and what runs nodes of its own to show or measure something.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Show the cluster status
    Status(status::Status),
    /// Monitor live cluster activity
    Top(top::Top),
    /// Show resource usage by model, view and team, and list idle resources
    Cost(cost::Cost),
    /// Diagnose cluster problems and suggest fixes
    Doctor(doctor::Doctor),
    /// Collect diagnostics for troubleshooting
    #[command(subcommand, after_help = "Examples:\n  covey debug bundle")]
    Debug(debug::Debug),
    /// List, add, drain and remove nodes
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey node list\n  \
            covey node add --data-dir n4\n  \
            covey node drain n2"
    )]
    Node(node::Node),
    /// Inspect Raft groups, move replicas and transfer leadership
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey group list --all-nodes\n  \
            covey group show g3\n  \
            covey group move g3 --from n1 --to n4"
    )]
    Group(group::Group),
    /// Rebalance Raft groups across nodes
    Rebalance(rebalance::Rebalance),
    /// Free the disk space of deleted views and dropped features
    Reclaim(reclaim::Reclaim),
    /// Change the number of replicas per Raft group
    ReplicationFactor(replication::Factor),
    /// Inspect or finalize a rolling upgrade
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey upgrade status\n  \
            covey upgrade finalize"
    )]
    Upgrade(upgrade::Upgrade),
    /// Check replica consistency and report the first difference
    Verify(verify::Verify),
    /// Create and manage cluster backups
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey backup create /backups/fraud\n  \
            covey backup verify /backups/fraud"
    )]
    Backup(backup::BackupCommand),
    /// Manage namespaces, their primary regions and fault tolerance
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey namespace list\n  \
            covey namespace create payments --home eu --survive region --groups 8"
    )]
    Namespace(namespace::Namespace),
    /// List, show and delete projects
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey project list\n  \
            covey project show risk"
    )]
    Project(project::Project),
    /// Inspect, write and read features
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey feature push weather --file today.csv\n  \
            covey feature get flight_delay --file flights.csv"
    )]
    Feature(feature::Feature),
    /// Manage ingestion sources
    #[command(subcommand, after_help = "Examples:\n  covey source list")]
    Source(source::Source),
    /// Query feature views, history, dead letters and datasets with SQL
    Sql(sql::Sql),
    /// Migrate from Feast
    #[command(
        subcommand,
        after_help = "Examples:\n  covey feast import feature_repo --to definitions.yaml"
    )]
    Feast(feast::Feast),
    /// Build and inspect point-in-time training sets
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey dataset list\n  \
            covey dataset show flight_delay@3\n  \
            covey dataset verify flight_delay@3"
    )]
    Dataset(dataset::Dataset),
    /// Submit a training job
    Train(train::Train),
    /// Manage training, batch prediction, script and container jobs
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey job list\n  \
            covey job watch 0198c1d2\n  \
            covey job cancel 0198c1d2"
    )]
    Job(job::Job),
    /// List and delete experiments
    #[command(subcommand, after_help = "Examples:\n  covey experiment list")]
    Experiment(experiment::Experiment),
    /// Inspect and compare experiment runs
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey run list churn --where 'metrics.auc > 0.9'\n  \
            covey run show 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70"
    )]
    Run(run::Run),
    /// Manage models, versions and aliases
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey model versions flight_delay\n  \
            covey model alias set flight_delay champion 2"
    )]
    Model(model::Model),
    /// Deploy a model, or manage deployments
    Deploy(deploy::Deploy),
    /// Monitor and control shadow and canary rollouts
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey rollout status fraud\n  \
            covey rollout promote fraud\n  \
            covey rollout abort fraud --reason 'too many false alarms'"
    )]
    Rollout(rollout::Rollout),
    /// Return a deployment to its previous model version
    Rollback(rollout::Rollback),
    /// Request predictions from a deployment
    Predict(predict::Predict),
    /// Request the best items for a user from a deployment
    Recommend(predict::recommend::Recommend),
    /// Export logged predictions
    #[command(
        subcommand,
        after_help = "Examples:\n  covey predictions export flight-delay --file served.parquet"
    )]
    Predictions(predictions::Predictions),
    /// Show what a change, or today's data, would have decided for logged predictions
    Replay(replay::Replay),
    /// Submit ground-truth labels for logged predictions
    #[command(
        subcommand,
        after_help = "Examples:\n  covey label push flight-delay --file outcomes.csv"
    )]
    Label(label::Label),
    /// Inspect drift, drift alerts and live model performance
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey drift list flight-delay\n  \
            covey drift alerts flight-delay\n  \
            covey drift performance flight-delay"
    )]
    Drift(drift::Drift),
    /// Manage alerts and alert rules
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey alert list\n  \
            covey alert silence full-disks --for 2h"
    )]
    Alert(alert::Alert),
    /// Manage retraining pipelines
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey pipeline runs\n  \
            covey pipeline start flight_delay_retrain --reason 'new carrier'"
    )]
    Pipeline(pipeline::Pipeline),
    /// Create or update resources from YAML files
    Apply(apply::Apply),
    /// Show what applying YAML files would change, and what depends on it
    #[command(
        after_help = "Examples:\n  covey plan -f definitions\n  covey plan -f definitions --atomic --output json\n  \
            covey plan -f definitions --replay 30d"
    )]
    Plan(apply::Plan),
    /// Print the JSON Schema of the YAML definitions, for editors
    #[command(after_help = "Examples:\n  covey schema > covey.schema.json")]
    Schema,
    /// Show which objects depend on which
    Lineage(lineage::Lineage),
    /// Permanently delete a view, entity, dataset, model, share, project or namespace
    Delete(delete::Delete),
    /// Log in to a cluster, and save its endpoint and credentials as the current context
    Login(login::Login),
    /// Remove the saved credentials of a context
    Logout(login::Logout),
    /// Manage saved cluster contexts
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey context list\n  \
            covey context use prod"
    )]
    Context(context::ContextCommand),
    /// Create, list and revoke API tokens
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey token create ci --role engineer --expires 90d\n  \
            covey token revoke ci"
    )]
    Token(token::Token),
    /// List and transfer the owners of pipelines, backup schedules, sources, jobs and deployments
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey owner list\n  \
            covey owner transfer --from user:alice --to token:ci"
    )]
    Owner(owner::Owner),
    /// Create TLS certificates for nodes and clients
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey cert create-ca --cluster fraud\n  \
            covey cert create-node covey-1 --host 10.0.0.1\n  \
            covey cert create-client alice --group risk"
    )]
    Cert(cert::Cert),
    /// Manage authentication and role-based access control (RBAC)
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey auth can-i predict deployment/fraud --as alice\n  \
            covey auth enable"
    )]
    Auth(auth::Auth),
    /// Query, export and verify the audit log
    #[command(
        subcommand,
        after_help = "Examples:\n  \
            covey audit list --since 7d --by alice --object model/fraud\n  \
            covey audit verify"
    )]
    Audit(audit::Audit),
    /// Print the version
    Version(version::Version),
}

impl ClientCommand {
    /// Runs the subcommand and prints its result.
    pub fn run(self, access: &Access) -> LocalBoxFuture<'_, Result<(), CliError>> {
        Box::pin(async move {
            let access = &self.access(access);
            match self {
                Self::Status(command) => command.run(access).await,
                Self::Top(command) => command.run(access).await,
                Self::Cost(command) => command.run(access).await,
                Self::Doctor(command) => command.run(access).await,
                Self::Debug(command) => command.run(access).await,
                Self::Node(command) => command.run(access).await,
                Self::Group(command) => command.run(access).await,
                Self::Rebalance(command) => command.run(access).await,
                Self::Reclaim(command) => command.run(access).await,
                Self::ReplicationFactor(command) => command.run(access).await,
                Self::Upgrade(command) => command.run(access).await,
                Self::Verify(command) => command.run(access).await,
                Self::Backup(command) => command.run(access).await,
                Self::Namespace(command) => command.run(access).await,
                Self::Project(command) => command.run(access).await,
                Self::Feature(command) => command.run(access).await,
                Self::Source(command) => command.run(access).await,
                Self::Sql(command) => command.run(access).await,
                Self::Feast(command) => command.run(),
                Self::Dataset(command) => command.run(access).await,
                Self::Train(command) => command.run(access).await,
                Self::Job(command) => command.run(access).await,
                Self::Experiment(command) => command.run(access).await,
                Self::Run(command) => command.run(access).await,
                Self::Model(command) => command.run(access).await,
                Self::Deploy(command) => command.run(access).await,
                Self::Rollout(command) => command.run(access).await,
                Self::Predict(command) => command.run(access).await,
                Self::Recommend(command) => command.run(access).await,
                Self::Label(command) => command.run(access).await,
                Self::Drift(command) => command.run(access).await,
                Self::Alert(command) => command.run(access).await,
                Self::Predictions(command) => command.run(access).await,
                Self::Replay(command) => command.run(access).await,
                Self::Pipeline(command) => command.run(access).await,
                Self::Apply(command) => command.run(access).await,
                Self::Plan(command) => command.run(access).await,
                Self::Schema => {
                    covey_cli_core::output::print_json(&covey_definitions::json_schema());
                    Ok(())
                }
                Self::Lineage(command) => command.run(access).await,
                Self::Delete(command) => command.run(access).await,
                Self::Rollback(command) => command.run(access).await,
                Self::Login(command) => command.run(access).await,
                Self::Logout(command) => command.run(access).await,
                Self::Context(command) => command.run(access),
                Self::Cert(command) => command.run(access.output),
                Self::Token(command) => command.run(access).await,
                Self::Owner(command) => command.run(access).await,
                Self::Auth(command) => command.run(access).await,
                Self::Audit(command) => command.run(access).await,
                Self::Version(command) => command.run(access.output),
            }
        })
    }
}
