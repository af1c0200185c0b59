//! The last stage of a run: it compares the candidate with every version that it would replace, and moves the alias if it passes.

use covey_auth::work::RunAccess;
use covey_registry::registry::{self, AliasChange};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::pipeline::{GateResult, Holdout, PipelineRun, Stage};
use covey_state::registry::ModelVersion;
use covey_state::serving::comparison::Outcome;

use super::{RunExecutor, Step, failed_step};
use crate::pipelines::champions::{self, Champions};
use crate::pipelines::gate::{self, Decision};
use crate::pipelines::{deployment, leakage, ranges};
use crate::quality::evaluate::score_rows;

/// A candidate at its gate.
struct Trial<'a> {
    executor: &'a RunExecutor,
    run: &'a PipelineRun,
    caller: Caller,
    access: RunAccess,
    candidate: ModelVersion,
    holdout: DatasetManifest,
}

impl RunExecutor {
    /// Evaluates the candidate on the hold-out set, and moves the alias if it passes.
    pub(super) async fn gate(
        &self,
        run: &PipelineRun,
        holdout: u64,
        candidate: u64,
    ) -> Result<Step, Failure> {
        let pipeline = &run.pipeline;
        let caller = self.caller(run, "promotion");
        let holdout = self.holdout(run, holdout).await?;
        let trial = Trial {
            executor: self,
            run,
            access: RunAccess::authorize(&self.authorizer, pipeline, Some(&holdout.spec)).await?,
            candidate: registry::version(&self.context, &caller, &pipeline.model, candidate).await?,
            holdout,
            caller,
        };
        trial.conclude().await
    }
}

impl Trial<'_> {
    async fn conclude(&self) -> Result<Step, Failure> {
        let candidate = self.candidate.number;
        let moved = champions::last_move(&self.executor.context, &self.caller, &self.run.pipeline).await?;
        // An earlier attempt may have moved the alias already.
        let is_promoted = moved
            .as_ref()
            .is_some_and(|it| it.version == Some(candidate) && it.reason == self.reason());
        let aliased =
            moved.and_then(|it| if it.version == Some(candidate) { it.previous } else { it.version });
        let champions = self.champions(aliased).await?;

        let mut remaining = champions.serving.iter().copied();
        let mut champion = remaining.next();
        let mut decision = loop {
            let decision = match self.compare(champion).await? {
                Ok(decision) => decision,
                Err(reason) => return Ok(failed_step(&reason)),
            };
            match remaining.next() {
                Some(next) if decision.promotes() => champion = Some(next),
                Some(_) | None => break decision,
            }
        };
        self.fail_if_rolled_back(&champions, &mut decision).await?;

        let evidence = decision.evidence;
        let promoted = Stage::Promoted {
            candidate,
            champion,
            evidence,
        };
        let stage = if decision.promotes() {
            if self.champions(aliased).await?.serving != champions.serving {
                // A rollback during the comparison leaves the alias in place, so only this check notices it.
                return Ok(Step::Wait);
            }
            self.move_alias(aliased).await?;
            promoted
        } else if is_promoted {
            return Ok(Step::Enter(promoted));
        } else {
            Stage::Kept { candidate, evidence }
        };
        let holdout = Some(Holdout {
            version: self.holdout.version,
            from: ranges::range(&self.holdout.spec)?.0,
        });
        Ok(match champion.zip(decision.comparison) {
            Some((champion, comparison)) => Step::Finish(
                stage,
                GateResult {
                    champion,
                    comparison,
                    holdout,
                },
            ),
            None => Step::Enter(stage),
        })
    }

    async fn champions(&self, aliased: Option<u64>) -> Result<Champions, Failure> {
        let catalog = self.executor.context.groups.sync_catalog(&self.caller).await?;
        let mut champions = Champions::of(&catalog, &self.run.pipeline, aliased);
        champions.serving.remove(&self.candidate.number);
        Ok(champions)
    }

    /// Scores both versions on the rows that the champion has not seen. The inner error says why they cannot be compared.
    async fn compare(&self, champion: Option<u64>) -> Result<Result<Decision, String>, Failure> {
        let context = &self.executor.context;
        let pipeline = self.run.pipeline.clone();
        let champion = match champion {
            Some(number) => Some(self.version(number).await?),
            None => None,
        };
        let mut rows = 0..self.holdout.rows;
        let mut caveat = String::new();
        if let Some(champion) = &champion {
            match leakage::unseen_rows(context, &self.caller, &pipeline, champion, &self.holdout).await? {
                Some(unseen) if unseen.is_empty() => {
                    return Ok(Err(self.no_unseen_rows_reason(champion.number)));
                }
                Some(unseen) => rows = unseen,
                None => {
                    caveat = format!(
                        "; the training period of version {} is unknown, so it may have been trained on these rows",
                        champion.number
                    );
                }
            }
        }
        let faults = deployment::faulty_windows(context, self.run, &self.holdout.spec).await?;
        let score = async |version: &ModelVersion| {
            self.access
                .check_gate(&self.caller, version, &self.holdout)
                .await?;
            let holdout =
                covey_datasets::dataset::for_model(context, &self.caller, &self.holdout, &version.spec)
                    .await?;
            let (mut scored, memory) = score_rows(context, version, &holdout, rows.clone()).await?;
            let removed = scored.remove_periods(&faults);
            Ok::<_, Failure>((scored, removed, memory))
        };
        let (new, removed, _new_memory) = score(&self.candidate).await?;
        if removed > 0 {
            if new.labels.is_empty() {
                let reason =
                    "inputs were broken during the whole holdout period, and the pipeline has `skip_faults`";
                return Ok(Err(reason.to_owned()));
            }
            caveat += &format!("; {removed} rows from windows with broken inputs are left out");
        }
        let old = match &champion {
            Some(champion) => Some(score(champion).await?),
            None => None,
        };
        let (old, _old_memory) = old.map(|(scored, _, memory)| (scored, memory)).unzip();
        let look = self.run.look();
        let decide = move || gate::decide(&pipeline, look, &new, old.as_ref());
        let mut decision = context.compute.run(decide).await;
        if let Ok(Decision {
            comparison: Some(comparison),
            ..
        }) = &mut decision
        {
            comparison.reason += &caveat;
        }
        Ok(decision)
    }

    /// Training is deterministic, so the same data would bring back a model that was taken out of service.
    async fn fail_if_rolled_back(
        &self,
        champions: &Champions,
        decision: &mut Decision,
    ) -> Result<(), Failure> {
        let Some(comparison) = &mut decision.comparison else {
            return Ok(());
        };
        let file = |version: &ModelVersion| version.spec.artifacts.first().map(|it| it.digest);
        for number in &champions.rolled_back {
            let rolled_back = match self.version(*number).await {
                Err(Failure::NotFound { .. }) => continue,
                version => version?,
            };
            // The first file of an imported model may only describe it.
            let is_trained = rolled_back.spec.lineage.job.is_some();
            if is_trained && file(&rolled_back) == file(&self.candidate) {
                comparison.outcome = Outcome::Fail;
                comparison.reason =
                    format!("the candidate is the same model as version {number}, which was rolled back");
            }
        }
        Ok(())
    }

    async fn move_alias(&self, expected: Option<u64>) -> Result<(), Failure> {
        let pipeline = &self.run.pipeline;
        let access = RunAccess::authorize(&self.executor.authorizer, pipeline, None).await?;
        let caller = &self.caller.clone().owned_by(access.owner());
        let change = AliasChange {
            model: pipeline.model.clone(),
            alias: pipeline.alias.clone(),
            version: Some(self.candidate.number),
            expected: Some(expected),
            reason: self.reason(),
        };
        registry::set_alias_with_id(&self.executor.context, caller, caller.request_part(0), change).await?;
        Ok(())
    }

    async fn version(&self, number: u64) -> Result<ModelVersion, Failure> {
        registry::version(
            &self.executor.context,
            &self.caller,
            &self.run.pipeline.model,
            number,
        )
        .await
    }

    /// The reason in the alias history.
    fn reason(&self) -> String {
        let run = self.run;
        format!(
            "run {} of pipeline {}: {}",
            run.number, run.pipeline.name, run.trigger
        )
    }

    fn no_unseen_rows_reason(&self, champion: u64) -> String {
        format!(
            "version {champion}, the {}, was trained on the whole time range of the hold-out set `{}@{}`, so no rows are unseen by both it \
             and version {}; the alias is unchanged, and a run as of a later time can start immediately",
            self.run.pipeline.alias, self.holdout.spec.name, self.holdout.version, self.candidate.number
        )
    }
}
