//! Measures an LZ4 frame without decompressing it. The Arrow library compares a buffer with its stated size only after it has
//! decompressed all of it.

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// Frame flags.
const HAS_DICTIONARY_ID: u8 = 0x01;
const HAS_CONTENT_CHECKSUM: u8 = 0x04;
const HAS_CONTENT_SIZE: u8 = 0x08;
const HAS_BLOCK_CHECKSUMS: u8 = 0x10;
/// The bit of a block's size that marks it as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;
const MATCH_BYTES_MIN: usize = 4;

/// The decompressed size of one frame, which only padding may follow. `None` if it is malformed.
pub(super) fn decompressed_bytes(frame: &[u8]) -> Option<u64> {
    let mut rest = frame.strip_prefix(&MAGIC)?;
    let flags = *rest.first()?;
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The flags, the block size and the header checksum take a byte each.
    rest = rest.get(3 + optional(HAS_CONTENT_SIZE, 8) + optional(HAS_DICTIONARY_ID, 4)..)?;
    let mut total = 0_u64;
    loop {
        let header = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
        if header == 0 {
            let padding = rest.get(optional(HAS_CONTENT_CHECKSUM, 4)..)?;
            return padding.iter().all(|byte| *byte == 0).then_some(total);
        }
        let block = rest.split_off(..usize::try_from(header & !UNCOMPRESSED).ok()?)?;
        total += match header & UNCOMPRESSED {
            0 => block_bytes(block)?,
            _ => block.len() as u64,
        };
        rest = rest.get(optional(HAS_BLOCK_CHECKSUMS, 4)..)?;
    }
}

/// Adds up the sequences of a block. Each has literals and then a match, except the last.
fn block_bytes(mut block: &[u8]) -> Option<u64> {
    let mut total = 0_u64;
    loop {
        let token = *block.split_off_first()?;
        let literals = length(token >> 4, &mut block)?;
        block = block.get(literals..)?;
        total += literals as u64;
        if block.is_empty() {
            return Some(total);
        }
        // The offset of the match does not affect its length.
        block = block.get(2..)?;
        total += (MATCH_BYTES_MIN + length(token & 0x0f, &mut block)?) as u64;
    }
}

/// A length continues in the following bytes for as long as each part has its maximum value.
fn length(nibble: u8, block: &mut &[u8]) -> Option<usize> {
    let mut length = usize::from(nibble);
    let mut continues = nibble == 0x0f;
    while continues {
        let byte = *block.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}
