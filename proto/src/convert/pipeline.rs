//! Retraining pipelines and their runs.

use covey_state::Timestamp;
use covey_state::jobs::custom_job::Program;
use covey_state::jobs::pipeline::{Cause, Pipeline, PipelineRun, Predict, PredictInput, Stage};
use covey_state::topology::schedule::Schedule;

use super::InvalidField;
use crate::v1;

impl TryFrom<v1::Pipeline> for Pipeline {
    type Error = InvalidField;

    fn try_from(pipeline: v1::Pipeline) -> Result<Self, InvalidField> {
        let predict = match (pipeline.predict, pipeline.replay) {
            (Some(_), Some(_)) => {
                return Err(InvalidField::new(
                    "replay",
                    "set only one of `predict` and `replay`",
                ));
            }
            (None, Some(replay)) => Some(Predict::from(replay)),
            (predict, None) => predict.map(Predict::try_from).transpose()?,
        };
        Ok(Self {
            run: pipeline.run.map(Program::try_from).transpose()?.map(Box::new),
            name: pipeline.name,
            model: pipeline.model,
            alias: pipeline.alias,
            dataset: pipeline.dataset,
            lookback_micros: (pipeline.lookback_micros != 0).then_some(pipeline.lookback_micros),
            algorithm: pipeline.algorithm,
            parameters: pipeline.parameters,
            seed: pipeline.seed,
            exclude: pipeline.exclude,
            holdout_micros: pipeline.holdout_micros,
            gate_metric: pipeline.gate_metric,
            gate_margin: pipeline.gate_margin,
            gate_days_min: (pipeline.gate_days_min > 0).then_some(pipeline.gate_days_min),
            cooldown_micros: pipeline.cooldown_micros,
            text_parameters: pipeline.text_parameters,
            schedule: pipeline.schedule.map(|schedule| Schedule {
                cron: schedule.cron,
                time_zone: or_utc(schedule.time_zone),
                since: Timestamp::default(),
            }),
            label_maturity_micros: (pipeline.label_maturity_micros != 0)
                .then_some(pipeline.label_maturity_micros),
            predict: predict.map(Box::new),
            paused: pipeline.paused,
            skip_faults: pipeline.skip_faults,
            owner: None,
            incarnation: None,
            deployment: Some(pipeline.deployment).filter(|name| !name.is_empty()),
            champion_features: pipeline.champion_features,
        })
    }
}

impl TryFrom<v1::pipeline::Predict> for Predict {
    type Error = InvalidField;

    fn try_from(predict: v1::pipeline::Predict) -> Result<Self, InvalidField> {
        let input = match (predict.entities.is_empty(), predict.grid.is_empty()) {
            (false, true) => PredictInput::Entities(predict.entities),
            (true, false) => PredictInput::Grid(predict.grid),
            _ => {
                return Err(InvalidField::new(
                    "predict",
                    "set exactly one of `entities` and `grid`",
                ));
            }
        };
        Ok(Self {
            deployment: predict.deployment,
            input,
            into: predict.into,
            declared_by: None,
        })
    }
}

impl From<v1::pipeline::Replay> for Predict {
    fn from(replay: v1::pipeline::Replay) -> Self {
        Self {
            deployment: replay.deployment,
            input: PredictInput::Replay(replay.last_micros),
            into: String::new(),
            declared_by: None,
        }
    }
}

/// The fields `predict` and `replay`, of which one is set. Omits the declarer, which is internal to the cluster.
fn predict_or_replay(predict: Predict) -> (Option<v1::pipeline::Predict>, Option<v1::pipeline::Replay>) {
    let deployment = predict.deployment;
    let (entities, grid) = match predict.input {
        PredictInput::Entities(view) => (view, String::new()),
        PredictInput::Grid(dataset) => (String::new(), dataset),
        PredictInput::Replay(last_micros) => {
            return (
                None,
                Some(v1::pipeline::Replay {
                    deployment,
                    last_micros,
                }),
            );
        }
    };
    let written = v1::pipeline::Predict {
        deployment,
        entities,
        grid,
        into: predict.into,
    };
    (Some(written), None)
}

/// A run in stage `replayed`.
fn replayed(run: v1::PipelineRun, job: String, rows: u64, skipped_rows: u64) -> v1::PipelineRun {
    v1::PipelineRun {
        stage: "replayed".to_owned(),
        reason: format!("{rows} decisions would have changed"),
        job,
        rows,
        skipped_rows,
        ..run
    }
}

/// A run in stage `written`.
fn written(run: v1::PipelineRun, job: String, rows: u64, skipped_rows: u64) -> v1::PipelineRun {
    let reason = match skipped_rows {
        0 => String::new(),
        _ => format!(
            "{skipped_rows} rows were skipped; see the result of job `{job}` and the view's dead letters"
        ),
    };
    v1::PipelineRun {
        stage: "written".to_owned(),
        reason,
        job,
        rows,
        skipped_rows,
        ..run
    }
}

/// Defaults an empty time zone to UTC.
fn or_utc(time_zone: String) -> String {
    if time_zone.is_empty() { "UTC".to_owned() } else { time_zone }
}

/// Omits `since`, which is internal to the cluster.
impl From<Schedule> for v1::pipeline::Schedule {
    fn from(schedule: Schedule) -> Self {
        Self {
            cron: schedule.cron,
            time_zone: schedule.time_zone,
        }
    }
}

impl From<Pipeline> for v1::Pipeline {
    fn from(pipeline: Pipeline) -> Self {
        let (predict, replay) = pipeline
            .predict
            .map(|it| predict_or_replay(*it))
            .unwrap_or_default();
        Self {
            name: pipeline.name,
            model: pipeline.model,
            alias: pipeline.alias,
            dataset: pipeline.dataset,
            lookback_micros: pipeline.lookback_micros.unwrap_or(0),
            algorithm: pipeline.algorithm,
            parameters: pipeline.parameters,
            seed: pipeline.seed,
            exclude: pipeline.exclude,
            holdout_micros: pipeline.holdout_micros,
            gate_metric: pipeline.gate_metric,
            gate_margin: pipeline.gate_margin,
            gate_days_min: pipeline.gate_days_min.unwrap_or(0),
            cooldown_micros: pipeline.cooldown_micros,
            text_parameters: pipeline.text_parameters,
            schedule: pipeline.schedule.map(v1::pipeline::Schedule::from),
            run: pipeline.run.map(|program| (*program).into()),
            label_maturity_micros: pipeline.label_maturity_micros.unwrap_or(0),
            predict,
            replay,
            paused: pipeline.paused,
            skip_faults: pipeline.skip_faults,
            deployment: pipeline.deployment.unwrap_or_default(),
            champion_features: pipeline.champion_features,
        }
    }
}

/// The fields that a run has in every stage.
fn without_stage(run: &PipelineRun) -> v1::PipelineRun {
    v1::PipelineRun {
        pipeline: run.pipeline.name.clone(),
        number: run.number,
        trigger: run.trigger.clone(),
        as_of_micros: run.as_of.micros(),
        started_at_micros: run.started_at.micros(),
        updated_at_micros: run.updated_at.micros(),
        champion: run.gate.as_ref().map_or(0, |gate| gate.champion),
        comparison: run.gate.clone().map(|gate| gate.comparison.into()),
        cause: run.cause.map(Cause::name).unwrap_or_default().to_owned(),
        retest_of: run.retest().map(|retest| retest.of),
        look: if run.cause.is_some() { run.look() } else { 0 },
        candidate: run.retest().map_or(0, |retest| retest.candidate),
        ..v1::PipelineRun::default()
    }
}

impl From<PipelineRun> for v1::PipelineRun {
    fn from(run: PipelineRun) -> Self {
        let started = without_stage(&run);
        let stage = |name: &str| name.to_owned();
        let ended = if run.pipeline.is_replay() { replayed } else { written };
        match run.stage {
            Stage::Dataset => Self {
                stage: stage("dataset"),
                ..started
            },
            Stage::Training { dataset_version, job } => Self {
                stage: stage("training"),
                dataset_version,
                job,
                ..started
            },
            Stage::Gate {
                dataset_version,
                candidate,
            } => Self {
                stage: stage("gate"),
                dataset_version,
                candidate,
                ..started
            },
            Stage::Promoted {
                candidate,
                champion,
                evidence: (candidate_metric, champion_metric),
            } => Self {
                stage: stage("promoted"),
                candidate,
                champion: champion.unwrap_or(0),
                candidate_metric,
                champion_metric,
                ..started
            },
            Stage::Kept {
                candidate,
                evidence: (candidate_metric, champion_metric),
            } => Self {
                stage: stage("kept"),
                candidate,
                candidate_metric,
                champion_metric,
                ..started
            },
            Stage::Predicting { job } => Self {
                stage: stage("predicting"),
                job,
                ..started
            },
            Stage::Written {
                job,
                rows,
                skipped_rows,
            } => ended(started, job, rows, skipped_rows),
            Stage::Failed { reason } => Self {
                stage: stage("failed"),
                reason,
                ..started
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pipeline(lookback_micros: Option<i64>) -> Pipeline {
        Pipeline {
            name: "retrain".to_owned(),
            model: "delay".to_owned(),
            alias: "champion".to_owned(),
            dataset: "flights".to_owned(),
            lookback_micros,
            algorithm: "random_forest".to_owned(),
            parameters: [("trees".to_owned(), 10.0)].into(),
            seed: 1,
            exclude: vec!["hour".to_owned()],
            holdout_micros: 2,
            gate_metric: "auc".to_owned(),
            gate_margin: -0.01,
            gate_days_min: Some(1),
            cooldown_micros: 3,
            text_parameters: [("objective".to_owned(), "regression".to_owned())].into(),
            schedule: Some(Schedule {
                cron: "0 3 * * *".to_owned(),
                time_zone: "UTC".to_owned(),
                since: Timestamp::default(),
            }),
            run: None,
            label_maturity_micros: lookback_micros,
            predict: None,
            paused: lookback_micros.is_some(),
            skip_faults: lookback_micros.is_some(),
            deployment: lookback_micros.map(|_| "live".to_owned()),
            champion_features: lookback_micros.is_some(),
            incarnation: None,
            owner: None,
        }
    }

    #[test]
    fn pipelines_round_trip() {
        for lookback in [None, Some(60)] {
            let pipeline = pipeline(lookback);
            assert_eq!(
                Pipeline::try_from(v1::Pipeline::from(pipeline.clone())),
                Ok(pipeline)
            );
        }
    }

    #[test]
    fn a_promoted_run_shows_both_metrics() {
        let stage = Stage::Promoted {
            candidate: 2,
            champion: Some(1),
            evidence: (0.8, 0.7),
        };
        let at = Timestamp::from_micros(1);
        let trigger = "drift".to_owned();
        let pipeline = pipeline(None);
        let number = 4;
        let run = PipelineRun {
            cause: None,
            retested_by: None,
            pipeline,
            number,
            trigger,
            as_of: at,
            stage,
            started_at: at,
            updated_at: at,
            gate: None,
            started_by: None,
        };
        let wire = v1::PipelineRun::from(run);
        assert_eq!(
            (wire.stage.as_str(), wire.candidate, wire.champion),
            ("promoted", 2, 1)
        );
        assert_eq!((wire.candidate_metric, wire.champion_metric), (0.8, 0.7));
    }
}
