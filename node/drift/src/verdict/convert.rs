//! Converts between the stored settings and scores and those of the drift tests.

use covey_ml::drift::evidence::Reason;
use covey_ml::drift::fault::Fault;
use covey_ml::{FeatureDrift, Thresholds};
use covey_state::monitoring::monitor::{DriftReason, FeatureScore, InputFault, Monitor, ScoreEvidence};

/// A monitor's thresholds, or the defaults without a monitor.
pub(super) fn thresholds(monitor: Option<&Monitor>) -> Thresholds {
    let defaults = Thresholds::default();
    let Some(monitor) = monitor else {
        return defaults;
    };
    let (psi, jensen_shannon) = if monitor.defaults.thresholds {
        (defaults.psi, defaults.jensen_shannon)
    } else {
        (Some(monitor.psi_threshold), Some(monitor.js_threshold))
    };
    Thresholds {
        psi,
        jensen_shannon,
        kolmogorov_smirnov: monitor.ks_threshold,
        new_category_share: monitor.new_category_share,
        twofold_shares: monitor.defaults.thresholds,
        drift_share: monitor.drift_share,
        critical_changes: monitor.defaults.drift_share,
        watched: monitor.watch.iter().cloned().collect(),
        rows_min: monitor.rows_min,
        weight: defaults.weight,
    }
}

pub(super) fn feature_score(drift: &FeatureDrift) -> FeatureScore {
    let reason = drift.reason.map(|reason| match reason {
        Reason::Distribution => DriftReason::Distribution,
        Reason::Tail => DriftReason::Tail,
        Reason::Value => DriftReason::Value,
        Reason::Missing => DriftReason::Missing,
        Reason::NewCategories => DriftReason::NewCategories,
    });
    FeatureScore {
        feature: drift.feature.clone(),
        psi: drift.psi,
        js: drift.jensen_shannon,
        ks: drift.kolmogorov_smirnov,
        new_categories: drift.new_category_share,
        drifted: drift.drifted,
        evidence: Some(ScoreEvidence {
            p_value: drift.p_value,
            excess_psi: drift.psi_surplus,
            reason,
            effect: None,
            fault: drift.fault.map(|fault| match fault {
                Fault::UnitChange => InputFault::UnitChange,
                Fault::StuckValue => InputFault::StuckValue,
                Fault::NullJump => InputFault::NullJump,
            }),
            is_usual: drift.is_usual,
        }),
    }
}
