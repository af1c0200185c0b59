//! Layers that `tract` would compute incorrectly or at unbounded cost.

use crate::harness::budget::assert_rejected;
use crate::harness::onnx_message::{AttributeProto, TensorProto, file, floats, ints, node};

fn named(name: &str) -> AttributeProto {
    AttributeProto {
        name: name.to_owned(),
        ..AttributeProto::default()
    }
}

fn sizes(name: &str, ints: &[i64]) -> AttributeProto {
    AttributeProto {
        ints: ints.to_vec(),
        ..named(name)
    }
}

fn weights(name: &str, dims: &[i64]) -> TensorProto {
    floats(name, dims, vec![0.5; dims.iter().product::<i64>() as usize])
}

/// A file whose only layer takes zeros of this shape, and these weights.
fn layer(
    operator: &str,
    shape: &[i64],
    mut initializers: Vec<TensorProto>,
    attribute: Vec<AttributeProto>,
) -> Vec<u8> {
    let names = initializers.iter().map(|weights| weights.name.as_str());
    let inputs: Vec<&str> = ["zeros"].into_iter().chain(names).collect();
    let mut layer = node(operator, &inputs, "y");
    layer.attribute = attribute;
    initializers.push(ints("shape", shape.to_vec()));
    file(
        vec![node("ConstantOfShape", &["shape"], "zeros"), layer],
        initializers,
    )
}

fn recurrent(steps: i64, attributes: Vec<AttributeProto>) -> Vec<u8> {
    let initializers = vec![weights("w", &[1, 2, 1]), weights("r", &[1, 2, 2])];
    layer("RNN", &[steps, 1, 1], initializers, attributes)
}

#[test]
fn attributes_that_tract_ignores_are_rejected_by_name() {
    covey_neural::register();
    let backwards = AttributeProto {
        s: Some("reverse".to_owned()),
        ..named("direction")
    };
    assert_rejected(
        &recurrent(3, vec![backwards]),
        &["RNN with the direction \"reverse\""],
    );
    let rectified = AttributeProto {
        strings: vec!["Relu".to_owned()],
        ..named("activations")
    };
    assert_rejected(&recurrent(3, vec![rectified]), &["RNN with the activation Relu"]);
    assert_rejected(&recurrent(3, vec![named("clip")]), &["RNN with clip"]);
    let unnamed = AttributeProto {
        s: Some("...c,cd->...d".to_owned()),
        ..named("equation")
    };
    let product = layer("Einsum", &[1, 4, 6], vec![weights("w", &[6, 2])], vec![unnamed]);
    assert_rejected(&product, &["Einsum with the equation"]);
}

#[test]
fn expensive_layers_are_rejected_before_they_run() {
    covey_neural::register();
    assert_rejected(&recurrent(100_000, Vec::new()), &["RNN", "too long"]);
    let repeats = vec![ints("repeats", vec![60_000, 60_000])];
    assert_rejected(
        &layer("Tile", &[2, 2], repeats, Vec::new()),
        &["Tile", "exceed the memory limit"],
    );
    let window = vec![weights("w", &[1, 1, 40, 40])];
    assert_rejected(
        &layer("Conv", &[1, 1, 500, 500], window, Vec::new()),
        &["Conv", "exceed the memory limit"],
    );
    let window = vec![sizes("kernel_shape", &[400, 400])];
    assert_rejected(
        &layer("MaxPool", &[1, 1, 800, 800], Vec::new(), window),
        &["MaxPool", "too long"],
    );
}

#[test]
fn kernels_that_do_not_fit_their_input_are_rejected() {
    covey_neural::register();
    let pool = |attributes| layer("MaxPool", &[1, 1, 8], Vec::new(), attributes);
    assert_rejected(
        &pool(vec![sizes("kernel_shape", &[2]), sizes("strides", &[0])]),
        &["MaxPool", "strides"],
    );
    assert_rejected(
        &pool(vec![sizes("kernel_shape", &[2]), sizes("pads", &[1])]),
        &["MaxPool"],
    );
    let same = AttributeProto {
        s: Some("SAME_UPPER".to_owned()),
        ..named("auto_pad")
    };
    let dilated = vec![sizes("kernel_shape", &[2]), sizes("dilations", &[2]), same];
    assert_rejected(&pool(dilated), &["MaxPool with auto_pad and dilations"]);
    let channels = vec![weights("w", &[1, 3, 2])];
    assert_rejected(&layer("Conv", &[1, 2, 8], channels, Vec::new()), &["Conv"]);
}
