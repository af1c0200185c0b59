//! Serves a request with the models of an ensemble.
//!
//! Invariant: rows are counted and predictions logged only once the result is complete, and only if the caller is still waiting.

mod counting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use covey_ml::Frame;
use covey_registry::scorer::Answers;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::metrics::Answering;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::ensemble::{Choice, Ensemble};
use covey_state::registry::VersionId;
use futures::future::try_join_all;
use tokio::time::Instant;

use super::combining::{deal, gather, mean};
use super::team::{Part, Team};
use crate::fitting::{check_version, fit_by_name};
use crate::prepared::{self, INPUT_BYTES, PREDICTING};
use crate::query::{PredictQuery, Prediction};
use crate::question::Question;
use crate::replica_table::{ReplicaTable, ServedDeployment};
use crate::seat::{Seat, replica_of};
use crate::{inputs, judge, unanswered};

/// A request to an ensemble.
struct Asked<'a> {
    context: &'a Context,
    replica_table: &'a ReplicaTable,
    local: &'a ServedDeployment,
    team: &'a Team,
    /// Holds the memory of this attempt.
    caller: Caller,
    query: &'a PredictQuery,
}

/// The result of one ensemble member.
struct Answered {
    /// Its position in the ensemble.
    part: usize,
    /// The rows that it scored.
    rows: Vec<usize>,
    inputs: Arc<Frame>,
    answers: Answers,
    cached: u32,
    /// If any row failed, one reason per row, which is empty for successful rows.
    reasons: Vec<String>,
}

/// Predicts on this node, or fails as a single replica would.
pub(crate) async fn answer(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
    (local, team): (&ServedDeployment, &Team),
) -> Result<Prediction, Failure> {
    if query.explains() {
        let reason = "explanations are not supported for an ensemble; use a deployment with a single model";
        return Err(Failure::invalid("explain", reason));
    }
    let seat = Seat::take(context, (&team.spec.name, local), query)?;
    let answering = Answering::begin(&team.parts[0].meter);
    let asked = Asked {
        context,
        replica_table,
        local,
        team,
        caller: caller.attempt(),
        query,
    };
    let answer = asked.judged(caller, seat).await;
    answering.ended(&answer, context.clock.now());
    answer
}

/// The result for zero rows.
fn of_nothing(context: &Context, team: &Team) -> Prediction {
    Prediction::of_nothing(&team.parts[0].loaded, context.groups.node())
}

impl Asked<'_> {
    /// Predicts only the valid rows, if the request is in row-by-row mode.
    async fn judged(self, caller: &Caller, seat: Seat<'_>) -> Result<Prediction, Failure> {
        let (context, team, query) = (self.context, self.team, self.query);
        check_version(query, &team.front)?;
        if !query.row_by_row {
            return self.predict(caller, seat).await;
        }
        let judged = judge::rows(context, caller, query, &team.front).await?;
        let answer = match judged.valid(query) {
            Some(valid) => {
                let asked = Asked {
                    query: &valid,
                    ..self
                };
                asked.predict(caller, seat).await?
            }
            None => of_nothing(context, team),
        };
        Ok(judged.spread(answer))
    }

    async fn predict(self, caller: &Caller, seat: Seat<'_>) -> Result<Prediction, Failure> {
        let (context, now) = (self.context, self.context.clock.now());
        let fitted = fit_by_name(context, &self.caller, self.query, &self.team.front).await?;
        let asked = Asked {
            query: &fitted,
            ..self
        };
        let widths = asked
            .team
            .parts
            .iter()
            .map(|part| part.loaded.version.spec.signature.len());
        let values = asked.query.rows.len() as u64 * widths.sum::<usize>() as u64;
        asked
            .caller
            .take(&context.memory.requests, PREDICTING, values * INPUT_BYTES)?;
        let read = prepared::read(context, &asked.caller, asked.query, &asked.team.front).await?;
        if asked.is_logged() {
            let copies = memory::of_table(asked.query.rows.len(), read.features.names().len());
            asked.caller.take(&context.memory.requests, PREDICTING, copies)?;
        }
        let slot = Arc::clone(&seat.taken.replica_slot);
        let (mut features, mut own) = (read.features.into_owned(), Some(seat));
        let mut steps = Vec::new();
        for (place, step) in asked.ensemble().steps.iter().enumerate() {
            let answered = asked.score(place + 1, None, (&features, None)).await?;
            let values = answered.answers.predictions.iter();
            let values = values.map(|answer| match answer.is_nan() {
                true => Value::Null,
                false => Value::Float64(*answer),
            });
            features = features.with_column(&step.input, values.collect())?;
            steps.push(answered);
        }
        let finals = asked.choose(&features, &mut own).await?;
        drop(own);
        let prediction = asked.combine(&finals);
        if Instant::now() < caller.deadline {
            let rows = unanswered::answered(asked.query.rows.len(), &prediction.reasons);
            slot.predictions.fetch_add(rows, Ordering::Relaxed);
            asked.count(now, (&steps, &finals), &prediction.reasons);
            let kept = (read.plan.as_deref(), &features, &prediction.answers);
            asked.log(now, &finals, kept);
        }
        if asked.query.return_features {
            caller.adopt(&asked.caller);
        }
        Ok(Prediction {
            read_point: read.read_point,
            features: asked.query.return_features.then_some(features),
            ..prediction
        })
    }

    fn ensemble(&self) -> &Ensemble {
        let ensemble = self.team.spec.ensemble.as_ref();
        ensemble.expect("a loaded ensemble has an ensemble spec")
    }

    /// Scores the models that follow the steps. `own` is the queue slot of the primary model.
    async fn choose(
        &self,
        features: &TableRows,
        own: &mut Option<Seat<'_>>,
    ) -> Result<Vec<Answered>, Failure> {
        let (steps, rows) = (self.ensemble().steps.len(), features.len());
        let dealt: BTreeMap<usize, Vec<usize>> = match &self.ensemble().choice {
            Choice::Own => [(0, (0..rows).collect())].into(),
            Choice::Average { others, .. } => (0..=others.len())
                .map(|model| (model, (0..rows).collect()))
                .collect(),
            Choice::Switch { feature, cases } => {
                let values = features.column(feature).ok_or_else(|| {
                    let reason = format!("column `{feature}` is missing; given: {}", features.names_text());
                    Failure::invalid("rows", reason)
                })?;
                deal(values, cases, &self.team.spec.own())
            }
        };
        let scored = dealt.into_iter().map(|(model, rows)| match model {
            0 => self.score(0, own.take(), (features, Some(rows))),
            model => self.score(steps + model, None, (features, Some(rows))),
        });
        try_join_all(scored.collect::<Vec<_>>()).await
    }

    /// Scores the given rows, or all rows, with one model.
    async fn score(
        &self,
        part: usize,
        seat: Option<Seat<'_>>,
        (features, rows): (&TableRows, Option<Vec<usize>>),
    ) -> Result<Answered, Failure> {
        let Part { entry, loaded, meter } = &self.team.parts[part];
        let local;
        let mut seat = match seat {
            Some(seat) => seat,
            None => {
                let found = self.replica_table.local(entry);
                local = found.ok_or_else(|| Failure::unavailable(replica_of(entry)))?;
                Seat::take(self.context, (entry, &local), self.query)?
            }
        };
        // The ensemble may be older than the replica's current version.
        (seat.loaded, seat.meter) = (Arc::clone(loaded), Arc::clone(meter));
        let (signature, started) = (&loaded.version.spec.signature, Instant::now());
        let rows = rows.unwrap_or_else(|| (0..features.len()).collect());
        let inputs = match rows.len() == features.len() {
            true => inputs::frame(signature, features)?,
            false => inputs::frame(signature, &features.select(&rows))?,
        };
        let inputs = Arc::new(inputs);
        let question = Question {
            inputs: Arc::clone(&inputs),
            // Later models treat a step's missing prediction as a missing input.
            row_by_row: self.query.row_by_row || self.is_step(part),
            prepared: started.elapsed(),
            counted: None,
        };
        // The requests of the deployment itself are counted as a whole.
        let answering = (*entry != self.team.spec.name).then(|| Answering::begin(meter));
        let scored = seat.ask(&self.caller, question).await;
        if let Some(answering) = answering {
            answering.ended(&scored, self.context.clock.now());
        }
        let scored = scored?;
        Ok(Answered {
            part,
            rows,
            inputs,
            answers: scored.answers,
            cached: scored.cached,
            reasons: scored.reasons,
        })
    }

    fn is_step(&self, part: usize) -> bool {
        (1..=self.ensemble().steps.len()).contains(&part)
    }

    /// Combines the members' results into one prediction, recording which version produced it.
    fn combine(&self, finals: &[Answered]) -> Prediction {
        let prediction = of_nothing(self.context, self.team);
        let (rows, width) = (self.query.rows.len(), prediction.outputs.len());
        let cached = finals.iter().map(|answered| answered.cached);
        let prediction = Prediction {
            cached: cached.sum(),
            reasons: reasons(rows, finals),
            ..prediction
        };
        let id = |answered: &Answered| self.team.parts[answered.part].loaded.id.clone();
        let by: Vec<VersionId> = finals.iter().map(id).collect();
        if let Choice::Average { weight, others } = &self.ensemble().choice {
            let weights = std::iter::once(*weight).chain(others.iter().map(|other| other.weight));
            let parts: Vec<(f64, &Answers)> = weights
                .zip(finals.iter().map(|answered| &answered.answers))
                .collect();
            return Prediction {
                answers: mean(&parts, (width, prediction.classes)),
                answered_by: by,
                ..prediction
            };
        }
        let parts = finals
            .iter()
            .map(|answered| (answered.rows.as_slice(), &answered.answers));
        let answers = gather((rows, width), parts);
        if let [only] = by.as_slice() {
            return Prediction {
                answers,
                model: only.model.clone(),
                version: only.number,
                ..prediction
            };
        }
        let mut answered = vec![0; rows];
        for (place, part) in (0..).zip(finals) {
            part.rows.iter().for_each(|row| answered[*row] = place);
        }
        Prediction {
            answers,
            answered_by: by,
            answered,
            ..prediction
        }
    }
}

/// The error reason for each row, if any row failed.
fn reasons(rows: usize, finals: &[Answered]) -> Vec<String> {
    let mut all = Vec::new();
    for answered in finals.iter().filter(|answered| !answered.reasons.is_empty()) {
        all.resize(rows, String::new());
        for (row, reason) in answered.rows.iter().zip(&answered.reasons) {
            if all[*row].is_empty() {
                all[*row].clone_from(reason);
            }
        }
    }
    all
}
