//! Decompresses client data, reserving memory as the output grows.

use std::io::Read;

use covey_runtime::error::Failure;
use flate2::read::{GzDecoder, ZlibDecoder};

/// How much is decompressed before the next reservation.
const STEP_BYTES: usize = 64 << 10;

/// A supported content encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Gzip,
    Deflate,
}

impl Encoding {
    /// Parses an encoding name. Returns `None` for uncompressed data.
    pub(crate) fn from_name(name: &str) -> Result<Option<Self>, Failure> {
        match name {
            "" | "identity" => Ok(None),
            "gzip" => Ok(Some(Self::Gzip)),
            "deflate" => Ok(Some(Self::Deflate)),
            other => {
                let reason = format!("`{other}` is not supported; use gzip, deflate or none");
                Err(Failure::invalid("content encoding", reason))
            }
        }
    }

    /// Decompresses up to `limit` bytes. `reserve` reserves additional memory.
    pub(crate) fn inflate(
        self,
        data: &[u8],
        limit: usize,
        reserve: impl FnMut(u64) -> Result<(), Failure>,
    ) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Gzip => read(GzDecoder::new(data), limit, reserve),
            Self::Deflate => read(ZlibDecoder::new(data), limit, reserve),
        }
    }
}

fn read(
    mut data: impl Read,
    limit: usize,
    mut reserve: impl FnMut(u64) -> Result<(), Failure>,
) -> Result<Vec<u8>, Failure> {
    let mut output = Vec::new();
    loop {
        let before = output.len();
        // Twice the bytes, because the buffer grows by doubling.
        reserve(2 * STEP_BYTES as u64)?;
        let step = data.by_ref().take(STEP_BYTES as u64).read_to_end(&mut output);
        step.map_err(|error| Failure::invalid("compressed data", error.to_string()))?;
        if output.len() > limit {
            let reason = format!("it has more than {limit} bytes when it is decompressed");
            return Err(Failure::invalid("compressed data", reason));
        }
        if output.len() == before {
            return Ok(output);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};

    use super::*;

    #[test]
    fn compression_round_trips() {
        let data: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&data).unwrap();
        let mut deflate = ZlibEncoder::new(Vec::new(), Compression::fast());
        deflate.write_all(&data).unwrap();
        let cases = [
            ("gzip", gzip.finish().unwrap()),
            ("deflate", deflate.finish().unwrap()),
        ];
        for (name, compressed) in cases {
            let encoding = Encoding::from_name(name).unwrap().unwrap();
            let mut reserved = 0;
            let reserve = |bytes| {
                reserved += bytes;
                Ok(())
            };
            assert_eq!(encoding.inflate(&compressed, 1 << 20, reserve).unwrap(), data);
            assert!(reserved >= data.len() as u64);
        }
    }

    #[test]
    fn decompression_bomb_is_rejected_early() {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&vec![0; 32 << 20]).unwrap();
        let compressed = gzip.finish().unwrap();
        let mut reserved = 0;
        let reserve = |bytes| {
            reserved += bytes;
            Ok(())
        };
        let error = Encoding::Gzip.inflate(&compressed, 1 << 20, reserve).unwrap_err();
        assert!(error.to_string().contains("more than 1048576 bytes"), "{error}");
        assert!(reserved < 4 << 20, "{reserved}");
        let corrupt = Encoding::Gzip.inflate(b"no gzip", 1 << 20, |_| Ok(()));
        assert!(corrupt.is_err());
        assert!(Encoding::from_name("br").is_err());
    }
}
