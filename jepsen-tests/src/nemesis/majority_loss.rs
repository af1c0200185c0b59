//! Permanently removes two voters of a group, recovers the lost groups, and lets those nodes return.
//!
//! The other groups must stay available and lose nothing, a lost group may lose only what the dry run announced, and the returned
//! nodes must acknowledge no write. No other fault is active, so any deviation fails the run.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use rand::Rng;
use rand::seq::SliceRandom;
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::{Effect, GuaranteeViolation, members, network};
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::{pause, retry_request, until};
use crate::workload::loss_probe::{self, LossProbe, Write};

/// The number of nodes during the fault. With five, some groups keep their quorum.
const NODES: usize = 5;
/// How long the writers run before the loss, and after the return of the lost nodes.
const PHASE: Duration = Duration::from_secs(3);
/// Time limit for a call of the recovery, and for a group to accept a write.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a group that seems lost gets to respond, in milliseconds.
const PROBE_MS: u64 = 1_000;
/// The name of the rules that isolate the lost nodes.
const PARTITION: &str = "majority";

/// One loss and its recovery.
struct Disaster<'a> {
    fleet: &'a Fleet,
    victims: Vec<usize>,
    survivors: Vec<usize>,
    /// Whether the victims are paused instead of killed.
    is_paused: bool,
    /// How long they are partitioned from the survivors first, so that those miss writes.
    isolation: Duration,
}

pub(super) async fn inject(fleet: &Fleet, rng: &mut Xoshiro256PlusPlus) -> Result<Effect> {
    let disaster = Disaster::prepare(fleet, rng).await.context(GuaranteeViolation)?;
    let evidence = disaster.run().await.context(GuaranteeViolation)?;
    disaster.replace_victims().await.context(GuaranteeViolation)?;
    let how = if disaster.is_paused { "paused" } else { "killed" };
    Ok(Effect {
        description: format!(
            "isolated for {:?}, {how}, declared lost and started again",
            disaster.isolation
        ),
        nodes: disaster.victims,
        evidence,
        took_effect: true,
    })
}

impl<'a> Disaster<'a> {
    /// Adds nodes, and chooses two voters of a random group.
    async fn prepare(fleet: &'a Fleet, rng: &mut Xoshiro256PlusPlus) -> Result<Self> {
        let count = NODES.max(fleet.size());
        for number in fleet.size() + 1..=count {
            members::join(fleet, number).await?;
        }
        let groups = fleet.wait_until_settled(count).await?.group_ids;
        let request = v1::GetGroupRequest {
            group: *groups.choose(rng).context("the cluster has no group")?,
        };
        let detail = retry_request("the group is described", SETTLE_TIMEOUT, async || {
            Ok(ClusterClient::new(fleet.channel(1)?).get_group(request).await?)
        });
        let voters = detail.await?.placement.unwrap_or_default().voters;
        let mut victims = Vec::new();
        for id in voters.choose_multiple(rng, 2) {
            victims.push(
                until("the voter is known", SETTLE_TIMEOUT, async || {
                    fleet.number_of(id).await
                })
                .await?,
            );
        }
        let is_isolated = fleet.network().can_partition() && rng.gen_bool(0.7);
        Ok(Self {
            fleet,
            survivors: (1..=count).filter(|number| !victims.contains(number)).collect(),
            victims,
            is_paused: rng.r#gen(),
            isolation: Duration::from_millis(u64::from(is_isolated) * rng.gen_range(500..4_000)),
        })
    }

    async fn run(&self) -> Result<String> {
        let fleet = self.fleet;
        let clock = self.read_clock().await?;
        let groups: BTreeSet<u64> = (1..=fleet.groups()).collect();
        let probe = LossProbe::start(fleet, &[self.survivors.as_slice(), &self.victims].concat())?;
        pause(PHASE).await;
        self.lose().await?;
        let lost_at = Instant::now();
        let plan = self.dry_run().await?;
        let lost: BTreeSet<u64> = plan.groups.iter().map(|it| it.group).collect();
        await_writes(&probe, &(&groups - &lost), lost_at)
            .await
            .context("the other groups are unavailable")?;
        let request = v1::RecoverGroupsRequest {
            lost_nodes: plan.unreachable_nodes.clone(),
            ..v1::RecoverGroupsRequest::default()
        };
        retry_request("the groups are recovered", RECOVERY_TIMEOUT, async || {
            Ok(self.cluster()?.recover_groups(request.clone()).await?)
        })
        .await?;
        let fenced_at = Instant::now();
        for number in &self.victims {
            let mut node = fleet.node(*number).await;
            if self.is_paused { node.resume()? } else { node.start(None).await? }
        }
        pause(PHASE).await;
        await_writes(&probe, &groups, fenced_at)
            .await
            .context("a recovered group is unavailable")?;
        let writes = probe.stop().await;
        let by_fenced = writes
            .iter()
            .find(|it| self.victims.contains(&it.node) && it.sent > lost_at);
        ensure!(by_fenced.is_none(), "a fenced node acknowledged {by_fenced:?}");
        let missing = loss_probe::missing(fleet, self.survivors[0], &writes).await?;
        let unannounced = missing
            .iter()
            .find(|it| it.sent > lost_at || !is_announced(it, &plan, clock));
        ensure!(
            unannounced.is_none(),
            "{unannounced:?} is lost, but the dry run announced {:?}",
            plan.groups
        );
        Ok(format!(
            "groups {lost:?} were recovered; {} of {} writes were lost, as announced",
            missing.len(),
            writes.len()
        ))
    }

    async fn lose(&self) -> Result<()> {
        let network = self.fleet.network();
        let rules = network::between(&self.victims, &self.survivors);
        if !self.isolation.is_zero() {
            network.partition(PARTITION, &rules).await?;
            pause(self.isolation).await;
        }
        for number in &self.victims {
            let mut node = self.fleet.node(*number).await;
            if self.is_paused {
                node.pause()?;
            } else {
                node.kill().await;
            }
        }
        if !self.isolation.is_zero() {
            network.heal(PARTITION, &rules).await?;
        }
        Ok(())
    }

    /// The plan, once exactly the victims are unreachable.
    async fn dry_run(&self) -> Result<v1::RecoveryPlan> {
        until("the dry run finds a lost group", RECOVERY_TIMEOUT, async || {
            let plan = self
                .cluster()
                .ok()?
                .plan_recovery(v1::PlanRecoveryRequest { probe_ms: PROBE_MS })
                .await;
            let plan = plan.ok()?.into_inner();
            (plan.unreachable_nodes.len() == self.victims.len() && !plan.groups.is_empty()).then_some(plan)
        })
        .await
    }

    /// An instant, and the cluster's time shortly after it, in microseconds.
    async fn read_clock(&self) -> Result<(Instant, i64)> {
        let before = Instant::now();
        let request = v1::ReadLogRequest {
            group: 0,
            first: u64::MAX,
        };
        let page = retry_request("the clock is read", SETTLE_TIMEOUT, async || {
            Ok(self.cluster()?.read_log(request).await?)
        });
        Ok((before, page.await?.complete_until_micros))
    }

    /// Deletes the victims' data, and returns to the nodes that clients use.
    async fn replace_victims(&self) -> Result<()> {
        for number in &self.victims {
            let mut node = self.fleet.node(*number).await;
            node.kill().await;
            node.disk.wipe()?;
        }
        let seeds: Vec<String> = self
            .survivors
            .iter()
            .map(|number| self.fleet.api(*number))
            .collect();
        for number in self.victims.iter().filter(|number| **number <= self.fleet.size()) {
            self.fleet
                .node(*number)
                .await
                .start(Some(&seeds.join(",")))
                .await?;
        }
        for number in self
            .survivors
            .iter()
            .filter(|number| **number > self.fleet.size())
        {
            members::remove(self.fleet, *number).await?;
        }
        until("the recovered groups are repaired", SETTLE_TIMEOUT, async || {
            self.fleet
                .status()
                .await
                .filter(|status| status.groups_recovering.is_empty())
        })
        .await
        .map(drop)
    }

    fn cluster(&self) -> Result<ClusterClient<Channel>> {
        Ok(ClusterClient::new(
            self.fleet
                .channel_with_timeout(self.survivors[0], RECOVERY_TIMEOUT)?,
        ))
    }
}

async fn await_writes(probe: &LossProbe, groups: &BTreeSet<u64>, since: Instant) -> Result<()> {
    until(
        &format!("groups {groups:?} acknowledge a write"),
        RECOVERY_TIMEOUT,
        async || probe.groups_written(since).is_superset(groups).then_some(()),
    )
    .await
}

/// Whether the dry run has said that this write may be lost.
fn is_announced(write: &Write, plan: &v1::RecoveryPlan, (instant, micros): (Instant, i64)) -> bool {
    let elapsed = i64::try_from((write.acknowledged - instant).as_micros()).unwrap_or(i64::MAX);
    let lost = plan.groups.iter().find(|lost| lost.group == write.group);
    lost.is_some_and(|lost| micros.saturating_add(elapsed) >= lost.complete_until_micros)
}
