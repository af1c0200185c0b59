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
    pub(crate) fn named(name: &str) -> Result<Option<Self>, Failure> {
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

    /// Decompresses up to `limit` bytes. `pay` reserves additional memory.
    pub(crate) fn inflate(
        self,
        data: &[u8],
        limit: usize,
        pay: impl FnMut(u64) -> Result<(), Failure>,
    ) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Gzip => read(GzDecoder::new(data), limit, pay),
            Self::Deflate => read(ZlibDecoder::new(data), limit, pay),
        }
    }
}

fn read(
    mut data: impl Read,
    limit: usize,
    mut pay: impl FnMut(u64) -> Result<(), Failure>,
) -> Result<Vec<u8>, Failure> {
    let mut original = Vec::new();
    loop {
        let before = original.len();
        // Twice the bytes, because the buffer grows by doubling.
        pay(2 * STEP_BYTES as u64)?;
        let step = data.by_ref().take(STEP_BYTES as u64).read_to_end(&mut original);
        step.map_err(|error| Failure::invalid("compressed data", error.to_string()))?;
        if original.len() > limit {
            let reason = format!("it has more than {limit} bytes when it is decompressed");
            return Err(Failure::invalid("compressed data", reason));
        }
        if original.len() == before {
            return Ok(original);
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
    fn data_comes_out_as_it_went_in() {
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
            let encoding = Encoding::named(name).unwrap().unwrap();
            let mut paid = 0;
            let pay = |bytes| {
                paid += bytes;
                Ok(())
            };
            assert_eq!(encoding.inflate(&compressed, 1 << 20, pay).unwrap(), data);
            assert!(paid >= data.len() as u64);
        }
    }

    #[test]
    fn data_that_grows_too_large_is_refused_before_it_is_all_there() {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&vec![0; 32 << 20]).unwrap();
        let compressed = gzip.finish().unwrap();
        let mut paid = 0;
        let pay = |bytes| {
            paid += bytes;
            Ok(())
        };
        let refused = Encoding::Gzip.inflate(&compressed, 1 << 20, pay).unwrap_err();
        assert!(
            refused.to_string().contains("more than 1048576 bytes"),
            "{refused}"
        );
        assert!(paid < 4 << 20, "{paid}");
        let broken = Encoding::Gzip.inflate(b"no gzip", 1 << 20, |_| Ok(()));
        assert!(broken.is_err());
        assert!(Encoding::named("br").is_err());
    }
}
