//! The flights example: definitions, a year of data and third-party models. It is embedded in the binary, so that the demo and
//! the benchmarks run from any directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use include_dir::{Dir, include_dir};

static EXAMPLE: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../examples/flights");

/// The path of the example in a checkout, where the user may have changed it.
const CHECKOUT_PATH: &str = "examples/flights";

/// Returns the checkout's example directory if run from a checkout, and otherwise extracts a copy into `root`.
pub fn locate_or_extract(root: &Path) -> Result<PathBuf> {
    let here = Path::new(CHECKOUT_PATH);
    if here.is_dir() {
        return Ok(here.to_owned());
    }
    let copy = root.join("example");
    std::fs::create_dir_all(&copy)
        .and_then(|()| EXAMPLE.extract(&copy))
        .with_context(|| format!("cannot write the example to {}", copy.display()))?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_is_extracted_outside_a_checkout() {
        let root = tempfile::tempdir().unwrap();
        let copy = locate_or_extract(root.path()).unwrap();
        assert!(
            copy.starts_with(root.path()),
            "tests of this crate run outside of examples"
        );
        let original = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .join(CHECKOUT_PATH);
        for file in ["views.yaml", "data/flights.parquet", "models/xgboost.ubj"] {
            let same = std::fs::read(copy.join(file)).unwrap() == std::fs::read(original.join(file)).unwrap();
            assert!(same, "{file}");
        }
    }
}
