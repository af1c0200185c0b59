//! A view for tests.

use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Column, FeatureView, InstalledView, Phase};
use covey_state::entity::JoinKey;
use covey_state::slot::Span;
use covey_state::time_span::HOUR;
use covey_state::{DataType, Timestamp, ViewId};

/// The weather at an airport: `wind`, `gust` (nullable), and the mean of `wind` over three hours.
pub fn weather() -> InstalledView {
    let column = |name: &str, nullable| Column {
        name: name.to_owned(),
        data_type: DataType::Float64,
        nullable,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let definition = FeatureView {
        name: "weather".to_owned(),
        description: String::new(),
        entity: "airport".to_owned(),
        columns: vec![column("wind", false), column("gust", true)],
        ttl_micros: Some(HOUR),
        future_tolerance_micros: 0,
        retention_micros: None,
        event_key: Vec::new(),
        stream: None,
        aggregates: vec![Aggregate::new("wind", Function::Mean, 3 * HOUR)],
        annotations: Default::default(),
        indexes: Vec::new(),
        computed: Vec::new(),
        joined: Vec::new(),
    };
    InstalledView {
        id: ViewId::new(1),
        schema_version: 1,
        phase: Phase::Active,
        join_keys: vec![JoinKey {
            name: "origin".to_owned(),
            data_type: DataType::String,
        }],
        span: Span::initial(4),
        definition,
        changed_at: Timestamp::from_micros(0),
        kept_since: None,
        loads: Default::default(),
        storage: None,
        succession: None,
        origins: Vec::new(),
        first_id: None,
        derived_in: None,
    }
}
