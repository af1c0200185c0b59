//! Tests of which PII columns a view's features expose.

use super::*;
use crate::catalog::window::Function;
use crate::catalog::window::condition::from_text;
use crate::time_span::HOUR;

#[test]
fn windows_expose_their_columns_but_counts_expose_no_values() {
    let column = |name: &str, pii| Column {
        name: name.to_owned(),
        data_type: DataType::Float64,
        nullable: false,
        rules: Vec::new(),
        pii,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let window = |function| Aggregate::new("income", function, HOUR);
    let rich = Aggregate {
        conditions: from_text("income > 100000").unwrap(),
        title: Some("rich".to_owned()),
        ..Aggregate::new("spent", Function::Count, HOUR)
    };
    let view = FeatureView {
        name: "people".to_owned(),
        description: String::new(),
        entity: "person".to_owned(),
        columns: vec![column("income", true), column("spent", false)],
        ttl_micros: None,
        future_tolerance_micros: 0,
        aggregates: vec![window(Function::Max), window(Function::Count), rich],
        retention_micros: None,
        event_key: Vec::new(),
        stream: None,
        annotations: Default::default(),
        indexes: Vec::new(),
        computed: Vec::new(),
        joined: Vec::new(),
    };
    let pii_column = |feature: &str| {
        view.pii_columns(feature)
            .next()
            .map(|column| column.name.as_str())
    };
    for sensitive in ["income", "income_max_1h", "rich"] {
        assert_eq!(pii_column(sensitive), Some("income"), "{sensitive}");
    }
    for harmless in ["income_count_1h", "spent", "unknown"] {
        assert_eq!(pii_column(harmless), None, "{harmless}");
    }
}
