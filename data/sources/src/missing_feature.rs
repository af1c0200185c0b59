//! The error for a connector that this build does not include.

use std::fmt;

use covey_files::FileReadError;

/// A Cargo feature of the binary that an operation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingFeature {
    /// Kafka topics.
    Kafka,
    /// Delta Lake and Iceberg tables.
    Lake,
    /// SQL databases.
    Sql,
}

impl From<MissingFeature> for FileReadError {
    fn from(missing: MissingFeature) -> Self {
        let (name, feature) = match missing {
            MissingFeature::Kafka => ("Kafka", "kafka"),
            MissingFeature::Lake => ("Delta Lake or Iceberg", "lake"),
            MissingFeature::Sql => ("database", "sql"),
        };
        Self::new(
            format!("this build of Covey has no {name} support"),
            format!("install a release package, or build with `make build` (Cargo feature `{feature}`)"),
        )
    }
}

impl fmt::Display for MissingFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FileReadError { message, hint } = (*self).into();
        write!(f, "{message}: {hint}")
    }
}

impl std::error::Error for MissingFeature {}

#[cfg(test)]
mod tests {
    #[test]
    fn missing_connector_says_how_to_get_it() {
        assert_eq!(
            crate::kafka::connector().err().unwrap().to_string(),
            "this build of Covey has no Kafka support: install a release package, or build with `make build` (Cargo feature `kafka`)"
        );
        assert_eq!(
            crate::lake::formats().err().unwrap().to_string(),
            "this build of Covey has no Delta Lake or Iceberg support: install a release package, or build with `make build` (Cargo feature `lake`)"
        );
    }
}
