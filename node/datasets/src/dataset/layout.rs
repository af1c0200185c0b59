//! The columns and the logical partitions of a training set.

use std::sync::Arc;

use arrow_array::{ArrayRef, Float64Array, RecordBatch, new_null_array};
use arrow_schema::{Field, Schema, SchemaRef};
use covey_features::arrays;
use covey_files::{arrow_array, arrow_type};
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{ComputedKey, ServicePlan};
use covey_state::catalog::RequestFeature;
use covey_state::catalog::transformation::Formula;
use covey_state::jobs::dataset::{NegativeSampling, WEIGHT_COLUMN};
use covey_state::{DataType, Timestamp, Value};

use super::examples::ExampleSchema;

/// The number of rows in a logical partition, unless that would make too many partitions.
pub(super) const PARTITION_ROWS: u64 = 8_192;
/// The maximum number of logical partitions in a training set of one part.
pub(super) const PARTITIONS_MAX: u64 = 64;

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
    /// The column at this position of the examples.
    Example(usize),
    /// The feature at this position of the vector.
    Feature(usize),
    /// A masked column, which is all null.
    Masked,
    /// The weight for the label at this position of the examples, which has this type.
    Weight(NegativeSampling, usize, DataType),
}

/// The columns of the file: keys, time, features in service order, kept columns, label, weight. No name occurs twice.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Layout {
    columns: Vec<(String, DataType, Source)>,
    schema: SchemaRef,
    plan: Arc<ServicePlan>,
    examples: ExampleSchema,
}

impl Layout {
    /// The columns for examples that are joined with the features of a service.
    pub(super) fn new(
        plan: &Arc<ServicePlan>,
        examples: &ExampleSchema,
        sampling: Option<NegativeSampling>,
    ) -> Result<Self, Failure> {
        let mut columns: Vec<(String, DataType, Source)> = Vec::new();
        for key in &examples.keys {
            let (position, data_type) = examples.find(key)?;
            columns.push((key.clone(), data_type, Source::Example(position)));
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
        let time = (
            examples.timestamp.clone(),
            DataType::Timestamp,
            Source::Example(0),
        );
        for column in std::iter::once(time).chain(features) {
            // A join key that is also a request feature is a single column.
            if !columns.iter().any(|(name, _, _)| *name == column.0) {
                columns.push(column);
            }
        }
        if let Some(label) = &examples.label {
            if columns.iter().any(|(name, _, _)| name == label) {
                let reason = format!("`{label}` is also an input, which would cause label leakage");
                return Err(Failure::invalid("label", reason));
            }
            let (position, data_type) = examples.find(label)?;
            columns.push((label.clone(), data_type, Source::Example(position)));
            if let Some(sampling) = sampling {
                if columns.iter().any(|(name, _, _)| name == WEIGHT_COLUMN) {
                    let reason = format!(
                        "it adds the column `{WEIGHT_COLUMN}`, which the set already has; rename that one"
                    );
                    return Err(Failure::invalid("negative_sampling", reason));
                }
                let source = Source::Weight(sampling, position, data_type);
                columns.push((WEIGHT_COLUMN.to_owned(), DataType::Float64, source));
            }
        }
        let schema = schema_of(&columns);
        Ok(Self {
            columns,
            schema,
            plan: Arc::clone(plan),
            examples: examples.clone(),
        })
    }

    /// Adds the named columns of the examples, unless the file has them already.
    pub(super) fn keeping(mut self, names: &[String]) -> Result<Self, Failure> {
        for name in names {
            let is_requested = self.plan.request.iter().any(|it| it.name == *name);
            match self.columns.iter().find(|it| it.0 == *name).map(|it| &it.2) {
                None => {}
                Some(Source::Example(_)) => continue,
                Some(Source::Feature(_)) if is_requested => continue,
                Some(Source::Feature(_) | Source::Masked | Source::Weight(..)) => {
                    let reason =
                        format!("the set has another column `{name}`; rename the spine's, or leave it out");
                    return Err(Failure::invalid("keep", reason));
                }
            }
            let (position, data_type) = self.examples.find(name)?;
            let label = self.examples.label.as_ref();
            let index = self.columns.iter().take_while(|it| Some(&it.0) != label).count();
            self.columns
                .insert(index, (name.clone(), data_type, Source::Example(position)));
        }
        self.schema = schema_of(&self.columns);
        Ok(self)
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

    /// The Arrow schema of the file.
    pub(super) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// The rows of a partition, from its examples followed by their features: all if they were served, otherwise the stored ones.
    pub(super) fn batch(&self, joined: &RecordBatch) -> Result<RecordBatch, Failure> {
        let features = self.features(joined)?;
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(self.columns.len());
        for (_, data_type, source) in &self.columns {
            columns.push(match source {
                Source::Example(position) => Arc::clone(joined.column(*position)),
                Source::Feature(position) => Arc::clone(&features[*position]),
                Source::Masked => new_null_array(&arrow_type(*data_type), joined.num_rows()),
                Source::Weight(sampling, position, label_type) => {
                    let labels = arrays::values(joined.column(*position), *label_type)?;
                    Arc::new(Float64Array::from_iter_values(
                        labels.iter().map(|label| sampling.weight(label)),
                    ))
                }
            });
        }
        RecordBatch::try_new(self.schema(), columns).map_err(arrays::failed)
    }

    /// All features in service order: adds the request features and the transformations, unless they were served.
    fn features(&self, joined: &RecordBatch) -> Result<Vec<ArrayRef>, Failure> {
        let mut features = joined.columns()[1 + self.examples.columns.len()..].to_vec();
        if self.examples.has_features {
            return Ok(features);
        }
        for feature in &self.plan.request {
            let (position, found) = self.examples.find(&feature.name)?;
            features.push(request_column(feature, joined.column(position), found)?);
        }
        for computed in &self.plan.computed {
            let input =
                |position: &usize| arrays::values(&features[*position], self.plan.data_types[*position]);
            let inputs: Vec<Vec<Value>> = computed.positions.iter().map(input).collect::<Result<_, _>>()?;
            features.push(computed_column(&computed.formula, &inputs, joined)?);
        }
        Ok(features)
    }
}

/// The values of a computed join key for some examples.
pub(super) fn key_column(
    key: &ComputedKey,
    schema: &ExampleSchema,
    examples: &RecordBatch,
) -> Result<ArrayRef, Failure> {
    let mut inputs = Vec::with_capacity(key.inputs.len());
    for feature in &key.inputs {
        let (position, found) = schema.find(&feature.name)?;
        let column = request_column(feature, examples.column(position), found)?;
        inputs.push(arrays::values(&column, feature.data_type)?);
    }
    computed_column(&key.formula, &inputs, examples)
}

/// A formula's value for each example, given the columns of its inputs.
fn computed_column(
    formula: &Formula,
    inputs: &[Vec<Value>],
    examples: &RecordBatch,
) -> Result<ArrayRef, Failure> {
    let inputs: Vec<&[Value]> = inputs.iter().map(Vec::as_slice).collect();
    let times = arrays::micros(examples.column(0));
    let value = |(row, at): (usize, &i64)| formula.compute(&inputs, row, Timestamp::from_micros(*at));
    let values: Vec<Value> = times.iter().enumerate().map(value).collect();
    Ok(arrow_array(&formula.name, formula.data_type, &values)?)
}

fn schema_of(columns: &[(String, DataType, Source)]) -> SchemaRef {
    let fields = columns
        .iter()
        .map(|(name, data_type, _)| Field::new(name, arrow_type(*data_type), true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// A column of type `found`, widened to the declared type of a request feature.
fn request_column(feature: &RequestFeature, column: &ArrayRef, found: DataType) -> Result<ArrayRef, Failure> {
    let RequestFeature { name, data_type, .. } = feature;
    if found == *data_type {
        return Ok(Arc::clone(column));
    }
    let convert = |(row, value): (usize, &Value)| {
        value.provided_as(*data_type).map_err(|found| {
            let reason = format!("request feature `{name}` of row {row} must be {data_type} and is {found}");
            Failure::invalid("entities", reason)
        })
    };
    let given = arrays::values(column, found)?;
    let values: Vec<Value> = given.iter().enumerate().map(convert).collect::<Result<_, _>>()?;
    Ok(arrow_array(name, *data_type, &values)?)
}

#[cfg(test)]
mod tests {
    use covey_files::encode;

    use super::*;
    use crate::dataset::examples::ExampleColumn;
    use crate::frames::DatasetFile;

    fn plan() -> Arc<ServicePlan> {
        Arc::new(ServicePlan {
            service: Arc::default(),
            unavailable: Default::default(),
            names: vec!["weather__wind".to_owned(), "origin".to_owned()],
            data_types: vec![DataType::Float64, DataType::String],
            views: Vec::new(),
            computed: Vec::new(),
            request: vec![RequestFeature {
                name: "origin".to_owned(),
                data_type: DataType::String,
                pii: false,
            }],
            fingerprint_column: None,
        })
    }

    fn examples(label: &str) -> ExampleSchema {
        let column = |name: &str, data_type| ExampleColumn {
            name: name.to_owned(),
            data_type,
        };
        ExampleSchema {
            columns: vec![column("origin", DataType::String), column("late", DataType::Bool)],
            keys: vec!["origin".to_owned()],
            timestamp: "departure".to_owned(),
            label: Some(label.to_owned()),
            has_features: false,
        }
    }

    /// Two examples, of which the second is late and has a wind.
    fn joined() -> RecordBatch {
        let columns = [
            vec![Value::String("JFK".to_owned()), Value::Null],
            vec![Value::Bool(false), Value::Bool(true)],
        ];
        let wind = arrow_array("wind", DataType::Float64, &[Value::Null, Value::Float64(0.5)]).unwrap();
        examples("late")
            .batch(&[1, 2].map(Timestamp::from_micros), &columns, vec![wind])
            .unwrap()
    }

    #[test]
    fn sampled_negatives_are_weighted_in_the_last_column() {
        let sampling = NegativeSampling::new(0.25, 0).ok();
        let layout = Layout::new(&plan(), &examples("late"), sampling).unwrap();
        assert_eq!(layout.names()[4..], [WEIGHT_COLUMN]);
        let weights = arrays::values(layout.batch(&joined()).unwrap().column(4), DataType::Float64);
        assert_eq!(weights.unwrap(), [4.0, 1.0].map(Value::Float64));
    }

    #[test]
    fn file_has_the_expected_columns_and_is_deterministic() {
        let layout = Layout::new(&plan(), &examples("late"), None).unwrap();
        assert_eq!(layout.names(), ["origin", "departure", "weather__wind", "late"]);
        let build = || encode::parquet(&[layout.batch(&joined()).unwrap()]).unwrap();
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
        let layout = Layout::new(&plan(), &examples("late"), None).unwrap();
        let batch = layout
            .masked(&["weather__wind".to_owned()])
            .batch(&joined())
            .unwrap();
        let nulls = |name: &str| batch.column_by_name(name).unwrap().null_count();
        assert_eq!((nulls("weather__wind"), nulls("late")), (2, 0));
    }

    #[test]
    fn label_that_is_also_an_input_is_rejected() {
        let error = Layout::new(&plan(), &examples("origin"), None).unwrap_err();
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
