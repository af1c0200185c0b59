//! Replays an interval of the year: first it pushes the data that became known, then it requests predictions for the flights that
//! were due, each as of its scheduled departure.
//!
//! Invariants: a prediction is requested only after all earlier rows have been acknowledged, and before the landing of its flight
//! has been pushed. A label is sent only after the log with its prediction has been flushed.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result};
use covey_proto::v1;
use futures::future::try_join_all;

use super::fleet::{Fleet, RetriedResponse};
use super::flights::Flight;
use super::period::Period;
use super::rows::{self, Stream};
use super::tally::{Model, PredictOutcome, is_sampled};
use super::timeline::ReplayInterval;

/// Maximum rows per push, and labels per request.
const PUSH_ROWS_MAX: usize = 4_000;
/// Maximum flights per prediction request.
const PREDICT_ROWS_MAX: usize = 200;
/// Outcomes are not used as features, so they are collected until there are this many, and then pushed together.
const OUTCOME_BATCH_MIN: usize = 400;

/// The flights of a prediction request, with its response.
pub(super) type PredictedFlights<'y> = (Vec<&'y Flight>, PredictOutcome);

/// Pushes data to the cluster and requests predictions.
pub(super) struct Replay<'y> {
    fleet: Fleet,
    period: Period,
    sequences: BTreeMap<Stream, u64>,
    /// For each group the highest log index of an acknowledged row. Every prediction reads at least this state.
    acknowledged: BTreeMap<u64, u64>,
    /// Landed flights whose outcomes have not been pushed yet.
    landed: Vec<&'y Flight>,
    /// Labels of predicted flights that have landed; not sent yet.
    pending_labels: Vec<v1::Label>,
}

/// A push that is ready to be sent, with its number of rows.
pub(super) struct Batch {
    request: v1::PushRequest,
    offered: usize,
}

/// An acknowledged push.
pub(super) struct PushAck {
    pub(super) offered: usize,
    pub(super) reply: v1::PushReply,
    pub(super) sent: Instant,
    pub(super) acknowledged: Instant,
}

impl<'y> Replay<'y> {
    /// Creates an empty replay.
    pub(super) fn new(fleet: Fleet, period: Period) -> Self {
        Self {
            fleet,
            period,
            sequences: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            landed: Vec::new(),
            pending_labels: Vec::new(),
        }
    }

    /// The features that became known in an interval, as numbered pushes.
    pub(super) fn features(&mut self, interval: &ReplayInterval<'y>) -> Vec<Batch> {
        let mut batches = Vec::new();
        for hours in interval.weather.chunks(PUSH_ROWS_MAX) {
            batches.push(self.batch(Stream::Weather, rows::weather(hours), hours.len()));
        }
        for reports in interval.departures.chunks(PUSH_ROWS_MAX) {
            let table = rows::origin_departures(reports);
            batches.push(self.batch(Stream::OriginDepartures, table, reports.len()));
        }
        for reports in interval.arrivals.chunks(PUSH_ROWS_MAX) {
            batches.push(self.batch(
                Stream::CarrierArrivals,
                rows::carrier_arrivals(reports),
                reports.len(),
            ));
            batches.push(self.batch(Stream::TailArrivals, rows::tail_arrivals(reports), reports.len()));
        }
        self.landed.extend(&interval.landed);
        batches
    }

    /// The collected outcomes as numbered pushes, if there are enough of them.
    pub(super) fn outcomes(&mut self) -> Vec<Batch> {
        match self.landed.len() {
            count if count >= OUTCOME_BATCH_MIN => self.all_outcomes(),
            _ => Vec::new(),
        }
    }

    /// All collected outcomes, as numbered pushes.
    pub(super) fn all_outcomes(&mut self) -> Vec<Batch> {
        let landed = std::mem::take(&mut self.landed);
        let table = |flights: &[&Flight]| (rows::flight_outcomes(flights), flights.len());
        let tables: Vec<_> = landed.chunks(PUSH_ROWS_MAX).map(table).collect();
        tables
            .into_iter()
            .map(|(table, offered)| self.batch(Stream::FlightOutcomes, table, offered))
            .collect()
    }

    fn batch(&mut self, stream: Stream, table: v1::Table, offered: usize) -> Batch {
        let sequence = self.sequences.entry(stream).or_insert(0);
        *sequence += 1;
        let request = v1::PushRequest {
            view: stream.view().to_owned(),
            rows: Some(table),
            producer: format!("demo-{}", stream.view()),
            sequence: *sequence,
            ..v1::PushRequest::default()
        };
        Batch { request, offered }
    }

    /// Sends all pushes and returns when all are acknowledged.
    pub(super) async fn push(&self, batches: &[Batch]) -> Result<Vec<PushAck>> {
        let pushes = batches.iter().map(|batch| async {
            let sent = Instant::now();
            let reply = push(&self.fleet, &batch.request).await?;
            Ok::<_, anyhow::Error>(PushAck {
                offered: batch.offered,
                reply,
                sent,
                acknowledged: Instant::now(),
            })
        });
        try_join_all(pushes).await
    }

    /// Remembers the log positions of acknowledged rows, so that later predictions include these rows on any node.
    pub(super) fn acknowledge(&mut self, pushed: &[PushAck]) {
        for position in pushed.iter().flat_map(|pushed| &pushed.reply.positions) {
            let newest = self.acknowledged.entry(position.group).or_insert(0);
            *newest = position.index.max(*newest);
        }
    }

    /// The groups that have acknowledged rows.
    pub(super) fn groups(&self) -> impl Iterator<Item = u64> + '_ {
        self.acknowledged.keys().copied()
    }

    fn at_least_acknowledged(&self) -> v1::Consistency {
        let position = |(group, index): (&u64, &u64)| v1::LogPosition {
            cluster: 0,
            group: *group,
            index: *index,
        };
        let positions = self.acknowledged.iter().map(position).collect();
        v1::Consistency {
            kind: Some(v1::consistency::Kind::AtLeast(v1::consistency::AtLeast {
                positions,
            })),
        }
    }

    /// Requests predictions from all deployments for the flights that were due in an interval.
    pub(super) async fn predict(&self, interval: &ReplayInterval<'y>) -> Result<Vec<PredictedFlights<'y>>> {
        let due = interval.scheduled.chunks(PREDICT_ROWS_MAX);
        let requests = due.flat_map(|due| Model::ALL.map(|model| (model, due.iter().collect::<Vec<_>>())));
        let outcome = requests.map(|(model, flights)| async move {
            let outcome = self.predict_with(model, &flights).await?;
            Ok::<_, anyhow::Error>((flights, outcome))
        });
        try_join_all(outcome).await
    }

    /// Queues the labels of the flights that landed in an interval and were due at or after `first`.
    pub(super) fn queue_labels(&mut self, interval: &ReplayInterval<'_>, first: i64) {
        let predicted = interval.landed.iter().filter(|flight| flight.scheduled >= first);
        let label = |flight: &&Flight| {
            flight.late().map(|late| v1::Label {
                id: flight.id.clone(),
                label: f64::from(u8::from(late)),
                class_name: String::new(),
            })
        };
        self.pending_labels.extend(predicted.filter_map(label));
    }

    /// Sends the collected labels to the deployment that is retrained. Their predictions must have been flushed before. Returns
    /// how many labels matched a prediction and how many did not.
    pub(super) async fn send_labels(&mut self) -> Result<(u64, u64)> {
        let mut joined = 0;
        let mut unmatched = 0;
        for labels in std::mem::take(&mut self.pending_labels).chunks(PUSH_ROWS_MAX) {
            let request = v1::RecordLabelsRequest {
                deployment: Model::Retrained.deployment().to_owned(),
                labels: labels.to_vec(),
                request_id: uuid::Uuid::new_v4().into_bytes().to_vec().into(),
                correct: false,
            };
            let reply = self
                .fleet
                .call(|connection| {
                    let request = request.clone();
                    async move { connection.monitoring().record_labels(request).await }
                })
                .await
                .context("recording labels")?
                .into_inner();
            joined += reply.joined;
            unmatched += reply.unmatched;
        }
        Ok((joined, unmatched))
    }

    async fn predict_with(&self, model: Model, flights: &[&Flight]) -> Result<PredictOutcome> {
        let request = v1::PredictRequest {
            deployment: model.deployment().to_owned(),
            rows: Some(rows::request_rows(flights)),
            raw: false,
            row_by_row: false,
            as_of_micros: flights.iter().map(|flight| flight.scheduled).collect(),
            ids: flights.iter().map(|flight| flight.id.clone()).collect(),
            consistency: Some(self.at_least_acknowledged()),
            return_features: model == Model::Retrained && is_sampled(flights, self.period.sample_one_in()),
            ..v1::PredictRequest::default()
        };
        let started = Instant::now();
        let RetriedResponse { value, errors } = self
            .fleet
            .call_with_errors(|connection| {
                let request = request.clone();
                async move { connection.serving().predict(request).await }
            })
            .await
            .with_context(|| format!("predicting with {}", model.deployment()))?;
        Ok(PredictOutcome {
            model,
            latency: started.elapsed(),
            reply: value.into_inner(),
            errors,
        })
    }
}

/// Sends one push, with retries, until it is acknowledged.
pub(super) async fn push(fleet: &Fleet, request: &v1::PushRequest) -> Result<v1::PushReply> {
    let reply = fleet
        .call(|connection| {
            let request = request.clone();
            async move { connection.features().push(request).await }
        })
        .await
        .with_context(|| format!("pushing to {}", request.view))?;
    Ok(reply.into_inner())
}
