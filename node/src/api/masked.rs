//! Answers without the personal data that their receiver may not see. What that is, [`Sight`] says.

use covey_proto::v1;
use covey_state::catalog::FeatureService;
use covey_state::dataset::{DatasetManifest, Spine};
use covey_state::registry::ModelVersion;

use crate::access::Sight;
use crate::error::Failure;

/// Features as they were read. A hidden one has neither values nor a status.
pub(super) fn online(mut reply: v1::GetOnlineFeaturesReply, sight: &Sight) -> v1::GetOnlineFeaturesReply {
    let hidden = reply
        .features
        .as_mut()
        .map(|table| empty(table, sight))
        .unwrap_or_default();
    for position in hidden {
        if let Some(column) = reply.statuses.get_mut(position) {
            column.statuses.fill(v1::FeatureStatus::Masked.into());
        }
    }
    reply
}

/// A prediction with the features that it was made of, and what they add to it.
pub(super) fn prediction(mut reply: v1::PredictReply, sight: &Sight) -> v1::PredictReply {
    if let Some(table) = &mut reply.features {
        empty(table, sight);
    }
    if let Some(explained) = &mut reply.explanations {
        let inputs = explained.inputs.iter().enumerate();
        let hidden = inputs.filter(|(_, input)| sight.hides(input));
        // The last value of each row and margin belongs to no input.
        let width = explained.inputs.len() + 1;
        for position in hidden.map(|(position, _)| position).collect::<Vec<_>>() {
            explained
                .values
                .iter_mut()
                .skip(position)
                .step_by(width)
                .for_each(|value| *value = f64::NAN);
        }
    }
    reply
}

/// A refused row of a view. Its reason may quote the value that it is about.
pub(super) fn letter(mut letter: v1::DeadLetter, view: &str, sight: &Sight) -> v1::DeadLetter {
    let columns = letter.row.iter_mut().flat_map(|row| &mut row.columns);
    for column in columns.filter(|column| sight.hides_of(view, &column.name)) {
        column.values.fill(v1::Value::default());
        let quoted = format!("`{}`", column.name);
        if letter.reason.contains(&quoted) {
            letter.reason =
                format!("column {quoted} does not fit; why is not shown, because it has personal data");
        }
    }
    letter
}

/// The verdict on a window.
pub(super) fn drift(mut report: v1::DriftReport, sight: &Sight) -> v1::DriftReport {
    for score in &mut report.scores {
        if sight.hides(&score.feature) {
            *score = v1::FeatureScore {
                feature: std::mem::take(&mut score.feature),
                masked: true,
                ..v1::FeatureScore::default()
            };
        }
    }
    report
}

/// The view whose rows are the examples of a training set, if they come from one.
pub(super) fn view_of(spine: &Spine) -> Option<&str> {
    match spine {
        Spine::View { view, .. } => Some(view),
        Spine::File { .. } | Spine::Served { .. } => None,
    }
}

/// Whether a column of a training set is hidden, which has features and columns of the view with its examples.
pub(super) fn hides(sight: &Sight, view: Option<&str>, column: &str) -> bool {
    let is_hidden_in = |view| {
        let mut origins = sight.origins(column).into_iter();
        sight.hides_of(view, column) || origins.any(|origin| sight.hides_of(view, &origin))
    };
    sight.hides(column) || view.is_some_and(is_hidden_in)
}

/// The columns of a training set that hold personal data which is hidden.
pub(super) fn hidden_columns(manifest: &DatasetManifest, sight: &Sight) -> Vec<String> {
    let view = view_of(&manifest.spec.spine);
    let columns = manifest.columns.iter();
    let filled = columns.filter(|column| !manifest.masked.contains(column));
    filled
        .filter(|column| hides(sight, view, column))
        .cloned()
        .collect()
}

/// A training set. Whoever may not see all of its columns does not get the hashes by which its file is fetched.
pub(super) fn dataset(manifest: DatasetManifest, sight: &Sight) -> v1::DatasetManifest {
    let personal = hidden_columns(&manifest, sight);
    let reply = v1::DatasetManifest::from(manifest);
    if personal.is_empty() {
        return reply;
    }
    v1::DatasetManifest {
        artifact: None,
        content_sha256: String::new(),
        personal,
        ..reply
    }
}

/// A version of a model. The files of one that was trained here hold categories and bounds of its inputs, so they are given out as
/// training sets are.
pub(super) fn version(version: ModelVersion, sight: &Sight) -> v1::ModelVersion {
    let is_trained_here = version.spec.lineage.dataset.is_some();
    let inputs = version.spec.signature.iter().map(|input| &input.name);
    let personal: Vec<String> = match is_trained_here {
        true => inputs.filter(|input| sight.hides(input)).cloned().collect(),
        false => Vec::new(),
    };
    let mut reply = v1::ModelVersion::from(version);
    if let Some(spec) = reply.spec.as_mut().filter(|_| !personal.is_empty()) {
        spec.artifacts.clear();
        spec.profile_sha256.clear();
    }
    v1::ModelVersion { personal, ..reply }
}

/// The report of a version. The slices of a feature tell its values.
pub(super) fn report(mut report: v1::ModelReport, sight: &Sight) -> v1::ModelReport {
    report.slices.retain(|slice| !sight.hides(&slice.feature));
    report
}

/// A job. `is_hidden` says that its rows are those of a training set that the caller does not get either.
pub(super) fn job(mut job: v1::Job, is_hidden: bool) -> v1::Job {
    if is_hidden {
        job.output.clear();
        if let Some(batch) = job.spec.as_mut().and_then(|spec| spec.batch.as_mut()) {
            batch.file.clear();
        }
    }
    job
}

/// Refuses a declaration that would show personal data to whoever makes it.
pub(super) fn check_marks(views: &[covey_state::catalog::FeatureView], sight: &Sight) -> Result<(), Failure> {
    for view in views {
        let plain = view.columns.iter().filter(|column| !column.pii);
        if let Some(column) = plain
            .into_iter()
            .find(|column| sight.hides_of(&view.name, &column.name))
        {
            let (view, column) = (&view.name, &column.name);
            return Err(Failure::Denied {
                reason: format!(
                    "column `{column}` of view `{view}` has personal data: only who may read column/{view}__{column} may \
                     declare it without `pii`"
                ),
            });
        }
    }
    Ok(())
}

/// Refuses a transformation of personal data that whoever declares it may not see: its name would be hidden from others for ever.
pub(super) fn check_transformations(services: &[FeatureService], sight: &Sight) -> Result<(), Failure> {
    for transformation in services.iter().flat_map(|service| &service.transformations) {
        let mut inputs = transformation.expression.features().into_iter();
        if let Some(input) = inputs.find(|input| sight.hides(input)) {
            let name = &transformation.name;
            let reason = format!(
                "transformation `{name}` reads `{input}`, which has personal data that you may not see"
            );
            return Err(Failure::Denied { reason });
        }
    }
    Ok(())
}

/// Empties the hidden columns, and returns their positions.
fn empty(table: &mut v1::Table, sight: &Sight) -> Vec<usize> {
    let columns = table.columns.iter_mut().enumerate();
    let hidden = columns.filter(|(_, column)| sight.hides(&column.name));
    hidden
        .map(|(position, column)| {
            column.values.fill(v1::Value::default());
            position
        })
        .collect()
}
