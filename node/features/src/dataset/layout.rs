//! The columns and the logical partitions of a training set.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema, SchemaRef};
use covey_files::{arrow_array, arrow_type};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::{DataType, Value};

use super::examples::Examples;
use crate::lookup::{ReadTimes, Vectors};

/// The number of rows in a logical partition, unless that would make too many partitions.
const PARTITION_ROWS: u64 = 8_192;
/// The maximum number of logical partitions in a training set.
const PARTITIONS_MAX: u64 = 64;

/// The number of rows in each logical partition. It depends only on the total number of rows, so that later jobs add up the same
/// partial sums on any number of nodes.
pub(crate) fn partition_sizes(rows: u64) -> Vec<u64> {
    let partitions = (rows / PARTITION_ROWS).clamp(1, PARTITIONS_MAX);
    (0..partitions)
        .map(|number| rows * (number + 1) / partitions - rows * number / partitions)
        .collect()
}

/// The source of a column in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// A column of the examples.
    Example(String),
    /// The time of the example.
    EventTime,
    /// The feature at this position of the vector.
    Feature(usize),
    /// A masked column, which is all null.
    Masked,
}

/// The columns of the file: keys, time, features in service order, label. No name occurs twice.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Layout {
    columns: Vec<(String, DataType, Source)>,
    schema: SchemaRef,
}

impl Layout {
    /// The columns for examples that are joined with the features of a service.
    pub(super) fn new(plan: &ServicePlan, examples: &Examples) -> Result<Self, Failure> {
        let mut columns: Vec<(String, DataType, Source)> = Vec::new();
        for key in &examples.keys {
            columns.push((key.name.clone(), key.data_type, Source::Example(key.name.clone())));
        }
        let is_taken =
            |name: &&String| **name == examples.timestamp || columns.iter().any(|column| column.0 == **name);
        let mut computed = plan.computed.iter().map(|computed| &computed.formula.name);
        if let Some(name) = computed.find(is_taken) {
            let reason = format!(
                "`{name}` is a column of the examples and a transformation of the service; rename one"
            );
            return Err(Failure::invalid("spine", reason));
        }
        let features = plan.names.iter().zip(&plan.data_types).enumerate();
        let features = features
            .map(|(position, (name, data_type))| (name.clone(), *data_type, Source::Feature(position)));
        let time = (examples.timestamp.clone(), DataType::Timestamp, Source::EventTime);
        for column in std::iter::once(time).chain(features) {
            // A join key that is also a request feature is a single column.
            if !columns.iter().any(|(name, _, _)| *name == column.0) {
                columns.push(column);
            }
        }
        if let Some(label) = &examples.label {
            if columns.iter().any(|(name, _, _)| *name == label.name) {
                let reason = format!(
                    "`{}` is also an input, which would cause label leakage",
                    label.name
                );
                return Err(Failure::invalid("label", reason));
            }
            columns.push((
                label.name.clone(),
                label.data_type,
                Source::Example(label.name.clone()),
            ));
        }
        let field = |(name, data_type, _): &(String, DataType, Source)| {
            Field::new(name, arrow_type(*data_type), true)
        };
        let schema = Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()));
        Ok(Self { columns, schema })
    }

    /// Masks the named columns.
    pub(super) fn masked(mut self, names: &[String]) -> Self {
        for (_, _, source) in self
            .columns
            .iter_mut()
            .filter(|(name, _, _)| names.contains(name))
        {
            *source = Source::Masked;
        }
        self
    }

    /// The column names in the order of the file.
    pub(super) fn names(&self) -> Vec<String> {
        self.columns.iter().map(|(name, _, _)| name.clone()).collect()
    }

    /// The rows of a partition as a batch.
    pub(super) fn batch(
        &self,
        examples: &TableRows,
        timestamps: &ReadTimes,
        range: Range<usize>,
        vectors: Vectors,
    ) -> Result<RecordBatch, Failure> {
        let mut arrays = Vec::with_capacity(self.columns.len());
        for (name, data_type, source) in &self.columns {
            arrays.push(match source {
                Source::Example(column) => {
                    let values = examples.column(column).unwrap_or_default();
                    arrow_array(name, *data_type, &values[range.clone()])?
                }
                Source::EventTime => {
                    let at = range
                        .clone()
                        .map(|row| Value::Timestamp(timestamps.at(row)))
                        .collect::<Vec<_>>();
                    arrow_array(name, *data_type, &at)?
                }
                Source::Feature(position) => arrow_array(name, *data_type, &vectors.columns[*position])?,
                Source::Masked => arrow_array(name, *data_type, &vec![Value::Null; range.len()])?,
            });
        }
        RecordBatch::try_new(Arc::clone(&self.schema), arrays)
            .map_err(|error| Failure::internal("laying out a dataset", error))
    }
}

#[cfg(test)]
mod tests {
    use covey_files::encode;
    use covey_state::Timestamp;
    use covey_state::catalog::RequestFeature;
    use covey_state::read::Cutoff;

    use super::*;
    use crate::dataset::examples::ExampleColumn;
    use crate::frames::DatasetFile;
    use crate::lookup::Times;

    fn plan() -> ServicePlan {
        ServicePlan {
            unavailable: Default::default(),
            names: vec!["weather__wind".to_owned(), "origin".to_owned()],
            data_types: vec![DataType::Float64, DataType::String],
            views: Vec::new(),
            computed: Vec::new(),
            request: vec![RequestFeature {
                name: "origin".to_owned(),
                data_type: DataType::String,
            }],
        }
    }

    fn examples(label: &str) -> Examples {
        let column = |name: &str, data_type| ExampleColumn {
            name: name.to_owned(),
            data_type,
        };
        let names = vec!["origin".to_owned(), "late".to_owned()];
        let columns = vec![
            vec![Value::String("JFK".to_owned()), Value::Null],
            vec![Value::Bool(true); 2],
        ];
        Examples {
            table: TableRows::new("spine", names, columns).unwrap(),
            at: vec![Timestamp::from_micros(1), Timestamp::from_micros(2)],
            keys: vec![column("origin", DataType::String)],
            timestamp: "departure".to_owned(),
            label: Some(column(label, DataType::Bool)),
            features: None,
        }
    }

    #[test]
    fn file_has_the_expected_columns_and_is_deterministic() {
        let examples = examples("late");
        let layout = Layout::new(&plan(), &examples).unwrap();
        assert_eq!(layout.names(), ["origin", "departure", "weather__wind", "late"]);
        let timestamps = ReadTimes {
            times: Times::Each(examples.at.clone()),
            cutoff: Cutoff::Before,
        };
        let origins = vec![Value::String("JFK".to_owned()), Value::Null];
        let vectors = Vectors {
            columns: vec![vec![Value::Null, Value::Float64(0.5)], origins],
            statuses: Vec::new(),
        };
        let build = || {
            let batch = layout
                .batch(&examples.table, &timestamps, 0..2, vectors.clone())
                .unwrap();
            encode::parquet(&[batch]).unwrap()
        };
        assert_eq!(build(), build());
        let frames = DatasetFile::open(build()).unwrap().partitions(&[1, 1]).unwrap();
        assert_eq!(frames[0].floats("departure").unwrap(), [1.0]);
        assert_eq!(frames[0].texts("origin").unwrap(), [Some("JFK".to_owned())]);
        assert!(frames[0].floats("weather__wind").unwrap()[0].is_nan());
        assert_eq!(frames[1].floats("weather__wind").unwrap(), [0.5]);
        assert_eq!(frames[1].floats("late").unwrap(), [1.0]);
    }

    #[test]
    fn masked_column_is_present_but_null() {
        let examples = examples("late");
        let layout = Layout::new(&plan(), &examples).unwrap();
        let layout = layout.masked(&["weather__wind".to_owned()]);
        let timestamps = ReadTimes {
            times: Times::Each(examples.at.clone()),
            cutoff: Cutoff::Before,
        };
        let vectors = Vectors {
            columns: vec![vec![Value::Float64(0.5); 2], vec![Value::Null; 2]],
            statuses: Vec::new(),
        };
        let batch = layout.batch(&examples.table, &timestamps, 0..2, vectors).unwrap();
        let nulls = |name: &str| batch.column_by_name(name).unwrap().null_count();
        assert_eq!((nulls("weather__wind"), nulls("late")), (2, 0));
    }

    #[test]
    fn label_that_is_also_an_input_is_rejected() {
        let error = Layout::new(&plan(), &examples("origin")).unwrap_err();
        let expected = "label is invalid: `origin` is also an input, which would cause label leakage";
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn partitions_are_even_contiguous_and_depend_on_the_rows_alone() {
        assert_eq!(partition_sizes(1), [1]);
        assert_eq!(partition_sizes(8_191), [8_191]);
        assert_eq!(partition_sizes(16_385), [8_192, 8_193]);
        let many = partition_sizes(10_000_001);
        assert_eq!(many.len(), 64);
        assert_eq!(many.iter().sum::<u64>(), 10_000_001);
        assert!(many.iter().max().unwrap() - many.iter().min().unwrap() <= 1);
    }
}
