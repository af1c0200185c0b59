//! Splits a feature service into the part that is read once per request and the part that is read for each candidate. Pure.

use std::ops::Range;
use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::DataType;
use covey_state::catalog::transformation::{Formula, Transformation};
use covey_state::catalog::{InstalledView, RequestFeature};
use covey_state::entity::JoinKey;
use covey_state::serving::retrieval::{POSITION_COLUMN, REQUEST_ID_COLUMN, Retrieval, rounded_filter};

/// The reads of a recommendation.
#[derive(Debug)]
pub(super) struct RetrievalPlan {
    /// The type of the item key.
    pub(super) item_type: DataType,
    /// The features that are the same for all candidates.
    pub(super) shared: Arc<ServicePlan>,
    /// The other features, followed by the filter's result. The shared features that they are computed from are its request features.
    pub(super) per_item: Arc<ServicePlan>,
}

impl RetrievalPlan {
    /// Splits a service's plan, and checks the features that the settings name. `steps` are the names of the step outputs.
    pub(super) fn new(plan: &ServicePlan, retrieval: &Retrieval, steps: &[&str]) -> Result<Self, Failure> {
        let item_type = item_type(plan, &retrieval.item)?;
        let depends = depends_on_item(plan, &retrieval.item);
        let is_shared: Vec<bool> = depends.iter().map(|depends| !depends).collect();
        let shared = subset(plan, &is_shared, None);
        let filter = retrieval.filter.as_ref().map(|filter| compile(plan, filter));
        let per_item = subset(plan, &with_lookups(plan, depends), filter.transpose()?);
        let split = Self {
            item_type,
            shared: Arc::new(shared),
            per_item: Arc::new(per_item),
        };
        for name in retrieval.lists() {
            split.check_list("retrieval.sources", name)?;
        }
        for name in &retrieval.exclude {
            split.check_list("retrieval.exclude", name)?;
        }
        for search in retrieval
            .searches()
            .filter(|it| !steps.contains(&it.query.as_str()))
        {
            split.query_dimension(&search.query)?;
        }
        Ok(split)
    }

    /// The dimension of a feature that holds a query vector.
    pub(super) fn query_dimension(&self, name: &str) -> Result<u16, Failure> {
        match self.shared_type("retrieval.sources", name)? {
            DataType::Vector(dimension) => Ok(dimension),
            other => {
                let reason = format!("the query `{name}` is {other}, but a search needs a vector");
                Err(Failure::invalid("retrieval.sources", reason))
            }
        }
    }

    /// Rejects a view whose entities are not items. The service's joins decide that, or else the name of the view's join key.
    pub(super) fn check_view(&self, view: &InstalledView, item: &str) -> Result<(), Failure> {
        let name = &view.definition.name;
        let entity = &view.definition.entity;
        let item_type = self.item_type;
        let joins = self.shared.views.iter().chain(&self.per_item.views);
        let mut joins = joins.filter(|it| it.view.definition.entity == *entity).peekable();
        let is_item = |key: &JoinKey| key.name == item;
        let has_items = if joins.peek().is_some() {
            joins.any(|it| it.keys.iter().any(is_item))
        } else {
            view.join_keys.iter().any(is_item)
        };
        let reason = if !matches!(view.join_keys.as_slice(), [key] if key.data_type == item_type) {
            format!("view `{name}` must have a single join key of the item's type, {item_type}")
        } else if !has_items {
            format!(
                "view `{name}` has the entity `{entity}`, which `{item}` does not identify; search a view of the items"
            )
        } else {
            return Ok(());
        };
        Err(Failure::invalid("retrieval.sources", reason))
    }

    fn check_list(&self, field: &str, name: &str) -> Result<(), Failure> {
        let found = self.shared_type(field, name)?;
        let expected = self.item_type;
        match found {
            DataType::List(element) if holds_items(element.data_type(), expected) => Ok(()),
            _ => {
                let reason = format!("`{name}` is {found}, but a list of items is list({expected})");
                Err(Failure::invalid(field, reason))
            }
        }
    }

    fn shared_type(&self, field: &str, name: &str) -> Result<DataType, Failure> {
        type_of(&self.shared, name).ok_or_else(|| {
            let reason = match type_of(&self.per_item, name) {
                Some(_) => format!("`{name}` depends on the item, so it is not known before retrieval"),
                None => format!(
                    "`{name}` is not a feature of the service; available: {}",
                    quoted(&self.shared.names)
                ),
            };
            Failure::invalid(field, reason)
        })
    }
}

/// Whether values of this type are item keys.
pub(super) fn holds_items(found: DataType, item_type: DataType) -> bool {
    found == item_type || (found, item_type) == (DataType::Int32, DataType::Int64)
}

fn type_of(plan: &ServicePlan, name: &str) -> Option<DataType> {
    let position = plan.names.iter().position(|known| known == name)?;
    Some(plan.data_types[position])
}

/// The type of the item key. Also rejects a service whose names collide with the columns of impressions.
fn item_type(plan: &ServicePlan, item: &str) -> Result<DataType, Failure> {
    let inputs = plan.typed_inputs();
    let input = |name: &str| inputs.iter().find(|input| input.0 == name).map(|input| input.1);
    let has_own_request_id = match input(REQUEST_ID_COLUMN) {
        Some(found) => found != DataType::String,
        None => type_of(plan, REQUEST_ID_COLUMN).is_some(),
    };
    if has_own_request_id
        || input(POSITION_COLUMN)
            .or(type_of(plan, POSITION_COLUMN))
            .is_some()
    {
        let reason = format!(
            "impressions have the columns `{POSITION_COLUMN}` and `{REQUEST_ID_COLUMN}`, so the service may not use these names, \
             except for a string request feature `{REQUEST_ID_COLUMN}`"
        );
        return Err(Failure::invalid("retrieval", reason));
    }
    input(item).filter(|found| found.can_be_key()).ok_or_else(|| {
        let inputs = quoted(&plan.inputs());
        let reason = format!("`{item}` is not a join key of the service; its inputs are {inputs}");
        Failure::invalid("retrieval.item", reason)
    })
}

fn compile(plan: &ServicePlan, filter: &Transformation) -> Result<Arc<Formula>, Failure> {
    let type_of = |name: &str| type_of(plan, name);
    let invalid = |reason: String| Failure::invalid("retrieval.filter", reason);
    let formula = Formula::new(&rounded_filter(filter, &type_of), &type_of).map_err(invalid)?;
    match formula.data_type {
        DataType::Bool => Ok(Arc::new(formula)),
        other => Err(invalid(format!("`{}` is {other}, not a condition", filter.text))),
    }
}

/// The positions of a view's features.
fn positions(view: &ViewPlan) -> Range<usize> {
    view.first..view.first + view.sources.len()
}

/// The positions of the features that supply a view's join keys.
fn lookups<'a>(plan: &'a ServicePlan, view: &'a ViewPlan) -> impl Iterator<Item = usize> + 'a {
    let position = move |key: &JoinKey| plan.names.iter().position(|name| *name == key.name);
    view.lookup_keys().filter_map(position)
}

/// For each feature, whether it depends on the item: directly, through a chained lookup or through a transformation.
fn depends_on_item(plan: &ServicePlan, item: &str) -> Vec<bool> {
    let mut depends = vec![false; plan.stored_count()];
    for view in &plan.views {
        let has_item = view.selectors().any(|name| name == item)
            || lookups(plan, view).any(|position| depends[position]);
        depends[positions(view)].fill(has_item);
    }
    depends.extend(plan.request.iter().map(|feature| feature.name == item));
    for computed in &plan.computed {
        let has_item = computed.positions.iter().any(|position| depends[*position]);
        depends.push(has_item);
    }
    depends
}

/// Adds the views that supply join keys to the selected ones.
fn with_lookups(plan: &ServicePlan, mut selected: Vec<bool>) -> Vec<bool> {
    for view in plan.views.iter().rev() {
        if selected[positions(view)].contains(&true) {
            selected[positions(view)].fill(true);
            for position in lookups(plan, view) {
                selected[position] = true;
            }
        }
    }
    selected
}

/// The plan for the selected features and one more formula. Their other inputs become request features.
fn subset(plan: &ServicePlan, selected: &[bool], last: Option<Arc<Formula>>) -> ServicePlan {
    let mut part = ServicePlan {
        service: Arc::clone(&plan.service),
        ..ServicePlan::default()
    };
    for view in plan
        .views
        .iter()
        .filter(|view| selected[positions(view)].contains(&true))
    {
        let first = part.names.len();
        part.names.extend_from_slice(&plan.names[positions(view)]);
        part.data_types
            .extend_from_slice(&plan.data_types[positions(view)]);
        part.views.push(ViewPlan {
            first,
            ..view.clone()
        });
    }
    let stored = plan.stored_count();
    let first_computed = plan.names.len() - plan.computed.len();
    let computed = plan.computed.iter().zip(&selected[first_computed..]);
    let computed = computed.filter(|(_, is_selected)| **is_selected);
    let formulas: Vec<&Arc<Formula>> = computed.map(|(it, _)| &it.formula).chain(&last).collect();
    for (position, name) in plan.names.iter().enumerate() {
        let is_request = if selected[position] {
            (stored..first_computed).contains(&position)
        } else {
            formulas.iter().any(|formula| formula.inputs.contains(name))
        };
        let is_request = is_request
            || part
                .views
                .iter()
                .flat_map(ViewPlan::key_inputs)
                .any(|it| it == name);
        if is_request {
            let name = name.clone();
            let data_type = plan.data_types[position];
            part.names.push(name.clone());
            part.data_types.push(data_type);
            part.request.push(RequestFeature {
                name,
                data_type,
                pii: false,
            });
        }
    }
    for formula in formulas {
        part.add_transformation(formula);
    }
    part
}
