//! The messages of an ONNX file, with the field numbers of the official `onnx.proto`. Only the fields that are needed are read.

use super::tensor::{Tensor, Values, shape_size};
use super::wire::{
    Fields, Ints, Malformed, Value, doubles, floats, ints, iter_strings, split, strings, text,
};
use crate::error::{ImportError, Result};

/// Maximum number of operators, values or inputs of a graph.
const PARTS_MAX: usize = 1 << 16;

/// Maximum number of dimensions of an input or output.
const DIMENSIONS_MAX: usize = 8;

/// `ModelProto`.
#[derive(Debug)]
pub(super) struct Model<'a> {
    pub(super) graph: Graph<'a>,
    /// The opset version of each domain.
    pub(super) versions: Vec<(&'a str, i64)>,
}

/// `GraphProto`.
#[derive(Debug, Default)]
pub(super) struct Graph<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    /// Initializer names and their encoded tensors.
    pub(super) initializers: Vec<(&'a str, &'a [u8])>,
    pub(super) inputs: Vec<ValueInfo<'a>>,
    pub(super) outputs: Vec<ValueInfo<'a>>,
}

/// `NodeProto`: an operator and its operands.
#[derive(Debug, Clone, Default)]
pub(super) struct Node<'a> {
    pub(super) inputs: Vec<&'a str>,
    pub(super) outputs: Vec<&'a str>,
    pub(super) operator: &'a str,
    pub(super) domain: &'a str,
    /// Attribute names and their encoded messages.
    attributes: Vec<(&'a str, &'a [u8])>,
}

/// `ValueInfoProto` of a tensor.
#[derive(Debug, Default)]
pub(super) struct ValueInfo<'a> {
    pub(super) name: &'a str,
    /// The type of the elements, as in `TensorProto.DataType`; 0 if it is not a tensor.
    pub(super) element: i64,
    /// Its dimensions if it has a shape; `None` where one is dynamic.
    pub(super) shape: Option<Vec<Option<i64>>>,
}

fn corrupt(location: &str, reason: impl Into<String>) -> ImportError {
    ImportError::Corrupt {
        format: "ONNX",
        place: location.to_owned(),
        reason: reason.into(),
    }
}

fn malformed(location: &str) -> impl Fn(Malformed) -> ImportError {
    move |Malformed(reason)| corrupt(location, reason)
}

/// Reads a singular string field.
fn last_text(message: &[u8], number: u32) -> std::result::Result<&str, Malformed> {
    iter_strings(message, number).last().unwrap_or(Ok(""))
}

fn push<T>(list: &mut Vec<T>, part: T, what: &'static str) -> Result<()> {
    if list.len() == PARTS_MAX {
        return Err(ImportError::Limit {
            what,
            actual: PARTS_MAX as u64 + 1,
            limit: PARTS_MAX as u64,
        });
    }
    list.push(part);
    Ok(())
}

impl<'a> Model<'a> {
    /// Reads the message of a whole file.
    pub(super) fn read(bytes: &'a [u8]) -> Result<Model<'a>> {
        let to_error = malformed("the file");
        let mut graph = None;
        let mut versions = Vec::new();
        for field in Fields::new(bytes) {
            match field.map_err(&to_error)? {
                (7, Value::Bytes(bytes)) => graph = Some(Graph::read(bytes)?),
                (8, Value::Bytes(bytes)) => {
                    let version = operator_set(bytes).map_err(&to_error)?;
                    push(&mut versions, version, "operator sets")?;
                }
                _ => {}
            }
        }
        let graph = graph.ok_or_else(|| corrupt("the file", "it has no graph"))?;
        Ok(Model { graph, versions })
    }
}

fn operator_set(bytes: &[u8]) -> std::result::Result<(&str, i64), Malformed> {
    let mut domain = "";
    let mut version = 0;
    for field in Fields::new(bytes) {
        match field? {
            (1, Value::Bytes(bytes)) => domain = text(bytes)?,
            (2, Value::Varint(value)) => version = value as i64,
            _ => {}
        }
    }
    Ok((domain, version))
}

impl<'a> Graph<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Graph<'a>> {
        let to_error = malformed("the graph");
        let mut graph = Graph::default();
        for field in Fields::new(bytes) {
            match field.map_err(&to_error)? {
                (1, Value::Bytes(bytes)) => {
                    push(&mut graph.nodes, Node::read(bytes)?, "operators")?;
                }
                (5, Value::Bytes(bytes)) => {
                    let name = last_text(bytes, 8).map_err(malformed("an initializer"))?;
                    push(&mut graph.initializers, (name, bytes), "initializers")?;
                }
                (11, Value::Bytes(bytes)) => {
                    let input = ValueInfo::read(bytes).map_err(malformed("an input"))?;
                    push(&mut graph.inputs, input, "inputs")?;
                }
                (12, Value::Bytes(bytes)) => {
                    let output = ValueInfo::read(bytes).map_err(malformed("an output"))?;
                    push(&mut graph.outputs, output, "outputs")?;
                }
                (15, Value::Bytes(_)) => {
                    return Err(ImportError::Unsupported {
                        format: "ONNX",
                        what: "sparse initializers".to_owned(),
                    });
                }
                _ => {}
            }
        }
        Ok(graph)
    }
}

impl<'a> Node<'a> {
    fn read(bytes: &'a [u8]) -> Result<Node<'a>> {
        let to_error = malformed("an operator");
        let mut node = Node::default();
        for field in Fields::new(bytes) {
            match field.map_err(&to_error)? {
                (1, Value::Bytes(bytes)) => {
                    push(
                        &mut node.inputs,
                        text(bytes).map_err(&to_error)?,
                        "inputs of an operator",
                    )?;
                }
                (2, Value::Bytes(bytes)) => {
                    push(
                        &mut node.outputs,
                        text(bytes).map_err(&to_error)?,
                        "outputs of an operator",
                    )?;
                }
                (4, Value::Bytes(bytes)) => node.operator = text(bytes).map_err(&to_error)?,
                (5, Value::Bytes(bytes)) => {
                    let name = last_text(bytes, 1).map_err(&to_error)?;
                    push(&mut node.attributes, (name, bytes), "attributes of an operator")?;
                }
                (7, Value::Bytes(bytes)) => node.domain = text(bytes).map_err(&to_error)?,
                _ => {}
            }
        }
        Ok(node)
    }

    /// Copies the node with a different operator and inputs.
    pub(super) fn replaced(&self, operator: &'a str, inputs: Vec<&'a str>) -> Node<'a> {
        Node {
            inputs,
            operator,
            ..self.clone()
        }
    }

    /// The message of an attribute, if the node has it.
    fn attribute(&self, name: &str) -> Option<&'a [u8]> {
        let found = self.attributes.iter().find(|(found, _)| *found == name);
        found.map(|(_, message)| *message)
    }

    pub(super) fn attribute_names(&self) -> impl Iterator<Item = &'a str> {
        self.attributes.iter().map(|(name, _)| *name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.attribute(name).is_some()
    }

    fn last(&self, name: &str, number: u32) -> Result<Option<Value<'a>>> {
        let Some(message) = self.attribute(name) else {
            return Ok(None);
        };
        let mut last = None;
        for field in Fields::new(message) {
            let (found, value) = field.map_err(malformed("an attribute"))?;
            if found == number {
                last = Some(value);
            }
        }
        Ok(last)
    }

    pub(super) fn int(&self, name: &str) -> Result<Option<i64>> {
        Ok(match self.last(name, 3)? {
            Some(Value::Varint(value)) => Some(value as i64),
            _ => None,
        })
    }

    pub(super) fn float(&self, name: &str) -> Result<Option<f32>> {
        Ok(match self.last(name, 2)? {
            Some(Value::Fixed32(bytes)) => Some(f32::from_le_bytes(bytes)),
            _ => None,
        })
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&'a str>> {
        Ok(match self.last(name, 4)? {
            Some(Value::Bytes(bytes)) => Some(text(bytes).map_err(malformed("an attribute"))?),
            _ => None,
        })
    }

    pub(super) fn tensor(&self, name: &str) -> Result<Option<Tensor>> {
        match self.last(name, 5)? {
            Some(Value::Bytes(bytes)) => tensor(bytes).map(Some),
            _ => Ok(None),
        }
    }

    pub(super) fn graph(&self, name: &str) -> Result<Option<Graph<'a>>> {
        match self.last(name, 6)? {
            Some(Value::Bytes(bytes)) => Graph::read(bytes).map(Some),
            _ => Ok(None),
        }
    }

    /// The floats of an attribute; empty if it is absent.
    pub(super) fn floats(&self, name: &str) -> Result<Vec<f32>> {
        let message = self.attribute(name).unwrap_or_default();
        floats(message, 7).map_err(malformed("an attribute"))
    }

    pub(super) fn ints(&self, name: &str) -> Result<Vec<i64>> {
        let message = self.attribute(name).unwrap_or_default();
        ints(message, 8).map_err(malformed("an attribute"))
    }

    pub(super) fn strings(&self, name: &str) -> Result<Vec<&'a str>> {
        let message = self.attribute(name).unwrap_or_default();
        strings(message, 9).map_err(malformed("an attribute"))
    }

    /// Lazily iterates over an attribute's integers, with no length limit.
    pub(super) fn iter_ints(&self, name: &str) -> Ints<'a> {
        Ints::new(self.attribute(name).unwrap_or_default(), 8)
    }

    /// Lazily iterates over an attribute's strings, with no length limit.
    pub(super) fn iter_strings(
        &self,
        name: &str,
    ) -> impl Iterator<Item = std::result::Result<&'a str, Malformed>> {
        iter_strings(self.attribute(name).unwrap_or_default(), 9)
    }
}

impl<'a> ValueInfo<'a> {
    fn read(bytes: &'a [u8]) -> std::result::Result<ValueInfo<'a>, Malformed> {
        let mut info = ValueInfo::default();
        for field in Fields::new(bytes) {
            match field? {
                (1, Value::Bytes(bytes)) => info.name = text(bytes)?,
                (2, Value::Bytes(kind)) => {
                    for field in Fields::new(kind) {
                        if let (1, Value::Bytes(tensor)) = field? {
                            info.read_tensor_type(tensor)?;
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(info)
    }

    /// `TypeProto.Tensor` with its `TensorShapeProto`.
    fn read_tensor_type(&mut self, bytes: &[u8]) -> std::result::Result<(), Malformed> {
        for field in Fields::new(bytes) {
            match field? {
                (1, Value::Varint(value)) => self.element = value as i64,
                (2, Value::Bytes(shape)) => {
                    let mut sizes = Vec::new();
                    for field in Fields::new(shape) {
                        if let (1, Value::Bytes(dimension)) = field? {
                            if sizes.len() == DIMENSIONS_MAX {
                                return Err(Malformed("it has too many dimensions"));
                            }
                            sizes.push(ints(dimension, 1)?.last().copied());
                        }
                    }
                    self.shape = Some(sizes);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Reads a `TensorProto`. Its elements must be inline and match its dimensions.
pub(super) fn tensor(bytes: &[u8]) -> Result<Tensor> {
    let location = format!("tensor {:?}", last_text(bytes, 8).unwrap_or_default());
    let to_error = malformed(&location);
    let mut element = 0;
    let mut raw = None;
    for field in Fields::new(bytes) {
        match field.map_err(&to_error)? {
            (2, Value::Varint(value)) => element = value as i64,
            (9, Value::Bytes(bytes)) => raw = Some(bytes),
            (13, _) | (14, Value::Varint(1)) => {
                return Err(ImportError::Unsupported {
                    format: "ONNX",
                    what: "weights in another file".to_owned(),
                });
            }
            _ => {}
        }
    }
    let values = elements(bytes, element, raw).map_err(&to_error)?;
    let values = values.ok_or_else(|| ImportError::Unsupported {
        format: "ONNX",
        what: format!("tensors of element type {element}"),
    })?;
    let sizes = ints(bytes, 1).map_err(&to_error)?;
    let sizes: Option<Vec<usize>> = sizes.iter().map(|size| usize::try_from(*size).ok()).collect();
    let declared = sizes.as_ref().and_then(|sizes| shape_size(sizes));
    match sizes {
        Some(shape) if declared == Some(values.len()) => Ok(Tensor { shape, values }),
        _ => Err(corrupt(
            &location,
            format!(
                "it has {} elements, which does not match its dimensions",
                values.len()
            ),
        )),
    }
}

/// The elements of a tensor, from its raw bytes or the field of its type; `None` for an unsupported type.
fn elements(
    message: &[u8],
    element: i64,
    raw: Option<&[u8]>,
) -> std::result::Result<Option<Values>, Malformed> {
    Ok(Some(match (element, raw) {
        (1, Some(raw)) => Values::Float(split(raw, f32::from_le_bytes)?),
        (1, None) => Values::Float(floats(message, 4)?),
        (11, Some(raw)) => Values::Double(split(raw, f64::from_le_bytes)?),
        (11, None) => Values::Double(doubles(message, 10)?),
        (7, Some(raw)) => Values::Int(split(raw, i64::from_le_bytes)?),
        (7, None) => Values::Int(ints(message, 7)?),
        (6, Some(raw)) => Values::Int(split(raw, |bytes| i64::from(i32::from_le_bytes(bytes)))?),
        (6, None) => Values::Int(ints(message, 5)?),
        (2, Some(raw)) => Values::Int(raw.iter().map(|byte| i64::from(*byte)).collect()),
        (2, None) => Values::Int(ints(message, 5)?),
        (9, Some(raw)) => Values::Bool(raw.iter().map(|byte| *byte != 0).collect()),
        (9, None) => Values::Bool(ints(message, 5)?.iter().map(|value| *value != 0).collect()),
        (8, None) => Values::Text(strings(message, 6)?.into_iter().map(Into::into).collect()),
        _ => return Ok(None),
    }))
}
