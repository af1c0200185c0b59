//! Encodes a row's bins as bytes, each of which decides many conditions.

use super::conditions::{Condition, Conditions, Right};
use super::machine::page::{Bytes, Row};

/// Maximum bytes per encoded row.
const QUESTIONS_MAX: usize = 256;

/// Bytes per register.
const REGISTER: usize = 64;

/// Number of bins that one byte can distinguish.
const RANGE: u16 = 255;

/// The byte encoding of a row.
#[derive(Debug)]
pub(super) struct Questions {
    questions: Vec<Question>,
    /// The byte test for each condition of the forest.
    asked: Vec<Asked>,
    /// The number of lists of cuts.
    lists: usize,
}

/// The lookup table for one byte of a row.
#[derive(Debug)]
struct Question {
    /// The index of the cut list.
    cuts: usize,
    /// The byte for each of their bins.
    bytes: Vec<u8>,
}

/// A comparison of one row byte with a threshold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub question: u8,
    /// Rows with a greater byte go right.
    pub last: u8,
}

impl Questions {
    /// Returns `None` if a row would need too many bytes.
    pub(super) fn of(conditions: &Conditions) -> Option<Questions> {
        let mut questions = Questions {
            questions: Vec::new(),
            asked: Vec::new(),
            lists: conditions.cuts.len(),
        };
        for alike in conditions.all.chunk_by(share) {
            let missing = conditions.cuts[alike[0].cuts].missing();
            questions.push(alike, missing);
            if questions.questions.len() > QUESTIONS_MAX {
                return None;
            }
        }
        Some(questions)
    }

    /// Adds the codes for conditions that share a range of bins. `missing` is the bin of missing values.
    fn push(&mut self, alike: &[Condition], missing: u16) {
        let cuts = alike[0].cuts;
        let question = self.questions.len() as u8;
        let Right::Above(last, _) = &alike[0].right else {
            let bytes = (0..=missing).map(|bin| u8::from(alike[0].right.has(bin, missing)));
            let bytes = bytes.collect();
            self.questions.push(Question { cuts, bytes });
            self.asked.push(Asked { question, last: 0 });
            return;
        };
        let low = last.0 / RANGE * RANGE;
        let lasts = alike.iter().map(|condition| match condition.right {
            Right::Above(last, missing_right) => ((last.0 - low) as u8, missing_right),
            Right::Among(_) => (0, false),
        });
        // Missing values need a byte that exceeds exactly the thresholds of the nodes that send them right.
        let above = lasts
            .clone()
            .filter(|(_, right)| *right)
            .map(|(last, _)| last + 1);
        let below = lasts.clone().filter(|(_, right)| !right).map(|(last, _)| last);
        let (above, below) = (above.max().unwrap_or(0), below.min().unwrap_or(u8::MAX));
        let needed = if above <= below {
            vec![above]
        } else {
            vec![0, u8::MAX]
        };
        for byte in &needed {
            let bytes = (0..missing).map(|bin| bin.saturating_sub(low).min(RANGE) as u8);
            let bytes = bytes.chain([*byte]).collect();
            self.questions.push(Question { cuts, bytes });
        }
        self.asked.extend(lasts.map(|(last, right)| Asked {
            question: question.wrapping_add(u8::from(right && needed.len() > 1)),
            last,
        }));
    }

    /// The byte test for a condition.
    pub(super) fn asked(&self, conditions: &Conditions, condition: &Condition) -> Option<Asked> {
        let place = conditions.all.binary_search(condition).ok()?;
        Some(self.asked[place])
    }

    /// Whether a row fits in one register instead of four.
    pub(super) fn are_few(&self) -> bool {
        self.questions.len() <= REGISTER
    }

    /// Encodes rows that have one bin per cut list.
    pub(super) fn answer<'rows, const W: usize>(
        &self,
        bins: &[u16],
        registers: &'rows mut Vec<Bytes>,
    ) -> &'rows [Row<W>] {
        registers.resize(bins.len() / self.lists * W, Bytes([0; REGISTER]));
        let rows = registers.as_chunks_mut::<W>().0;
        for (bins, row) in bins.chunks_exact(self.lists).zip(&mut *rows) {
            for (register, questions) in row.iter_mut().zip(self.questions.chunks(REGISTER)) {
                for (byte, question) in register.0.iter_mut().zip(questions) {
                    *byte = question.bytes[bins[question.cuts] as usize];
                }
            }
        }
        rows
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes: usize = self.questions.iter().map(|question| question.bytes.len()).sum();
        bytes + size_of_val(&*self.questions) + size_of_val(&*self.asked)
    }
}

/// Whether one byte can decide both conditions for non-missing values.
fn share(one: &Condition, other: &Condition) -> bool {
    match (&one.right, &other.right) {
        (Right::Above(last, _), Right::Above(other_last, _)) => {
            one.cuts == other.cuts && last.0 / RANGE == other_last.0 / RANGE
        }
        _ => false,
    }
}
