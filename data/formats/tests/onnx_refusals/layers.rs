//! Layers that `tract` would compute incorrectly or at unbounded cost.

use crate::onnx_refusals::message::{AttributeProto, TensorProto, file, floats, ints, node};
use crate::onnx_refusals::refused;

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
    mut given: Vec<TensorProto>,
    attribute: Vec<AttributeProto>,
) -> Vec<u8> {
    let names = given.iter().map(|weights| weights.name.as_str());
    let inputs: Vec<&str> = ["zeros"].into_iter().chain(names).collect();
    let mut layer = node(operator, &inputs, "y");
    layer.attribute = attribute;
    given.push(ints("shape", shape.to_vec()));
    file(vec![node("ConstantOfShape", &["shape"], "zeros"), layer], given)
}

fn recurrent(steps: i64, attributes: Vec<AttributeProto>) -> Vec<u8> {
    let given = vec![weights("w", &[1, 2, 1]), weights("r", &[1, 2, 2])];
    layer("RNN", &[steps, 1, 1], given, attributes)
}

#[test]
fn attributes_that_tract_would_pass_over_are_refused_by_name() {
    let backwards = AttributeProto {
        s: Some("reverse".to_owned()),
        ..named("direction")
    };
    refused(
        &recurrent(3, vec![backwards]),
        &["RNN with the direction \"reverse\""],
    );
    let rectified = AttributeProto {
        strings: vec!["Relu".to_owned()],
        ..named("activations")
    };
    refused(&recurrent(3, vec![rectified]), &["RNN with the activation Relu"]);
    refused(&recurrent(3, vec![named("clip")]), &["RNN with clip"]);
    let unnamed = AttributeProto {
        s: Some("...c,cd->...d".to_owned()),
        ..named("equation")
    };
    let product = layer("Einsum", &[1, 4, 6], vec![weights("w", &[6, 2])], vec![unnamed]);
    refused(&product, &["Einsum with the equation"]);
}

#[test]
fn layers_that_would_take_too_much_are_refused_before_they_are_computed() {
    refused(&recurrent(100_000, Vec::new()), &["RNN", "too long"]);
    let repeats = vec![ints("repeats", vec![60_000, 60_000])];
    refused(
        &layer("Tile", &[2, 2], repeats, Vec::new()),
        &["Tile", "exceed the memory limit"],
    );
    let window = vec![weights("w", &[1, 1, 40, 40])];
    refused(
        &layer("Conv", &[1, 1, 500, 500], window, Vec::new()),
        &["Conv", "exceed the memory limit"],
    );
    let window = vec![sizes("kernel_shape", &[400, 400])];
    refused(
        &layer("MaxPool", &[1, 1, 800, 800], Vec::new(), window),
        &["MaxPool", "too long"],
    );
}

#[test]
fn windows_that_do_not_fit_their_input_are_refused() {
    let pool = |attributes| layer("MaxPool", &[1, 1, 8], Vec::new(), attributes);
    refused(
        &pool(vec![sizes("kernel_shape", &[2]), sizes("strides", &[0])]),
        &["MaxPool", "strides"],
    );
    refused(
        &pool(vec![sizes("kernel_shape", &[2]), sizes("pads", &[1])]),
        &["MaxPool"],
    );
    let same = AttributeProto {
        s: Some("SAME_UPPER".to_owned()),
        ..named("auto_pad")
    };
    let dilated = vec![sizes("kernel_shape", &[2]), sizes("dilations", &[2]), same];
    refused(&pool(dilated), &["MaxPool with auto_pad and dilations"]);
    let channels = vec![weights("w", &[1, 3, 2])];
    refused(&layer("Conv", &[1, 2, 8], channels, Vec::new()), &["Conv"]);
}
