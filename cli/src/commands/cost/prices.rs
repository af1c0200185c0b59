//! The price list and monthly cost estimates.

use std::path::Path;

use covey_cli_core::error::CliError;
use covey_proto::v1;
use serde::Deserialize;

const GIB: f64 = 1_073_741_824.0;

/// Prices in a single currency. Omitted prices are zero.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Prices {
    #[serde(alias = "processor_hour")]
    cpu_hour: f64,
    stored_gib_month: f64,
    moved_gib: f64,
    million_requests: f64,
}

impl Prices {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let text = std::fs::read_to_string(path).map_err(|error| CliError::file(path, &error))?;
        let invalid = |reason: String| {
            let hint = "give `cpu_hour`, `stored_gib_month`, `moved_gib` and `million_requests` as numbers";
            CliError::usage(format!("file `{}`: {reason}", path.display()), hint)
        };
        let prices: Self = serde_saphyr::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        for (field, price) in [
            ("cpu_hour", prices.cpu_hour),
            ("stored_gib_month", prices.stored_gib_month),
            ("moved_gib", prices.moved_gib),
            ("million_requests", prices.million_requests),
        ] {
            if !price.is_finite() || price < 0.0 {
                return Err(invalid(format!(
                    "`{field}` is {price}, but must be a non-negative number"
                )));
            }
        }
        Ok(prices)
    }

    pub(super) fn per_month(&self, cost: &v1::Cost) -> f64 {
        let monthly = cost.monthly.unwrap_or_default();
        monthly.processor_seconds / 3_600.0 * self.cpu_hour
            + cost.stored_bytes as f64 / GIB * self.stored_gib_month
            + monthly.moved_bytes as f64 / GIB * self.moved_gib
            + monthly.requests as f64 / 1e6 * self.million_requests
    }
}
