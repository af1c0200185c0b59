//! The values of a deployment's outputs, and of its model's typed columns, for the rows of a request.

use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::registry::typed::OutputField;
use covey_state::serving::outputs::{NO_EXPRESSIONS, OutputColumn, VERSION_COLUMN, logged_name};
use covey_state::{DataType, Value};

/// One column per output. A row without a prediction has only nulls.
#[derive(Debug, Clone, PartialEq)]
pub struct OutputValues {
    pub version: String,
    /// Their names and types.
    pub columns: Vec<OutputColumn>,
    /// The values of each column.
    pub values: Vec<Vec<Value>>,
}

/// Describes a model's typed columns as outputs. Like a score, they are not PII.
pub(crate) fn model_columns(fields: &[OutputField]) -> Vec<OutputColumn> {
    let column = |field: &OutputField| OutputColumn {
        name: field.name.clone(),
        data_type: field.data_type,
        sources: Vec::new(),
    };
    fields.iter().map(column).collect()
}

impl OutputValues {
    /// A model's typed columns, followed by the outputs of its deployment.
    pub(crate) fn with_model_columns(
        fields: &[OutputField],
        values: Vec<Vec<Value>>,
        outputs: Option<Self>,
    ) -> Self {
        let mut all = Self {
            version: NO_EXPRESSIONS.to_owned(),
            columns: model_columns(fields),
            values,
        };
        if let Some(outputs) = outputs {
            all.version = outputs.version;
            all.columns.extend(outputs.columns);
            all.values.extend(outputs.values);
        }
        all
    }

    /// Sets the rows that have a reason to null.
    pub(crate) fn clear_failed(&mut self, reasons: &[String]) {
        for column in &mut self.values {
            let failed = column.iter_mut().zip(reasons).filter(|(_, it)| !it.is_empty());
            failed.for_each(|(value, _)| *value = Value::Null);
        }
    }

    /// The outputs for `rows` rows, from parts that each have the rows at some indexes. If the definition changed between the parts,
    /// the version names both.
    pub(crate) fn gather<'a>(
        rows: usize,
        parts: impl IntoIterator<Item = (&'a [usize], Option<&'a Self>)>,
    ) -> Option<Self> {
        let mut gathered: Option<Self> = None;
        for (indexes, part) in parts {
            let Some(part) = part else { continue };
            let all = gathered.get_or_insert_with(|| Self {
                version: part.version.clone(),
                columns: Vec::new(),
                values: Vec::new(),
            });
            if all.version != part.version {
                all.version = format!("{}+{}", all.version, part.version);
            }
            for (column, values) in part.columns.iter().zip(&part.values) {
                let position = all.position_for(column, rows);
                for (index, value) in indexes.iter().zip(values) {
                    all.values[position][*index] = value.clone();
                }
            }
        }
        gathered
    }

    /// The position of a column, which is added if it is new. Versions of a model may give it different types and sources.
    fn position_for(&mut self, column: &OutputColumn, rows: usize) -> usize {
        let Some(position) = self.columns.iter().position(|it| it.name == column.name) else {
            self.columns.push(column.clone());
            self.values.push(vec![Value::Null; rows]);
            return self.columns.len() - 1;
        };
        let known = &mut self.columns[position];
        known.data_type = known.data_type.common(column.data_type);
        known.sources.extend(column.sources.iter().cloned());
        known.sources.sort_unstable();
        known.sources.dedup();
        position
    }

    /// The prediction log's columns for some of the rows.
    pub(crate) fn logged(&self, rows: &[usize]) -> Vec<ServedColumn> {
        let column = |(column, values): (&OutputColumn, &Vec<Value>)| ServedColumn {
            name: logged_name(&column.name, &column.sources),
            data_type: column.data_type,
            values: rows.iter().map(|row| values[*row].clone()).collect(),
        };
        let version = ServedColumn {
            name: logged_name(VERSION_COLUMN, &[]),
            data_type: DataType::String,
            values: vec![Value::String(self.version.clone()); rows.len()],
        };
        let columns = self.columns.iter().zip(&self.values).map(column);
        columns.chain([version]).collect()
    }

    /// The values as a protocol message. The first columns are those in `from_model`.
    pub(crate) fn into_wire(self, from_model: &[OutputField]) -> v1::OutputValues {
        let names = self.columns.iter().map(|column| column.name.clone()).collect();
        let column = |(position, column): (usize, OutputColumn)| v1::output_values::Column {
            data_type: v1::DataType::from(column.data_type).into(),
            sources: column.sources,
            masked: false,
            from_model: position < from_model.len(),
            shape: from_model
                .get(position)
                .map(|it| it.shape.clone())
                .unwrap_or_default(),
        };
        v1::OutputValues {
            version: self.version,
            table: Some(table::to_wire(names, self.values)),
            columns: self.columns.into_iter().enumerate().map(column).collect(),
        }
    }
}
