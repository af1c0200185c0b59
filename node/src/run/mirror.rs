//! A mirror: a data directory that replicates a cluster's group logs until it is promoted to the first node of a new cluster (ADR
//! 0044).
//!
//! Invariants: a round advances all groups that have a quorum to the same point in time; the files that an entry references are fetched before it is
//! applied; the state that [`MirrorStatus`] reports is durable; no other cluster's entries are applied, and no other cluster is
//! fenced.

mod copy;
mod erasure;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail};
use covey_client::Client;
use covey_cluster::replay::{next_index, replay};
use covey_proto::v1;
use covey_runtime::config::Config;
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::metrics::Metrics;
use covey_state::governance::audit::Operation;
use covey_state::rows::suppression::ListFile;
use covey_state::{GroupId, Timestamp};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::node::NodeStores;
use super::{encryption, restore, restore_splits, restore_suppression, telemetry};
pub(crate) use status::MirrorStatus;

/// How often a mirror that has caught up polls for new entries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a mirror reports its progress to the cluster.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// How long such a report may delay replication.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a group that seems to have no quorum gets to respond, before the mirror continues without it.
const PROBE_MS: u64 = 200;
/// The maximum number of groups read concurrently.
const CONCURRENT_GROUPS_MAX: usize = 16;
/// The number of rounds between checks for expired rows.
const ROUNDS_PER_EXPIRY: u64 = 600;

/// The open directory of a mirror.
pub(crate) struct Mirror {
    config: Config,
    data: DataDir,
    stores: NodeStores,
    status: MirrorStatus,
    /// The groups that have no quorum in the cluster.
    lost: BTreeSet<GroupId>,
}

/// The next page of each group.
type Pages = BTreeMap<GroupId, v1::LogPage>;

impl Mirror {
    /// Opens the directory of a mirror, or creates one in an empty directory.
    pub(crate) async fn open(config: Config) -> anyhow::Result<Self> {
        telemetry::install(&config)?;
        let data = DataDir::lock(&config.data_dir)?;
        let status = match MirrorStatus::read(&config.data_dir)? {
            Some(status) => status,
            None if data.identity()?.is_some()
                || restore::STORES
                    .iter()
                    .any(|store| config.store_path(store).exists()) =>
            {
                bail!(
                    "`{}` has data and is not a mirror; nothing was changed",
                    config.data_dir.display()
                )
            }
            None => MirrorStatus::default(),
        };
        status.write(&config.data_dir)?;
        let encryption = encryption::unlock(&config, &data).await?;
        let stores = NodeStores::open(&config, &Metrics::new()?, &encryption).await?;
        Ok(Self {
            config,
            data,
            stores,
            status,
            lost: BTreeSet::new(),
        })
    }

    /// Follows a cluster until the future is dropped. Errors are logged and retried.
    pub(crate) async fn follow(&mut self, source: &Client) -> anyhow::Result<()> {
        if self.status.is_promoted {
            bail!("the mirror's promotion has already started: rerun `covey mirror promote`");
        }
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut report_at = Instant::now();
        for round in 0.. {
            if let Some(as_of_micros) = self.status.as_of_micros
                && report_at <= Instant::now()
            {
                report_progress(source, &self.status.cluster_id, as_of_micros).await;
                report_at = Instant::now() + REPORT_INTERVAL;
            }
            if round % ROUNDS_PER_EXPIRY == 0 {
                self.stores.statedb.refresh_retention()?;
            }
            let synced = self.sync_round(source, false).await;
            if synced.is_err() || !self.lost.is_empty() {
                self.find_lost_groups(source).await?;
            }
            match synced {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    "the mirror is falling behind; retrying"
                ),
            }
            ticks.tick().await;
        }
        Ok(())
    }

    /// Updates the groups to leave out, unless the cluster does not respond.
    async fn find_lost_groups(&mut self, source: &Client) -> anyhow::Result<()> {
        let Ok(plan) = source
            .cluster()
            .plan_recovery(v1::PlanRecoveryRequest { probe_ms: PROBE_MS })
            .await
        else {
            return Ok(());
        };
        self.lost = plan
            .into_inner()
            .groups
            .iter()
            .map(|it| GroupId::new(it.group))
            .collect();
        for group in self.lost.iter().filter(|group| **group != GroupId::CONTROL) {
            if self.status.groups_behind.insert(group.get()) {
                tracing::warn!(%group, "the group has no quorum; mirroring the others");
                self.status.write(&self.config.data_dir)?;
            }
        }
        Ok(())
    }

    /// Fences the source cluster and replicates all writes that it has acknowledged.
    pub(crate) async fn catch_up(&mut self, source: &Client) -> anyhow::Result<()> {
        if self.status.is_promoted {
            bail!("an earlier promotion was interrupted, so nothing more can be replicated from the cluster");
        }
        self.complete_as_of()?;
        let request = v1::SetFenceRequest {
            fenced: true,
            cluster_id: self.status.cluster_id.clone(),
        };
        source
            .cluster()
            .set_fence(request)
            .await
            .map_err(copy::status_error)
            .context("the cluster is not fenced")?;
        while !self
            .sync_round(source, true)
            .await
            .context("the cluster is fenced, but its last writes are missing")?
        {}
        Ok(())
    }

    /// Fails if a promotion would put restricted data outside its regions.
    pub(crate) fn check_regions(&self, regions: super::RegionCheck) -> anyhow::Result<()> {
        regions.run(&self.config, &self.stores)
    }

    /// Promotes the mirror to the only node of a new cluster. Returns its identity, the time up to which its data is complete, and
    /// the result of applying the suppression list.
    pub(crate) async fn promote(
        mut self,
        list: ListFile,
    ) -> anyhow::Result<(Identity, Timestamp, Option<v1::ImportSuppressionListReply>)> {
        let as_of = self.complete_as_of()?;
        // An interrupted promotion that stored the identity may have written to the logs since.
        let mut identity = match self.data.identity()? {
            Some(identity) => identity,
            None => self.reset(as_of)?,
        };
        let imported =
            restore_suppression::apply(&self.config, &mut identity, self.stores, list, BTreeSet::new())
                .await?;
        self.data.store(&identity)?;
        MirrorStatus::remove(&self.config.data_dir)?;
        Ok((identity, as_of, imported))
    }

    /// Makes this node the only member of all groups, and stores its identity.
    fn reset(&mut self, as_of: Timestamp) -> anyhow::Result<Identity> {
        self.status.is_promoted = true;
        self.status.write(&self.config.data_dir)?;
        restore_splits::reconcile(&self.stores, &BTreeSet::new())?;
        let created = restore::created_groups(&self.stores)?;
        let statedb = &self.stores.statedb;
        for group in statedb
            .groups()?
            .into_iter()
            .filter(|group| !created.contains(group))
        {
            // The group was copied, but the catalog has not reached its creation.
            statedb.group(group).clear()?;
        }
        let behind = self.status.groups_behind.iter().copied().map(GroupId::new);
        let reset = restore::Reset {
            as_of: Some(as_of),
            operation: Operation::new(
                "promote mirror",
                &format!("of cluster {}", self.status.cluster_id),
            ),
            behind: behind
                .filter(|it| created.contains(it))
                .map(|it| (it, as_of))
                .collect(),
        };
        let identity = restore::reset_to_single_node(&self.config, &self.stores, &created, reset)?;
        self.data.store(&identity)?;
        Ok(identity)
    }

    fn complete_as_of(&self) -> anyhow::Result<Timestamp> {
        let as_of = self.status.as_of_micros.map(Timestamp::from_micros);
        as_of.context("the mirror has never caught up with its cluster")
    }

    /// Applies the next pages up to the time that all of them cover, and returns whether they were the last. The last pages of a
    /// fenced cluster are applied in full.
    async fn sync_round(&mut self, source: &Client, is_fenced: bool) -> anyhow::Result<bool> {
        let pages = self.fetch_pages(source).await?;
        let is_last = pages.values().all(|page| !page.more);
        let reached = pages.values().map(|page| page.complete_until_micros).min();
        let reached = Timestamp::from_micros(reached.unwrap_or(i64::MIN));
        for file in pages.values().flat_map(|page| &page.files) {
            copy::file(source, &self.stores.artifacts, file).await?;
        }
        let until = if is_fenced && is_last { Timestamp::MAX } else { reached };
        let mut has_new_group = false;
        for (group, page) in &pages {
            replay(
                covey_plan::plan,
                &self.stores.statedb.group(*group),
                &page.entries,
                until,
            )?;
            let children = restore_splits::children(&self.stores, *group)?;
            has_new_group |= children
                .iter()
                .any(|child| !pages.contains_key(child) && !self.lost.contains(child));
        }
        if pages.values().any(|page| !page.entries.is_empty()) {
            self.stores.statedb.flush()?;
        }
        erasure::clean(&self.stores)?;
        // A group that a cut has just created is only as recent as that cut.
        if has_new_group {
            return Ok(false);
        }
        if !self.lost.is_empty() {
            self.status.others_as_of_micros = Some(reached.micros());
            self.status.write(&self.config.data_dir)?;
        } else if is_last || self.status.as_of_micros.is_some() {
            if is_last {
                self.status.groups_behind = BTreeSet::new();
                self.status.others_as_of_micros = None;
            }
            self.status.as_of_micros = self.status.as_of_micros.max(Some(reached.micros()));
            self.status.write(&self.config.data_dir)?;
        }
        Ok(is_last)
    }

    /// The next page of every group. A group that is new, or whose log does not reach back far enough, is copied first.
    async fn fetch_pages(&mut self, source: &Client) -> anyhow::Result<Pages> {
        loop {
            let (control, catalog) = self.fetch_page(source, GroupId::CONTROL).await?;
            if self.status.cluster_id.is_empty() {
                self.status.cluster_id.clone_from(&catalog.cluster_id);
                self.status.write(&self.config.data_dir)?;
            }
            let others = &self.data_groups(&catalog)? - &self.lost;
            let requests = stream::iter(others).map(|group| self.fetch_page(source, group));
            let mut pages: Pages = requests
                .buffer_unordered(CONCURRENT_GROUPS_MAX)
                .try_collect()
                .await?;
            pages.insert(control, catalog);
            if pages.values().all(|page| !page.cut) {
                return Ok(pages);
            }
            // The control group comes last, so that it knows everything that the others refer to.
            for (group, _) in pages.iter().rev().filter(|(_, page)| page.cut) {
                tracing::info!(%group, "copying the group");
                let staging = self.config.store_path(restore::STAGING);
                let copied = copy::group(source, &self.stores, *group, &staging);
                copied
                    .await
                    .with_context(|| format!("cannot copy group {group}"))?;
            }
        }
    }

    /// The data groups to follow. A split-off group counts once the local state of its parent has the cut, which also creates it.
    fn data_groups(&self, catalog: &v1::LogPage) -> anyhow::Result<BTreeSet<GroupId>> {
        let ids =
            |numbers: &[u64]| -> BTreeSet<GroupId> { numbers.iter().copied().map(GroupId::new).collect() };
        let mut remaining = &ids(&catalog.groups) - &ids(&catalog.split_groups);
        remaining.remove(&GroupId::CONTROL);
        let mut groups = BTreeSet::new();
        while let Some(group) = remaining.pop_first() {
            remaining.extend(restore_splits::children(&self.stores, group)?);
            groups.insert(group);
        }
        Ok(groups)
    }

    /// The next page of a group; it counts as truncated if the group has not been copied yet.
    async fn fetch_page(&self, source: &Client, group: GroupId) -> anyhow::Result<(GroupId, v1::LogPage)> {
        let next = next_index(&self.stores.statedb.group(group))?;
        let request = v1::ReadLogRequest {
            group: group.get(),
            first: next.unwrap_or(u64::MAX),
        };
        let page = source
            .cluster()
            .read_log(request)
            .await
            .map_err(copy::status_error);
        let mut page = page
            .with_context(|| format!("cannot read the log of group {group}"))?
            .into_inner();
        let followed = &self.status.cluster_id;
        if !followed.is_empty() && *followed != page.cluster_id {
            bail!(
                "the endpoint belongs to cluster {}, but the mirror follows {followed}",
                page.cluster_id
            );
        }
        page.cut |= next.is_none();
        Ok((group, page))
    }
}

/// Reports the mirror's recovery point for the cluster's metrics and alerts. A failure only makes the lag look longer.
async fn report_progress(source: &Client, cluster_id: &str, as_of_micros: i64) {
    let request = v1::ReportRecoveryPointRequest {
        kind: v1::report_recovery_point_request::Kind::Mirror.into(),
        as_of_micros,
        cluster_id: cluster_id.to_owned(),
    };
    let mut alerting = source.alerting();
    if let Ok(Err(status)) = timeout(REPORT_TIMEOUT, alerting.report_recovery_point(request)).await {
        tracing::debug!(
            reason = status.message(),
            "failed to report the mirror's progress"
        );
    }
}
