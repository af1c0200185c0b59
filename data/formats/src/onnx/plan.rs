//! Compiles a graph to a topologically sorted list of operators.
//!
//! Only operators that the requested outputs need are read, and constants are folded on import.
//!
//! Invariant: a plan is acyclic, and every step input is a constant, a graph input or the output of an earlier step.

use std::collections::HashMap;

use super::fusion::Fusions;
use super::message::{Graph, Node, tensor};
use super::operator::{Compute, Inputs, Place, read as read_operator};
use super::tensor::{Done, Fault, Meter, Tensor, size, wrong};
use crate::error::{ImportError, Result};

/// A graph, ready to compute its outputs from its inputs.
pub(super) struct Plan {
    /// The slot of each input; `None` if it is unused.
    inputs: Vec<Option<usize>>,
    /// Constants by slot; `None` for slots filled at run time.
    constants: Vec<Option<Tensor>>,
    steps: Vec<Step>,
    outputs: Vec<usize>,
}

struct Step {
    /// The operator with the name of its first output, for messages.
    name: String,
    compute: Compute,
    inputs: Vec<Option<usize>>,
    /// The slots of the outputs that are used.
    outputs: Vec<Option<usize>>,
    /// Slots that no later step uses.
    gone: Vec<usize>,
}

impl std::fmt::Debug for Plan {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let steps = self.steps.iter().map(|step| &step.name);
        formatter.debug_list().entries(steps).finish()
    }
}

/// Where a value comes from.
#[derive(Debug, Clone, Copy)]
enum Source {
    Input(usize),
    Initializer(usize),
    /// An output of a node.
    Node(usize),
}

/// The values of a graph by their names.
struct Sources<'a, 'b> {
    graph: &'b Graph<'a>,
    by_name: HashMap<&'a str, Source>,
}

impl<'a, 'b> Sources<'a, 'b> {
    fn of(graph: &'b Graph<'a>) -> Done<Sources<'a, 'b>> {
        let mut by_name = HashMap::new();
        for (place, (name, _)) in graph.initializers.iter().enumerate() {
            by_name.insert(*name, Source::Initializer(place));
        }
        for (place, input) in graph.inputs.iter().enumerate() {
            by_name.entry(input.name).or_insert(Source::Input(place));
        }
        for (place, node) in graph.nodes.iter().enumerate() {
            for name in node.outputs.iter().filter(|name| !name.is_empty()) {
                if by_name.insert(*name, Source::Node(place)).is_some() {
                    return wrong(format!("the value {name:?} is defined twice"));
                }
            }
        }
        Ok(Sources { graph, by_name })
    }

    fn find(&self, name: &str) -> Done<Source> {
        match self.by_name.get(name) {
            Some(source) => Ok(*source),
            None => wrong(format!("no operator produces the value {name:?}")),
        }
    }

    /// The nodes that the outputs depend on, in topological order.
    fn order(&self, outputs: &[&'a str]) -> Done<Vec<usize>> {
        #[derive(Clone, Copy, PartialEq)]
        enum Seen {
            No,
            Open,
            Done,
        }
        let mut seen = vec![Seen::No; self.graph.nodes.len()];
        let mut order = Vec::new();
        let mut path = Vec::new();
        let need = |name: &str, path: &mut Vec<usize>| -> Done<()> {
            if let Source::Node(node) = self.find(name)? {
                path.push(node);
            }
            Ok(())
        };
        for output in outputs {
            need(output, &mut path)?;
            while let Some(node) = path.last().copied() {
                if seen[node] != Seen::No {
                    path.pop();
                    if seen[node] == Seen::Open {
                        seen[node] = Seen::Done;
                        order.push(node);
                    }
                    continue;
                }
                seen[node] = Seen::Open;
                for input in self.graph.nodes[node]
                    .inputs
                    .iter()
                    .filter(|name| !name.is_empty())
                {
                    let from = self.find(input)?;
                    if matches!(from, Source::Node(from) if seen[from] == Seen::Open) {
                        return wrong(format!("the value {input:?} depends on itself"));
                    }
                    if matches!(from, Source::Node(from) if seen[from] == Seen::No) {
                        need(input, &mut path)?;
                    }
                }
            }
        }
        Ok(order)
    }
}

impl Plan {
    /// Compiles the part of a graph that `outputs` need. `nested` marks a subgraph.
    pub(super) fn read<'a>(
        (graph, nested): (&Graph<'a>, bool),
        versions: &[(&str, i64)],
        outputs: &[&'a str],
        meter: &Meter,
    ) -> Done<Plan> {
        let sources = Sources::of(graph)?;
        let order = sources.order(outputs)?;
        let mut builder = Builder {
            sources: &sources,
            fusions: Fusions::of(graph),
            places: HashMap::new(),
            plan: Plan {
                inputs: vec![None; graph.inputs.len()],
                constants: Vec::new(),
                steps: Vec::new(),
                outputs: Vec::new(),
            },
            nested,
        };
        for node in order {
            let node = &graph.nodes[node];
            let name = format!(
                "operator {} of {:?}",
                node.operator,
                node.outputs.first().unwrap_or(&"")
            );
            let added = builder.add(node, &name, versions, meter);
            added.map_err(|fault| Fault::Refused(refuse(fault, &name)))?;
        }
        for output in outputs {
            let place = builder.place(output)?;
            builder.plan.outputs.push(place);
        }
        let mut plan = builder.plan;
        plan.forget();
        Ok(plan)
    }

    /// Records each value's last use, and drops unused steps and constants.
    fn forget(&mut self) {
        let mut needed = vec![false; self.constants.len()];
        for output in &self.outputs {
            needed[*output] = true;
        }
        for step in self.steps.iter_mut().rev() {
            // An operator that was fused into the next one is dead.
            if !step.outputs.iter().flatten().any(|place| needed[*place]) {
                continue;
            }
            for place in step.inputs.iter().chain(&step.outputs).flatten() {
                if !needed[*place] {
                    needed[*place] = true;
                    step.gone.push(*place);
                }
            }
        }
        self.steps
            .retain(|step| step.outputs.iter().flatten().any(|place| needed[*place]));
        for (constant, needed) in self.constants.iter_mut().zip(needed) {
            if !needed {
                *constant = None;
            }
        }
    }

    /// Computes the outputs. `inputs` must include the unused ones.
    pub(super) fn run(&self, inputs: &[Tensor], meter: &Meter) -> Done<Vec<Tensor>> {
        let start = meter.left();
        let mut values: Vec<Option<Tensor>> = vec![None; self.constants.len()];
        let mut given: Vec<Option<&Tensor>> = self.constants.iter().map(Option::as_ref).collect();
        for (place, input) in self.inputs.iter().zip(inputs) {
            if let Some(place) = place {
                given[*place] = Some(input);
            }
        }
        for step in &self.steps {
            let found =
                |place: &Option<usize>| place.and_then(|place| values[place].as_ref().or(given[place]));
            let taken = Inputs(step.inputs.iter().map(found).collect());
            let left = meter.left();
            let made = meter.count(&taken).and_then(|()| (step.compute)(&taken, meter));
            let made = made.map_err(|fault| Fault::Refused(refuse(fault, &step.name)))?;
            meter.settle(left, size(&made));
            for (place, tensor) in step.outputs.iter().zip(made) {
                if let Some(place) = place {
                    values[*place] = Some(tensor);
                }
            }
            for place in &step.gone {
                if let Some(value) = values[*place].take() {
                    meter.settle(meter.left() + value.values.len(), 0);
                }
            }
        }
        let outputs = self.outputs.iter().map(|place| {
            let value = values[*place].take().or_else(|| given[*place].cloned());
            value.map_or_else(|| wrong("an output is not computed"), Ok)
        });
        let outputs: Vec<Tensor> = outputs.collect::<Done<_>>()?;
        meter.settle(start, size(&outputs));
        Ok(outputs)
    }
}

/// Builds a plan one operator at a time.
struct Builder<'a, 'b> {
    sources: &'b Sources<'a, 'b>,
    fusions: Fusions<'a>,
    places: HashMap<&'a str, usize>,
    plan: Plan,
    nested: bool,
}

impl<'a> Builder<'a, '_> {
    /// Returns a value's slot, loading it if it is an initializer.
    fn place(&mut self, name: &'a str) -> Done<usize> {
        if let Some(place) = self.places.get(name) {
            return Ok(*place);
        }
        let place = self.plan.constants.len();
        let constant = match self.sources.find(name)? {
            Source::Initializer(initializer) => Some(tensor(self.sources.graph.initializers[initializer].1)?),
            Source::Input(input) => {
                self.plan.inputs[input] = Some(place);
                None
            }
            Source::Node(_) => None,
        };
        self.plan.constants.push(constant);
        self.places.insert(name, place);
        Ok(place)
    }

    fn places(&mut self, names: &[&'a str]) -> Done<Vec<Option<usize>>> {
        let place = |name: &&'a str| match name.is_empty() {
            true => Ok(None),
            false => self.place(name).map(Some),
        };
        names.iter().map(place).collect()
    }

    fn add(&mut self, node: &Node<'a>, name: &str, versions: &[(&str, i64)], meter: &Meter) -> Done<()> {
        let mut inputs = self.places(&node.inputs)?;
        let outputs = self.places(&node.outputs)?;
        let (places, constants) = (&self.places, &self.plan.constants);
        let joined = self
            .fusions
            .join(node, |name| constants[*places.get(name)?].as_ref())?;
        if let Some(joined) = &joined {
            inputs = self.places(&joined.inputs)?;
        }
        let node = joined.as_ref().unwrap_or(node);
        let standard = |domain: &str| matches!(domain, "" | "ai.onnx");
        let same = |known: &str| known == node.domain || standard(known) && standard(node.domain);
        let Some((_, version)) = versions.iter().find(|(known, _)| same(known)) else {
            return wrong(format!(
                "the file has no opset version for {:?}",
                node.domain
            ));
        };
        let constant = |place: &Option<usize>| place.and_then(|place| self.plan.constants[place].as_ref());
        let place = Place {
            version: *version,
            constants: inputs.iter().map(constant).collect(),
            meter,
            nested: self.nested,
            double: self.sources.graph.inputs.iter().any(|input| input.element == 11),
        };
        let compute = read_operator(node, &place)?;
        let fixed = place
            .constants
            .iter()
            .zip(&inputs)
            .all(|(constant, input)| constant.is_some() || input.is_none());
        if fixed {
            let taken = Inputs(place.constants);
            let left = meter.left();
            meter.count(&taken)?;
            let made = compute(&taken, meter)?;
            meter.settle(left, size(&made));
            for (place, tensor) in outputs.iter().zip(made) {
                if let Some(place) = place {
                    self.plan.constants[*place] = Some(tensor);
                }
            }
            return Ok(());
        }
        self.plan.steps.push(Step {
            name: name.to_owned(),
            compute,
            inputs,
            outputs,
            gone: Vec::new(),
        });
        Ok(())
    }
}

/// Converts an operator error to an import error.
pub(super) fn refuse(fault: Fault, place: &str) -> ImportError {
    match fault {
        Fault::Graph(reason) => ImportError::Broken {
            format: "ONNX",
            place: place.to_owned(),
            reason,
        },
        Fault::Unsupported(what) => ImportError::Unsupported { format: "ONNX", what },
        Fault::Row(error) => ImportError::Rows(error),
        Fault::Refused(error) => error,
    }
}

/// Converts the result of a computation outside any operator.
pub(super) fn checked<T>(done: Done<T>, place: &str) -> Result<T> {
    done.map_err(|fault| refuse(fault, place))
}
