//! `SVMClassifier` and `SVMRegressor`.

use super::function;
use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::product::Matrix;
use super::score::{Transform, argmax, classes, logistic};
use super::tensor::{Meter, OperatorResult, Tensor, Values, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    match node.operator {
        "SVMClassifier" => classifier(node).map(Some),
        "SVMRegressor" => regressor(node).map(Some),
        _ => Ok(None),
    }
}

/// Maximum iterations of pairwise coupling.
const COUPLING_STEPS: usize = 100;

/// The kernel function.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kernel {
    Linear,
    Polynomial,
    Radial,
    Sigmoid,
}

/// Support vectors and their kernel.
struct SupportVectors {
    kernel: Kernel,
    gamma: f32,
    constant: f32,
    degree: f32,
    /// The number of vectors and their width.
    size: (usize, usize),
    vectors: Vec<f32>,
    matrix: Matrix,
}

impl SupportVectors {
    fn read(node: &Node<'_>, count: usize) -> OperatorResult<SupportVectors> {
        let vectors = node.floats("support_vectors")?;
        let width = vectors.len().checked_div(count).unwrap_or(0);
        if width == 0 || width * count != vectors.len() {
            return wrong(format!("{} numbers in {count} support vectors", vectors.len()));
        }
        let kernel = match node.text("kernel_type")?.unwrap_or("LINEAR") {
            "LINEAR" => Kernel::Linear,
            "POLY" => Kernel::Polynomial,
            "RBF" => Kernel::Radial,
            "SIGMOID" => Kernel::Sigmoid,
            other => return unsupported(format!("the kernel {other}")),
        };
        let [gamma, constant, degree] = node.floats("kernel_params")?[..] else {
            return wrong("it does not have three kernel parameters");
        };
        Ok(SupportVectors {
            kernel,
            gamma,
            constant,
            degree,
            size: (count, width),
            matrix: Matrix::transposed(count, width, &vectors, false),
            vectors,
        })
    }

    /// The kernel of each row with each support vector.
    fn kernels(&self, input: &Tensor, meter: &Meter) -> OperatorResult<(usize, Vec<f32>)> {
        let (rows, width) = input.matrix_shape()?;
        let (count, expected) = self.size;
        if width != expected {
            return wrong(format!("{width} columns for support vectors of {expected}"));
        }
        meter.work(meter.reserve(&[rows, count])?.saturating_mul(width))?;
        let input = input.to_floats()?;
        if self.kernel == Kernel::Radial {
            let mut kernels = Vec::with_capacity(rows * count);
            for row in input.chunks(width) {
                kernels.extend(self.vectors.chunks(width).map(|vector| {
                    let differences = row.iter().zip(vector).map(|(value, support)| value - support);
                    let distance = differences.fold(0.0, |sum, difference| sum + difference * difference);
                    (-self.gamma * distance).exp()
                }));
            }
            return Ok((rows, kernels));
        }
        let (scale, constant) = match self.kernel {
            Kernel::Linear => (1.0, 0.0),
            _ => (self.gamma, self.constant),
        };
        let start = (constant != 0.0).then(|| vec![constant; rows * count]);
        let mut products = self.matrix.apply(&input, scale, start);
        for product in &mut products {
            *product = self.finish(*product);
        }
        Ok((rows, products))
    }

    fn finish(&self, product: f32) -> f32 {
        match self.kernel {
            Kernel::Linear | Kernel::Radial => product,
            Kernel::Polynomial if self.degree == 2.0 => product * product,
            Kernel::Polynomial if self.degree == 3.0 => product * product * product,
            Kernel::Polynomial => product.powf(self.degree),
            Kernel::Sigmoid => function::tanh(product),
        }
    }
}

fn regressor(node: &Node<'_>) -> OperatorResult<Compute> {
    let count = usize::try_from(node.int("n_supports")?.unwrap_or(0)).unwrap_or(0);
    let coefficients = node.floats("coefficients")?;
    let [offset, ..] = node.floats("rho")?[..] else {
        return wrong("it has no offset");
    };
    if count == 0 || coefficients.len() != count {
        return unsupported(format!(
            "SVMRegressor with {} coefficients of {count} vectors",
            coefficients.len()
        ));
    }
    if Transform::read(node)? != Transform::None {
        return unsupported("SVMRegressor with a transform");
    }
    let one_class = node.int("one_class")?.unwrap_or(0) != 0;
    let supports = SupportVectors::read(node, count)?;
    let weights = Matrix::new(count, 1, coefficients, false);
    single_output(move |inputs, meter| {
        let (rows, kernels) = supports.kernels(inputs.only()?, meter)?;
        let mut values = weights.apply(&kernels, 1.0, Some(vec![offset; rows]));
        if one_class {
            values
                .iter_mut()
                .for_each(|value| *value = if *value > 0.0 { 1.0 } else { -1.0 });
        }
        Ok(Tensor::floats(vec![rows, 1], values))
    })
}

/// A one-vs-one classifier.
struct OneVsOne {
    supports: SupportVectors,
    /// The first support vector of each class, and the end.
    starts: Vec<usize>,
    /// A row of weights for each class but one.
    coefficients: Vec<f32>,
    offsets: Vec<f32>,
    /// Platt scaling parameters per pair; empty if the model has no probabilities.
    slopes: Vec<(f32, f32)>,
    classes: Values,
}

fn classifier(node: &Node<'_>) -> OperatorResult<Compute> {
    let classes = classes(node, "classlabels_ints")?;
    let count = classes.len();
    let mut starts = vec![0_usize];
    for size in node.ints("vectors_per_class")? {
        let end = usize::try_from(size)
            .ok()
            .and_then(|size| starts[starts.len() - 1].checked_add(size));
        starts.push(end.unwrap_or(usize::MAX));
    }
    let vectors = starts[starts.len() - 1];
    let coefficients = node.floats("coefficients")?;
    let offsets = node.floats("rho")?;
    let slopes: Vec<_> = node
        .floats("prob_a")?
        .into_iter()
        .zip(node.floats("prob_b")?)
        .collect();
    let pairs = count * count.saturating_sub(1) / 2;
    if count < 2 || starts.len() != count + 1 {
        return unsupported("SVMClassifier without support vectors of two or more classes");
    }
    let fits = coefficients.len() / (count - 1) == vectors && offsets.len() == pairs;
    if !fits || !(slopes.is_empty() || slopes.len() == pairs) {
        return wrong(format!(
            "{} coefficients and {} offsets for {count} classes",
            coefficients.len(),
            offsets.len()
        ));
    }
    let transform = Transform::read(node)?;
    if transform != Transform::None {
        return unsupported("SVMClassifier with a transform");
    }
    let pairs = OneVsOne {
        supports: SupportVectors::read(node, vectors)?,
        starts,
        coefficients,
        offsets,
        slopes,
        classes,
    };
    Ok(Box::new(move |inputs, meter| {
        pairs.classify(inputs.only()?, meter)
    }))
}

impl OneVsOne {
    fn classify(&self, input: &Tensor, meter: &Meter) -> OperatorResult<Vec<Tensor>> {
        let (rows, kernels) = self.supports.kernels(input, meter)?;
        let pairs = self.offsets.len() * if self.slopes.is_empty() { 1 } else { COUPLING_STEPS };
        meter.work(rows.saturating_mul(pairs))?;
        let mut scores = Vec::new();
        let mut labels = Vec::new();
        for kernels in kernels.chunks(self.supports.size.0) {
            let (pairs, votes) = self.decide(kernels);
            labels.push(argmax(&votes));
            if !self.slopes.is_empty() {
                scores.extend(self.probabilities(&pairs));
            } else if let [only] = pairs[..] {
                scores.extend([-only, only]);
            } else {
                scores.extend(pairs);
            }
        }
        let width = scores.len().checked_div(rows).unwrap_or(0);
        meter.reserve(&[rows, width])?;
        let labels = Tensor::new(vec![rows], self.classes.pick(&labels));
        Ok(vec![labels, Tensor::floats(vec![rows, width], scores)])
    }

    /// The score of each pair of classes, and how often each class won.
    fn decide(&self, kernels: &[f32]) -> (Vec<f32>, Vec<f32>) {
        let count = self.classes.len();
        let vectors = kernels.len();
        let mut votes = vec![0.0; count];
        let mut scores = Vec::with_capacity(self.offsets.len());
        for first in 0..count {
            for second in first + 1..count {
                let mut sum = 0.0_f64;
                for (class, row) in [(first, second - 1), (second, first)] {
                    let range = self.starts[class]..self.starts[class + 1];
                    let weights = &self.coefficients[row * vectors..][range.clone()];
                    for (weight, kernel) in weights.iter().zip(&kernels[range]) {
                        sum += f64::from(weight * kernel);
                    }
                }
                sum += f64::from(self.offsets[scores.len()]);
                scores.push(sum as f32);
                votes[if sum > 0.0 { first } else { second }] += 1.0;
            }
        }
        (scores, votes)
    }

    /// Couples the probabilities of the pairs (Wu, Lin, Weng: "Probability estimates for multi-class classification by pairwise coupling",
    /// 2004, second approach), with ONNX Runtime's constants and limits.
    fn probabilities(&self, scores: &[f32]) -> Vec<f32> {
        let count = self.classes.len();
        let mut wins = vec![vec![0.0_f32; count]; count];
        let pairs = scores.iter().zip(&self.slopes);
        let classes = (0..count).flat_map(|first| (first + 1..count).map(move |second| (first, second)));
        for ((first, second), (score, (slope, offset))) in classes.zip(pairs) {
            let win = 1.0 - logistic(score * slope + offset);
            let win = win.clamp(1.0e-7, 1.0 - 1.0e-7);
            wins[first][second] = win;
            wins[second][first] = 1.0 - win;
        }
        let weight = |row: usize, column: usize| -> f32 {
            if row != column {
                return -wins[column][row] * wins[row][column];
            }
            let others = (0..count).filter(|other| *other != row);
            others.fold(0.0, |sum, other| sum + wins[other][row] * wins[other][row])
        };
        let weights: Vec<Vec<f32>> = (0..count)
            .map(|row| (0..count).map(|column| weight(row, column)).collect())
            .collect();
        couple(&weights)
    }
}

/// The probabilities `p` that minimize `p' * weights * p`.
fn couple(weights: &[Vec<f32>]) -> Vec<f32> {
    let count = weights.len();
    let tolerance = 0.005 / count as f32;
    let mut probabilities = vec![1.0 / count as f32; count];
    for _ in 0..COUPLING_STEPS {
        let product = |row: &Vec<f32>| {
            row.iter()
                .zip(&probabilities)
                .fold(0.0, |sum, (weight, probability)| sum + weight * probability)
        };
        let mut products: Vec<f32> = weights.iter().map(product).collect();
        let mut total = probabilities
            .iter()
            .zip(&products)
            .fold(0.0, |sum, (probability, product)| sum + probability * product);
        // NaN counts as converged, so rows with missing values keep the initial probabilities.
        if !products
            .iter()
            .any(|product| (product - total).abs() >= tolerance)
        {
            break;
        }
        for row in 0..count {
            let diagonal = weights[row][row];
            let change = (total - products[row]) / diagonal;
            probabilities[row] += change;
            total = (total + change * (change * diagonal + 2.0 * products[row]))
                / (1.0 + change)
                / (1.0 + change);
            for column in 0..count {
                products[column] = (products[column] + change * weights[row][column]) / (1.0 + change);
                probabilities[column] /= 1.0 + change;
            }
        }
    }
    probabilities
}
