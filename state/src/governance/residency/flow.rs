//! The edges of the dependency graph along which data is copied, in the direction of the copy.
//!
//! Services, columns and aliases store no data, so they are never the target of a flow.

use crate::governance::graph::{Kind, Vertex};
use crate::jobs::dataset::{DatasetSpec, Spine};
use crate::jobs::job::JobSpec;
use crate::jobs::pipeline::{Pipeline, PredictInput};
use crate::record::Record;
use crate::registry::VersionSpec;
use crate::rows::source::Source;
use crate::serving::deployment::DeploymentRecord;

/// Data of one object that another object stores or processes. A view's name may also be that of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    /// The object that has the data.
    pub from: Vertex,
    /// The object that receives it.
    pub to: Vertex,
}

impl Flow {
    /// The flows that a record declares.
    pub fn of_record(record: &Record) -> Vec<Self> {
        match record {
            // Each view of a stream receives the events of the others.
            Record::View(view) => {
                let own = Kind::View.named(&view.definition.name);
                let mut flows = Vec::new();
                if let Some(stream) = &view.definition.stream {
                    let stream = Kind::View.named(stream);
                    flows.extend(Self::between(&stream, &own));
                    // The stream keeps the joined values too.
                    for join in &view.definition.joined {
                        let joined = Kind::View.named(&join.view);
                        flows.extend(Self::between(&joined, &own));
                        flows.extend(Self::between(&joined, &stream));
                    }
                }
                flows
            }
            Record::Source(it) => of_source(&it.source),
            Record::Dataset(it) if it.erased_at.is_none() => Self::of_dataset(&it.spec, it.service_revision),
            Record::Job(job) if !job.state.is_final() => Self::of_job(&job.id, &job.spec),
            Record::Job(job) if job.erased_at.is_none() && !record.files().is_empty() => {
                Self::of_job(&job.id, &job.spec)
            }
            Record::ModelVersion(it) => of_version(&it.model, &it.spec),
            Record::Deployment(it) => of_deployment(it),
            Record::Pipeline(it) => of_pipeline(it),
            _ => Vec::new(),
        }
    }

    /// The flows into a dataset that reads this revision of its service, or else the current one.
    pub fn of_dataset(spec: &DatasetSpec, revision: Option<u64>) -> Vec<Self> {
        let mut inputs = vec![Kind::Revision.at(&spec.service, revision)];
        inputs.extend(spec.spine.view().map(|view| Kind::View.named(view)));
        if let Spine::Served { deployment, .. } = &spec.spine {
            inputs.push(Kind::Deployment.named(deployment));
        }
        through(&Kind::Dataset.named(&spec.name), inputs, Vec::new())
    }

    /// The flows into and out of a job.
    pub fn of_job(id: &str, spec: &JobSpec) -> Vec<Self> {
        // A build is stored in the group of its dataset.
        if let Some(build) = &spec.build {
            return Self::of_dataset(&build.spec, build.pinned.service_revision);
        }
        let job = Kind::Job.named(id);
        let model = Kind::Model.named(&spec.model);
        let mut inputs = vec![Kind::Dataset.named(&spec.dataset)];
        let Some(batch) = &spec.batch else {
            return through(&job, inputs, vec![model]);
        };
        inputs.extend([Kind::Deployment.named(&batch.deployment), model]);
        inputs.extend(batch.input.as_ref().and_then(predict_input));
        let replayed = batch.replay.iter().flat_map(|it| &it.views);
        inputs.extend(replayed.map(|view| Kind::View.named(view)));
        through(&job, inputs, Vec::new())
    }

    /// The flows between two objects that hold the same data.
    pub fn between(one: &Vertex, other: &Vertex) -> Vec<Self> {
        let flows = [(one, other), (other, one)].map(|(from, to)| Self {
            from: from.clone(),
            to: to.clone(),
        });
        flows.into()
    }
}

/// The flows into `object` from its inputs, and from it into its outputs. Empty names stand for unused fields.
fn through(object: &Vertex, inputs: Vec<Vertex>, outputs: Vec<Vertex>) -> Vec<Flow> {
    let incoming = inputs.into_iter().map(|from| (from, object.clone()));
    let outgoing = outputs.into_iter().map(|to| (object.clone(), to));
    incoming
        .chain(outgoing)
        .filter(|(from, to)| !from.name.is_empty() && !to.name.is_empty())
        .map(|(from, to)| Flow { from, to })
        .collect()
}

/// A source's reader handles the rows of its view, and spills them when it compares tables.
pub(crate) fn of_source(source: &Source) -> Vec<Flow> {
    let view = Kind::View.named(&source.view);
    through(&Kind::Source.named(&source.name), vec![view], Vec::new())
}

pub(crate) fn of_version(model: &str, spec: &VersionSpec) -> Vec<Flow> {
    let datasets = spec.lineage.dataset.iter();
    let mut inputs: Vec<Vertex> = datasets.map(|(name, _)| Kind::Dataset.named(name)).collect();
    inputs.extend(spec.pinned_service().map(Vertex::from));
    through(&Kind::Model.named(model), inputs, Vec::new())
}

fn of_deployment(record: &DeploymentRecord) -> Vec<Flow> {
    let spec = &record.spec;
    let mut inputs = vec![Kind::Model.named(&spec.model)];
    if let Some(ensemble) = &spec.ensemble {
        let members = ensemble.members().into_iter().map(|(_, member)| member);
        let members = members.chain(ensemble.fallback_member());
        inputs.extend(members.map(|member| Kind::Model.named(&member.model)));
    }
    inputs.extend(record.pinned_service().map(Vertex::from));
    inputs.extend(spec.rules_reference().map(Vertex::from));
    let searches = spec.retrieval.iter().flat_map(|retrieval| retrieval.searches());
    inputs.extend(searches.map(|search| Kind::View.named(&search.view)));
    through(&Kind::Deployment.named(&spec.name), inputs, Vec::new())
}

fn of_pipeline(pipeline: &Pipeline) -> Vec<Flow> {
    let (inputs, output) = match &pipeline.predict {
        Some(predict) => {
            let mut inputs = Vec::from_iter(predict_input(&predict.input));
            inputs.push(Kind::Deployment.named(&predict.deployment));
            (inputs, Kind::View.named(&predict.into))
        }
        None => (
            vec![
                Kind::Dataset.named(&pipeline.dataset),
                Kind::Model.named(&pipeline.model),
            ],
            Kind::Model.named(&pipeline.model),
        ),
    };
    through(&Kind::Pipeline.named(&pipeline.name), inputs, vec![output])
}

fn predict_input(input: &PredictInput) -> Option<Vertex> {
    match input {
        PredictInput::Entities(view) => Some(Kind::View.named(view)),
        PredictInput::Grid(dataset) => Some(Kind::Dataset.named(dataset)),
        PredictInput::Replay(_) => None,
    }
}
