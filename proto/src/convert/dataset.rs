//! Training sets: their specifications and manifests.

use covey_state::catalog::calendar::Calendar;
use covey_state::jobs::dataset::{
    DatasetManifest, DatasetSpec, ExampleFilter, GridCalendar, GridOptions, GridSpine, LabelFunction,
    NegativeSampling, Spine,
};
use covey_state::rows::read::Cutoff;
use covey_state::serving::labels::LabelRule;
use covey_state::{GroupId, Timestamp};

use super::{InvalidField, digest, expression, non_empty, required};
use crate::v1;
use crate::v1::spine::{FileSpine, Kind, ServedSpine, ViewSpine};

impl TryFrom<v1::Spine> for Spine {
    type Error = InvalidField;

    fn try_from(spine: v1::Spine) -> Result<Self, InvalidField> {
        match required(spine.kind, "kind")? {
            Kind::View(from) => Ok(Self::View {
                view: from.view,
                timestamp: non_empty(from.timestamp),
                from: Timestamp::from_micros(from.from_micros),
                until: Timestamp::from_micros(from.until_micros),
            }),
            Kind::File(from) => {
                let artifact = required(from.artifact, "file.artifact")?;
                let artifact = artifact
                    .try_into()
                    .map_err(|error: InvalidField| error.within("file.artifact"))?;
                Ok(Self::File {
                    artifact,
                    timestamp: from.timestamp,
                })
            }
            Kind::Grid(grid) => grid.try_into().map(Self::Grid),
            Kind::Served(from) => Ok(Self::Served {
                deployment: from.deployment,
                from: from.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros),
                until: from.until_micros.map_or(Timestamp::MAX, Timestamp::from_micros),
            }),
        }
    }
}

impl TryFrom<v1::spine::GridSpine> for GridSpine {
    type Error = InvalidField;

    fn try_from(wire: v1::spine::GridSpine) -> Result<Self, InvalidField> {
        let function = wire.function.parse::<LabelFunction>();
        let periods = wire.calendar.map(Calendar::try_from).transpose();
        let periods = periods.map_err(|error| error.within("grid"))?;
        let every = wire.every_periods;
        let grid = Self {
            view: wire.view,
            from: Timestamp::from_micros(wire.from_micros),
            until: Timestamp::from_micros(wire.until_micros),
            every_micros: wire.every_micros,
            period_micros: wire.period_micros,
            horizons: wire.horizons,
            function: function.map_err(|reason| InvalidField::new("grid.function", reason))?,
            delay_micros: wire.delay_micros,
            options: GridOptions {
                skip_empty: wire.skip_empty,
                skip_inactive: wire.skip_inactive,
            },
            calendar: periods.map(|periods| Box::new(GridCalendar { periods, every })),
        };
        grid.validate()
            .map_err(|(field, reason)| InvalidField::new(field, reason).within("grid"))?;
        Ok(grid)
    }
}

impl From<Spine> for v1::Spine {
    fn from(spine: Spine) -> Self {
        let kind = match spine {
            Spine::View {
                view,
                timestamp,
                from,
                until,
            } => Kind::View(ViewSpine {
                view,
                timestamp: timestamp.unwrap_or_default(),
                from_micros: from.micros(),
                until_micros: until.micros(),
                keep_ties: false,
                at_arrival: false,
                filter: String::new(),
            }),
            Spine::Grid(grid) => Kind::Grid(v1::spine::GridSpine {
                view: grid.view,
                from_micros: grid.from.micros(),
                until_micros: grid.until.micros(),
                every_micros: grid.every_micros,
                period_micros: grid.period_micros,
                horizons: grid.horizons,
                function: grid.function.name().to_owned(),
                delay_micros: grid.delay_micros,
                skip_empty: grid.options.skip_empty,
                skip_inactive: grid.options.skip_inactive,
                every_periods: grid.calendar.as_ref().map_or(0, |it| it.every),
                calendar: grid.calendar.map(|it| it.periods.into()),
            }),
            Spine::File { artifact, timestamp } => Kind::File(FileSpine {
                artifact: Some(artifact.into()),
                timestamp,
            }),
            Spine::Served {
                deployment,
                from,
                until,
            } => Kind::Served(ServedSpine {
                deployment,
                from_micros: (from != Timestamp::MIN).then_some(from.micros()),
                until_micros: (until != Timestamp::MAX).then_some(until.micros()),
                recompute: false,
            }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::DatasetSpec> for DatasetSpec {
    type Error = InvalidField;

    fn try_from(spec: v1::DatasetSpec) -> Result<Self, InvalidField> {
        let spine = required(spec.spine, "spine")?;
        let sampling = spec
            .negative_sampling
            .map(|it| NegativeSampling::new(it.fraction, it.seed));
        let sampling = sampling
            .transpose()
            .map_err(|reason| InvalidField::new("negative_sampling.fraction", reason))?;
        if let Some(Kind::View(view)) = &spine.kind
            && view.at_arrival
            && !view.timestamp.is_empty()
        {
            let reason = format!(
                "it reads as of the event time, so it cannot be combined with the `timestamp` `{}`",
                view.timestamp
            );
            return Err(InvalidField::new("spine.at_arrival", reason));
        }
        if !spec.keep.is_empty() && matches!(&spine.kind, Some(Kind::Served(_) | Kind::Grid(_))) {
            return Err(InvalidField::new(
                "keep",
                "a grid or a prediction log has no other columns; omit it",
            ));
        }
        let filter = match &spine.kind {
            Some(Kind::View(view)) if !view.filter.is_empty() => {
                Some(Box::new(example_filter(&view.filter)?))
            }
            _ => None,
        };
        Ok(Self {
            name: spec.name,
            service: spec.service,
            at_arrival: matches!(&spine.kind, Some(Kind::View(view)) if view.at_arrival),
            keep_ties: matches!(&spine.kind, Some(Kind::View(view)) if view.keep_ties),
            recompute: matches!(&spine.kind, Some(Kind::Served(served)) if served.recompute),
            spine: spine
                .try_into()
                .map_err(|error: InvalidField| error.within("spine"))?,
            label: non_empty(spec.label),
            keep: spec.keep,
            sampling,
            filter,
        })
    }
}

fn example_filter(text: &str) -> Result<ExampleFilter, InvalidField> {
    let parsed = expression::parse(text).map_err(|reason| InvalidField::new("spine.filter", reason))?;
    Ok(ExampleFilter {
        text: text.to_owned(),
        expression: parsed,
    })
}

impl From<DatasetSpec> for v1::DatasetSpec {
    fn from(spec: DatasetSpec) -> Self {
        let mut spine = v1::Spine::from(spec.spine);
        match &mut spine.kind {
            Some(Kind::View(view)) => {
                view.keep_ties = spec.keep_ties;
                view.at_arrival = spec.at_arrival;
                view.filter = spec.filter.map(|it| it.text).unwrap_or_default();
            }
            Some(Kind::Served(served)) => served.recompute = spec.recompute,
            Some(Kind::File(_) | Kind::Grid(_)) | None => {}
        }
        Self {
            name: spec.name,
            service: spec.service,
            spine: Some(spine),
            label: spec.label.unwrap_or_default(),
            keep: spec.keep,
            negative_sampling: spec.sampling.map(|sampling| v1::NegativeSampling {
                fraction: sampling.fraction(),
                seed: sampling.seed,
            }),
        }
    }
}

impl TryFrom<v1::DatasetManifest> for DatasetManifest {
    type Error = InvalidField;

    fn try_from(manifest: v1::DatasetManifest) -> Result<Self, InvalidField> {
        let spec = required(manifest.spec, "spec")?;
        let artifact = required(manifest.artifact, "artifact")?;
        let positions = manifest.log_indexes.into_iter();
        Ok(Self {
            spec: spec
                .try_into()
                .map_err(|error: InvalidField| error.within("spec"))?,
            version: manifest.version,
            log_indexes: positions
                .map(|position| (GroupId::new(position.group), position.index))
                .collect(),
            view_versions: manifest.view_versions,
            artifact: artifact
                .try_into()
                .map_err(|error: InvalidField| error.within("artifact"))?,
            rows: manifest.rows,
            columns: manifest.columns,
            partitions: manifest.partitions,
            content: digest(&manifest.content_sha256, "content_sha256")?,
            created_at: Timestamp::from_micros(manifest.created_at_micros),
            cutoff: if manifest.before { Cutoff::Before } else { Cutoff::UpTo },
            masked: manifest.masked,
            service_revision: Some(manifest.service_revision).filter(|number| *number > 0),
            erased_at: manifest.erased_at_micros.map(Timestamp::from_micros),
            files: super::output::files(manifest.parts, manifest.exports)?,
            part_rows: Some(manifest.part_rows).filter(|rows| *rows > 0),
            pinned_at: None,
            rewritten: (manifest.rewritten_from > 0).then_some(covey_state::jobs::dataset::Rewrite {
                from: manifest.rewritten_from,
                removed_rows: manifest.removed_rows,
            }),
            labels: manifest.label_policy.map(|policy| LabelRule {
                policy: Some(policy.into()),
                cutoff: Timestamp::from_micros(manifest.label_cutoff_micros),
            }),
            rules: None,
        })
    }
}

impl From<DatasetManifest> for v1::DatasetManifest {
    fn from(manifest: DatasetManifest) -> Self {
        let weight_column = manifest.weight_column().unwrap_or_default().to_owned();
        let positions = manifest.log_indexes.into_iter();
        Self {
            spec: Some(manifest.spec.into()),
            version: manifest.version,
            log_indexes: positions
                .map(|(group, index)| v1::LogPosition {
                    cluster: 0,
                    group: group.get(),
                    index,
                })
                .collect(),
            view_versions: manifest.view_versions,
            artifact: Some(manifest.artifact.into()),
            parts: manifest.files.parts.into_iter().map(Into::into).collect(),
            exports: manifest.files.exports,
            rows: manifest.rows,
            columns: manifest.columns,
            partitions: manifest.partitions,
            content_sha256: manifest.content.to_string(),
            created_at_micros: manifest.created_at.micros(),
            before: manifest.cutoff == Cutoff::Before,
            masked: manifest.masked,
            personal: Vec::new(),
            weight_column,
            service_revision: manifest.service_revision.unwrap_or(0),
            stale_features: Vec::new(),
            erased_at_micros: manifest.erased_at.map(Timestamp::micros),
            part_rows: manifest.part_rows.unwrap_or(0),
            rewritten_from: manifest.rewritten.map_or(0, |rewrite| rewrite.from),
            removed_rows: manifest.rewritten.map_or(0, |rewrite| rewrite.removed_rows),
            label_cutoff_micros: manifest.labels.as_ref().map_or(0, |rule| rule.cutoff.micros()),
            label_policy: manifest.labels.and_then(|rule| rule.policy).map(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;
    use covey_state::registry::Artifact;

    use super::*;

    fn artifact() -> Artifact {
        let digest = Digest::of(b"rows");
        Artifact {
            name: "rows.parquet".to_owned(),
            bytes: 4,
            digest,
            chunks: vec![digest],
        }
    }

    fn manifest(spine: Spine) -> DatasetManifest {
        let spec = DatasetSpec {
            sampling: None,
            name: "d".to_owned(),
            service: "s".to_owned(),
            spine,
            label: Some("late".to_owned()),
            keep_ties: false,
            recompute: false,
            at_arrival: false,
            keep: Vec::new(),
            filter: None,
        };
        DatasetManifest {
            part_rows: Some(2),
            rewritten: Some(covey_state::jobs::dataset::Rewrite {
                from: 2,
                removed_rows: 1,
            }),
            pinned_at: None,
            spec,
            version: 3,
            log_indexes: [(GroupId::new(2), 9)].into(),
            view_versions: [("weather".to_owned(), 1)].into(),
            artifact: artifact(),
            rows: 5,
            columns: vec!["temp".to_owned()],
            partitions: vec![3, 2],
            content: Digest::of(b"rows"),
            created_at: Timestamp::from_micros(11),
            cutoff: Cutoff::Before,
            masked: vec!["temp".to_owned()],
            erased_at: Some(Timestamp::from_micros(12)),
            files: covey_state::registry::output_files::OutputFiles::default(),
            service_revision: None,
            labels: None,
            rules: None,
        }
    }

    #[test]
    fn manifests_round_trip_for_every_spine() {
        let from = Timestamp::from_micros(1);
        let until = Timestamp::from_micros(2);
        let view = Spine::View {
            view: "flights".to_owned(),
            timestamp: None,
            from,
            until,
        };
        let file = Spine::File {
            artifact: artifact(),
            timestamp: "at".to_owned(),
        };
        let served = |until| Spine::Served {
            deployment: "live".to_owned(),
            from,
            until,
        };
        for spine in [view, file, served(until), served(Timestamp::MAX)] {
            let manifest = manifest(spine);
            assert_eq!(
                DatasetManifest::try_from(v1::DatasetManifest::from(manifest.clone())),
                Ok(manifest)
            );
        }
    }

    #[test]
    fn spec_without_spine_is_rejected() {
        let error = DatasetSpec::try_from(v1::DatasetSpec::default()).unwrap_err();
        assert_eq!(error.field, "spine");
    }
}
