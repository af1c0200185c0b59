//! The phases of the demo, in order: it forms a cluster, trains models on the first three months, and serves predictions from April
//! onward while nodes are killed, restarted, added and removed, and while drift triggers retraining. At the end it checks
//! everything.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use covey_proto::v1;
use futures::future::try_join;

use super::chaos::{Chaos, DemoEventKind, Event, millis};
use super::cluster::{DemoCluster, SETTLE_TIMEOUT};
use super::failover::Failover;
use super::fleet::Fleet;
use super::flights::{DAY, Year};
use super::period::Period;
use super::progress::DemoPhase;
use super::replay::{self, PushAck, Replay};
use super::report::{Findings, Report};
use super::tally::{FIRST_MONTH, Model, Tally};
use super::timeline::{Timeline, month_start};
use super::{command, imported, recount, rows, sample, skew, training};

/// How often drift is checked and labels are sent; equal to the monitor's window.
const DRIFT_INTERVAL: i64 = 7 * DAY;

/// Suggested commands for a cluster that was left running.
const SUGGESTED_COMMANDS: [&str; 7] = [
    "status",
    "model versions flight_delay",
    "model alias history flight_delay champion",
    "feature get recount_origin --entity origin=JFK --as-of 2013-05-01T12:00:00Z",
    "predict flight-delay-xgboost --as-of 2013-05-01T12:00:00Z --row origin=JFK dest=LAX carrier=UA tailnum=N14228 hour=9 \
     day_of_week=monday distance=2475",
    "drift performance flight-delay",
    "pipeline runs",
];

/// The state of a running demo.
pub(crate) struct DemoScenario {
    root: PathBuf,
    definitions: PathBuf,
    fleet: Fleet,
    /// `None` while the task of [`Chaos`] owns the cluster.
    cluster: Option<DemoCluster>,
    tally: Tally,
    findings: Findings,
    /// Measures the write outage; `None` before the kill.
    failover: Option<Failover>,
}

impl DemoScenario {
    /// Forms the cluster.
    pub(crate) async fn begin(root: &Path, definitions: &Path, period: Period) -> Result<Self> {
        let phase = DemoPhase::begin("Forming a cluster", 0);
        let cluster = DemoCluster::form_with(root, period.groups(), SETTLE_TIMEOUT).await?;
        phase.end("3 nodes, 3 voters in every group");
        Ok(Self {
            root: root.to_owned(),
            definitions: definitions.to_owned(),
            fleet: cluster.fleet.clone(),
            cluster: Some(cluster),
            tally: Tally::default(),
            findings: Findings {
                period,
                ..Findings::default()
            },
            failover: None,
        })
    }

    /// Runs all phases, from the definitions to the report.
    pub(crate) async fn run(&mut self, year: &Year) -> Result<Report> {
        self.define(&["entities.yaml", "views.yaml", "services.yaml"])
            .await?;
        let mut timeline = Timeline::new(year);
        let mut replay = Replay::new(self.fleet.clone(), self.findings.period);
        self.planes(year).await?;
        self.history(&mut timeline, &mut replay).await?;
        self.train().await?;
        self.import().await?;
        self.define(&["serving.yaml"]).await?;
        training::wait_for_deployments(&self.fleet, Model::ALL.len()).await?;
        self.live(&mut timeline, &mut replay).await?;
        self.check(year).await
    }

    async fn define(&self, files: &[&str]) -> Result<()> {
        let phase = DemoPhase::begin("Applying definitions", 0);
        for file in files {
            self.apply(file).await?;
        }
        phase.end(&files.join(", "));
        Ok(())
    }

    async fn apply(&self, file: &str) -> Result<()> {
        let path = match self.findings.period {
            Period::Sample => sample::definition_file(&self.definitions, file, &self.root)?,
            Period::Short | Period::Full => self.definitions.join(file),
        };
        command::apply(&self.endpoint()?, &path).await
    }

    fn endpoint(&self) -> Result<String> {
        let cluster = self.cluster.as_ref().context("the chaos task owns the cluster")?;
        Ok(cluster.endpoints().first().cloned().unwrap_or_default())
    }

    async fn planes(&mut self, year: &Year) -> Result<()> {
        let request = v1::PushRequest {
            view: "planes".to_owned(),
            rows: Some(rows::planes(&year.planes, month_start(1) - DAY)),
            producer: "demo-planes".to_owned(),
            sequence: 1,
            ..v1::PushRequest::default()
        };
        let sent = Instant::now();
        let reply = replay::push(&self.fleet, &request).await?;
        self.tally.record_pushes(vec![PushAck {
            offered: year.planes.len(),
            reply,
            sent,
            acknowledged: Instant::now(),
        }]);
        Ok(())
    }

    /// January to March: pushes rows only.
    async fn history<'y>(&mut self, timeline: &mut Timeline<'y>, replay: &mut Replay<'y>) -> Result<()> {
        let mut at = month_start(1);
        let end = month_start(FIRST_MONTH);
        let interval = self.findings.period.history_interval();
        let phase = DemoPhase::begin("January to March: history", steps(end - at, interval));
        while at < end {
            at = (at + interval).min(end);
            let mut batches = replay.features(&timeline.next(at));
            batches.extend(replay.all_outcomes());
            let pushed = replay.push(&batches).await?;
            replay.acknowledge(&pushed);
            self.tally.record_pushes(pushed);
            phase.step();
        }
        phase.end(&format!("{} rows", self.tally.accepted));
        Ok(())
    }

    /// Builds two training sets and trains three models on them, distributed over all nodes.
    async fn train(&mut self) -> Result<()> {
        let phase = DemoPhase::begin("Training three models", 0);
        self.apply("training.yaml").await?;
        phase.end("training.yaml");
        for (model, id) in [
            ("flight_delay", "flight-delay-first"),
            ("flight_delay_plain", "flight-delay-plain-first"),
            ("flight_delay_boosted", "flight-delay-boosted-first"),
        ] {
            let summary = training::job_summary(&self.fleet, id).await?;
            let auc = summary.job.metrics.get("auc_binned").copied().unwrap_or(f64::NAN);
            println!(
                "  {model}: {} rows, {} steps, in-sample AUC {auc:.3}",
                summary.rows, summary.job.step
            );
            self.findings
                .model_sha256
                .insert(model.to_owned(), summary.sha256);
        }
        Ok(())
    }

    /// Imports the models that other libraries have trained on the same training set.
    async fn import(&self) -> Result<()> {
        let phase = DemoPhase::begin("Importing two models", 0);
        let files = imported::serve(&self.endpoint()?, &self.definitions).await?;
        phase.end(&files.join(", "));
        Ok(())
    }

    /// From April: predicts every flight while the cluster changes.
    async fn live<'y>(&mut self, timeline: &mut Timeline<'y>, replay: &mut Replay<'y>) -> Result<()> {
        let period = self.findings.period;
        let mut at = month_start(FIRST_MONTH);
        let end = period.end();
        let phase = DemoPhase::begin(&format!("{}: live", period.live_months()), steps(end - at, DAY));
        let cluster = self.cluster.take().context("the chaos task owns the cluster")?;
        let mut chaos = Chaos::start(cluster, self.root.clone(), at, period, phase.printer());
        let mut month = FIRST_MONTH;
        let mut drift_at = at + DRIFT_INTERVAL;
        let mut day = at;
        while at < end || !timeline.is_finished() {
            chaos.advance_to(at).await?;
            if let Some(killed_at) = chaos.take_kill_time() {
                self.failover = Some(Failover::new(replay.groups(), killed_at));
            }
            at = timeline.until_landing(at + period.live_interval());
            self.replay_interval(timeline, replay, at, &phase).await?;
            if at >= drift_at {
                drift_at += DRIFT_INTERVAL;
                self.drift(replay, at, &phase).await?;
            }
            if month <= period.last_month() && at >= month_start(month + 1) {
                phase.println(&self.tally.month_line(month)?);
                month += 1;
            }
            while day + DAY <= at {
                day += DAY;
                phase.step();
            }
        }
        self.drift(replay, at, &phase).await?;
        let (cluster, log) = chaos.join().await?;
        self.cluster = Some(cluster);
        self.findings.join_catchup_ms = log.join_catchup.map_or(0.0, millis);
        self.findings.events.extend(log.events);
        phase.end(&format!("{} predictions", self.tally.predictions));
        Ok(())
    }

    /// Replays one interval: first pushes the new feature data, then requests predictions. The outcomes are pushed concurrently
    /// with the predictions. That is safe, because no flight is predicted in the interval in which it lands.
    async fn replay_interval<'y>(
        &mut self,
        timeline: &mut Timeline<'y>,
        replay: &mut Replay<'y>,
        until: i64,
        phase: &DemoPhase,
    ) -> Result<()> {
        let interval = timeline.next(until);
        let features = replay.features(&interval);
        let started = Instant::now();
        let pushed = replay.push(&features).await?;
        self.findings.add_time("pushing", started);
        replay.acknowledge(&pushed);
        self.record_recovery(&pushed, phase);
        let started = Instant::now();
        let outcomes = replay.outcomes();
        let (outcomes, predictions) = try_join(replay.push(&outcomes), replay.predict(&interval)).await?;
        self.findings.add_time("predicting", started);
        replay.acknowledge(&outcomes);
        replay.queue_labels(&interval, month_start(FIRST_MONTH));
        self.tally.record_pushes(pushed);
        self.tally.record_pushes(outcomes);
        for (flights, outcome) in predictions {
            self.tally.record_predictions(&flights, outcome);
        }
        Ok(())
    }

    /// Records the duration of the write outage, once every group has acknowledged a write after the kill.
    fn record_recovery(&mut self, pushed: &[PushAck], phase: &DemoPhase) {
        let Some(failover) = &mut self.failover else {
            return;
        };
        let outage = pushed.iter().find_map(|pushed| {
            failover.record_ack(pushed.sent, pushed.acknowledged, &pushed.reply.positions)
        });
        if let Some(outage) = outage {
            self.findings.failover_ms = millis(outage);
            phase.println(&format!(
                "all groups accept writes again after {:.0} ms",
                self.findings.failover_ms
            ));
        }
    }

    /// Flushes and scores all windows, waits for a retraining that this may start, and sends the labels.
    async fn drift<'y>(&mut self, replay: &mut Replay<'y>, at: i64, phase: &DemoPhase) -> Result<()> {
        let started = Instant::now();
        // Outcomes are the training examples of a retraining, so all of them must be pushed first.
        let outcomes = replay.all_outcomes();
        let pushed = replay.push(&outcomes).await?;
        replay.acknowledge(&pushed);
        self.tally.record_pushes(pushed);
        self.findings.add_time("pushing", started);
        let started = Instant::now();
        let runs = training::check_drift(&self.fleet).await?;
        for run in runs.iter().skip(self.findings.runs.len()) {
            phase.println(&format!(
                "{}: run {} {} (candidate {:.4}, champion {:.4})",
                run.cause, run.number, run.stage, run.candidate_metric, run.champion_metric
            ));
            if run.stage == "promoted" {
                self.findings.events.push(Event {
                    // A retest takes all stored labels, so its period can end after the replayed time.
                    at_micros: run.as_of_micros.min(at),
                    what: DemoEventKind::Retrained,
                    text: format!("version {} becomes champion", run.candidate),
                });
            }
        }
        self.findings.runs = runs;
        self.findings.add_time("drift and retraining", started);
        let started = Instant::now();
        let (joined, unmatched) = replay.send_labels().await?;
        self.tally.labels_joined += joined;
        self.tally.labels_unmatched += unmatched;
        self.findings.add_time("labels", started);
        Ok(())
    }

    /// Checks the stored rows and the served features, and assembles the report.
    async fn check(&mut self, year: &Year) -> Result<Report> {
        let phase = DemoPhase::begin("Recounting every row", 0);
        let counted = recount::recount(&self.fleet, year).await?;
        phase.end(&format!(
            "{} lost, {} duplicated, {} wrong of {} values",
            counted.lost, counted.duplicated, counted.wrong, counted.compared
        ));
        let phase = DemoPhase::begin("Checking training-serving skew", 0);
        let comparison = skew::compare(&self.fleet, &self.tally.samples).await?;
        phase.end(&format!(
            "{} of {} values differ",
            comparison.different, comparison.values
        ));
        let phase = DemoPhase::begin("Downloading every artifact", 0);
        let (models, datasets) = super::artifacts::verify_all(&self.fleet).await?;
        phase.end(&format!(
            "{models} model versions and {datasets} training sets intact"
        ));
        let findings = &mut self.findings;
        (findings.reports, findings.alerts) = training::drift(&self.fleet).await?;
        findings.performance = training::performance(&self.fleet).await?;
        let status = DemoCluster::status(&self.fleet).await?;
        let is_active = |node: &&v1::Node| node.state() == v1::NodeState::Active;
        findings.nodes_at_end = status.nodes.iter().filter(is_active).count();
        findings.retries = self.fleet.retries();
        findings.events.sort_by_key(|event| event.at_micros);
        Report::new(&self.tally, &self.findings, counted, comparison)
    }

    /// Stops all nodes.
    pub(crate) async fn stop(self) -> Result<()> {
        match self.cluster {
            Some(cluster) => cluster.stop().await,
            // The task that owned the cluster was aborted, which ended the processes.
            None => Ok(()),
        }
    }

    /// Leaves the cluster running and prints how to use it.
    pub(crate) fn leave_running(self) {
        let Some(cluster) = self.cluster else { return };
        let endpoint = cluster.endpoints().first().cloned().unwrap_or_default();
        let ids: Vec<String> = cluster.process_ids().iter().map(u32::to_string).collect();
        let covey = std::env::args().next().unwrap_or_else(|| "covey".to_owned());
        println!("\nThe cluster is still running. Try:");
        println!("  export COVEY_ENDPOINT={endpoint}");
        for line in SUGGESTED_COMMANDS {
            println!("  {covey} {line}");
        }
        println!("Stop it with:\n  kill {}", ids.join(" "));
        cluster.leave_running();
    }
}

/// Reads the year's data from the subdirectory `data` of the definitions.
pub(crate) async fn read(definitions: &Path, period: Period) -> Result<Year> {
    let phase = DemoPhase::begin("Reading the 2013 data", 0);
    let data = definitions.join("data");
    let mut year = tokio::task::spawn_blocking(move || Year::load(&data)).await??;
    period.truncate(&mut year);
    phase.end(&format!(
        "{} flights, {} hours of weather",
        year.flights.len(),
        year.weather.len()
    ));
    Ok(year)
}

fn steps(span: i64, interval: i64) -> u64 {
    u64::try_from(span.div_euclid(interval) + 1).unwrap_or(1)
}
