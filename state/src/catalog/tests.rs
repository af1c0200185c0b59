//! Tests of which PII columns a view's features expose.

use super::*;
use crate::window::condition::from_text;
use crate::window::{Function, HOUR};

#[test]
fn windows_tell_of_the_columns_that_they_use_and_counts_of_no_value() {
    let column = |name: &str, pii| Column {
        name: name.to_owned(),
        data_type: DataType::Float64,
        nullable: false,
        rules: Vec::new(),
        pii,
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
        annotations: Default::default(),
    };
    let personal = |feature: &str| {
        view.personal_columns(feature)
            .next()
            .map(|column| column.name.as_str())
    };
    for telling in ["income", "income_max_1h", "rich"] {
        assert_eq!(personal(telling), Some("income"), "{telling}");
    }
    for harmless in ["income_count_1h", "spent", "unknown"] {
        assert_eq!(personal(harmless), None, "{harmless}");
    }
}
