//! Models, their immutable versions, aliases and artifacts.

use covey_state::Timestamp;
use covey_state::registry::typed::TypedSignature;
use covey_state::registry::{
    AliasMove, Artifact, Lineage, Model, ModelVersion, SignatureField, TrainingLineage, Verification,
    VersionSpec,
};
use covey_state::value::FeatureKind;

use super::{InvalidField, convert_all, digest, non_empty, required, try_convert_all};
use crate::v1;

impl TryFrom<v1::Artifact> for Artifact {
    type Error = InvalidField;

    fn try_from(artifact: v1::Artifact) -> Result<Self, InvalidField> {
        let chunks = artifact.chunks.iter().enumerate();
        let chunks = chunks.map(|(position, chunk)| digest(chunk, &format!("chunks[{position}]")));
        Ok(Self {
            chunks: chunks.collect::<Result<_, _>>()?,
            digest: digest(&artifact.sha256, "sha256")?,
            name: artifact.name,
            bytes: artifact.bytes,
        })
    }
}

impl From<Artifact> for v1::Artifact {
    fn from(artifact: Artifact) -> Self {
        Self {
            name: artifact.name,
            bytes: artifact.bytes,
            sha256: artifact.digest.to_string(),
            chunks: artifact.chunks.iter().map(ToString::to_string).collect(),
        }
    }
}

/// Derives the newest version from the model record. The caller adds aliases, which are separate records.
impl From<Model> for v1::Model {
    fn from(model: Model) -> Self {
        let newest_version = model.newest_version();
        let protected = model.protected.into_iter().map(|(alias, protection)| {
            let pending = protection.approval.map(|approval| v1::model::Approval {
                by: approval.by,
                version: approval.version.unwrap_or(0),
            });
            (alias, pending.unwrap_or_default())
        });
        Self {
            protected: protected.collect(),
            newest_version,
            name: model.name,
            description: model.description,
            created_at_micros: model.created_at.micros(),

            aliases: std::collections::BTreeMap::new(),
        }
    }
}

impl TryFrom<v1::SignatureField> for SignatureField {
    type Error = InvalidField;

    fn try_from(field: v1::SignatureField) -> Result<Self, InvalidField> {
        let kind = match v1::FeatureKind::try_from(field.kind) {
            Ok(v1::FeatureKind::Numeric) => FeatureKind::Numeric,
            Ok(v1::FeatureKind::Categorical) => FeatureKind::Categorical,
            Ok(v1::FeatureKind::Unspecified) => return Err(InvalidField::new("kind", "no kind is given")),
            Err(_) => {
                return Err(InvalidField::new(
                    "kind",
                    format!("`{}` is not a known kind", field.kind),
                ));
            }
        };
        Ok(Self {
            name: field.name,
            kind,
        })
    }
}

impl From<SignatureField> for v1::SignatureField {
    fn from(field: SignatureField) -> Self {
        let kind = match field.kind {
            FeatureKind::Numeric => v1::FeatureKind::Numeric,
            FeatureKind::Categorical => v1::FeatureKind::Categorical,
        };
        Self {
            name: field.name,
            kind: kind.into(),
        }
    }
}

impl From<v1::Lineage> for Lineage {
    fn from(lineage: v1::Lineage) -> Self {
        Self {
            job: non_empty(lineage.job),
            dataset: non_empty(lineage.dataset).map(|name| (name, lineage.dataset_version)),
            view_versions: lineage.view_versions,
            training: lineage.training.map(|it| Box::new(it.into())),
            trained_until: lineage.trained_until_micros.map(Timestamp::from_micros),
        }
    }
}

impl From<Lineage> for v1::Lineage {
    fn from(lineage: Lineage) -> Self {
        let (dataset, dataset_version) = lineage.dataset.unwrap_or_default();
        Self {
            job: lineage.job.unwrap_or_default(),
            dataset,
            dataset_version,
            view_versions: lineage.view_versions,
            training: lineage.training.map(|it| (*it).into()),
            trained_until_micros: lineage.trained_until.map(Timestamp::micros),
        }
    }
}

impl From<v1::TrainingLineage> for TrainingLineage {
    fn from(training: v1::TrainingLineage) -> Self {
        Self {
            masked: training.masked,
            spines: training.spine_views.into_iter().collect(),
            labels: training
                .labels
                .into_iter()
                .map(|it| (it.view, it.column))
                .collect(),
            services: training.services.into_iter().collect(),
            is_legacy: training.legacy,
        }
    }
}

impl From<TrainingLineage> for v1::TrainingLineage {
    fn from(training: TrainingLineage) -> Self {
        let label = |(view, column): (String, String)| v1::training_lineage::LabelColumn { view, column };
        Self {
            masked: training.masked,
            spine_views: training.spines.into_iter().collect(),
            labels: training.labels.into_iter().map(label).collect(),
            services: training.services.into_iter().collect(),
            legacy: training.is_legacy,
        }
    }
}

impl TryFrom<v1::VersionSpec> for VersionSpec {
    type Error = InvalidField;

    fn try_from(spec: v1::VersionSpec) -> Result<Self, InvalidField> {
        let profile = non_empty(spec.profile_sha256);
        Ok(Self {
            artifacts: try_convert_all(spec.artifacts, "artifacts")?,
            algorithm: spec.algorithm,
            signature: try_convert_all(spec.signature, "signature")?,
            service: non_empty(spec.service),
            lineage: spec.lineage.unwrap_or_default().into(),
            metrics: spec.metrics,
            profile: profile.map(|text| digest(&text, "profile_sha256")).transpose()?,
            service_revision: Some(spec.service_revision).filter(|number| *number > 0),
            rules: None,
            inputs_digest: non_empty(spec.inputs_sha256)
                .map(|text| digest(&text, "inputs_sha256"))
                .transpose()?,
            verification: spec
                .verification
                .map(Verification::try_from)
                .transpose()?
                .map(Box::new),
            typed: spec
                .typed_signature
                .map(TypedSignature::try_from)
                .transpose()?
                .map(Box::new),
            classes: spec.classes,
        })
    }
}

impl From<VersionSpec> for v1::VersionSpec {
    fn from(spec: VersionSpec) -> Self {
        Self {
            artifacts: convert_all(spec.artifacts),
            algorithm: spec.algorithm,
            signature: convert_all(spec.signature),
            service: spec.service.unwrap_or_default(),
            lineage: Some(spec.lineage.into()),
            metrics: spec.metrics,
            service_revision: spec.service_revision.unwrap_or(0),
            inputs_sha256: spec
                .inputs_digest
                .map(|digest| digest.to_string())
                .unwrap_or_default(),
            profile_sha256: spec.profile.map(|digest| digest.to_string()).unwrap_or_default(),
            verification: spec.verification.map(|it| (*it).into()),
            typed_signature: spec.typed.map(|it| (*it).into()),
            classes: spec.classes,
        }
    }
}

impl TryFrom<v1::Verification> for Verification {
    type Error = InvalidField;

    fn try_from(wire: v1::Verification) -> Result<Self, InvalidField> {
        Ok(Self {
            file: digest(&wire.rows_sha256, "verification.rows_sha256")?,
            rows: wire.rows,
            relative_tolerance: wire.relative_tolerance,
            absolute_tolerance: wire.absolute_tolerance,
            largest_difference: wire.largest_difference,
        })
    }
}

impl From<Verification> for v1::Verification {
    fn from(verification: Verification) -> Self {
        Self {
            rows_sha256: verification.file.to_string(),
            rows: verification.rows,
            relative_tolerance: verification.relative_tolerance,
            absolute_tolerance: verification.absolute_tolerance,
            largest_difference: verification.largest_difference,
        }
    }
}

impl TryFrom<v1::ModelVersion> for ModelVersion {
    type Error = InvalidField;

    fn try_from(version: v1::ModelVersion) -> Result<Self, InvalidField> {
        let spec = required(version.spec, "spec")?;
        Ok(Self {
            model: version.model,
            number: version.number,
            spec: spec
                .try_into()
                .map_err(|error: InvalidField| error.within("spec"))?,
            created_at: Timestamp::from_micros(version.created_at_micros),
            created_by: version.created_by,
        })
    }
}

impl From<ModelVersion> for v1::ModelVersion {
    fn from(version: ModelVersion) -> Self {
        Self {
            model: version.model,
            number: version.number,
            spec: Some(version.spec.into()),
            created_at_micros: version.created_at.micros(),
            created_by: version.created_by,
            personal: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

impl From<AliasMove> for v1::AliasMove {
    fn from(change: AliasMove) -> Self {
        Self {
            version: change.version.unwrap_or(0),
            previous: change.previous.unwrap_or(0),
            at_micros: change.at.micros(),
            by: change.by,
            reason: change.reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;

    use super::*;

    fn version() -> ModelVersion {
        let digest = Digest::of(b"model");
        let artifact = Artifact {
            name: "model.json".to_owned(),
            bytes: 5,
            digest,
            chunks: vec![digest, digest],
        };
        let signature = vec![
            SignatureField {
                name: "weather__temp".to_owned(),
                kind: FeatureKind::Numeric,
            },
            SignatureField {
                name: "carrier".to_owned(),
                kind: FeatureKind::Categorical,
            },
        ];
        let lineage = Lineage {
            trained_until: Some(Timestamp::from_micros(7)),
            job: Some("j".to_owned()),
            dataset: Some(("d".to_owned(), 4)),
            view_versions: [("weather".to_owned(), 2)].into(),
            training: Some(Box::new(TrainingLineage {
                masked: vec!["carrier".to_owned()],
                spines: ["flights".to_owned()].into(),
                labels: [("flights".to_owned(), "late".to_owned())].into(),
                services: ["delays".to_owned()].into(),
                is_legacy: true,
            })),
        };
        let spec = VersionSpec {
            artifacts: vec![artifact],
            algorithm: "logistic_regression".to_owned(),
            signature,
            service: None,
            lineage,
            metrics: [("auc".to_owned(), 0.75)].into(),
            profile: Some(digest),
            classes: ["late", "on time"].map(str::to_owned).to_vec(),
            service_revision: None,
            rules: None,
            inputs_digest: None,
            verification: None,
            typed: None,
        };
        let created_at = Timestamp::from_micros(5);
        ModelVersion {
            model: "delay".to_owned(),
            number: 2,
            spec,
            created_at,
            created_by: "ada".to_owned(),
        }
    }

    #[test]
    fn versions_round_trip() {
        let version = version();
        assert_eq!(
            ModelVersion::try_from(v1::ModelVersion::from(version.clone())),
            Ok(version)
        );
    }

    #[test]
    fn invalid_digest_is_reported_with_its_path() {
        let mut wire = v1::ModelVersion::from(version());
        wire.spec.as_mut().unwrap().artifacts[0].chunks[1] = "abc".to_owned();
        assert_eq!(
            ModelVersion::try_from(wire).unwrap_err().field,
            "spec.artifacts[0].chunks[1]"
        );
    }
}
