//! A mirror: a data directory that replicates a cluster's group logs until it is promoted to the first node of a new cluster (ADR
//! 0044).
//!
//! Invariants: a round advances all groups to the same point in time; the files that an entry references are fetched before it is
//! applied; the state that [`Standing`] reports is durable; no other cluster's entries are applied, and no other cluster is
//! fenced.

mod copy;
mod erased;
mod standing;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use covey_client::Client;
use covey_cluster::replay::{next_index, replay};
use covey_proto::v1;
use covey_runtime::config::Config;
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::metrics::Metrics;
use covey_state::{GroupId, Timestamp};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::{MissedTickBehavior, interval};

use super::node::Opened;
use super::{encryption, restore, telemetry};
pub(crate) use standing::Standing;

/// How often a mirror that has caught up polls for new entries.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of groups read concurrently.
const GROUPS_AT_ONCE: usize = 16;
/// The number of rounds between checks for expired rows.
const EXPIRE_EVERY: u64 = 600;

/// The open directory of a mirror.
pub(crate) struct Mirror {
    config: Config,
    data: DataDir,
    stores: Opened,
    standing: Standing,
}

/// The next page of each group.
type Pages = BTreeMap<GroupId, v1::LogPage>;

impl Mirror {
    /// Opens the directory of a mirror, or creates one in an empty directory.
    pub(crate) async fn open(config: Config) -> anyhow::Result<Self> {
        telemetry::install(&config)?;
        let data = DataDir::lock(&config.data_dir)?;
        let standing = match Standing::read(&config.data_dir)? {
            Some(standing) => standing,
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
            None => Standing::default(),
        };
        standing.write(&config.data_dir)?;
        let encryption = encryption::unlock(&config, &data).await?;
        let stores = Opened::open(&config, &Metrics::new()?, &encryption).await?;
        Ok(Self {
            config,
            data,
            stores,
            standing,
        })
    }

    /// Follows a cluster until the future is dropped. Errors are logged and retried.
    pub(crate) async fn follow(&mut self, source: &Client) -> anyhow::Result<()> {
        if self.standing.is_promoted {
            bail!("the mirror's promotion has already started: rerun `covey mirror promote`");
        }
        let mut turns = interval(ASK_EVERY);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0.. {
            if round % EXPIRE_EVERY == 0 {
                self.stores.statedb.let_expire()?;
            }
            match self.round(source, false).await {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    "the mirror is falling behind; retrying"
                ),
            }
            turns.tick().await;
        }
        Ok(())
    }

    /// Fences the source cluster and replicates all writes that it has acknowledged.
    pub(crate) async fn catch_up(&mut self, source: &Client) -> anyhow::Result<()> {
        if self.standing.is_promoted {
            bail!("an earlier promotion was interrupted, so nothing more can be replicated from the cluster");
        }
        self.check_whole()?;
        let request = v1::SetFenceRequest {
            fenced: true,
            cluster_id: self.standing.cluster_id.clone(),
        };
        source
            .cluster()
            .set_fence(request)
            .await
            .map_err(copy::refused)
            .context("the cluster is not fenced")?;
        while !self
            .round(source, true)
            .await
            .context("the cluster is fenced, but its last writes are missing")?
        {}
        Ok(())
    }

    /// Promotes the mirror to the only node of a new cluster. Returns its identity and the time up to which its data is complete.
    pub(crate) fn promote(mut self) -> anyhow::Result<(Identity, Timestamp)> {
        let as_of = self.check_whole()?;
        self.standing.is_promoted = true;
        self.standing.write(&self.config.data_dir)?;
        let (made, statedb) = (restore::made(&self.stores)?, &self.stores.statedb);
        for group in statedb
            .groups()?
            .into_iter()
            .filter(|group| !made.contains(group))
        {
            // The group was copied, but the catalog has not reached its creation.
            statedb.group(group).clear()?;
        }
        let identity = restore::alone(&self.config, &self.stores, &made, statedb.encryption().is_on())?;
        self.data.store(&identity)?;
        Standing::remove(&self.config.data_dir)?;
        Ok((identity, as_of))
    }

    fn check_whole(&self) -> anyhow::Result<Timestamp> {
        let as_of = self.standing.as_of_micros.map(Timestamp::from_micros);
        as_of.context("the mirror has never caught up with its cluster")
    }

    /// Applies the next pages up to the time that all of them cover, and returns whether they were the last. The last pages of a
    /// fenced cluster are applied in full.
    async fn round(&mut self, source: &Client, is_fenced: bool) -> anyhow::Result<bool> {
        let pages = self.pages(source).await?;
        let is_last = pages.values().all(|page| !page.more);
        let reached = pages.values().map(|page| page.complete_until_micros).min();
        let reached = Timestamp::from_micros(reached.unwrap_or(i64::MIN));
        for file in pages.values().flat_map(|page| &page.files) {
            copy::file(source, &self.stores.artifacts, file).await?;
        }
        let until = if is_fenced && is_last {
            Timestamp::MAX
        } else {
            reached
        };
        for (group, page) in &pages {
            replay(&self.stores.statedb.group(*group), &page.entries, until)?;
        }
        if pages.values().any(|page| !page.entries.is_empty()) {
            self.stores.statedb.flush()?;
        }
        erased::clean(&self.stores)?;
        if is_last || self.standing.as_of_micros.is_some() {
            self.standing.as_of_micros = self.standing.as_of_micros.max(Some(reached.micros()));
            self.standing.write(&self.config.data_dir)?;
        }
        Ok(is_last)
    }

    /// The next page of every group. A group that is new, or whose log does not reach back far enough, is copied first.
    async fn pages(&mut self, source: &Client) -> anyhow::Result<Pages> {
        loop {
            let (control, catalog) = self.page(source, GroupId::CONTROL).await?;
            if self.standing.cluster_id.is_empty() {
                self.standing.cluster_id.clone_from(&catalog.cluster_id);
                self.standing.write(&self.config.data_dir)?;
            }
            let others = catalog
                .groups
                .iter()
                .copied()
                .map(GroupId::new)
                .filter(|group| *group != control);
            let asked = stream::iter(others).map(|group| self.page(source, group));
            let mut pages: Pages = asked.buffer_unordered(GROUPS_AT_ONCE).try_collect().await?;
            pages.insert(control, catalog);
            if pages.values().all(|page| !page.cut) {
                return Ok(pages);
            }
            // The control group comes last, so that it knows everything that the others refer to.
            for (group, _) in pages.iter().rev().filter(|(_, page)| page.cut) {
                tracing::info!(%group, "copying the group");
                let staging = self.config.store_path(restore::STAGING);
                let copied = copy::group(source, &self.stores, (*group, &staging));
                copied
                    .await
                    .with_context(|| format!("cannot copy group {group}"))?;
            }
        }
    }

    /// The next page of a group; it counts as truncated if the group has not been copied yet.
    async fn page(&self, source: &Client, group: GroupId) -> anyhow::Result<(GroupId, v1::LogPage)> {
        let next = next_index(&self.stores.statedb.group(group))?;
        let request = v1::ReadLogRequest {
            group: group.get(),
            first: next.unwrap_or(u64::MAX),
        };
        let page = source.cluster().read_log(request).await.map_err(copy::refused);
        let mut page = page
            .with_context(|| format!("cannot read the log of group {group}"))?
            .into_inner();
        let followed = &self.standing.cluster_id;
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
