//! Lets monitors and pipelines follow a renamed column. They name features as `VIEW__FEATURE`, and a model keeps the names that it was
//! trained with, so either name may be in use.

use covey_state::access::project::project_of;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::monitoring::monitor::Monitor;

use super::ControlState;

impl ControlState {
    /// The previous and the current name of a renamed feature that has one of them. `user` is the object that names it.
    pub fn renamed_feature(&self, user: &str, name: &str) -> Option<[String; 2]> {
        // A feature's own name may contain the separator, or begin with an underscore.
        name.rmatch_indices('_')
            .find_map(|(at, _)| self.renamed_in(user, &name[..at], name[at..].strip_prefix("__")?))
    }

    /// Like [`Self::renamed_feature`], given the part of the name that has the role and the view.
    fn renamed_in(&self, user: &str, prefix: &str, feature: &str) -> Option<[String; 2]> {
        let local = prefix.rsplit("__").next()?;
        let project = project_of(user);
        let views = self.views_named(local).iter();
        let views = views.filter(|name| self.access.rules.is_view_available(name, project));
        let view = self
            .views
            .get(views.min_by_key(|name| project_of(name) != project)?)?;
        let names = view
            .definition
            .renamed_features()
            .into_iter()
            .find(|names| names.iter().any(|it| it == feature))?;
        Some(names.map(|feature| format!("{prefix}__{feature}")))
    }

    /// The other name of a renamed feature.
    pub fn other_name(&self, user: &str, name: &str) -> Option<String> {
        self.renamed_feature(user, name)?
            .into_iter()
            .find(|it| it != name)
    }

    /// These feature names, followed by the other name of each renamed one.
    pub fn with_other_names(&self, user: &str, names: &[String]) -> Vec<String> {
        let others = names.iter().filter_map(|name| self.other_name(user, name));
        names
            .iter()
            .cloned()
            .chain(others.filter(|it| !names.contains(it)))
            .collect()
    }

    /// A monitor that names renamed features as a model does. `is_input` tells whether the model has an input.
    pub fn monitor_for_model(&self, monitor: &Monitor, is_input: impl Fn(&str) -> bool) -> Monitor {
        let mut named = monitor.clone();
        for name in named.watch.iter_mut().chain(&mut named.segments) {
            if let Some(other) = self.other_name(&monitor.name, name).filter(|it| is_input(it)) {
                *name = other;
            }
        }
        named
    }

    /// A pipeline that names features as a new training set does.
    pub fn pipeline_with_current_names(&self, pipeline: &Pipeline) -> Pipeline {
        let mut current = pipeline.clone();
        for name in current
            .exclude
            .iter_mut()
            .chain(current.text_parameters.values_mut())
        {
            if let Some([_, renamed]) = self.renamed_feature(&pipeline.name, name) {
                *name = renamed;
            }
        }
        current
    }
}
