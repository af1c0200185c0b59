//! The objects that a command's definitions refer to, and the rule that keeps those references within a project.
//!
//! The control group checks its own commands. A data group does not know the projects, so the proposing node checks its commands.

use crate::access::project::{DEFAULT_PROJECT, SEPARATOR, project_of, split};
use crate::access::{ObjectKind, Rules};
use crate::catalog::{FeatureService, FeatureView};
use crate::jobs::dataset::{DatasetSpec, Spine};
use crate::jobs::job::JobSpec;
use crate::jobs::pipeline::{Pipeline, PredictInput};
use crate::machine::rejection::Rejection;
use crate::machine::validation::{abbreviate, check_object_name};
use crate::machine::version::ClusterVersion;
use crate::registry::VersionSpec;
use crate::serving::deployment::Deployment;

/// An object that a command creates or changes, with the objects that it refers to.
#[derive(Debug)]
pub struct Definition<'a> {
    object: Reference<'a>,
    references: Vec<Reference<'a>>,
}

#[derive(Debug)]
struct Reference<'a> {
    field: &'static str,
    name: &'a str,
    form: Form,
}

/// How a name is assigned to a project, and which projects may use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// An object that only its own project may use.
    Name,
    /// A view that is read, so that a share suffices.
    Input,
    /// A free-form name, whose prefix need not be a project.
    Label,
}

impl<'a> Definition<'a> {
    /// Checks that its project exists, and owns or was given everything that it refers to. Applies since cluster version 3.
    ///
    /// # Errors
    /// Names the field, and reveals nothing about the objects of other projects.
    pub fn check(&self, rules: &Rules) -> Result<(), Rejection> {
        let Reference { field, name, form } = self.object;
        if form == Form::Name {
            check_object_name(ClusterVersion::V3, field, name)?;
        }
        let project = self.object.project(rules);
        if project != DEFAULT_PROJECT && rules.project(project).is_none() {
            let local = abbreviate(split(name).1);
            let name = abbreviate(name);
            let reason = format!("`{name}` would be `{local}` in project `{project}`, which does not exist");
            return Err(invalid(field, reason));
        }
        self.references.iter().try_for_each(|it| it.check(project, rules))
    }

    /// The definition without the views that it reads, whose shares can be revoked after it is stored.
    #[must_use]
    pub fn without_inputs(mut self) -> Self {
        self.references.retain(|it| it.form != Form::Input);
        self
    }

    /// Whether some name has a dot. The other definitions stay within the default project.
    pub(crate) fn is_qualified(&self) -> bool {
        let mut names = self.references.iter().chain([&self.object]);
        names.any(|it| it.name.contains(SEPARATOR))
    }

    fn new(field: &'static str, name: &'a str, form: Form) -> Self {
        Self {
            object: Reference { field, name, form },
            references: Vec::new(),
        }
    }

    pub(crate) fn named(field: &'static str, name: &'a str) -> Self {
        Self::new(field, name, Form::Name)
    }

    /// Adds references. An empty name stands for an unused field.
    fn with<S>(mut self, form: Form, field: &'static str, names: impl IntoIterator<Item = &'a S>) -> Self
    where
        S: AsRef<str> + ?Sized + 'a,
    {
        for name in names {
            let name: &'a str = name.as_ref();
            if !name.is_empty() {
                self.references.push(Reference { field, name, form });
            }
        }
        self
    }

    pub(crate) fn uses(self, field: &'static str, names: impl IntoIterator<Item = &'a String>) -> Self {
        self.with(Form::Name, field, names)
    }

    fn reads(self, field: &'static str, input: Option<&'a PredictInput>) -> Self {
        match input {
            Some(PredictInput::Entities(view)) => self.with(Form::Input, field, [view]),
            Some(PredictInput::Grid(dataset)) => self.uses(field, [dataset]),
            Some(PredictInput::Replay(_)) | None => self,
        }
    }
}

impl<'a> Reference<'a> {
    fn project(&self, rules: &Rules) -> &'a str {
        match self.form {
            Form::Label => rules.project_of(ObjectKind::Job, self.name),
            Form::Name | Form::Input => project_of(self.name),
        }
    }

    fn check(&self, project: &str, rules: &Rules) -> Result<(), Rejection> {
        let owner = self.project(rules);
        if owner == project || (self.form == Form::Input && rules.is_view_available(self.name, project)) {
            return Ok(());
        }
        let name = abbreviate(self.name);
        let owner = abbreviate(owner);
        let reason = match self.form {
            Form::Input => {
                format!("view `{name}` of project `{owner}` is not shared with project `{project}`")
            }
            Form::Name | Form::Label => format!(
                "`{name}` belongs to project `{owner}`, not `{project}`; another project can only read views that are shared with it"
            ),
        };
        Err(invalid(self.field, reason))
    }
}

fn invalid(field: &str, reason: String) -> Rejection {
    let field = field.to_owned();
    Rejection::Invalid { field, reason }
}

pub(crate) fn view(view: &FeatureView) -> Definition<'_> {
    Definition::named("name", &view.name)
        .uses("entity", [&view.entity])
        .uses("stream", &view.stream)
        .uses("joined", view.joined.iter().map(|it| &it.view))
}

pub(crate) fn service(service: &FeatureService) -> Definition<'_> {
    let views = service.views.iter().map(|selection| &selection.view);
    Definition::named("name", &service.name).with(Form::Input, "views", views)
}

pub(crate) fn deployment(spec: &Deployment) -> Definition<'_> {
    let searches = spec.retrieval.iter().flat_map(|retrieval| retrieval.searches());
    let definition = Definition::named("name", &spec.name)
        .uses("model", [&spec.model])
        .uses("rules_service", spec.rules_service.iter().map(|it| &it.name))
        .with(
            Form::Input,
            "retrieval.sources",
            searches.map(|search| &search.view),
        );
    let Some(ensemble) = &spec.ensemble else {
        return definition;
    };
    let members = ensemble.members().into_iter().map(|(_, member)| member);
    let models = members
        .chain(ensemble.fallback_member())
        .map(|member| &member.model);
    definition
        .uses("ensemble", models)
        .uses("ensemble.service", &ensemble.service)
}

pub(crate) fn pipeline(pipeline: &Pipeline) -> Definition<'_> {
    let predict = pipeline.predict.as_deref();
    Definition::named("name", &pipeline.name)
        .uses("model", [&pipeline.model])
        .uses("dataset", [&pipeline.dataset])
        .uses("deployment", &pipeline.deployment)
        .uses("predict.deployment", predict.map(|it| &it.deployment))
        .uses("predict.into", predict.map(|it| &it.into))
        .reads("predict", predict.map(|it| &it.input))
}

pub(crate) fn version<'a>(model: &'a str, spec: &'a VersionSpec) -> Definition<'a> {
    let dataset = spec.lineage.dataset.as_ref().map(|(name, _)| name);
    // A copied version has the dataset `CLUSTER/NAME`, which is not an object of this cluster.
    let dataset = dataset.filter(|name| !name.contains('/'));
    Definition::named("model", model)
        .uses("spec.service", &spec.service)
        .with(Form::Label, "spec.lineage.dataset", dataset)
        .with(Form::Label, "spec.lineage.job", spec.lineage.job.as_ref())
}

pub(crate) fn dataset(spec: &DatasetSpec) -> Definition<'_> {
    let deployment = match &spec.spine {
        Spine::Served { deployment, .. } => Some(deployment),
        Spine::View { .. } | Spine::File { .. } | Spine::Grid(_) => None,
    };
    Definition::named("spec.name", &spec.name)
        .uses("spec.service", [&spec.service])
        .uses("spec.spine", deployment)
        .with(Form::Input, "spec.spine", spec.spine.view())
}

pub(crate) fn job<'a>(id: &'a str, spec: &'a JobSpec) -> Definition<'a> {
    let batch = spec.batch.as_ref();
    let replayed = spec.replay().into_iter().flat_map(|it| &it.views);
    Definition::new("id", id, Form::Label)
        .uses("batch.deployment", batch.map(|it| &it.deployment))
        .uses("dataset", [&spec.dataset])
        .uses("model", [&spec.model])
        .reads("batch.input", batch.and_then(|it| it.input.as_ref()))
        .with(Form::Input, "replay", replayed)
}
