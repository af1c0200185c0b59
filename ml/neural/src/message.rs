//! Converts a layer to the ONNX messages that `tract` parses.

use covey_formats::neural::{Attribute, Constant, ConstantValues, LayerSpec};
use tract_onnx::pb;
use tract_onnx::pb::attribute_proto::AttributeType;

/// A model whose only operator is this layer.
pub(crate) fn model(layer: &LayerSpec, constants: &[Constant<'_>]) -> pb::ModelProto {
    let outputs = layer.outputs.iter().filter(|name| !name.is_empty());
    let output = |name: &String| pb::ValueInfoProto {
        name: name.clone(),
        ..Default::default()
    };
    pb::ModelProto {
        opset_import: vec![pb::OperatorSetIdProto {
            domain: String::new(),
            version: layer.version,
        }],
        graph: Some(pb::GraphProto {
            node: vec![node(layer)],
            initializer: constants.iter().map(initializer).collect(),
            output: outputs.map(output).collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn node(layer: &LayerSpec) -> pb::NodeProto {
    pb::NodeProto {
        op_type: layer.operator.clone(),
        input: layer.inputs.clone(),
        output: layer.outputs.clone(),
        attribute: layer.attributes.iter().map(attribute).collect(),
        ..Default::default()
    }
}

fn attribute((name, value): &(&str, Attribute)) -> pb::AttributeProto {
    let mut message = pb::AttributeProto {
        name: (*name).to_owned(),
        ..Default::default()
    };
    match value {
        Attribute::Int(number) => {
            message.set_type(AttributeType::Int);
            message.i = *number;
        }
        Attribute::Ints(numbers) => {
            message.set_type(AttributeType::Ints);
            message.ints.clone_from(numbers);
        }
        Attribute::Float(number) => {
            message.set_type(AttributeType::Float);
            message.f = *number;
        }
        Attribute::Text(text) => {
            message.set_type(AttributeType::String);
            message.s = text.as_str().into();
        }
        Attribute::DefaultActivations => message.set_type(AttributeType::Strings),
    }
    message
}

fn initializer(constant: &Constant<'_>) -> pb::TensorProto {
    let mut message = pb::TensorProto {
        name: constant.name.to_owned(),
        dims: constant.shape.iter().map(|size| *size as i64).collect(),
        ..Default::default()
    };
    match constant.values {
        ConstantValues::Float(numbers) => {
            message.data_type = pb::tensor_proto::DataType::Float.into();
            message.float_data = numbers.to_vec();
        }
        ConstantValues::Int(numbers) => {
            message.data_type = pb::tensor_proto::DataType::Int64.into();
            message.int64_data = numbers.to_vec();
        }
    }
    message
}
