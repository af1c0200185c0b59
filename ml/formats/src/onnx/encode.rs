//! Encodes ONNX protobuf messages: a graph of operators and its weights.
//!
//! Invariant: a message is complete before it is embedded in another, so a graph is written from the inside out.

/// Element types.
pub(super) const FLOAT: i64 = 1;
pub(super) const INT: i64 = 7;
pub(super) const TEXT: i64 = 8;
pub(super) const DOUBLE: i64 = 11;

/// A message under construction.
#[derive(Debug, Clone, Default)]
pub(super) struct Message(pub(super) Vec<u8>);

impl Message {
    fn varint(&mut self, mut value: u64) {
        while value > 0x7f {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    pub(super) fn int(mut self, number: u32, value: i64) -> Message {
        self.varint(u64::from(number) << 3);
        self.varint(value as u64);
        self
    }

    fn float(mut self, number: u32, value: f32) -> Message {
        self.varint(u64::from(number) << 3 | 5);
        self.0.extend(value.to_le_bytes());
        self
    }

    pub(super) fn bytes(mut self, number: u32, bytes: &[u8]) -> Message {
        self.varint(u64::from(number) << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn ints(self, number: u32, values: &[i64]) -> Message {
        let mut packed = Message::default();
        values.iter().for_each(|value| packed.varint(*value as u64));
        self.bytes(number, &packed.0)
    }

    fn strings<'a>(self, number: u32, texts: impl IntoIterator<Item = &'a str>) -> Message {
        let add = |message: Message, text: &str| message.bytes(number, text.as_bytes());
        texts.into_iter().fold(self, add)
    }
}

/// A constant tensor with a name, or the value of an attribute.
fn tensor(name: &str, shape: &[i64], (element, raw): (i64, Vec<u8>)) -> Message {
    let tensor = Message::default().ints(1, shape).int(2, element);
    tensor.bytes(8, name.as_bytes()).bytes(9, &raw)
}

fn raw_doubles(values: &[f64]) -> (i64, Vec<u8>) {
    (
        DOUBLE,
        values.iter().flat_map(|value| value.to_le_bytes()).collect(),
    )
}

/// One operator.
#[derive(Debug, Clone)]
pub(super) struct Node {
    message: Message,
}

impl Node {
    /// An operator in the default domain.
    pub(super) fn new(operator: &str, inputs: &[&str], output: &str) -> Node {
        let message = Message::default().strings(1, inputs.iter().copied());
        let message = message.bytes(2, output.as_bytes()).bytes(3, output.as_bytes());
        Node {
            message: message.bytes(4, operator.as_bytes()),
        }
    }

    /// An operator in the `ai.onnx.ml` domain.
    pub(super) fn ml(operator: &str, inputs: &[&str], output: &str) -> Node {
        let Node { message } = Node::new(operator, inputs, output);
        Node {
            message: message.bytes(7, b"ai.onnx.ml"),
        }
    }

    fn with(self, name: &str, kind: i64, set: impl FnOnce(Message) -> Message) -> Node {
        let attribute = set(Message::default().bytes(1, name.as_bytes())).int(20, kind);
        Node {
            message: self.message.bytes(5, &attribute.0),
        }
    }

    pub(super) fn float(self, name: &str, value: f32) -> Node {
        self.with(name, 1, |attribute| attribute.float(2, value))
    }

    pub(super) fn int(self, name: &str, value: i64) -> Node {
        self.with(name, 2, |attribute| attribute.int(3, value))
    }

    pub(super) fn text(self, name: &str, value: &str) -> Node {
        self.with(name, 3, |attribute| attribute.bytes(4, value.as_bytes()))
    }

    pub(super) fn floats(self, name: &str, values: impl IntoIterator<Item = f32>) -> Node {
        let packed: Vec<u8> = values.into_iter().flat_map(f32::to_le_bytes).collect();
        self.with(name, 6, |attribute| attribute.bytes(7, &packed))
    }

    pub(super) fn ints(self, name: &str, values: &[i64]) -> Node {
        self.with(name, 7, |attribute| attribute.ints(8, values))
    }

    pub(super) fn strings<'a>(self, name: &str, values: impl IntoIterator<Item = &'a str>) -> Node {
        self.with(name, 8, |attribute| attribute.strings(9, values))
    }

    /// A list of `double`, stored as a tensor because no such attribute type exists.
    pub(super) fn doubles(self, name: &str, values: &[f64]) -> Node {
        let list = tensor(name, &[values.len() as i64], raw_doubles(values));
        self.with(name, 4, |attribute| attribute.bytes(5, &list.0))
    }
}

/// A graph under construction.
#[derive(Debug, Clone, Default)]
pub(super) struct Graph {
    nodes: Message,
    constants: Message,
    value_infos: Message,
}

impl Graph {
    pub(super) fn add(&mut self, node: Node) {
        self.nodes = std::mem::take(&mut self.nodes).bytes(1, &node.message.0);
    }

    /// Adds a constant list of integers.
    pub(super) fn ints(&mut self, name: &str, values: &[i64]) {
        let raw = values.iter().flat_map(|value| value.to_le_bytes()).collect();
        self.constant(&tensor(name, &[values.len() as i64], (INT, raw)));
    }

    /// Adds a constant list of numbers.
    pub(super) fn floats(&mut self, name: &str, values: &[f32]) {
        let raw = values.iter().flat_map(|value| value.to_le_bytes()).collect();
        self.constant(&tensor(name, &[values.len() as i64], (FLOAT, raw)));
    }

    fn constant(&mut self, tensor: &Message) {
        self.constants = std::mem::take(&mut self.constants).bytes(5, &tensor.0);
    }

    /// Declares an input with one column.
    pub(super) fn input(&mut self, name: &str, element: i64) {
        self.add_value_info(11, name, element, Some(1));
    }

    /// Declares an output with `columns` columns; `None` for one value per row.
    pub(super) fn output(&mut self, name: &str, element: i64, columns: Option<i64>) {
        self.add_value_info(12, name, element, columns);
    }

    fn add_value_info(&mut self, number: u32, name: &str, element: i64, columns: Option<i64>) {
        let rows = Message::default().bytes(2, b"rows");
        let mut shape = Message::default().bytes(1, &rows.0);
        if let Some(columns) = columns {
            shape = shape.bytes(1, &Message::default().int(1, columns).0);
        }
        let tensor = Message::default().int(1, element).bytes(2, &shape.0);
        let kind = Message::default().bytes(1, &tensor.0);
        let end = Message::default().bytes(1, name.as_bytes()).bytes(2, &kind.0);
        self.value_infos = std::mem::take(&mut self.value_infos).bytes(number, &end.0);
    }

    /// Encodes the complete model.
    pub(super) fn model(self) -> Vec<u8> {
        let Graph {
            nodes,
            constants,
            value_infos,
        } = self;
        let mut graph = nodes.bytes(2, b"model");
        graph.0.extend(constants.0);
        graph.0.extend(value_infos.0);
        let version = |domain: &str, version| Message::default().bytes(1, domain.as_bytes()).int(2, version);
        // These versions are read by every ONNX Runtime since 1.10.
        let model = Message::default().int(1, 7).bytes(2, b"covey").bytes(7, &graph.0);
        let model = model.bytes(8, &version("", 13).0);
        model.bytes(8, &version("ai.onnx.ml", 3).0).0
    }
}
