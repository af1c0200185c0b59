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

use crate::analysis::{Findings, check_workload, disruptions};
use crate::client::Client;
use crate::divergence;
use crate::evidence::{self, RunRequirements, Verdict, write_json};
use crate::fault::{FaultKind, InjectedFault, Lane, Step, plan};
use crate::fleet::{Clocks, DiskKind, Fleet, FleetConfig};
use crate::history::{self, Event, Recorder};
use crate::nemesis;
use crate::waiting::pause;
use crate::workload::{self, Workload, WorkloadKind};

/// The pause of a client between two operations, in milliseconds.
const THINK_MS: std::ops::Range<u64> = 5..60;
/// The minimum number of successful operations per second that a run needs, for each workload.
const OK_PER_SECOND: f64 = 0.5;
/// The minimum time for which clients run during a final fault.
const FINAL_FAULT_MIN: Duration = Duration::from_secs(1);

const HISTORY: &str = "history.jsonl";
const FAULTS: &str = "faults.json";
const VERDICT: &str = "verdict.json";
const TIMELINE: &str = "timeline.html";

#[derive(Debug, Clone)]
pub struct RunConfig {
    /// The configuration of the cluster.
    pub fleet: FleetConfig,
    /// The workloads of the clients.
    pub workloads: Vec<WorkloadKind>,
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
pub async fn supported_faults(faults: &[FaultKind], config: &FleetConfig) -> (Vec<FaultKind>, Vec<String>) {
    let cuts = crate::fleet::can_partition(config.network).await;
    let delays = faults.contains(&FaultKind::Latency) && crate::fleet::can_delay(config.network).await;
    let mut skipped = Vec::new();
    let supported = faults.iter().copied().filter(|kind| {
        let reason = match kind {
            FaultKind::DiskFull if config.disk == DiskKind::Directory => {
                Some("it needs --disk tmpfs or volatile")
            }
            FaultKind::PowerLoss | FaultKind::SlowDisk if config.disk != DiskKind::Volatile => {
                Some("it needs --disk volatile")
            }
            FaultKind::Clock | FaultKind::NextDay if !Clocks::is_supported() => {
                Some("libfaketime is not installed")
            }
            FaultKind::Latency if cuts && !delays => Some("the kernel has no packet queues (NFQUEUE)"),
            _ if kind.lane() == Lane::Network && !cuts => Some("it needs network namespaces"),
            _ => None,
        };
        skipped.extend(reason.map(|reason| format!("`{}` is skipped: {reason}", kind.name())));
        reason.is_none()
    });
    (supported.collect(), skipped)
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
    let clients = ClientPool::prepare(config, &fleet, &recorder).await?;
    // Waits for all replicas, so that a stale read cannot return data from before the workloads' initial writes.
    divergence::wait_for_convergence(&fleet).await?;
    let mut run = Run::new(config, fleet, recorder);
    let (last, steps): (Vec<Step>, Vec<Step>) = plan(config.seed, &config.faults, config.length)
        .into_iter()
        .partition(|step| step.kind.is_final());
    // Setup requests are retried until the cluster is ready.
    run.recorder.take_call_errors();
    let mut clients = run.under_faults(clients, &steps, config.length).await?;
    if config.faults == [FaultKind::Split] {
        run.verdict.trouble.extend(run.recorder.take_call_errors());
        run.verdict.trouble.extend(disruptions(&run.recorder.history()?));
    }
    for step in last {
        if run.verdict.healed_in_ms.is_some() {
            clients = run.under_final_fault(clients, step).await?;
        }
    }
    let errors = clients.finish().await;
    run.verdict
        .trouble
        .extend(errors.iter().map(|error| format!("{error:#}")));
    run.compare_replicas().await?;
    run.fleet.stop().await;
    let history = run.recorder.history()?;
    let verdict = run.verdict;
    let injected = run.injected;
    write_json(&output.join(FAULTS), &injected)?;
    conclude(
        output,
        verdict,
        &config.faults,
        &injected,
        history,
        &config.workloads,
    )
    .await
}

/// A run in progress.
struct Run {
    fleet: Arc<Fleet>,
    recorder: Arc<Recorder>,
    injected: Vec<InjectedFault>,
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
    async fn under_faults(
        &mut self,
        clients: ClientPool,
        steps: &[Step],
        length: Duration,
    ) -> Result<ClientPool> {
        let stop = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(clients.run_until(stop.clone()));
        let started = tokio::time::Instant::now();
        let injected = nemesis::run_schedule(&self.fleet, &self.recorder, steps, length).await;
        pause(length.saturating_sub(started.elapsed())).await;
        stop.store(true, Ordering::Relaxed);
        let clients = task.await.context("the clients have panicked")??;
        let verdict = &mut self.verdict;
        verdict.seconds += started.elapsed().as_secs_f64();
        verdict.trouble.extend(evidence::violations(&injected));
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
        Ok(clients)
    }

    /// Injects a fault that runs alone. Most clients are idle or fail during it, so its duration does not count against their rates.
    async fn under_final_fault(&mut self, clients: ClientPool, step: Step) -> Result<ClientPool> {
        if step.kind != FaultKind::QuorumLoss {
            // The others delete replicas, and with them any divergence that the earlier faults have caused.
            self.compare_replicas().await?;
        }
        let seconds = self.verdict.seconds;
        let is_active = |workload: &dyn Workload| match step.kind {
            FaultKind::Turnover => workload.runs_during_turnover(),
            // The checkers allow no loss, so this fault has its own writers.
            FaultKind::MajorityLoss => false,
            _ => true,
        };
        let (active, idle): (Vec<_>, Vec<_>) = clients
            .0
            .into_iter()
            .partition(|(workload, _)| is_active(workload.as_ref()));
        let steps = [Step { at_ms: 0, ..step }];
        let mut clients = self
            .under_faults(ClientPool(active), &steps, FINAL_FAULT_MIN)
            .await?;
        clients.0.extend(idle);
        self.verdict.seconds = seconds;
        Ok(clients)
    }

    /// Adds the differences between replicas to the verdict. The clients must be stopped.
    async fn compare_replicas(&mut self) -> Result<()> {
        let verdict = &mut self.verdict;
        match divergence::find(&self.fleet, &self.recorder.history()?).await {
            Ok(differences) => {
                verdict.divergent += differences.len();
                verdict.trouble.extend(differences.into_iter().take(20));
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
    mut verdict: Verdict,
    faults: &[FaultKind],
    injected: &[InjectedFault],
    history: Vec<Event>,
    workloads: &[WorkloadKind],
) -> Result<Verdict> {
    let kinds = workloads.to_vec();
    let task = tokio::task::spawn_blocking(move || {
        let findings: Vec<Findings> = kinds.iter().map(|kind| check_workload(*kind, &history)).collect();
        (findings, history)
    });
    let (findings, history) = task.await.context("the checker panicked")?;
    let requirements = RunRequirements {
        faults: faults.to_vec(),
        ok_per_second: OK_PER_SECOND,
    };
    verdict.vacuous = requirements.unmet(&verdict.faults, &findings, verdict.seconds);
    verdict.findings = findings;
    let verdict = verdict.finalize();
    write_json(&output.join(VERDICT), &verdict)?;
    let page = evidence::render_timeline(&verdict, injected, &history);
    std::fs::write(output.join(TIMELINE), page).context("cannot write the timeline")?;
    Ok(verdict)
}

/// Rechecks the history of an earlier run, and rewrites its verdict and its timeline.
pub async fn recheck(output: &Path) -> Result<Verdict> {
    let read = |name: &str| {
        let path = output.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let verdict: Verdict = serde_json::from_str(&read(VERDICT)?).context("the verdict cannot be read")?;
    let injected: Vec<InjectedFault> =
        serde_json::from_str(&read(FAULTS)?).context("the faults cannot be read")?;
    let history = history::read(&output.join(HISTORY))?;
    let workloads: Vec<WorkloadKind> = verdict
        .findings
        .iter()
        .filter_map(|findings| WorkloadKind::from_name(&findings.workload))
        .collect();
    let faults: Vec<FaultKind> = verdict.faults.keys().copied().collect();
    conclude(output, verdict, &faults, &injected, history, &workloads).await
}

/// The clients, each with its workload.
struct ClientPool(Vec<(Arc<dyn Workload>, Client)>);

impl ClientPool {
    async fn prepare(config: &RunConfig, fleet: &Arc<Fleet>, recorder: &Arc<Recorder>) -> Result<Self> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(config.seed);
        let mut clients = Vec::new();
        for kind in &config.workloads {
            let workload = kind.create(config.clients, config.length);
            for number in 0..config.clients {
                let shared = (fleet.clone(), recorder.clone());
                let mut client = Client::new(kind.name(), number, rng.r#gen(), shared);
                let prepared = workload.prepare(&mut client).await;
                prepared.with_context(|| format!("cannot prepare workload `{}`", kind.name()))?;
                clients.push((workload.clone(), client));
            }
        }
        Ok(Self(clients))
    }

    /// Runs all clients until `stop` is set.
    async fn run_until(self, stop: Arc<AtomicBool>) -> Result<Self> {
        let mut tasks = JoinSet::new();
        for (workload, mut client) in self.0 {
            let stop = stop.clone();
            tasks.spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    if !workload.step(&mut client).await {
                        client.back_off().await;
                    }
                    let think = client.rng.gen_range(THINK_MS);
                    pause(Duration::from_millis(think)).await;
                }
                (workload, client)
            });
        }
        let mut clients = Vec::new();
        while let Some(joined) = tasks.join_next().await {
            clients.push(joined.context("a client has panicked")?);
        }
        Ok(Self(clients))
    }

    /// Has all clients resolve their pending writes and do their final reads. Returns the errors.
    async fn finish(self) -> Vec<anyhow::Error> {
        let mut tasks = JoinSet::new();
        for (workload, mut client) in self.0 {
            tasks.spawn(async move { workload.finish(&mut client).await });
        }
        let mut errors = Vec::new();
        while let Some(joined) = tasks.join_next().await {
            let done = joined.context("a client has panicked").and_then(|done| done);
            errors.extend(done.err());
        }
        errors
    }
}
