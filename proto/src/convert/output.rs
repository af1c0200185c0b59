//! The parts of training sets and batch prediction results.

use covey_state::registry::output_files::{OutputFiles, Part, part_name};
use serde_json::{Value as Json, json};

use super::{InvalidField, digest};
use crate::v1;

impl From<Part> for v1::OutputPart {
    fn from(part: Part) -> Self {
        Self {
            first_chunk: part.first_chunk,
            chunks: part.chunks,
            bytes: part.bytes,
            rows: part.rows,
            sha256: part.digest.to_string(),
        }
    }
}

pub(super) fn files(parts: Vec<v1::OutputPart>, exports: Vec<String>) -> Result<OutputFiles, InvalidField> {
    let part = |part: v1::OutputPart| -> Result<Part, InvalidField> {
        Ok(Part {
            first_chunk: part.first_chunk,
            chunks: part.chunks,
            bytes: part.bytes,
            rows: part.rows,
            digest: digest(&part.sha256, "parts.sha256")?,
        })
    };
    let parts = parts.into_iter().map(part).collect::<Result<_, _>>()?;
    Ok(OutputFiles { parts, exports })
}

/// The name, size, row count and hash of each part.
pub fn parts_json(parts: &[v1::OutputPart]) -> Json {
    let describe = |(position, part): (usize, &v1::OutputPart)| json!({"path": part_name(position), "bytes": part.bytes, "rows": part.rows, "sha256": part.sha256});
    parts.iter().enumerate().map(describe).collect()
}

/// The manifest of a directory of parts. `sha256` is the hash of the output as one file.
pub fn manifest(sha256: &str, parts: &[v1::OutputPart]) -> String {
    let rows: u64 = parts.iter().map(|part| part.rows).sum();
    let manifest = json!({"sha256": sha256, "rows": rows, "parts": parts_json(parts)});
    format!("{manifest:#}\n")
}
