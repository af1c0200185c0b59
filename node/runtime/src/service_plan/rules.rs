//! Adds the features of a deployment's rules to the plan of its model; see [`covey_state::catalog::rule_features`].
//!
//! Invariant: the model's features keep their names and definitions. A feature that both services define alike is read once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::catalog::rule_features::SUFFIX;
use covey_state::catalog::transformation::{Formula, Transformation};
use covey_state::entity::JoinKey;

use super::{ServicePlan, ViewPlan};
use crate::error::Failure;

/// The features to add, each with its name in the combined plan.
type Added<'a> = BTreeMap<&'a str, String>;

impl ServicePlan {
    /// The name in this plan of a feature that a rule reads.
    pub fn rule_column<'a>(&'a self, name: &'a str) -> &'a str {
        let renamed = self.names.iter().find(|it| it.strip_suffix(SUFFIX) == Some(name));
        renamed.map_or(name, String::as_str)
    }

    /// This plan with the named features of `rules`, and those that they are computed from.
    pub(super) fn with_rules(self, rules: &Self, names: &BTreeSet<String>) -> Result<Self, Failure> {
        let names = &self.with_computed_keys(rules, names);
        let added = self.missing_features(rules, names);
        let stored = self.stored_count();
        let rename = |name: &str| added.get(name).map_or(name, String::as_str).to_owned();
        let is_added = |name: &String| added.contains_key(name.as_str());
        let mut plan = Self {
            names: self.names[..stored].to_vec(),
            data_types: self.data_types[..stored].to_vec(),
            computed: Vec::new(),
            ..self.clone()
        };
        for read in &rules.views {
            plan.add_read(rules, read, &added)?;
        }
        plan.request
            .extend(rules.request.iter().filter(|it| is_added(&it.name)).cloned());
        plan.names.extend(plan.request.iter().map(|it| it.name.clone()));
        plan.data_types.extend(plan.request.iter().map(|it| it.data_type));
        self.check_inputs(&plan)?;
        for computed in &self.computed {
            plan.add_transformation(&computed.formula);
        }
        for declared in rules
            .service
            .transformations
            .iter()
            .filter(|it| is_added(&it.name))
        {
            let renamed = Transformation {
                name: rename(&declared.name),
                expression: declared.expression.renamed(&rename),
                ..declared.clone()
            };
            let type_of = |name: &str| plan.position(name).map(|position| plan.data_types[position]);
            let formula =
                Formula::new(&renamed, &type_of).map_err(|it| Failure::invalid("rules_service", it))?;
            plan.add_transformation(&Arc::new(formula));
            // Its fingerprint is computed from the declaration.
            Arc::make_mut(&mut plan.service).transformations.push(renamed);
        }
        let unavailable = rules.unavailable.iter().filter(|(name, _)| is_added(name));
        plan.unavailable
            .extend(unavailable.map(|(name, reason)| (rename(name), reason.clone())));
        Ok(plan)
    }

    /// These names, and those of the transformations that supply join keys to the views that they need.
    fn with_computed_keys(&self, rules: &Self, names: &BTreeSet<String>) -> BTreeSet<String> {
        let added = self.missing_features(rules, names);
        let mut all = names.clone();
        for read in &rules.views {
            let mut features = rules.names[read.first..][..read.sources.len()].iter();
            if features.any(|it| added.contains_key(it.as_str())) {
                all.extend(read.computed_keys.iter().map(|it| it.formula.name.clone()));
            }
        }
        all
    }

    /// The features of `rules` that these names need, unless this plan has them with the same name and definition.
    fn missing_features<'a>(&self, rules: &'a Self, names: &'a BTreeSet<String>) -> Added<'a> {
        let own = self.fingerprints();
        let inputs = self.inputs();
        let mut needed = names.iter().collect::<BTreeSet<_>>();
        let mut added = Added::new();
        for (position, (name, fingerprint)) in rules.names.iter().zip(rules.fingerprints()).enumerate().rev()
        {
            let existing = self.position(name).map(|it| own[it]);
            if !needed.contains(name) || existing == Some(fingerprint) {
                continue;
            }
            let reads = rules
                .views
                .iter()
                .filter(|it| (it.first..it.first + it.sources.len()).contains(&position));
            needed.extend(reads.flat_map(ViewPlan::lookup_keys).map(|key| &key.name));
            let computed = rules.computed.iter().filter(|it| it.formula.name == *name);
            needed.extend(computed.flat_map(|it| &it.formula.inputs));
            let is_taken = existing.is_some() || inputs.contains(&name.as_str());
            let is_requested = rules.request.iter().any(|it| it.name == *name);
            let suffix = if is_taken && !is_requested { SUFFIX } else { "" };
            added.insert(name, format!("{name}{suffix}"));
        }
        added
    }

    /// Appends the added features that `rules` reads from one view.
    fn add_read(&mut self, rules: &Self, read: &ViewPlan, added: &Added<'_>) -> Result<(), Failure> {
        let first = self.names.len();
        let mut sources = Vec::new();
        for (position, source) in (read.first..).zip(read.sources.iter()) {
            if let Some(name) = added.get(rules.names[position].as_str()) {
                self.names.push(name.clone());
                self.data_types.push(rules.data_types[position]);
                sources.push(*source);
            }
        }
        if sources.is_empty() {
            return Ok(());
        }
        let key = |key: &JoinKey| JoinKey {
            name: added.get(key.name.as_str()).unwrap_or(&key.name).clone(),
            data_type: key.data_type,
        };
        let keys: Vec<JoinKey> = read.keys.iter().map(key).collect();
        self.views.push(ViewPlan {
            view: Arc::clone(&read.view),
            stage: self.stage_after(&keys, read.element)?,
            element: read.element,
            keys,
            computed_keys: read.computed_keys.clone(),
            sources: sources.into(),
            first,
        });
        Ok(())
    }

    /// Rejects a request column that `combined` adds to this plan, if its name has another type or meaning here.
    fn check_inputs(&self, combined: &Self) -> Result<(), Failure> {
        let keys = combined.views[self.views.len()..]
            .iter()
            .flat_map(ViewPlan::request_keys);
        let request = combined.request[self.request.len()..]
            .iter()
            .map(|it| (&it.name, it.data_type));
        let inputs = self.typed_inputs();
        for (name, data_type) in keys.map(|it| (&it.name, it.data_type)).chain(request) {
            let other = match inputs.iter().find(|(known, _)| known == name) {
                Some((_, known)) if *known != data_type => known.to_string(),
                None if self.position(name).is_some() => "a transformation".to_owned(),
                Some(_) | None => continue,
            };
            let reason = format!(
                "its request column `{name}` is {data_type}, but {other} in the model's service `{}`; give it the same type or another name",
                self.service.name
            );
            return Err(Failure::invalid("rules_service", reason));
        }
        Ok(())
    }
}
