//! One tree of a LightGBM model.
//!
//! LightGBM goes left on `value <= threshold`, treats values in `[-ZERO, ZERO]` as 0, and treats missing values as 0 unless the
//! node says otherwise. Our forest has only `value < threshold`, so thresholds are adjusted to agree on every value.

use covey_ml::forest::categories::{CATEGORY_MAX, Categories};
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree, ZERO};

use super::text::{Fields, unsupported};
use crate::error::{ImportError, Result};

/// Maximum leaves per tree: LightGBM's limit on `num_leaves`.
const LEAVES_MAX: usize = 131_072;

/// Bits of `decision_type`.
const CATEGORICAL: u8 = 1;
const DEFAULT_LEFT: u8 = 2;

/// What a split treats as missing: bits 2 and 3 of `decision_type`.
#[derive(Clone, Copy, PartialEq)]
enum Missing {
    /// Nothing: NaN is read as 0.
    Never,
    /// Zero and NaN.
    Zero,
    /// NaN.
    Nan,
}

/// Reads a tree that adds to one output.
pub(super) fn read(fields: &Fields<'_>, columns: usize, output: u32) -> Result<Tree> {
    let leaves: usize = fields.number("num_leaves")?;
    if leaves == 0 {
        return Err(fields.corrupt("num_leaves", "there are none"));
    }
    if leaves > LEAVES_MAX {
        return Err(ImportError::Limit {
            what: "leaves in a tree",
            actual: leaves as u64,
            limit: LEAVES_MAX as u64,
        });
    }
    let mut values = fields.numbers("leaf_value", leaves)?;
    let mut nodes = Vec::with_capacity(2 * leaves - 1);
    if leaves > 1 {
        splits(fields, leaves, &mut nodes)?;
    }
    match fields.get("is_linear").map(str::trim) {
        None | Some("0") => {
            nodes.extend((0..leaves as u32).map(|first| Node::Leaf(Leaf::Constant { first })))
        }
        Some("1") => linear_leaves(fields, columns, &mut values, &mut nodes)?,
        Some(_) => return Err(fields.corrupt("is_linear", "it is neither 0 nor 1")),
    }
    Ok(Tree {
        output,
        width: 1,
        nodes,
        values,
        cover: cover(fields, leaves)?,
    })
}

/// The training rows that reached each node, in the order of [`splits`]; empty if the file omits them.
fn cover(fields: &Fields<'_>, leaves: usize) -> Result<Vec<f64>> {
    let known = |name| fields.get(name).is_some_and(|line| !line.trim().is_empty());
    match leaves {
        1 => Ok(vec![1.0]),
        _ if known("internal_count") && known("leaf_count") => {
            let mut cover: Vec<f64> = fields.numbers("internal_count", leaves - 1)?;
            cover.extend(fields.numbers::<f64>("leaf_count", leaves)?);
            Ok(cover)
        }
        _ => Ok(Vec::new()),
    }
}

/// Adds the split nodes. Leaf `i` of the file becomes node `leaves - 1 + i`, so that all leaves come last.
fn splits(fields: &Fields<'_>, leaves: usize, nodes: &mut Vec<Node>) -> Result<()> {
    let count = leaves - 1;
    let columns: Vec<u32> = fields.numbers("split_feature", count)?;
    let thresholds: Vec<f64> = fields.numbers("threshold", count)?;
    let decisions: Vec<u8> = fields.numbers("decision_type", count)?;
    let mut sets = CategorySets::read(fields, count)?;
    let mut children = Children::read(fields, count)?;
    for position in 0..count {
        let (left, right) = children.pair_at(position)?;
        let threshold = thresholds[position];
        let decision = decisions[position];
        let split = Split {
            column: columns[position],
            rule: Rule::Below(threshold),
            missing_left: false,
            zero_is_missing: false,
            left,
            right,
        };
        let invalid = |name, reason: &str| fields.corrupt(name, format!("node {position} {reason}"));
        let missing = match decision >> 2 {
            0 => Missing::Never,
            1 => Missing::Zero,
            2 => Missing::Nan,
            _ => return Err(invalid("decision_type", "has an unknown type")),
        };
        if threshold.is_nan() {
            return Err(invalid("threshold", "compares with NaN"));
        }
        nodes.push(Node::Split(if decision & CATEGORICAL == 0 {
            number_split(split, threshold, missing, decision & DEFAULT_LEFT != 0)
        } else {
            let rule = Rule::Among(sets.take(threshold)?);
            Split { rule, ..split }
        }));
    }
    sets.end()
}

/// A split that goes left on `value <= threshold`.
fn number_split(split: Split, threshold: f64, missing: Missing, default_left: bool) -> Split {
    let missing_left = match missing {
        Missing::Never => 0.0 <= threshold,
        Missing::Zero | Missing::Nan => default_left,
    };
    let split = Split {
        missing_left,
        zero_is_missing: missing == Missing::Zero,
        ..split
    };
    if threshold == f64::INFINITY {
        // Every value goes left, including infinity, which no `<` test allows. Use a test that never holds and swap the children.
        return Split {
            rule: Rule::Below(f64::NEG_INFINITY),
            missing_left: !missing_left,
            left: split.right,
            right: split.left,
            ..split
        };
    }
    let below = match threshold {
        // Values near zero are read as 0, and all go where 0 goes.
        threshold if (0.0..=ZERO).contains(&threshold) => ZERO.next_up(),
        threshold if (-ZERO..0.0).contains(&threshold) => -ZERO,
        threshold => threshold.next_up(),
    };
    Split {
        rule: Rule::Below(below),
        ..split
    }
}

/// The children of the splits.
struct Children<'a> {
    fields: &'a Fields<'a>,
    left: Vec<i32>,
    right: Vec<i32>,
    /// Which nodes have a parent.
    has_parent: Vec<bool>,
}

impl<'a> Children<'a> {
    fn read(fields: &'a Fields<'a>, splits: usize) -> Result<Children<'a>> {
        Ok(Children {
            fields,
            left: fields.numbers("left_child", splits)?,
            right: fields.numbers("right_child", splits)?,
            has_parent: vec![false; 2 * splits + 1],
        })
    }

    /// The positions of both children of a split.
    fn pair_at(&mut self, position: usize) -> Result<(u32, u32)> {
        let left = self.child(position, self.left[position], "left_child")?;
        let right = self.child(position, self.right[position], "right_child")?;
        Ok((left, right))
    }

    fn child(&mut self, position: usize, child: i32, name: &str) -> Result<u32> {
        let splits = self.left.len();
        let index = match usize::try_from(child) {
            Ok(split) if split > position && split < splits => split,
            Ok(_) => splits * 2 + 1,
            // Leaves count down from -1.
            Err(_) => splits + !child as usize,
        };
        let reason = match self.has_parent.get_mut(index) {
            Some(has_parent) if !*has_parent => {
                *has_parent = true;
                return Ok(index as u32);
            }
            Some(_) => "which has another parent",
            None => "which is not after it in the tree",
        };
        let reason = format!("node {position} has child {child}, {reason}");
        Err(self.fields.corrupt(name, reason))
    }
}

/// A tree's category sets, in split order.
struct CategorySets<'a> {
    fields: &'a Fields<'a>,
    /// Set `i` has the words from boundary `i` to the next one.
    boundaries: Vec<u32>,
    /// The unconsumed words: bit `c % 32` of word `c / 32` is set if category `c` is in the set.
    words: &'a str,
    /// The index of the next set.
    next: usize,
}

impl<'a> CategorySets<'a> {
    fn read(fields: &'a Fields<'a>, splits: usize) -> Result<CategorySets<'a>> {
        let count: usize = fields.number("num_cat")?;
        if count > splits {
            return Err(fields.corrupt("num_cat", "there are more sets than splits"));
        }
        let (boundaries, words) = match count {
            0 => (vec![0], ""),
            _ => (
                fields.numbers("cat_boundaries", count + 1)?,
                fields.text("cat_threshold")?,
            ),
        };
        if boundaries[0] != 0 || !boundaries.is_sorted() {
            return Err(fields.corrupt("cat_boundaries", "they do not ascend from 0"));
        }
        Ok(CategorySets {
            fields,
            boundaries,
            words,
            next: 0,
        })
    }

    /// Consumes the set of the next categorical split, whose threshold is the set's index.
    fn take(&mut self, threshold: f64) -> Result<Categories> {
        let [start, end] = match self.boundaries.get(self.next..self.next + 2) {
            Some(&[start, end]) if self.next as f64 == threshold => [start, end],
            _ => {
                let reason = format!("{threshold} is not the next set of categories");
                return Err(self.fields.corrupt("threshold", reason));
            }
        };
        if end - start > CATEGORY_MAX / 32 + 1 {
            return Err(unsupported(format!("categories above {CATEGORY_MAX}")));
        }
        self.next += 1;
        let words = self
            .fields
            .take("cat_threshold", &mut self.words, (end - start) as usize)?;
        let categories = words
            .into_iter()
            .zip(0_u32..)
            .flat_map(|(word, index): (u32, u32)| {
                let bits = (0..32).filter(move |bit| word >> bit & 1 == 1);
                bits.map(move |bit| index * 32 + bit)
            });
        Ok(Categories::of(categories))
    }

    /// Rejects sets that no split uses.
    fn end(&self) -> Result<()> {
        if self.next + 1 < self.boundaries.len() {
            return Err(self
                .fields
                .corrupt("num_cat", "there are more sets than splits on categories"));
        }
        self.fields.expect_end("cat_threshold", self.words)
    }
}

/// Adds linear leaves. A leaf with no terms becomes a constant.
fn linear_leaves(
    fields: &Fields<'_>,
    columns: usize,
    values: &mut [f64],
    nodes: &mut Vec<Node>,
) -> Result<()> {
    let constants: Vec<f64> = fields.numbers("leaf_const", values.len())?;
    let lengths: Vec<usize> = fields.numbers("num_features", values.len())?;
    let mut features = fields.text("leaf_features")?;
    let mut weights = fields.text("leaf_coeff")?;
    for (leaf, (constant, length)) in constants.into_iter().zip(lengths).enumerate() {
        let first = leaf as u32;
        if length > columns {
            return Err(fields.corrupt(
                "num_features",
                format!("leaf {leaf} reads {length} of {columns} columns"),
            ));
        }
        nodes.push(Node::Leaf(if length == 0 {
            values[leaf] = constant;
            Leaf::Constant { first }
        } else {
            let features: Vec<u32> = fields.take("leaf_features", &mut features, length)?;
            let weights: Vec<f64> = fields.take("leaf_coeff", &mut weights, length)?;
            Leaf::Linear {
                first,
                constant,
                terms: features.into_iter().zip(weights).collect(),
            }
        }));
    }
    fields.expect_end("leaf_features", features)?;
    fields.expect_end("leaf_coeff", weights)
}
