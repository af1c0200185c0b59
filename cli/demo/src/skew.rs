//! Checks that served features equal training features: compares sampled vectors bit by bit with a training set that is built
//! later for the same flights and times.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_array::{
    Array, ArrayRef, Float64Array, Int64Array, RecordBatch, RecordBatchReader, StringArray,
    TimestampMicrosecondArray,
};
use arrow_cast::cast;
use arrow_schema::DataType;
use arrow_select::concat::concat_batches;
use bytes::Bytes;
use covey_proto::v1;
use covey_proto::v1::value::Kind;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::fleet::Fleet;
use super::flights::Flight;
use super::rows::day_name;
use super::tally::Sample;
use super::training;

/// Bytes per upload message.
const UPLOAD_BYTES: usize = 1 << 20;

/// The result of the comparison.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Comparison {
    /// The number of compared vectors.
    pub(super) vectors: u64,
    /// The number of compared values.
    pub(super) values: u64,
    /// Values that differ in any bit.
    pub(super) different: u64,
}

/// Builds a training set for the sampled flights and compares it with what was served.
pub(super) async fn compare(fleet: &Fleet, samples: &[Sample]) -> Result<Comparison> {
    let artifact = upload(fleet, spine(samples)?)
        .await
        .context("uploading the spine")?;
    let spine = v1::spine::FileSpine {
        artifact: Some(artifact),
        timestamp: "scheduled_departure".to_owned(),
    };
    let spec = v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: "served".to_owned(),
        service: "flight_delay".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(v1::spine::Kind::File(spine)),
        }),
        label: String::new(),
    };
    let manifest = training::build_dataset(fleet, spec).await?;
    let dataset = download(fleet, manifest.artifact.unwrap_or_default())
        .await
        .context("downloading the set")?;
    let dataset = read(dataset)?;
    let mut comparison = Comparison {
        vectors: samples.len() as u64,
        ..Comparison::default()
    };
    let mut columns: BTreeMap<&str, Vec<&v1::Value>> = BTreeMap::new();
    for sample in samples {
        for (name, value) in &sample.features {
            columns.entry(name).or_default().push(value);
        }
    }
    for (name, served) in columns {
        let trained = dataset
            .column_by_name(name)
            .ok_or_else(|| anyhow!("the training set has no column `{name}`"))?;
        comparison.values += served.len() as u64;
        comparison.different += differences(&served, trained)?;
    }
    Ok(comparison)
}

fn differences(served: &[&v1::Value], trained: &ArrayRef) -> Result<u64> {
    let same = |row: usize,
                value: &v1::Value,
                strings: Option<&StringArray>,
                numbers: Option<&arrow_array::Float64Array>| {
        match &value.kind {
            None => trained.is_null(row),
            Some(Kind::StringValue(text)) => {
                strings.is_some_and(|strings| strings.is_valid(row) && strings.value(row) == text)
            }
            Some(_) => {
                let expected = covey_client::number(value).map(f64::to_bits);
                numbers.is_some_and(|numbers| {
                    numbers.is_valid(row) && Some(numbers.value(row).to_bits()) == expected
                })
            }
        }
    };
    let strings = matches!(
        trained.data_type(),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Dictionary(..)
    )
    .then(|| cast(trained, &DataType::Utf8))
    .transpose()?;
    let strings = strings.as_ref().map(|strings| strings.as_string::<i32>());
    let numbers = if strings.is_none() { Some(cast(trained, &DataType::Float64)?) } else { None };
    let numbers = numbers
        .as_ref()
        .map(|numbers| numbers.as_primitive::<Float64Type>());
    let different = served
        .iter()
        .enumerate()
        .filter(|(row, value)| !same(*row, value, strings, numbers));
    Ok(different.count() as u64)
}

/// The sampled flights as a Parquet file: join keys, request features, and the time of each prediction.
fn spine(samples: &[Sample]) -> Result<Bytes> {
    let flights: Vec<&Flight> = samples.iter().map(|sample| &sample.flight).collect();
    let strings = |text: fn(&Flight) -> Option<String>| -> ArrayRef {
        Arc::new(flights.iter().map(|flight| text(flight)).collect::<StringArray>())
    };
    let timestamps =
        TimestampMicrosecondArray::from_iter_values(flights.iter().map(|flight| flight.scheduled));
    let columns: Vec<(&str, ArrayRef)> = vec![
        ("origin", strings(|flight| Some(flight.origin.clone()))),
        ("dest", strings(|flight| Some(flight.dest.clone()))),
        ("carrier", strings(|flight| Some(flight.carrier.clone()))),
        ("tailnum", strings(|flight| flight.tail.clone())),
        (
            "hour",
            Arc::new(Int64Array::from_iter_values(
                flights.iter().map(|flight| flight.hour),
            )),
        ),
        ("day_of_week", strings(|flight| Some(day_name(flight).to_owned()))),
        (
            "distance",
            Arc::new(Float64Array::from_iter_values(
                flights.iter().map(|flight| flight.distance),
            )),
        ),
        ("scheduled_departure", Arc::new(timestamps.with_timezone("UTC"))),
    ];
    let batch = RecordBatch::try_from_iter_with_nullable(
        columns.into_iter().map(|(name, array)| (name, array, true)),
    )?;
    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), None)?;
    writer.write(&batch)?;
    writer.close()?;
    Ok(Bytes::from(file))
}

fn read(file: Bytes) -> Result<RecordBatch> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)?.build()?;
    let schema = reader.schema();
    let batches = reader.collect::<Result<Vec<_>, _>>()?;
    Ok(concat_batches(&schema, &batches)?)
}

async fn upload(fleet: &Fleet, file: Bytes) -> Result<v1::Artifact> {
    let reply = fleet
        .call(|connection| {
            let file = file.clone();
            async move {
                let parts: Vec<v1::UploadArtifactRequest> = file
                    .chunks(UPLOAD_BYTES)
                    .map(|part| v1::UploadArtifactRequest {
                        name: "spine.parquet".to_owned(),
                        data: file.slice_ref(part),
                    })
                    .collect();
                connection
                    .registry()
                    .upload_artifact(futures::stream::iter(parts))
                    .await
            }
        })
        .await?;
    Ok(reply.into_inner())
}

pub(super) async fn download(fleet: &Fleet, artifact: v1::Artifact) -> Result<Bytes> {
    let content = fleet
        .call(|connection| {
            let request = v1::DownloadArtifactRequest {
                artifact: Some(artifact.clone()),
            };
            async move {
                let mut parts = connection
                    .registry()
                    .download_artifact(request)
                    .await?
                    .into_inner();
                let mut content = Vec::new();
                while let Some(part) = parts.message().await? {
                    content.extend_from_slice(&part.data);
                }
                Ok(content)
            }
        })
        .await?;
    Ok(Bytes::from(content))
}
