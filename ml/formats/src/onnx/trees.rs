//! `TreeEnsembleClassifier`, `TreeEnsembleRegressor` and `TreeEnsemble`.

mod builder;
mod ensemble;
mod table;

use covey_ml::forest::Precision;
use covey_ml::forest::kernel::Kernel;

use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::score::{Transform, classes, logistic};
use super::tensor::{Meter, OperatorResult, Tensor, Values, wrong};
use builder::ForestBuilder;
use ensemble::{WeightAttributes, numbers};

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    match node.operator {
        "TreeEnsembleClassifier" => classifier(node, context.double).map(Some),
        "TreeEnsembleRegressor" => regressor(node, context.double).map(Some),
        "TreeEnsemble" => tree_ensemble(node).map(Some),
        _ => Ok(None),
    }
}

/// A compiled ensemble and its input mapping.
struct Trees {
    kernel: Kernel,
    precision: Precision,
    /// The number of input columns used.
    columns: usize,
    /// See [`ForestBuilder`].
    exact: Vec<u32>,
    infinite: bool,
}

impl Trees {
    fn new(builder: ForestBuilder) -> Trees {
        Trees {
            precision: builder.forest.precision,
            columns: builder.forest.columns - builder.exact.len(),
            kernel: Kernel::new(builder.forest),
            exact: builder.exact,
            infinite: builder.infinite,
        }
    }

    /// The row count and each row's leaf sums, as unrounded `double`.
    fn margins(&self, input: &Tensor, meter: &Meter) -> OperatorResult<(usize, Vec<f64>)> {
        let (rows, width) = input.matrix_shape()?;
        if width < self.columns {
            return wrong(format!("a node reads column {} of {width}", self.columns - 1));
        }
        let outputs = self.kernel.outputs();
        meter.reserve(&[rows, outputs + self.columns + self.exact.len()])?;
        let values: Vec<f64> = match (&input.values, self.precision) {
            (Values::Double(list), Precision::Double) => list.clone(),
            (Values::Double(_), _) | (_, Precision::Double) => {
                return unsupported("trees whose precision differs from their input");
            }
            _ => input.to_floats()?.into_iter().map(f64::from).collect(),
        };
        let column = |column: usize| values.iter().skip(column).step_by(width).copied();
        let mut columns: Vec<Vec<f64>> = (0..self.columns).map(|index| column(index).collect()).collect();
        if self.infinite {
            // An infinite threshold means all numbers, infinite ones too.
            for value in columns
                .iter_mut()
                .flatten()
                .filter(|value| **value == f64::INFINITY)
            {
                *value = f64::from(f32::MAX);
            }
        }
        for index in &self.exact {
            let integral = |value: f64| value.fract() == 0.0 || value.is_nan();
            let integral = |value| if integral(value) { value } else { -1.0 };
            columns.push(column(*index as usize).map(integral).collect());
        }
        let columns: Vec<&[f64]> = columns.iter().map(Vec::as_slice).collect();
        let mut margins = vec![0.0; rows * outputs];
        self.kernel.predict(&columns, &mut margins);
        Ok((rows, margins))
    }
}

fn regressor(node: &Node<'_>, double: bool) -> OperatorResult<Compute> {
    let outputs = usize::try_from(node.int("n_targets")?.unwrap_or(0)).unwrap_or(0);
    let names = WeightAttributes {
        trees: "target_treeids",
        nodes: "target_nodeids",
        outputs: "target_ids",
        weights: "target_weights",
        double_weights: "target_weights_as_tensor",
    };
    let (mut builder, _) = ensemble::read(node, outputs, names, double)?;
    let (base, _) = numbers(node, "base_values", "base_values_as_tensor")?;
    if base.len() == outputs {
        builder.forest.offset = base;
    }
    match node.text("aggregate_function")?.unwrap_or("SUM") {
        "SUM" => {}
        "AVERAGE" => builder.forest.divisor = builder.forest.trees.len() as f64,
        other => return unsupported(format!("trees with the aggregation {other}")),
    }
    finish(builder, Transform::read(node)?)
}

fn tree_ensemble(node: &Node<'_>) -> OperatorResult<Compute> {
    let outputs = usize::try_from(node.int("n_targets")?.unwrap_or(0)).unwrap_or(0);
    if outputs == 0 || outputs > 1 << 16 {
        return wrong(format!("{outputs} outputs"));
    }
    let mut builder = table::read(node, outputs)?;
    match node.int("aggregate_function")?.unwrap_or(1) {
        0 => builder.forest.divisor = builder.forest.trees.len() as f64,
        1 => {}
        other => return unsupported(format!("trees with the aggregation {other}")),
    }
    match node.int("post_transform")?.unwrap_or(0) {
        0 => finish(builder, Transform::None),
        3 => finish(builder, Transform::SoftmaxZero),
        // For ONNX 1 is the softmax and 2 the logistic function, for ONNX Runtime the other way round.
        other => unsupported(format!("TreeEnsemble with the transform {other}")),
    }
}

/// Builds a regression operator. ONNX Runtime skips the transform if there is one output.
fn finish(builder: ForestBuilder, transform: Transform) -> OperatorResult<Compute> {
    let outputs = builder.forest.outputs();
    let trees = Trees::new(builder);
    single_output(move |inputs, meter| {
        let (rows, margins) = trees.margins(inputs.only()?, meter)?;
        let mut values: Vec<f32> = margins.iter().map(|margin| *margin as f32).collect();
        if outputs > 1 {
            values.chunks_mut(outputs).for_each(|row| transform.apply(row));
        }
        Ok(Tensor::floats(vec![rows, outputs], values))
    })
}

/// How a classifier's scores map to its classes.
#[derive(Debug, Clone, Copy)]
enum ClassLayout {
    /// More than two classes: each has its own.
    Multiclass,
    /// Two classes, and leaves have weights for one or both.
    Binary { second: bool },
}

fn classifier(node: &Node<'_>, double: bool) -> OperatorResult<Compute> {
    let classes = classes(node, "classlabels_int64s")?;
    let outputs = classes.len();
    if outputs < 2 {
        return unsupported("TreeEnsembleClassifier of a single class");
    }
    let names = WeightAttributes {
        trees: "class_treeids",
        nodes: "class_nodeids",
        outputs: "class_ids",
        weights: "class_weights",
        double_weights: "class_weights_as_tensor",
    };
    let (builder, weights) = ensemble::read(node, outputs, names, double)?;
    let (base, _) = numbers(node, "base_values", "base_values_as_tensor")?;
    if base.len() > outputs {
        return wrong(format!("{} base values for {outputs} classes", base.len()));
    }
    let shape = if outputs > 2 {
        ClassLayout::Multiclass
    } else {
        // Whether a row has a score of the second class must not depend on the leaves that it reaches.
        if weights.counts[1] != 0 && weights.counts[1] != weights.leaves {
            return unsupported("trees of two classes that have weights for the second in some leaves only");
        }
        ClassLayout::Binary {
            second: weights.counts[1] != 0,
        }
    };
    let one_sided = outputs == 2 && weights.counts.contains(&0);
    let finish = PostProcessor {
        shape,
        base,
        transform: Transform::read(node)?,
        one_sided,
        positive: !weights.negative,
        single: builder.forest.precision == Precision::Single,
    };
    // Without a positive class of its own, ONNX Runtime returns 1 or 0 instead of the classes.
    let labels = match (&classes, one_sided) {
        (Values::Int(_), false) if outputs == 2 => Values::Int(vec![0, 1]),
        _ => classes,
    };
    let trees = Trees::new(builder);
    Ok(Box::new(move |inputs, meter| {
        let (rows, margins) = trees.margins(inputs.only()?, meter)?;
        let mut scores = Vec::with_capacity(rows * outputs);
        let mut winners = Vec::with_capacity(rows);
        for margins in margins.chunks(outputs) {
            let (winner, row) = finish.classify(margins.to_vec());
            winners.push(winner);
            scores.extend(row);
        }
        let labels = Tensor::new(vec![rows], labels.pick(&winners));
        Ok(vec![labels, Tensor::floats(vec![rows, outputs], scores)])
    }))
}

/// Converts a classifier's leaf sums to class scores.
#[derive(Debug)]
struct PostProcessor {
    shape: ClassLayout,
    base: Vec<f64>,
    transform: Transform,
    /// Whether one of two classes has all weights.
    one_sided: bool,
    /// Whether no weight is negative.
    positive: bool,
    /// Whether numbers are added as `float`.
    single: bool,
}

impl PostProcessor {
    fn add(&self, left: f64, right: f64) -> f64 {
        let sum = left + right;
        if self.single { f64::from(sum as f32) } else { sum }
    }

    /// Returns the label index and the scores of all classes.
    fn classify(&self, mut sums: Vec<f64>) -> (usize, Vec<f32>) {
        let ClassLayout::Binary { second } = self.shape else {
            for (sum, base) in sums.iter_mut().zip(&self.base) {
                *sum = self.add(*sum, *base);
            }
            let winner =
                (1..sums.len()).fold(0, |best, next| if sums[next] > sums[best] { next } else { best });
            return (winner, self.transformed(&sums));
        };
        match (&self.base[..], second) {
            ([_, base], true) => {
                // ONNX Runtime takes the first sum here.
                sums[1] = self.add(*base, sums[0]);
                sums[0] = -sums[1];
            }
            ([first, base], false) => {
                sums[0] = self.add(sums[0], *first);
                sums[1] = self.add(sums[1], *base);
            }
            ([base], _) => sums[0] = self.add(sums[0], *base),
            _ => {}
        }
        let score = if second { sums[1] } else { sums[0] };
        let winner = usize::from(score > if self.one_sided && self.positive { 0.5 } else { 0.0 });
        if second || self.base.len() == 2 {
            return (winner, self.transformed(&sums));
        }
        (winner, self.binary_scores(sums[0]))
    }

    fn transformed(&self, sums: &[f64]) -> Vec<f32> {
        let mut scores: Vec<f32> = sums.iter().map(|sum| *sum as f32).collect();
        self.transform.apply(&mut scores);
        scores
    }

    /// Derives both class scores from that of the second class.
    fn binary_scores(&self, score: f64) -> Vec<f32> {
        if self.positive {
            return vec![self.add(1.0, -score) as f32, score as f32];
        }
        let score = score as f32;
        match self.transform {
            Transform::Logistic => vec![logistic(-score), logistic(score)],
            _ => vec![-score, score],
        }
    }
}
