//! Listings of feature views and feature services.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, timestamp_json};
use covey_proto::v1;
use covey_state::catalog::window::{Aggregate, Function, condition};
use covey_state::catalog::{Column, FeatureView, ViewSelection};
use covey_state::time_span::format_time_span;
use serde_json::Value as Json;

/// The views as rows.
pub(super) fn views(catalog: &v1::Catalog) -> Listing {
    let mut listing = Listing::new(&[
        "view",
        "entity",
        "schema",
        "active",
        "ttl",
        "columns",
        "aggregates",
    ]);
    for installed in &catalog.views {
        let Some(view) = &installed.definition else {
            continue;
        };
        listing.row([
            view.name.clone().into(),
            view.entity.clone().into(),
            installed.schema_version.into(),
            installed.active.into(),
            duration_json(view.ttl_micros),
            view.columns.len().into(),
            view.aggregates.len().into(),
        ]);
    }
    listing
}

/// Prints a view with its columns and aggregates.
pub(super) fn view(catalog: &v1::Catalog, name: &str, output: Output) -> Result<(), CliError> {
    let (installed, view) = super::find_view(catalog, name)?;
    let mut columns = Listing::new(&["feature", "type", "nullable", "pii", "conditions"]);
    for column in &view.columns {
        let conditions: Vec<Json> = column.rules.iter().map(|rule| rule_text(rule).into()).collect();
        columns.row([
            column.name.clone().into(),
            type_text(column),
            column.nullable.into(),
            column.pii.into(),
            conditions.into(),
        ]);
    }
    let parsed = FeatureView::try_from(view.clone());
    for aggregate in parsed.iter().flat_map(|parsed| &parsed.aggregates) {
        let name = aggregate.name();
        let mut pii_columns = parsed.iter().flat_map(|parsed| parsed.pii_columns(&name));
        columns.row([
            name.as_str().into(),
            "window".into(),
            true.into(),
            pii_columns.next().is_some().into(),
            describe_aggregate(aggregate).into(),
        ]);
    }
    let card = Card::default()
        .with("view", view.name.clone())
        .with("description", view.description.clone())
        .with("owner", view.owner.clone())
        .with("tags", view.tags.join(", "))
        .with("entity", view.entity.clone())
        .with("id", installed.id)
        .with("schema version", installed.schema_version)
        .with("active", installed.active)
        .with("ttl", duration_json(view.ttl_micros))
        .with("retention", duration_json(view.retention_micros))
        .with("future tolerance", duration_json(view.future_tolerance_micros))
        .with("event key", view.event_key.join(", "))
        .with("changed", timestamp_json(installed.changed_at_micros));
    let card = if view.stream.is_empty() {
        card
    } else {
        card.with("stream", view.stream.clone())
    };
    let card = with_indexes_and_grants(card, view);
    let computed = view.computed.iter();
    let computed: Vec<String> = computed
        .map(|it| format!("{} = {}", it.name, it.expression))
        .collect();
    let card = if computed.is_empty() { card } else { card.with("computed", computed) };
    let joined: Vec<String> = view.joined.iter().map(describe_join).collect();
    let card = if joined.is_empty() { card } else { card.with("joined", joined) };
    let card = match installed.fill {
        None => card,
        Some(fill) => {
            let bound = if fill.has_more { "at least " } else { "" };
            card.with(
                "filled events",
                format!("{} of {bound}{}", fill.events_done, fill.events_found),
            )
        }
    };
    let card = match &installed.backfill {
        None => card,
        Some(backfill) => card
            .with("backfilling", backfill.features.clone())
            .with("backfill rows", backfill.rows)
            .with(
                "backfill groups",
                format!("{} of {}", backfill.groups_done, backfill.groups_total),
            ),
    };
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            columns.print(output);
        }
        Output::Json => card.with("features", columns.json()).print(output),
    }
    Ok(())
}

/// Adds the indexed columns and the grants to models, if the view has any.
fn with_indexes_and_grants(card: Card, view: &v1::FeatureView) -> Card {
    let indexed: Vec<String> = view.indexes.iter().map(|index| index.column.clone()).collect();
    let mut grants = Vec::new();
    for column in &view.columns {
        let projects = column.model_readers.iter();
        grants.extend(projects.map(|project| format!("{}: {project}", column.name)));
    }
    [("indexes", indexed), ("model readers", grants)]
        .into_iter()
        .filter(|(_, values)| !values.is_empty())
        .fold(card, |card, (name, values)| card.with(name, values))
}

/// Prints a view's entity count, row freshness and null fraction per column.
pub(super) fn freshness(profile: &v1::ViewProfile, output: Output) {
    let mut columns = Listing::new(&["column", "nulls"]);
    for column in &profile.columns {
        #[allow(clippy::cast_precision_loss, reason = "only used for display")]
        let fraction = (column.rows > 0).then(|| column.nulls as f64 / column.rows as f64);
        columns.row([column.column.clone().into(), fraction.into()]);
    }
    let time = |micros: Option<i64>| micros.map_or(Json::Null, timestamp_json);
    let card = Card::default()
        .with("entities", profile.entities)
        .with("all of them", profile.complete)
        .with("newest row", time(profile.newest_micros))
        .with("oldest row", time(profile.oldest_micros));
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            columns.print(output);
        }
        Output::Json => card.with("columns", columns.json()).print(output),
    }
}

/// Describes a window aggregate.
fn describe_join(join: &v1::JoinedColumn) -> String {
    let keys: Vec<&str> = join.keys.values().map(String::as_str).collect();
    let text = format!(
        "{} = {} of {} by {}",
        join.name,
        join.column,
        join.view,
        keys.join(", ")
    );
    match join.tolerance_micros {
        0 => text,
        micros => format!("{text} within {}", format_time_span(micros)),
    }
}

fn describe_aggregate(aggregate: &Aggregate) -> String {
    let Aggregate { column, function, .. } = aggregate;
    let mut text = match function {
        Function::Quantile => format!("{:.1}% quantile", f64::from(aggregate.quantile_permille) / 10.0),
        Function::TopK => format!("{} most frequent values", aggregate.count),
        Function::LastN => format!("{} newest values", aggregate.count),
        Function::FirstN => format!("{} oldest values", aggregate.count),
        Function::LastNDistinct => format!("{} newest distinct values", aggregate.count),
        other => other.to_string(),
    };
    if aggregate.last > 0 {
        text += &format!(" of the last {} values", aggregate.last);
    }
    text += &format!(" of {column} over {}", aggregate.length());
    if aggregate.half_life_micros > 0 {
        text += &format!(
            " with a half-life of {}",
            format_time_span(aggregate.half_life_micros)
        );
    }
    if let Some(tumbling) = &aggregate.tumbling {
        text += &format!(" with periods of {}", tumbling.calendar);
    } else if aggregate.offset_micros > 0 {
        text += &format!(" ending {} earlier", format_time_span(aggregate.offset_micros));
    }
    if let Some(step) = aggregate.step_micros {
        text += &format!(" in steps of {}", format_time_span(step));
    }
    if !aggregate.conditions.is_empty() {
        text += &format!(" where {}", condition::to_text(&aggregate.conditions));
    }
    text
}

/// The services as rows.
pub(super) fn services(catalog: &v1::Catalog) -> Listing {
    let mut listing = Listing::new(&["service", "views", "request features", "description"]);
    for service in &catalog.services {
        let views: Vec<Json> = service
            .views
            .iter()
            .map(|selection| match selection.role.as_str() {
                "" => selection.view.clone().into(),
                role => format!("{} as {role}", selection.view).into(),
            })
            .collect();
        listing.row([
            service.name.clone().into(),
            views.into(),
            service.request.len().into(),
            service.description.clone().into(),
        ]);
    }
    listing
}

/// The features of a service in vector order.
pub(super) fn service(catalog: &v1::Catalog, name: &str) -> Result<Listing, CliError> {
    let service = catalog
        .services
        .iter()
        .find(|service| service.name == name)
        .ok_or_else(|| {
            CliError::rejected(
                format!("service `{name}` does not exist"),
                "see `covey feature service list`",
            )
        })?;
    let mut listing = Listing::new(&["feature", "from"]);
    for selection in &service.views {
        let names = if selection.features.is_empty() {
            all_features(catalog, &selection.view)
        } else {
            selection.features.clone()
        };
        let parsed = ViewSelection::from(selection.clone());
        for feature in names {
            listing.row([
                parsed.name_of(&feature).into(),
                format!("view {}", selection.view).into(),
            ]);
        }
    }
    for feature in &service.request {
        listing.row([feature.name.clone().into(), "request".into()]);
    }
    for feature in &service.transformations {
        listing.row([feature.name.clone().into(), feature.expression.clone().into()]);
    }
    Ok(listing)
}

fn all_features(catalog: &v1::Catalog, view: &str) -> Vec<String> {
    let definitions = catalog
        .views
        .iter()
        .filter_map(|installed| installed.definition.clone());
    let matching = definitions.filter(|definition| definition.name == view);
    matching
        .filter_map(|definition| FeatureView::try_from(definition).ok())
        .flat_map(|view| view.feature_names())
        .collect()
}

fn duration_json(micros: i64) -> Json {
    if micros == 0 { Json::Null } else { format_time_span(micros).into() }
}

fn type_text(column: &v1::Column) -> Json {
    Column::try_from(column.clone()).map_or(Json::Null, |parsed| parsed.data_type.to_string().into())
}

fn rule_text(rule: &v1::Rule) -> String {
    match &rule.kind {
        Some(v1::rule::Kind::Min(bound)) => format!(">= {bound}"),
        Some(v1::rule::Kind::Max(bound)) => format!("<= {bound}"),
        Some(v1::rule::Kind::OneOf(list)) => {
            let values = list
                .values
                .iter()
                .filter_map(|value| covey_state::Value::try_from(value.clone()).ok());
            let texts: Vec<String> = values
                .map(|value| covey_files::to_json(&value).to_string())
                .collect();
            format!("one of {}", texts.join(", "))
        }
        None => "unknown".to_owned(),
    }
}
