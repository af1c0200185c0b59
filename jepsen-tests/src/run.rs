//! A run: starts a cluster, clients and faults, and gives a verdict.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::task::JoinSet;

use crate::client::Client;
use crate::divergence;
use crate::evidence::{self, Demand, Verdict, write_json};
use crate::fault::{FaultKind, Injected, Lane, Step, plan};
use crate::fleet::{Clocks, DiskKind, Fleet, FleetConfig};
use crate::history::{self, Event, Recorder};
use crate::judge::{Findings, judge};
use crate::nemesis;
use crate::waiting::pause;
use crate::workload::{self, Workload, WorkloadKind};

/// The pause of a client between two operations, in milliseconds.
const THINK_MS: std::ops::Range<u64> = 5..60;
/// The minimum number of successful operations per second that a run needs, for each workload.
const OK_PER_SECOND: f64 = 0.5;
/// The minimum time for which clients run during the turnover.
const TURNOVER_MIN: Duration = Duration::from_secs(1);

const HISTORY: &str = "history.jsonl";
const FAULTS: &str = "faults.json";
const VERDICT: &str = "verdict.json";
const TIMELINE: &str = "timeline.html";

/// The configuration of a run.
#[derive(Debug, Clone)]
pub struct RunConfig {
    /// The configuration of the cluster.
    pub fleet: FleetConfig,
    /// The workloads of the clients.
    pub workloads: Vec<WorkloadKind>,
    /// The kinds of faults.
    pub faults: Vec<FaultKind>,
    /// The seed of the faults and of the clients' choices.
    pub seed: u64,
    /// How long clients and faults are active.
    pub length: Duration,
    /// The number of clients for each workload.
    pub clients: usize,
    /// The directory for the evidence.
    pub output: PathBuf,
}

/// Selects the faults that this machine, network and disk support. Also returns why each of the others was skipped.
pub async fn possible(faults: &[FaultKind], config: &FleetConfig) -> (Vec<FaultKind>, Vec<String>) {
    let cuts = crate::fleet::can_cut(config.network).await;
    let delays = faults.contains(&FaultKind::Latency) && crate::fleet::can_delay(config.network).await;
    let mut left_out = Vec::new();
    let kept = faults.iter().copied().filter(|kind| {
        let why = match kind {
            FaultKind::DiskFull if config.disk == DiskKind::Directory => {
                Some("it needs --disk tmpfs or volatile")
            }
            FaultKind::PowerLoss | FaultKind::SlowDisk if config.disk != DiskKind::Volatile => {
                Some("it needs --disk volatile")
            }
            FaultKind::Clock | FaultKind::NextDay if !Clocks::can_move() => {
                Some("libfaketime is not installed")
            }
            FaultKind::Latency if cuts && !delays => Some("the kernel has no packet queues (NFQUEUE)"),
            _ if kind.lane() == Lane::Network && !cuts => Some("it needs network namespaces"),
            _ => None,
        };
        left_out.extend(why.map(|why| format!("`{}` is skipped: {why}", kind.name())));
        why.is_none()
    });
    (kept.collect(), left_out)
}

/// Executes a run. The verdict and all evidence are written to the output directory.
pub async fn run(config: &RunConfig) -> Result<Verdict> {
    let output = &config.output;
    let is_empty = !output.exists() || std::fs::read_dir(output)?.next().is_none();
    ensure!(is_empty, "{} is not empty", output.display());
    std::fs::create_dir_all(output).with_context(|| format!("cannot create {}", output.display()))?;
    let fleet = Arc::new(Fleet::start(config.fleet.clone()).await?);
    workload::prepare(&fleet, &config.workloads, config.length).await?;
    let recorder = Arc::new(Recorder::create(&output.join(HISTORY))?);
    let work = Work::prepare(config, &fleet, &recorder).await?;
    // Waits for all replicas, so that a stale read cannot return data from before the workloads' initial writes.
    divergence::settled(&fleet).await?;
    let mut run = Run::new(config, fleet, recorder);
    let mut steps = plan(config.seed, &config.faults, config.length);
    let turnover = steps.pop_if(|step| step.kind == FaultKind::Turnover);
    let mut work = run.under_faults(work, &steps, config.length).await?;
    if let Some(step) = turnover.filter(|_| run.verdict.healed_in_ms.is_some()) {
        // The turnover deletes every replica, and with them any divergence that the other faults have caused.
        run.compare_replicas().await?;
        // Most workloads pause during the turnover, so its duration must not count against their operation rates.
        let seconds = run.verdict.seconds;
        let (active, idle) = work
            .0
            .into_iter()
            .partition(|(workload, _)| workload.runs_during_turnover());
        work = run
            .under_faults(Work(active), &[Step { at_ms: 0, ..step }], TURNOVER_MIN)
            .await?;
        work.0.extend(idle);
        run.verdict.seconds = seconds;
    }
    let errors = work.finish().await;
    run.verdict
        .trouble
        .extend(errors.iter().map(|error| format!("{error:#}")));
    run.compare_replicas().await?;
    run.fleet.stop().await;
    let (history, verdict, injected) = (run.recorder.history()?, run.verdict, run.injected);
    write_json(&output.join(FAULTS), &injected)?;
    conclude(
        output,
        (verdict, &config.faults),
        &injected,
        (history, &config.workloads),
    )
    .await
}

/// A run in progress.
struct Run {
    fleet: Arc<Fleet>,
    recorder: Arc<Recorder>,
    injected: Vec<Injected>,
    /// Everything observed so far; the findings are added at the end.
    verdict: Verdict,
}

impl Run {
    fn new(config: &RunConfig, fleet: Arc<Fleet>, recorder: Arc<Recorder>) -> Self {
        let verdict = Verdict {
            passed: false,
            vacuous: Vec::new(),
            trouble: Vec::new(),
            seed: config.seed,
            seconds: 0.0,
            network: fleet.network().name().to_owned(),
            healed_in_ms: None,
            findings: Vec::new(),
            divergent: 0,
            faults: BTreeMap::new(),
        };
        Self {
            fleet,
            recorder,
            injected: Vec::new(),
            verdict,
        }
    }

    /// Runs the clients until the faults have ended, for at least `length`. Then waits for the cluster to recover.
    async fn under_faults(&mut self, work: Work, steps: &[Step], length: Duration) -> Result<Work> {
        let stop = Arc::new(AtomicBool::new(false));
        let working = tokio::spawn(work.work_until(stop.clone()));
        let began = tokio::time::Instant::now();
        let injected = nemesis::carry_out(&self.fleet, &self.recorder, steps, length).await;
        pause(length.saturating_sub(began.elapsed())).await;
        stop.store(true, Ordering::Relaxed);
        let work = working.await.context("the clients have panicked")??;
        let verdict = &mut self.verdict;
        verdict.seconds += began.elapsed().as_secs_f64();
        verdict.trouble.extend(evidence::broken(&injected));
        self.injected.extend(injected);
        verdict.faults = evidence::count(&self.injected);
        verdict.healed_in_ms = match nemesis::restore(&self.fleet).await {
            Ok(healed) => u64::try_from(healed.as_millis()).ok().max(verdict.healed_in_ms),
            Err(error) => {
                verdict
                    .trouble
                    .push(format!("the cluster did not heal: {error:#}"));
                None
            }
        };
        Ok(work)
    }

    /// Adds the differences between replicas to the verdict. The clients must be stopped.
    async fn compare_replicas(&mut self) -> Result<()> {
        let verdict = &mut self.verdict;
        match divergence::find(&self.fleet, &self.recorder.history()?).await {
            Ok(different) => {
                verdict.divergent += different.len();
                verdict.trouble.extend(different.into_iter().take(20));
            }
            Err(error) => verdict
                .trouble
                .push(format!("the replicas could not be compared: {error:#}")),
        }
        Ok(())
    }
}

/// Checks a history, and writes the verdict and the timeline.
async fn conclude(
    output: &Path,
    (mut verdict, faults): (Verdict, &[FaultKind]),
    injected: &[Injected],
    (history, workloads): (Vec<Event>, &[WorkloadKind]),
) -> Result<Verdict> {
    let kinds = workloads.to_vec();
    let judging = tokio::task::spawn_blocking(move || {
        let findings: Vec<Findings> = kinds.iter().map(|kind| judge(*kind, &history)).collect();
        (findings, history)
    });
    let (findings, history) = judging.await.context("the checker panicked")?;
    let demand = Demand {
        faults: faults.to_vec(),
        ok_per_second: OK_PER_SECOND,
    };
    verdict.vacuous = demand.unmet(&verdict.faults, &findings, verdict.seconds);
    verdict.findings = findings;
    let verdict = verdict.decided();
    write_json(&output.join(VERDICT), &verdict)?;
    let page = evidence::page(&verdict, injected, &history);
    std::fs::write(output.join(TIMELINE), page).context("cannot write the timeline")?;
    Ok(verdict)
}

/// Rechecks the history of an earlier run, and rewrites its verdict and its timeline.
pub async fn judge_again(output: &Path) -> Result<Verdict> {
    let read = |name: &str| {
        let path = output.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let verdict: Verdict = serde_json::from_str(&read(VERDICT)?).context("the verdict cannot be read")?;
    let injected: Vec<Injected> =
        serde_json::from_str(&read(FAULTS)?).context("the faults cannot be read")?;
    let history = history::read(&output.join(HISTORY))?;
    let workloads: Vec<WorkloadKind> = verdict
        .findings
        .iter()
        .filter_map(|found| WorkloadKind::named(&found.workload))
        .collect();
    let faults: Vec<FaultKind> = verdict.faults.keys().copied().collect();
    conclude(output, (verdict, &faults), &injected, (history, &workloads)).await
}

/// The clients, each with its workload.
struct Work(Vec<(Arc<dyn Workload>, Client)>);

impl Work {
    async fn prepare(config: &RunConfig, fleet: &Arc<Fleet>, recorder: &Arc<Recorder>) -> Result<Self> {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(config.seed);
        let mut clients = Vec::new();
        for kind in &config.workloads {
            let work = kind.make(config.clients);
            for number in 0..config.clients {
                let shared = (fleet.clone(), recorder.clone());
                let mut client = Client::new(kind.name(), number, random.r#gen(), shared);
                let prepared = work.prepare(&mut client).await;
                prepared.with_context(|| format!("cannot prepare workload `{}`", kind.name()))?;
                clients.push((work.clone(), client));
            }
        }
        Ok(Self(clients))
    }

    /// Runs all clients until `stop` is set.
    async fn work_until(self, stop: Arc<AtomicBool>) -> Result<Self> {
        let mut tasks = JoinSet::new();
        for (work, mut client) in self.0 {
            let stop = stop.clone();
            tasks.spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    if !work.step(&mut client).await {
                        client.back_off().await;
                    }
                    let think = client.random.gen_range(THINK_MS);
                    pause(Duration::from_millis(think)).await;
                }
                (work, client)
            });
        }
        let mut clients = Vec::new();
        while let Some(ended) = tasks.join_next().await {
            clients.push(ended.context("a client has panicked")?);
        }
        Ok(Self(clients))
    }

    /// Has all clients resolve their pending writes and do their final reads. Returns the errors.
    async fn finish(self) -> Vec<anyhow::Error> {
        let mut tasks = JoinSet::new();
        for (work, mut client) in self.0 {
            tasks.spawn(async move { work.finish(&mut client).await });
        }
        let mut trouble = Vec::new();
        while let Some(ended) = tasks.join_next().await {
            let done = ended.context("a client has panicked").and_then(|done| done);
            trouble.extend(done.err());
        }
        trouble
    }
}
