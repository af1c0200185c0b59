//! `covey model report`: a version's evaluation metrics, worst-performing slices and feature importance.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, print_json, print_line, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use covey_proto::v1::model_report::{Calibration, ClassQuality, Slice, TrainedOn};
use serde_json::{Map, Value as Json, json};

use super::VersionChoice;
use crate::curve;

/// The maximum rows per table. JSON output is not limited.
const LINES_MAX: usize = 10;

/// Prints the report of a version.
pub(super) async fn print(client: &Client, which: VersionChoice, output: Output) -> Result<(), CliError> {
    let version = which.find(client).await?;
    let request = v1::GetVersionRequest {
        model: version.model,
        which: Some(Which::Number(version.number)),
    };
    let report = client.registry().get_report(request).await?.into_inner();
    report.warnings.iter().for_each(|warning| warn(warning));
    match output {
        Output::Json => print_json(&as_json(&report)),
        Output::Table => {
            card(&report).print(output);
            for (title, listing) in listings(&report) {
                if !listing.is_empty() {
                    print_line(&format!("\n{title}"));
                    listing.print(output);
                }
            }
        }
    }
    Ok(())
}

/// The model's overall metrics.
fn card(report: &v1::ModelReport) -> Card {
    let trained_on = report.trained_on.clone().unwrap_or_default();
    let evaluated_on = if report.held_out {
        format!("{} rows held out", report.rows)
    } else {
        format!("the {} rows that it was trained on (in-sample)", report.rows)
    };
    let metrics = |metrics| crate::metrics::format(metrics, Output::Table);
    let title = if report.held_out { "holdout metrics" } else { "in-sample metrics" };
    let mut parameters = metrics(&trained_on.parameters);
    let strings = trained_on.text_parameters.iter();
    parameters.extend(strings.map(|(name, text)| (name.clone(), text.clone().into())));
    Card::default()
        .with("model", report.model.clone())
        .with("version", report.version)
        .with("algorithm", trained_on.algorithm.clone())
        .with("parameters", parameters)
        .with("seed", trained_on.seed)
        .with("dataset", dataset(&trained_on))
        .with("label", trained_on.label.clone())
        .with("features", trained_on.features.clone())
        .with("job", trained_on.job.clone())
        .with("evaluated on", evaluated_on)
        .with(title, metrics(&report.metrics))
        .with("metrics of the search", metrics(&trained_on.search_metrics))
        .with("losses", curve::draw(&report.learnt_losses))
        .with("losses held out", curve::draw(&report.held_out_losses))
}

fn dataset(trained_on: &TrainedOn) -> String {
    format!(
        "{}@{}, {} rows",
        trained_on.dataset, trained_on.dataset_version, trained_on.rows
    )
}

/// The report's tables and their titles.
fn listings(report: &v1::ModelReport) -> Vec<(String, Listing)> {
    let cell = |value: f64| metric_json(value, Output::Table);
    let optional_cell = |value: Option<f64>| value.map_or(Json::Null, cell);
    let mut classes = Listing::new(&["class", "rows", "precision", "recall"]);
    for ClassQuality {
        name,
        rows,
        precision,
        recall,
    } in &report.classes
    {
        classes.row([
            name.as_str().into(),
            (*rows).into(),
            optional_cell(*precision),
            optional_cell(*recall),
        ]);
    }
    let mut listings = vec![("Precision and recall by class".to_owned(), classes)];
    for Calibration { class, bins } in &report.calibration {
        let title = match class.as_str() {
            "" => "Predicted and observed values".to_owned(),
            class => format!("Predicted and observed rates of `{class}`"),
        };
        let mut listing = Listing::new(&["predicted", "observed", "rows"]);
        for bin in bins {
            listing.row([cell(bin.predicted), cell(bin.observed), bin.rows.into()]);
        }
        listings.push((title, listing));
    }
    let mut importance = Listing::new(&["feature", "mean amount"]);
    for feature in report.importance.iter().take(LINES_MAX) {
        importance.row([feature.feature.as_str().into(), cell(feature.mean_amount)]);
    }
    listings.push((
        "Feature importance (contribution to the margin)".to_owned(),
        importance,
    ));
    let mut slices = Listing::new(&["feature", "value", "rows", "metrics"]);
    for Slice {
        feature,
        value,
        rows,
        metrics,
    } in report.slices.iter().take(LINES_MAX)
    {
        let metrics = metrics.iter();
        let metrics: Map<String, Json> = metrics
            .map(|(name, value)| (name.clone(), cell(*value)))
            .collect();
        slices.row([
            feature.as_str().into(),
            value.clone().into(),
            (*rows).into(),
            metrics.into(),
        ]);
    }
    listings.push(("Worst-performing slices".to_owned(), slices));
    listings
}

/// The full report as JSON.
fn as_json(report: &v1::ModelReport) -> Json {
    let trained_on = report.trained_on.clone().unwrap_or_default();
    let classes = report.classes.iter().map(|class| {
        json!({ "name": class.name, "rows": class.rows, "precision": class.precision, "recall": class.recall })
    });
    let calibration = report.calibration.iter().map(|table| {
        let bins = table.bins.iter();
        let bins =
            bins.map(|bin| json!({ "predicted": bin.predicted, "observed": bin.observed, "rows": bin.rows }));
        json!({ "class": table.class, "bins": bins.collect::<Vec<_>>() })
    });
    let importance = report
        .importance
        .iter()
        .map(|feature| json!({ "feature": feature.feature, "mean_amount": feature.mean_amount }));
    let slices = report.slices.iter().map(|slice| {
        json!({ "feature": slice.feature, "value": slice.value, "rows": slice.rows, "metrics": slice.metrics })
    });
    json!({
        "model": report.model,
        "version": report.version,
        "warnings": report.warnings,
        "trained_on": {
            "dataset": trained_on.dataset,
            "dataset_version": trained_on.dataset_version,
            "rows": trained_on.rows,
            "label": trained_on.label,
            "features": trained_on.features,
            "algorithm": trained_on.algorithm,
            "parameters": trained_on.parameters,
            "text_parameters": trained_on.text_parameters,
            "seed": trained_on.seed,
            "job": trained_on.job,
            "search_metrics": trained_on.search_metrics,
        },
        "rows": report.rows,
        "held_out": report.held_out,
        "metrics": report.metrics,
        "classes": classes.collect::<Vec<_>>(),
        "calibration": calibration.collect::<Vec<_>>(),
        "importance": importance.collect::<Vec<_>>(),
        "slices": slices.collect::<Vec<_>>(),
        "learnt_losses": report.learnt_losses,
        "held_out_losses": report.held_out_losses,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_truncated_and_json_has_every_slice() {
        let slice = |number: u64| Slice {
            feature: "origin".to_owned(),
            value: (number > 0).then(|| format!("airport {number}")),
            rows: 30 + number,
            metrics: [("log_loss".to_owned(), 0.5)].into(),
        };
        let report = v1::ModelReport {
            model: "delay".to_owned(),
            version: 3,
            rows: 90,
            slices: (0..12).map(slice).collect(),
            ..v1::ModelReport::default()
        };
        let json = as_json(&report);
        assert_eq!(json["slices"].as_array().map(Vec::len), Some(12));
        assert_eq!(
            (&json["slices"][0]["value"], &json["held_out"]),
            (&Json::Null, &json!(false))
        );
        let tables = listings(&report);
        let (title, worst) = &tables[tables.len() - 1];
        assert_eq!(
            (title.as_str(), worst.len()),
            ("Worst-performing slices", LINES_MAX)
        );
        assert!(worst.table().contains("log_loss=0.5"), "{}", worst.table());
    }
}
