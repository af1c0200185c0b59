//! Per-input contributions to predictions as an output column: lines in tables, objects in JSON.

use covey_cli_core::output::Output;
use covey_proto::convert::explanation::Margin;
use covey_proto::v1::Explanations;
use serde_json::Value as Json;

/// The name of the column.
pub(super) const EXPLANATION: &str = "explanation";

/// The column with the explanation of each row.
pub(super) fn column(explanations: &Explanations, output: Output) -> (String, Vec<Json>) {
    let cell = |margins: Vec<Margin<'_>>| match output {
        _ if margins.is_empty() => Json::Null,
        Output::Table => lines(&margins).join("\n").into(),
        Output::Json => margins.iter().map(Margin::to_json).collect(),
    };
    (EXPLANATION.to_owned(), explanations.rows().map(cell).collect())
}

/// Formats each margin's base value, nonzero contributions (largest first) and sum.
fn lines(margins: &[Margin<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    for margin in margins {
        let name = match margins {
            [_] => String::new(),
            _ => format!(" of {}", margin.name),
        };
        lines.push(format!("{}  expected margin{name}", amount(margin.expected)));
        let contributions = margin.contributions.iter().filter(|(_, value)| *value != 0.0);
        lines.extend(contributions.map(|(input, value)| format!("{}  {input}", amount(*value))));
        lines.push(format!("{}  margin{name}", amount(margin.sum())));
    }
    lines
}

/// A right-aligned number, or `-` if it is masked.
fn amount(value: f64) -> String {
    if value.is_nan() { format!("{:>10}", "-") } else { format!("{value:>+10.4}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explanations() -> Explanations {
        Explanations {
            inputs: ["wind", "hour", "origin"].map(str::to_owned).to_vec(),
            margins: vec!["prediction".to_owned()],
            values: [[0.25, 0.0, -1.5, 1.0], [f64::NAN; 4]].concat(),
        }
    }

    #[test]
    fn table_lists_the_largest_contributions_first() {
        let (_, cells) = column(&explanations(), Output::Table);
        let expected = [
            "   +1.0000  expected margin",
            "   -1.5000  origin",
            "   +0.2500  wind",
            "   -0.2500  margin",
        ];
        assert_eq!(cells, [Json::from(expected.join("\n")), Json::Null]);
    }

    #[test]
    fn masked_contribution_is_a_dash() {
        let masked = Explanations {
            values: vec![f64::NAN, 0.0, 0.0, 1.0],
            ..explanations()
        };
        let expected = "   +1.0000  expected margin\n         -  wind\n         -  margin";
        assert_eq!(column(&masked, Output::Table).1, [Json::from(expected)]);
    }

    #[test]
    fn json_includes_every_input() {
        let (name, cells) = column(&explanations(), Output::Json);
        assert_eq!(
            (name.as_str(), &cells[0][0]["margin"]),
            ("explanation", &Json::from(-0.25))
        );
        let contributions = r#"{"origin":-1.5,"wind":0.25,"hour":0.0}"#;
        assert_eq!(cells[0][0]["added"].to_string(), contributions);
    }
}
