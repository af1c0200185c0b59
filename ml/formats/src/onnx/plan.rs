//! Compiles a graph to a topologically sorted list of operators.
//!
//! Only operators that the requested outputs need are read, and constants are folded on import.
//!
//! Invariant: a plan is acyclic, and every step input is a constant, a graph input or the output of an earlier step.

use std::collections::HashMap;

use super::fusion::Fusions;
use super::message::{Graph, Node, tensor};
use super::operator::{Compute, Inputs, OperatorContext, read as read_operator};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, size, wrong};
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
    dead_slots: Vec<usize>,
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
    fn new(graph: &'b Graph<'a>) -> OperatorResult<Sources<'a, 'b>> {
        let mut by_name = HashMap::new();
        for (index, (name, _)) in graph.initializers.iter().enumerate() {
            by_name.insert(*name, Source::Initializer(index));
        }
        for (index, input) in graph.inputs.iter().enumerate() {
            by_name.entry(input.name).or_insert(Source::Input(index));
        }
        for (index, node) in graph.nodes.iter().enumerate() {
            for name in node.outputs.iter().filter(|name| !name.is_empty()) {
                if by_name.insert(*name, Source::Node(index)).is_some() {
                    return wrong(format!("the value {name:?} is defined twice"));
                }
            }
        }
        Ok(Sources { graph, by_name })
    }

    fn find(&self, name: &str) -> OperatorResult<Source> {
        match self.by_name.get(name) {
            Some(source) => Ok(*source),
            None => wrong(format!("no operator produces the value {name:?}")),
        }
    }

    /// The nodes that the outputs depend on, in topological order.
    fn order(&self, outputs: &[&'a str]) -> OperatorResult<Vec<usize>> {
        #[derive(Clone, Copy, PartialEq)]
        enum VisitState {
            Unvisited,
            InProgress,
            Done,
        }
        let mut states = vec![VisitState::Unvisited; self.graph.nodes.len()];
        let mut order = Vec::new();
        let mut path = Vec::new();
        let need = |name: &str, path: &mut Vec<usize>| -> OperatorResult<()> {
            if let Source::Node(node) = self.find(name)? {
                path.push(node);
            }
            Ok(())
        };
        for output in outputs {
            need(output, &mut path)?;
            while let Some(node) = path.last().copied() {
                if states[node] != VisitState::Unvisited {
                    path.pop();
                    if states[node] == VisitState::InProgress {
                        states[node] = VisitState::Done;
                        order.push(node);
                    }
                    continue;
                }
                states[node] = VisitState::InProgress;
                for input in self.graph.nodes[node]
                    .inputs
                    .iter()
                    .filter(|name| !name.is_empty())
                {
                    let from = self.find(input)?;
                    if matches!(from, Source::Node(from) if states[from] == VisitState::InProgress) {
                        return wrong(format!("the value {input:?} depends on itself"));
                    }
                    if matches!(from, Source::Node(from) if states[from] == VisitState::Unvisited) {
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
        graph: &Graph<'a>,
        nested: bool,
        versions: &[(&str, i64)],
        outputs: &[&'a str],
        meter: &Meter,
    ) -> OperatorResult<Plan> {
        let sources = Sources::new(graph)?;
        let order = sources.order(outputs)?;
        let mut builder = Builder {
            sources: &sources,
            fusions: Fusions::new(graph),
            slots: HashMap::new(),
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
            added.map_err(|failure| OperatorError::Import(to_import_error(failure, &name)))?;
        }
        for output in outputs {
            let slot = builder.slot(output)?;
            builder.plan.outputs.push(slot);
        }
        let mut plan = builder.plan;
        plan.prune();
        Ok(plan)
    }

    /// Records each value's last use, and drops unused steps and constants.
    fn prune(&mut self) {
        let mut needed = vec![false; self.constants.len()];
        for output in &self.outputs {
            needed[*output] = true;
        }
        for step in self.steps.iter_mut().rev() {
            // An operator that was fused into the next one is dead.
            if !step.outputs.iter().flatten().any(|slot| needed[*slot]) {
                continue;
            }
            for slot in step.inputs.iter().chain(&step.outputs).flatten() {
                if !needed[*slot] {
                    needed[*slot] = true;
                    step.dead_slots.push(*slot);
                }
            }
        }
        self.steps
            .retain(|step| step.outputs.iter().flatten().any(|slot| needed[*slot]));
        for (constant, needed) in self.constants.iter_mut().zip(needed) {
            if !needed {
                *constant = None;
            }
        }
    }

    /// Computes the outputs. `inputs` must include the unused ones.
    pub(super) fn run(&self, inputs: &[Tensor], meter: &Meter) -> OperatorResult<Vec<Tensor>> {
        let start = meter.remaining();
        let mut values: Vec<Option<Tensor>> = vec![None; self.constants.len()];
        let mut borrowed: Vec<Option<&Tensor>> = self.constants.iter().map(Option::as_ref).collect();
        for (slot, input) in self.inputs.iter().zip(inputs) {
            if let Some(slot) = slot {
                borrowed[*slot] = Some(input);
            }
        }
        for step in &self.steps {
            let found = |slot: &Option<usize>| slot.and_then(|slot| values[slot].as_ref().or(borrowed[slot]));
            let operands = Inputs(step.inputs.iter().map(found).collect());
            let remaining = meter.remaining();
            let results = meter
                .charge_inputs(&operands)
                .and_then(|()| (step.compute)(&operands, meter));
            let results =
                results.map_err(|failure| OperatorError::Import(to_import_error(failure, &step.name)))?;
            meter.release(remaining, size(&results));
            for (slot, tensor) in step.outputs.iter().zip(results) {
                if let Some(slot) = slot {
                    values[*slot] = Some(tensor);
                }
            }
            for slot in &step.dead_slots {
                if let Some(value) = values[*slot].take() {
                    meter.release(meter.remaining() + value.values.len(), 0);
                }
            }
        }
        let outputs = self.outputs.iter().map(|slot| {
            let value = values[*slot].take().or_else(|| borrowed[*slot].cloned());
            value.map_or_else(|| wrong("an output is not computed"), Ok)
        });
        let outputs: Vec<Tensor> = outputs.collect::<OperatorResult<_>>()?;
        meter.release(start, size(&outputs));
        Ok(outputs)
    }
}

/// Builds a plan one operator at a time.
struct Builder<'a, 'b> {
    sources: &'b Sources<'a, 'b>,
    fusions: Fusions<'a>,
    slots: HashMap<&'a str, usize>,
    plan: Plan,
    nested: bool,
}

impl<'a> Builder<'a, '_> {
    /// Returns a value's slot, loading it if it is an initializer.
    fn slot(&mut self, name: &'a str) -> OperatorResult<usize> {
        if let Some(slot) = self.slots.get(name) {
            return Ok(*slot);
        }
        let slot = self.plan.constants.len();
        let constant = match self.sources.find(name)? {
            Source::Initializer(initializer) => Some(tensor(self.sources.graph.initializers[initializer].1)?),
            Source::Input(input) => {
                self.plan.inputs[input] = Some(slot);
                None
            }
            Source::Node(_) => None,
        };
        self.plan.constants.push(constant);
        self.slots.insert(name, slot);
        Ok(slot)
    }

    fn slots(&mut self, names: &[&'a str]) -> OperatorResult<Vec<Option<usize>>> {
        let slot = |name: &&'a str| if name.is_empty() { Ok(None) } else { self.slot(name).map(Some) };
        names.iter().map(slot).collect()
    }

    fn add(
        &mut self,
        node: &Node<'a>,
        name: &str,
        versions: &[(&str, i64)],
        meter: &Meter,
    ) -> OperatorResult<()> {
        let mut inputs = self.slots(&node.inputs)?;
        let outputs = self.slots(&node.outputs)?;
        let slots = &self.slots;
        let constants = &self.plan.constants;
        let fused = self
            .fusions
            .fuse(node, |name| constants[*slots.get(name)?].as_ref())?;
        if let Some(fused) = &fused {
            inputs = self.slots(&fused.inputs)?;
        }
        let node = fused.as_ref().unwrap_or(node);
        let standard = |domain: &str| matches!(domain, "" | "ai.onnx");
        let same = |known: &str| known == node.domain || standard(known) && standard(node.domain);
        let Some((_, version)) = versions.iter().find(|(known, _)| same(known)) else {
            return wrong(format!("the file has no opset version for {:?}", node.domain));
        };
        let constant = |site: &Option<usize>| site.and_then(|site| self.plan.constants[site].as_ref());
        let site = OperatorContext {
            version: *version,
            constants: inputs.iter().map(constant).collect(),
            meter,
            nested: self.nested,
            double: self.sources.graph.inputs.iter().any(|input| input.element == 11),
        };
        let compute = read_operator(node, &site)?;
        let fixed = site
            .constants
            .iter()
            .zip(&inputs)
            .all(|(constant, input)| constant.is_some() || input.is_none());
        if fixed {
            let operands = Inputs(site.constants);
            let remaining = meter.remaining();
            meter.charge_inputs(&operands)?;
            let results = compute(&operands, meter)?;
            meter.release(remaining, size(&results));
            for (site, tensor) in outputs.iter().zip(results) {
                if let Some(site) = site {
                    self.plan.constants[*site] = Some(tensor);
                }
            }
            return Ok(());
        }
        self.plan.steps.push(Step {
            name: name.to_owned(),
            compute,
            inputs,
            outputs,
            dead_slots: Vec::new(),
        });
        Ok(())
    }
}

/// Converts an operator error to an import error.
pub(super) fn to_import_error(failure: OperatorError, location: &str) -> ImportError {
    match failure {
        OperatorError::Graph(reason) => ImportError::Corrupt {
            format: "ONNX",
            place: location.to_owned(),
            reason,
        },
        OperatorError::Unsupported(what) => ImportError::Unsupported { format: "ONNX", what },
        OperatorError::Row(error) => ImportError::Rows(error),
        OperatorError::Import(error) => error,
    }
}

/// Converts the result of a computation outside any operator.
pub(super) fn with_location<T>(result: OperatorResult<T>, location: &str) -> Result<T> {
    result.map_err(|failure| to_import_error(failure, location))
}
