//! The features that each cluster version has added. Code checks for a feature, and only this table names a version.

use super::ClusterVersion;

macro_rules! features {
    ($($version:ident: { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// A format or behavior that every node must support before any node uses it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ClusterFeature {
            $($($(#[$doc])* $name,)*)*
        }

        impl ClusterFeature {
            /// The first cluster version that supports it.
            #[inline]
            pub const fn since(self) -> ClusterVersion {
                match self {
                    $($(Self::$name)|* => ClusterVersion::$version,)*
                }
            }
        }
    };
}

features! {
    V2: {
        /// Roles, tokens, node certificates and the audit log.
        AccessControl,
        /// Alert rules and their state.
        Alerts,
        /// Owners and tags of definitions, and notes on models.
        Annotations,
        /// Replica counts that follow the load.
        Autoscaling,
        /// Jobs that score a file.
        BatchPrediction,
        /// Replacing all rows of a view.
        BulkLoads,
        /// Jobs and pipelines that run a script or container.
        CustomJobs,
        /// Deployments of several models.
        Ensembles,
        /// Erasing entities, and masking PII columns.
        Erasure,
        /// Event keys, deletions, rejected positions and deduplicated uploads.
        Events,
        /// The deletion of finished work and dead letters, and the retention of views.
        Expiry,
        /// More algorithms, text parameters, searches, classes and incremental checkpoints.
        ExtendedTraining,
        /// More column types and aggregates, PII marks, roles and transformations.
        ExtendedViews,
        /// Fencing a cluster whose mirror has taken over.
        Mirrors,
        /// Entries, responses and records that can gain fields.
        NumberedFields,
        /// Logged features, and labels that arrive before their predictions.
        PredictionLog,
        /// Drift reports on open windows.
        PreliminaryReports,
        /// Aliases that need an approval to move.
        ProtectedAliases,
        /// A changeable replication factor, and nodes that only serve.
        ReplicaRoles,
        /// Cached responses that expire in 12-hour buckets.
        ResponseBuckets,
        /// Gradual changes of a deployment's version.
        Rollouts,
        /// Pipelines with a schedule, more gate metrics, and a cooldown that ignores failed runs.
        Schedules,
        /// Reading directories, tables and topics.
        Sources,
        /// Reads that exclude rows at their own time.
        StrictAsOf,
        /// Experiments and runs.
        Tracking,
    }
    V3: {
        /// More alert signals, labels and details, and recovery points.
        AlertDetails,
        /// Approvals of deployment changes, by a second user.
        Approvals,
        /// Artifact copies that follow the voters, and their trimming.
        ArtifactCopies,
        /// Operation names and delegation in audit records.
        AuditOperations,
        /// Scheduled and authenticated backups, and cluster histories.
        BackupSchedules,
        /// Batched queries, history pages, and Flight's joins.
        BulkReads,
        /// History in blocks with sparse tiles, and pushes encoded by column.
        ColumnarHistory,
        /// Score pairs, and sequential tests in rollouts and gates.
        Comparisons,
        /// Training sets that a job builds in parts, with grids and sampling.
        DatasetBuilds,
        /// The origin, counts and replay of dead letters.
        DeadLetterDetails,
        /// Staleness limits, and nodes that report their quorum.
        DegradedMode,
        /// Decision rules, retrieval, and score-and-record.
        DeploymentOutputs,
        /// Segments, references and category tails in drift windows.
        DriftDetails,
        /// Offsets, lifetime windows and more functions.
        ExtendedWindows,
        /// Constants that are rounded to their column's precision.
        Float32Comparisons,
        /// Label maturity, corrections and live quality.
        LabelPolicies,
        /// The PII lineage of models, training sets and prediction logs.
        Lineage,
        /// Verified imports, more formats and the Python runtime.
        ModelImports,
        /// Results in several files, and exports.
        OutputFiles,
        /// Rows that record their producer, so that equal rows of two producers are separate events.
        ProducerRows,
        /// Projects, shares, quotas and usage.
        Projects,
        /// Namespaces that are restricted to regions.
        Residency,
        /// Service revisions, schema evolution, deletions and rollbacks.
        Revisions,
        /// Pipelines that predict or are paused, and more gate metrics.
        ScheduledPredictions,
        /// Source formats, lanes, follow mode and progress.
        SourceOptions,
        /// Online shard splits.
        Splits,
        /// Prediction logs that are spread over groups, or sampled.
        SpreadLogs,
        /// Pushes to several views, and lookups by another feature.
        Streams,
        /// The suppression list, dry runs of erasures, and rewritten training sets.
        Suppression,
        /// Vector indexes, and vectors as request features and model inputs.
        Vectors,
    }
    V4: {
        /// Changed fields in audit records.
        AuditChanges,
        /// Entities in score pairs, the days and entities that a comparison covers, and its minimum number of days.
        ClusteredComparisons,
        /// PII columns that are granted to models, and revoked shares.
        ColumnGrants,
        /// Column names with any printable characters.
        ColumnNames,
        /// Deployments that are distinguished from deleted ones of the same name.
        DeploymentIncarnations,
        /// Entity counts, noise and input faults in drift windows, and pipelines that skip faults.
        DriftNoise,
        /// Explicit created times, reads with two cutoffs, recorded events that count once, and join keys in event keys.
        EventIdentity,
        /// Held-out scores in model reports, and alert rules on estimated quality.
        EstimatedQuality,
        /// Fingerprints in the prediction log, and training sets that tell missing values from others.
        Fingerprints,
        /// Recovery of single groups, and source checkpoints that name their history.
        GroupRecovery,
        /// Keeping the unreferenced uploads of earlier releases.
        HeldUploads,
        /// Owners of background work.
        Owners,
        /// Pushes that write only some columns.
        PartialUpdates,
        /// Role bindings that a project manages, the `erase` action and more built-in roles.
        ProjectRoles,
        /// Projects that reuse a name or were restored, and producer sequences per view.
        ProjectSuccession,
        /// Deployments whose outputs and retrieval pin a service revision of their own.
        RulesService,
        /// Clearing dropped features, and prompt compaction after deletions.
        Reclaim,
        /// Counts of rows, and of values that are not numbers.
        RowCounts,
        /// Sources that read a database.
        SqlSources,
        /// Vector indexes that are saved to disk and copied between nodes.
        StoredIndexes,
        /// Streams that store their events, and the views that are derived from them.
        StoredStreams,
        /// Typed signatures, and logged predictions without a score.
        TypedModels,
        /// Conversion on the nodes, with time conventions and warnings.
        ValueConversion,
        /// Declarations that expect a schema version.
        ViewPreconditions,
    }
    V5: {
        /// Whether the user declared the meaning of a version's score.
        DeclaredScores,
        /// Causes of pipeline runs, retests, the actions of drift alerts, pipelines that follow a deployment, and the training
        /// periods of imported models.
        RetrainingLoop,
        /// The losses of each stored stream, and the rebuilding of its rows from its views.
        StreamRecovery,
        /// Claims on the outbox entries that a node is still deriving.
        OutboxClaims,
        /// The rows that each sequence number of a producer was first used for.
        SequenceClaims,
        /// Log entries that an operator has skipped.
        SkippedEntries,
        /// Nodes that take the place of one that has lost its data directory.
        NodeReplacement,
        /// Tie ranks in a restarted log, the order of colliding ranks by ID, and the repair of both.
        EventOrder,
        /// Arrival times and late columns in every write to a stream, merged tables, and the rows that sources have last sent.
        EventRules,
        /// Filters on the view spine of a training set.
        ExampleFilters,
        /// Gaussian mixtures, which predict an anomaly score.
        AnomalyModels,
        /// One log entry with the derived rows of several views.
        CombinedDerivations,
        /// One log entry with the requests of several partitions or deployments.
        CombinedRequests,
        /// A source's rows are encoded by column, and a topic's batches are sorted by entity.
        ColumnarSources,
        /// A deployment's limit on the lag of sources and streams, and readers that report an incomplete lag as such.
        InputLag,
        /// Confirmed and approved deletions by sources, and rereads of history.
        SourceReviews,
        /// Erasures that filter running builds, remove copies in windows, and skip the groups that never had the entity.
        TargetedErasure,
        /// The rows of retired view IDs are dropped by compactions.
        DroppedRows,
        /// Each group's leader runs its backfills, instead of the control group's leader.
        LeaderMaintenance,
        /// Computed columns and join keys, windows by row count, decayed aggregates, and list and JSON functions.
        ComputedFeatures,
        /// Replays of logged decisions, their pipelines and alert rules, and approvals that name one.
        Replays,
    }
}
