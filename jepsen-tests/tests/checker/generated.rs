//! Generates histories of concurrent clients of a correct object. Each operation takes effect at a time between its call and its
//! return. Some operations never return, and some of these never take effect.

use covey_jepsen::checker::{Model, Operation};
use covey_jepsen::model::{AppendList, CasRegister, ListCall, ListOutput, RegisterCall, RegisterOutput};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

pub(crate) type RegisterHistory = Vec<Operation<RegisterCall, RegisterOutput>>;
pub(crate) type ListHistory = Vec<Operation<ListCall, ListOutput>>;

/// The size of a history, and the fraction of operations with unknown outcomes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) clients: usize,
    pub(crate) operations: usize,
    /// The probability that an operation has an unknown outcome.
    pub(crate) unknown: f64,
}

/// The current operation of a client.
enum ClientState<C, A> {
    Idle,
    Called(C, u64),
    Done(C, u64, A),
}

/// A random number generator with this seed.
pub(crate) fn seeded_rng(seed: u64) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed)
}

/// A history of a register in which every write has a different value.
pub(crate) fn register(seed: u64, shape: Shape) -> RegisterHistory {
    let mut fresh = 0;
    let next = |rng: &mut Xoshiro256PlusPlus, state: &u64| match rng.gen_range(0..4) {
        0 | 1 => RegisterCall::Read,
        2 => {
            fresh += 1;
            RegisterCall::Write(fresh)
        }
        _ => {
            fresh += 1;
            let expected = if rng.gen_bool(0.7) { *state } else { rng.gen_range(0..=fresh) };
            RegisterCall::CompareAndSet { expected, new: fresh }
        }
    };
    let respond = |state: &u64, call: &RegisterCall| match call {
        RegisterCall::Read => RegisterOutput::Value(*state),
        RegisterCall::Write(_) => RegisterOutput::Done,
        RegisterCall::CompareAndSet { expected, .. } if expected == state => RegisterOutput::Done,
        RegisterCall::CompareAndSet { .. } => RegisterOutput::Mismatch,
    };
    history(&CasRegister, seed, shape, next, respond)
}

/// A history of a list in which every appended number is different.
pub(crate) fn list(seed: u64, shape: Shape) -> ListHistory {
    let mut fresh = 0;
    let next = |rng: &mut Xoshiro256PlusPlus, _: &Vec<u64>| match rng.gen_range(0..2) {
        0 => ListCall::Read,
        _ => {
            fresh += 1;
            ListCall::Append(fresh)
        }
    };
    let respond = |state: &Vec<u64>, call: &ListCall| match call {
        ListCall::Read => ListOutput::Items(state.clone()),
        ListCall::Append(_) => ListOutput::Done,
    };
    history(&AppendList, seed, shape, next, respond)
}

fn history<M: Model>(
    model: &M,
    seed: u64,
    shape: Shape,
    mut next: impl FnMut(&mut Xoshiro256PlusPlus, &M::State) -> M::Call,
    respond: impl Fn(&M::State, &M::Call) -> M::Output,
) -> Vec<Operation<M::Call, M::Output>> {
    let mut rng = seeded_rng(seed);
    let mut state = model.initial();
    let mut clients: Vec<ClientState<M::Call, M::Output>> =
        (0..shape.clients).map(|_| ClientState::Idle).collect();
    let mut history = Vec::new();
    let mut started = 0;
    let mut now = 0;
    while history.len() < shape.operations {
        now += 1;
        let client = rng.gen_range(0..clients.len());
        let current = std::mem::replace(&mut clients[client], ClientState::Idle);
        clients[client] = match current {
            ClientState::Idle if started < shape.operations => {
                started += 1;
                ClientState::Called(next(&mut rng, &state), now)
            }
            ClientState::Idle => ClientState::Idle,
            ClientState::Called(call, at) if rng.gen_bool(shape.unknown / 2.0) => {
                history.push(Operation::unknown(call, at));
                ClientState::Idle
            }
            ClientState::Called(call, at) => {
                let response = respond(&state, &call);
                state = model
                    .step(&state, &call, Some(&response))
                    .expect("the response is valid");
                ClientState::Done(call, at, response)
            }
            ClientState::Done(call, at, _) if rng.gen_bool(shape.unknown / 2.0) => {
                history.push(Operation::unknown(call, at));
                ClientState::Idle
            }
            ClientState::Done(call, at, response) => {
                history.push(Operation::answered(call, at, response, now));
                ClientState::Idle
            }
        };
    }
    history
}

/// Changes the results of some reads to values that may or may not be valid.
pub(crate) fn mutate_reads(history: &mut RegisterHistory, rng: &mut Xoshiro256PlusPlus) {
    for operation in history {
        if let Some((RegisterOutput::Value(value), _)) = &mut operation.end
            && rng.gen_bool(0.4)
        {
            *value = rng.gen_range(0..4);
        }
    }
}

/// Changes a read that returned at least two items: swaps the first two, or removes the first or the last.
pub(crate) fn mutate_lists(history: &mut ListHistory, rng: &mut Xoshiro256PlusPlus) {
    let reads = history.iter_mut().filter_map(|operation| operation.end.as_mut());
    let mut seen: Vec<&mut Vec<u64>> = reads
        .filter_map(|(response, _)| match response {
            ListOutput::Items(items) if items.len() >= 2 => Some(items),
            _ => None,
        })
        .collect();
    if seen.is_empty() {
        return;
    }
    let chosen = rng.gen_range(0..seen.len());
    match rng.gen_range(0..3) {
        0 => seen[chosen].swap(0, 1),
        1 => {
            seen[chosen].pop();
        }
        _ => {
            seen[chosen].remove(0);
        }
    }
}
