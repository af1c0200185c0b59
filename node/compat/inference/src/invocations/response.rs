//! Writes predictions as MLflow's scoring server does. `python/src/covey/importing/mlflow_response.py` records the layout.

use covey_proto::convert::table;
use covey_proto::v1;
use covey_registry::python::UNCONVERTED_FILE;
use covey_runtime::error::Failure;
use covey_state::Value;
use covey_state::registry::VersionSpec;
use covey_state::registry::typed::PREDICTION;
use serde::Deserialize;
use serde_json::{Value as Json, json};

/// How the result of a pyfunc is made from a reply.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    form: Form,
    fields: Vec<Field>,
    /// Why the served outputs do not determine the pyfunc's; empty if they do.
    unavailable: String,
}

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Form {
    /// The values of the only field.
    #[default]
    Array,
    /// One object per row.
    Records,
    /// One list per field.
    Columns,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Field {
    name: String,
    source: Source,
    /// The range of the numeric outputs or typed columns.
    first: usize,
    count: usize,
    /// The shape of one row.
    shape: Vec<usize>,
    style: Style,
    /// The JSON text of a missing value.
    missing: String,
    /// The value of each class.
    labels: Vec<Json>,
}

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    #[default]
    Prediction,
    Numbers,
    /// The most probable class.
    Label,
    Columns,
}

/// The original type of values that Covey serves as another one.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Style {
    #[default]
    Same,
    Integer,
    Boolean,
    /// A timestamp without a time zone.
    Naive,
}

impl Layout {
    /// The recorded layout of a version, if it came from MLflow.
    pub(super) fn of(spec: &VersionSpec) -> Result<Option<Self>, Failure> {
        if spec.verification.is_none() && spec.artifacts.iter().any(|file| file.name == UNCONVERTED_FILE) {
            let reason = "its conversion failed or timed out, so it cannot respond as its MLflow model does; fix the cause in \
                 the version's `status_message` and register it again, or use `predict` for the outputs of its model file";
            return Err(Failure::invalid("model", reason));
        }
        let Some(typed) = spec.typed.as_ref().filter(|it| !it.mlflow_response.is_empty()) else {
            return Ok(None);
        };
        let layout = serde_json::from_str::<Self>(&typed.mlflow_response);
        let layout =
            layout.map_err(|error| Failure::internal("reading the layout of the response", error))?;
        if layout.unavailable.is_empty() {
            Ok(Some(layout))
        } else {
            Err(Failure::invalid("model", layout.unavailable))
        }
    }

    /// The layout of other versions: what `mlflow.pyfunc.load_model` returns for them.
    fn plain(reply: &v1::PredictReply, columns: &[(String, Vec<Value>)]) -> Self {
        let field = |name: &str, source, first| Field {
            name: name.to_owned(),
            source,
            first,
            count: 1,
            missing: "null".to_owned(),
            ..Field::default()
        };
        let has_score = columns.iter().all(|(name, _)| name != PREDICTION);
        let mut fields = Vec::new();
        if has_score {
            fields.push(field(PREDICTION, Source::Prediction, 0));
        }
        if reply.classes {
            fields.push(Field {
                labels: reply.outputs.iter().map(|name| json!(name)).collect(),
                ..field("label", Source::Label, 0)
            });
        }
        let numbers = reply.outputs.iter().enumerate();
        fields.extend(numbers.map(|(at, name)| field(name, Source::Numbers, at)));
        let described = reply.output_values.iter().flat_map(|it| &it.columns);
        for (at, ((name, _), column)) in columns.iter().zip(described).enumerate() {
            let shape = column
                .shape
                .iter()
                .map(|size| usize::try_from(*size).unwrap_or(usize::MAX));
            let shape = shape.collect();
            fields.push(Field {
                shape,
                ..field(name, Source::Columns, at)
            });
        }
        Self {
            form: if fields.len() == 1 { Form::Array } else { Form::Records },
            fields,
            unavailable: String::new(),
        }
    }
}

/// The response body. The deployment's outputs, if it has any, are an additional field.
pub(super) fn body(layout: Option<Layout>, mut reply: v1::PredictReply) -> Result<String, Failure> {
    let computed = reply.output_values.as_mut().and_then(|it| it.table.take());
    let (names, values) = table::from_wire_unchecked(computed.unwrap_or_default());
    let mut columns: Vec<(String, Vec<Value>)> = names.into_iter().zip(values).collect();
    let described = reply.output_values.iter().flat_map(|it| &it.columns);
    let outputs = columns.split_off(described.filter(|it| it.from_model).count().min(columns.len()));
    let layout = layout.unwrap_or_else(|| Layout::plain(&reply, &columns));
    let rows = 0..reply.predictions.len();
    let cells = |field: &Field| {
        rows.clone()
            .map(|row| field.cell(&reply, &columns, row))
            .collect()
    };
    let cells: Option<Vec<Vec<String>>> = layout.fields.iter().map(cells).collect();
    let cells = cells
        .ok_or_else(|| Failure::internal("writing the response", "the outputs do not fit their layout"))?;
    let named = || layout.fields.iter().map(|it| it.name.as_str()).zip(&cells);
    let predictions = match layout.form {
        Form::Array => list(cells.first().into_iter().flatten().cloned()),
        Form::Records => list(
            rows.clone()
                .map(|row| object(named().map(|(name, it)| (name, it[row].clone())))),
        ),
        Form::Columns => object(named().map(|(name, it)| (name, list(it.iter().cloned())))),
    };
    let record = |row: usize| {
        object(
            outputs
                .iter()
                .map(|(name, it)| (name.as_str(), covey_files::to_json(&it[row]).to_string())),
        )
    };
    let outputs = (!outputs.is_empty()).then(|| ("outputs", list(rows.map(record))));
    Ok(object([("predictions", predictions)].into_iter().chain(outputs)))
}

impl Field {
    /// The JSON text of one row; `None` if the reply lacks its source.
    fn cell(&self, reply: &v1::PredictReply, columns: &[(String, Vec<Value>)], row: usize) -> Option<String> {
        let prediction = reply.predictions[row];
        let width = reply.outputs.len();
        let range = self.first..self.first.checked_add(self.count)?;
        // A binary model may return only the probability of the positive class.
        let pair = [1.0 - prediction, prediction];
        let numbers = match width {
            0 if range.end == 1 && !matches!(self.source, Source::Label) => &pair[1..],
            0 => &pair[..],
            _ => reply.values.get(row * width..(row + 1) * width)?,
        };
        let values: Vec<Value> = match self.source {
            Source::Prediction => vec![Value::Float64(prediction)],
            Source::Numbers => numbers.get(range)?.iter().copied().map(Value::Float64).collect(),
            Source::Label => {
                let greater = |best: usize, class: usize| {
                    if numbers[class] > numbers[best] { class } else { best }
                };
                let label = self.labels.get((1..numbers.len()).fold(0, greater))?;
                return Some(nest(vec![label.to_string()], &self.shape));
            }
            Source::Columns => columns
                .get(range)?
                .iter()
                .map(|(_, it)| it[row].clone())
                .collect(),
        };
        let texts = match values.as_slice() {
            [Value::List(items)] if !self.shape.is_empty() => {
                items.values().map(|it| self.text(&it)).collect()
            }
            values => values.iter().map(|it| self.text(it)).collect(),
        };
        Some(nest(texts, &self.shape))
    }

    fn text(&self, value: &Value) -> String {
        match (value, value.as_number(), self.style) {
            (Value::Null, ..) => self.missing.clone(),
            (Value::List(items), ..) => list(items.values().map(|it| self.text(&it))),
            (Value::Timestamp(_), _, style) => iso_8601(value, style),
            (Value::Bool(_) | Value::Int32(_) | Value::Int64(_), ..) | (_, None, _) => {
                covey_files::to_json(value).to_string()
            }
            (_, Some(number), _) if number.is_nan() => self.missing.clone(),
            (_, Some(number), _) if number.is_infinite() => {
                if number > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
            }
            (_, Some(number), Style::Integer) if number.fract() == 0.0 => format!("{number:.0}"),
            (_, Some(number), Style::Boolean) => (number != 0.0).to_string(),
            (_, Some(number), _) => json!(number).to_string(),
        }
    }
}

/// A timestamp as Python's `isoformat` writes it.
fn iso_8601(value: &Value, style: Style) -> String {
    let text = covey_files::to_json(value);
    let text = text.as_str().unwrap_or_default().trim_end_matches('Z');
    let time = match text.split_once('.') {
        Some((seconds, fraction)) => format!("{seconds}.{fraction:0<6}"),
        None => text.to_owned(),
    };
    json!(if style == Style::Naive { time } else { time + "+00:00" }).to_string()
}

/// Groups the elements of one row into nested lists.
fn nest(elements: Vec<String>, shape: &[usize]) -> String {
    let group = |items: Vec<String>, size: &usize| {
        items
            .chunks((*size).max(1))
            .map(|it| list(it.iter().cloned()))
            .collect()
    };
    shape.iter().rev().fold(elements, group).concat()
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

fn object<'a>(fields: impl Iterator<Item = (&'a str, String)>) -> String {
    let fields = fields.map(|(name, text)| format!("{}: {text}", json!(name)));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}
