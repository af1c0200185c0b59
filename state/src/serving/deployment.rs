//! Deployments: the desired state of serving, which every node reconciles into running replicas.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::revision::ServiceRef;
use crate::catalog::rule_features::{RuleFeatures, RulesService};
use crate::id::{NodeId, Timestamp};
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::serving::ensemble::{Ensemble, Member};
use crate::serving::labels::LabelPolicy;
use crate::serving::outputs::Output;
use crate::serving::retrieval::Retrieval;
use crate::serving::rollout::{Progress, Rollout};
use crate::serving::scaling::{AutoscalingState, Scaling};
use crate::time_span::DAY;

/// Default prediction log retention, in microseconds. Outcomes such as chargebacks take months.
pub const PREDICTION_LOG_RETENTION_MICROS: i64 = 400 * DAY;

/// The smallest `max_staleness`. A healthy replica can prove no tighter bound without a request to its leader.
pub const MAX_STALENESS_MICROS_MIN: i64 = 2_000_000;

/// The smallest `max_input_lag`. A healthy stream takes a few seconds to acknowledge its writes, and a node to measure that.
pub const MAX_INPUT_LAG_MICROS_MIN: i64 = 5_000_000;

/// Which version a deployment serves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub enum Target {
    /// The version that the alias points to.
    #[n(0)]
    Alias(#[n(0)] String),
    /// A pinned version.
    #[n(1)]
    Version(#[n(0)] u64),
}

/// The service revision that a deployment provides to versions without a feature service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DefaultService {
    #[n(0)]
    pub name: String,
    /// The pinned revision.
    #[n(1)]
    pub revision: u64,
}

/// A deployment as declared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Deployment {
    /// Unique name, which prediction requests carry.
    #[n(0)]
    pub name: String,
    /// The model's name.
    #[n(1)]
    pub model: String,
    /// Which version of it.
    #[n(2)]
    pub target: Target,
    /// How many replicas to run, spread over nodes.
    #[n(3)]
    pub replicas: u32,
    /// Maximum queued requests per replica; excess requests are rejected.
    #[n(4)]
    pub queue_limit: u32,
    /// Whether predictions are logged so that late labels can be joined to them.
    #[n(5)]
    pub log_predictions: bool,
    /// Prediction log retention, in microseconds; `None`: [`crate::serving::deployment::PREDICTION_LOG_RETENTION_MICROS`].
    #[n(6)]
    #[serde(skip)]
    pub log_retention_micros: Option<i64>,
    /// Other models that contribute to its predictions; `None` for a single model.
    #[n(7)]
    #[serde(skip)]
    pub ensemble: Option<Ensemble>,
    /// The rollout strategy. With `None`, each replica switches to a new version as soon as it is loaded.
    #[n(8)]
    #[serde(skip)]
    pub rollout: Option<Rollout>,
    /// The autoscaling policy, which overrides `replicas`.
    #[n(9)]
    #[serde(skip)]
    pub scaling: Option<Scaling>,
    /// When labels are complete, and what a missing label means. With `None`, every prediction counts as mature.
    #[n(10)]
    #[serde(skip)]
    pub labels: Option<LabelPolicy>,
    /// The values that are computed from each prediction, in order.
    #[cbor(n(11), skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub outputs: Vec<Output>,
    /// How it finds the candidates for a recommendation; `None` if it only predicts.
    #[n(12)]
    #[serde(skip)]
    pub retrieval: Option<Box<Retrieval>>,
    /// The share of predictions that are logged; `None` for all. See [`crate::monitoring::prediction_log::LogSample`].
    #[n(13)]
    #[serde(skip)]
    pub log_sample: Option<f64>,
    /// The largest staleness of the features that it scores, in microseconds; `None` for no limit.
    #[n(18)]
    #[serde(skip)]
    pub max_staleness_micros: Option<i64>,
    /// The service whose features the outputs and the retrieval read before those of the model's revision.
    #[n(19)]
    #[serde(skip)]
    pub rules_service: Option<Box<RulesService>>,
    /// How far the features that it scores may be behind their sources and streams, in microseconds; `None` for no limit.
    #[n(20)]
    #[serde(skip)]
    pub max_input_lag_micros: Option<i64>,
}

impl Deployment {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            name: _, model: _, target: _, replicas: _, queue_limit: _, log_predictions: _, log_retention_micros, ensemble, rollout, scaling, labels,
            outputs, retrieval, log_sample, max_staleness_micros, rules_service, max_input_lag_micros,
        } = self;
        needs([
            (Feature::Autoscaling, scaling.is_some()),
            (Feature::Ensembles, ensemble.is_some()),
            (Feature::PredictionLog, log_retention_micros.is_some()),
            (Feature::Rollouts, rollout.is_some()),
            (Feature::ClusteredComparisons, rollout.iter().any(|it| it.limits.days_min.is_some())),
            (Feature::Comparisons, rollout.iter().any(|it| !it.limits.quality.is_empty())),
            (Feature::DegradedMode, max_staleness_micros.is_some()),
            (Feature::ComputedFeatures, outputs.iter().flat_map(|it| it.expressions()).any(|it| it.expression.needs_v5())),
            (Feature::ComputedFeatures, retrieval.iter().flat_map(|it| &it.filter).any(|it| it.expression.needs_v5())),
            (Feature::DeploymentOutputs, !outputs.is_empty() || retrieval.is_some()),
            (Feature::InputLag, max_input_lag_micros.is_some()),
            (Feature::LabelPolicies, labels.is_some()),
            (Feature::Revisions, ensemble.iter().any(Ensemble::is_service_only)),
            (Feature::RulesService, rules_service.is_some()),
            (Feature::SpreadLogs, log_sample.is_some()),
        ])
    }

    /// The names that its outputs and its retrieval read, apart from those of steps and outputs. They may repeat.
    pub fn rule_inputs(&self) -> impl Iterator<Item = &str> {
        let is_computed = |name: &str| {
            let mut steps = self.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
            steps.any(|step| step.input == name) || self.outputs.iter().any(|it| it.name() == name)
        };
        let selectors = self.retrieval.iter().flat_map(|it| it.selectors());
        let names = self.outputs.iter().flat_map(Output::inputs).chain(selectors);
        names.filter(move |name| !is_computed(name))
    }

    /// The definitions of its rules service.
    pub fn rules_reference(&self) -> Option<ServiceRef<'_>> {
        self.rules_service.as_deref().map(RulesService::reference)
    }

    /// What it reads from its rules service.
    pub fn rule_features(&self) -> Option<RuleFeatures> {
        Some(RuleFeatures {
            service: self.rules_service.as_deref()?.clone(),
            names: self.rule_inputs().map(str::to_owned).collect(),
        })
    }

    /// Its primary model.
    pub fn primary(&self) -> Member {
        Member {
            model: self.model.clone(),
            target: self.target.clone(),
        }
    }

    /// The aliases that its primary model, its ensemble members and its fallback track, each with its model.
    pub fn aliases(&self) -> Vec<(&str, &str)> {
        let mut targets = vec![(&self.model, &self.target)];
        if let Some(ensemble) = &self.ensemble {
            let members = ensemble.members().into_iter().map(|(_, member)| member);
            let others = members.chain(ensemble.fallback_member());
            targets.extend(others.map(|member| (&member.model, &member.target)));
        }
        let aliases = targets.into_iter().filter_map(|(model, target)| match target {
            Target::Alias(alias) => Some((model.as_str(), alias.as_str())),
            Target::Version(_) => None,
        });
        aliases.collect()
    }

    /// The names of all its models, including the fallback.
    pub fn model_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::from([self.model.as_str()]);
        if let Some(ensemble) = &self.ensemble {
            let members = ensemble.members().into_iter().map(|(_, member)| member);
            names.extend(
                members
                    .chain(ensemble.fallback_member())
                    .map(|it| it.model.as_str()),
            );
        }
        names
    }

    /// Whether its primary model or any ensemble member tracks this alias.
    pub fn follows(&self, model: &str, alias: &str) -> bool {
        self.aliases().contains(&(model, alias))
    }

    /// The feature service for versions that have none. `None` if several models share one feature read.
    pub fn default_service(&self) -> Option<&str> {
        let ensemble = self.ensemble.as_ref().filter(|it| it.members().is_empty())?;
        ensemble.service.as_deref()
    }

    /// Whether replacing this declaration with `next` keeps the pinned service revision. A default service stays pinned across
    /// versions, because rollouts and rollbacks serve earlier ones.
    pub fn keeps_pin(&self, next: &Self) -> bool {
        let service = self.default_service();
        self.has_models_of(next)
            || service.is_some() && service == next.default_service() && self.model == next.model
    }

    /// Whether both declare the same models, combined in the same way.
    pub fn has_models_of(&self, other: &Self) -> bool {
        self.primary() == other.primary() && self.ensemble == other.ensemble
    }
}

/// A stored deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct DeploymentRecord {
    /// The declaration.
    #[n(0)]
    pub spec: Deployment,
    /// Starts at 1 and increments whenever the declaration or placement changes.
    #[n(1)]
    pub revision: u64,
    /// Where the replicas run: one entry per replica.
    #[n(2)]
    pub placement: Vec<NodeId>,
    /// When it last changed.
    #[n(3)]
    pub changed_at: Timestamp,
    /// Rollout state, if a rollout is declared or a version was rolled back.
    #[n(4)]
    #[serde(skip)]
    pub progress: Option<Progress>,
    /// The replica count, if autoscaling has changed it.
    #[n(5)]
    #[serde(skip)]
    pub scaled: Option<AutoscalingState>,
    /// The last version change that the alias history does not record: the old and the new version, and when the new one was last
    /// known to serve.
    #[n(6)]
    #[serde(skip)]
    pub last_switch: Option<(u64, u64, Timestamp)>,
    /// The revision of the service that the ensemble names, as of its last change.
    #[n(7)]
    #[serde(skip)]
    pub service_revision: Option<u64>,
    /// If `log_sample` was lowered: the largest earlier share, and until when nodes may hold unflushed predictions of it.
    #[n(8)]
    #[serde(skip)]
    pub earlier_log_sample: Option<(f64, Timestamp)>,
    /// The last approval of a change; see [`Self::pending_approval`].
    #[n(10)]
    #[serde(skip)]
    pub approval: Option<Box<crate::serving::approval::ChangeApproval>>,
    /// Its owner, since cluster version 4.
    #[n(12)]
    #[serde(skip)]
    pub owner: Option<crate::access::WorkOwner>,
    /// The log index of its creation, which distinguishes it from deleted deployments of its name. Since cluster version 4.
    #[n(13)]
    #[serde(skip)]
    pub incarnation: Option<u64>,
}

impl DeploymentRecord {
    /// The desired replica count.
    pub fn replicas(&self) -> u32 {
        let Some(scaling) = &self.spec.scaling else {
            return self.spec.replicas;
        };
        let scaled = self.scaled.as_ref().map(|scaled| scaled.replicas);
        scaled.map_or(scaling.initial_replicas(), |replicas| {
            replicas.clamp(scaling.min, scaling.max)
        })
    }

    /// The spec that its replicas serve: the declaration, pinned to the rollout's stable version if there is one.
    pub fn effective_spec(&self) -> Deployment {
        let stable = self.progress.as_ref().map(|progress| progress.stable);
        let target = stable.filter(|stable| *stable > 0).map(Target::Version);
        Deployment {
            target: target.unwrap_or_else(|| self.spec.target.clone()),
            ..self.spec.clone()
        }
    }

    /// The current rollout's candidate version.
    pub fn candidate(&self) -> Option<Member> {
        let current = self.progress.as_ref()?.current.as_ref()?;
        Some(Member {
            model: self.spec.model.clone(),
            target: Target::Version(current.version),
        })
    }

    /// The definitions of the service that the ensemble names, if any.
    pub fn pinned_service(&self) -> Option<ServiceRef<'_>> {
        let name = self.spec.ensemble.as_ref()?.service.as_ref()?;
        Some(ServiceRef::pinned(name, self.service_revision))
    }
}
