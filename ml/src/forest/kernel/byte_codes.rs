//! Encodes a row's bins as bytes, each of which decides many conditions.

use super::conditions::{Condition, Conditions, Right};
use super::simd::page::{Bytes, Row};

/// Maximum bytes per encoded row.
const CODES_MAX: usize = 256;

/// Bytes per register.
const REGISTER: usize = 64;

/// Number of bins that one byte can distinguish.
const RANGE: u16 = 255;

/// The byte encoding of a row.
#[derive(Debug)]
pub(super) struct ByteCodes {
    codes: Vec<ByteCode>,
    /// The byte test for each condition of the forest.
    tests: Vec<ByteTest>,
    /// The number of lists of cuts.
    lists: usize,
}

/// The lookup table for one byte of a row.
#[derive(Debug)]
struct ByteCode {
    /// The index of the cut list.
    cuts: usize,
    /// The byte for each of their bins.
    bytes: Vec<u8>,
}

/// A comparison of one row byte with a threshold.
#[derive(Debug, Clone, Copy)]
pub(super) struct ByteTest {
    pub code: u8,
    /// Rows with a greater byte go right.
    pub last: u8,
}

impl ByteCodes {
    /// Returns `None` if a row would need too many bytes.
    pub(super) fn compile(conditions: &Conditions) -> Option<ByteCodes> {
        let mut codes = ByteCodes {
            codes: Vec::new(),
            tests: Vec::new(),
            lists: conditions.cuts.len(),
        };
        for group in conditions.all.chunk_by(can_share_byte) {
            let missing = conditions.cuts[group[0].cuts].missing();
            codes.push(group, missing);
            if codes.codes.len() > CODES_MAX {
                return None;
            }
        }
        Some(codes)
    }

    /// Adds the codes for conditions that share a range of bins. `missing` is the bin of missing values.
    fn push(&mut self, group: &[Condition], missing: u16) {
        let cuts = group[0].cuts;
        let code = self.codes.len() as u8;
        let Right::Above(last, _) = &group[0].right else {
            let bytes = (0..=missing).map(|bin| u8::from(group[0].right.contains(bin, missing)));
            let bytes = bytes.collect();
            self.codes.push(ByteCode { cuts, bytes });
            self.tests.push(ByteTest { code, last: 0 });
            return;
        };
        let low = last.0 / RANGE * RANGE;
        let thresholds = group.iter().map(|condition| match condition.right {
            Right::Above(last, missing_right) => ((last.0 - low) as u8, missing_right),
            Right::Among(_) => (0, false),
        });
        // Missing values need a byte that exceeds exactly the thresholds of the nodes that send them right.
        let above = thresholds
            .clone()
            .filter(|(_, right)| *right)
            .map(|(last, _)| last + 1);
        let below = thresholds
            .clone()
            .filter(|(_, right)| !right)
            .map(|(last, _)| last);
        let above = above.max().unwrap_or(0);
        let below = below.min().unwrap_or(u8::MAX);
        let needed = if above <= below { vec![above] } else { vec![0, u8::MAX] };
        for byte in &needed {
            let bytes = (0..missing).map(|bin| bin.saturating_sub(low).min(RANGE) as u8);
            let bytes = bytes.chain([*byte]).collect();
            self.codes.push(ByteCode { cuts, bytes });
        }
        self.tests.extend(thresholds.map(|(last, right)| ByteTest {
            code: code.wrapping_add(u8::from(right && needed.len() > 1)),
            last,
        }));
    }

    /// The byte test for a condition.
    pub(super) fn byte_test(&self, conditions: &Conditions, condition: &Condition) -> Option<ByteTest> {
        let index = conditions.all.binary_search(condition).ok()?;
        Some(self.tests[index])
    }

    /// Whether a row fits in one register instead of four.
    pub(super) fn fits_one_register(&self) -> bool {
        self.codes.len() <= REGISTER
    }

    /// Encodes rows that have one bin per cut list.
    pub(super) fn encode<'rows, const W: usize>(
        &self,
        bins: &[u16],
        registers: &'rows mut Vec<Bytes>,
    ) -> &'rows [Row<W>] {
        registers.resize(bins.len() / self.lists * W, Bytes([0; REGISTER]));
        let rows = registers.as_chunks_mut::<W>().0;
        for (bins, row) in bins.chunks_exact(self.lists).zip(&mut *rows) {
            for (register, codes) in row.iter_mut().zip(self.codes.chunks(REGISTER)) {
                for (byte, code) in register.0.iter_mut().zip(codes) {
                    *byte = code.bytes[bins[code.cuts] as usize];
                }
            }
        }
        rows
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes: usize = self.codes.iter().map(|code| code.bytes.len()).sum();
        bytes + size_of_val(&*self.codes) + size_of_val(&*self.tests)
    }
}

/// Whether one byte can decide both conditions for non-missing values.
fn can_share_byte(one: &Condition, other: &Condition) -> bool {
    match (&one.right, &other.right) {
        (Right::Above(last, _), Right::Above(other_last, _)) => {
            one.cuts == other.cuts && last.0 / RANGE == other_last.0 / RANGE
        }
        _ => false,
    }
}
