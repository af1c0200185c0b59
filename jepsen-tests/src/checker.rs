//! A linearizability checker: is there one order of all operations that explains every response and respects real time?
//!
//! The algorithm is that of Wing and Gong with Lowe's cache, as in Porcupine. It walks the history as a linked list of calls and
//! returns. It appends a call to the order if the model allows its response in the current state. It backtracks when it meets the
//! return of an operation that is not in the order yet. It never tries the same set of operations in the same state twice.
//! Sources: J. Wing and C. Gong, *Testing and Verifying Concurrent Objects* (1993); G. Lowe, *Testing for linearizability*
//! (2017); A. Athalye, *Porcupine*. Objects are independent of each other, so a history is checked key by key ([`check_each`]).
//!
//! Invariants: an operation with an unknown outcome may take effect at any time after its call, or never. A check that runs out
//! of time or memory returns [`Verdict::Unknown`], which never counts as a pass.
//!
//! ```
//! use covey_jepsen::checker::{Limits, Operation, Verdict, check};
//! use covey_jepsen::model::{CasRegister, RegisterOutput, RegisterCall};
//!
//! let history = [
//!     Operation::answered(RegisterCall::Write(1), 0, RegisterOutput::Done, 10),
//!     // Begins after the write has ended and does not see it.
//!     Operation::answered(RegisterCall::Read, 20, RegisterOutput::Value(0), 30),
//! ];
//! let verdict = check(&CasRegister, &history, Limits::default());
//! assert!(matches!(verdict, Verdict::Violation(violation) if violation.stuck_at == 1));
//! ```

mod bitset;
mod search;
mod timeline;

use std::collections::BTreeMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// The sequential specification of an object: how it behaves when one client at a time uses it.
pub trait Model {
    /// The state of the object.
    type State: Clone + Eq + Hash;
    /// The request of a client.
    type Call;
    /// The response to a request.
    type Output;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// The state after `call` in `state`, or `None` if the object cannot return this response in this state.
    ///
    /// Without a response (the outcome is unknown), it is the state after the call takes effect, which always exists.
    fn step(
        &self,
        state: &Self::State,
        call: &Self::Call,
        answer: Option<&Self::Output>,
    ) -> Option<Self::State>;
}

/// One operation of a client. All times come from one monotonic clock, in any unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<C, A> {
    /// The request.
    pub call: C,
    /// A time at which the request had not been sent yet.
    pub called_at: u64,
    /// The response and a time by which it had arrived; `None` if the outcome is unknown.
    pub end: Option<(A, u64)>,
}

impl<C, A> Operation<C, A> {
    /// A completed operation.
    pub fn answered(call: C, called_at: u64, response: A, ended_at: u64) -> Self {
        Self {
            call,
            called_at,
            end: Some((response, ended_at)),
        }
    }

    /// An operation with an unknown outcome: it may have taken effect, may still do so, or never.
    pub fn unknown(call: C, called_at: u64) -> Self {
        Self {
            call,
            called_at,
            end: None,
        }
    }

    /// Replaces the operation by one that cannot affect the verdict, because it is called after all others and never ends. The
    /// operation stays in the list, so that the positions in the history do not change.
    pub(crate) fn excluded(self) -> Self {
        Self {
            called_at: u64::MAX,
            end: None,
            ..self
        }
    }
}

/// The operations on one object, in any order.
pub type History<M> = Vec<Operation<<M as Model>::Call, <M as Model>::Output>>;

/// Limits of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The time limit. For [`check_each`], it covers all keys.
    pub time: Duration,
    /// The maximum number of cached (linearized set, state) pairs per key.
    pub states: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(60),
            states: 2_000_000,
        }
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order that explains the history.
    Linearizable,
    /// There is no such order.
    Violation(Violation),
    /// The check ended before it could decide.
    Unknown(Exhausted),
}

impl Verdict {
    /// Whether an order was found. An undecided check does not pass.
    pub fn passes(&self) -> bool {
        matches!(self, Self::Linearizable)
    }
}

/// The longest order that the search found before it failed. Numbers are positions in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The operations of the order.
    pub order: Vec<usize>,
    /// The operation that cannot follow them: it returned before every other remaining operation, and its response is invalid.
    pub stuck_at: usize,
}

/// The limit that ended a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// [`Limits::time`] was exceeded.
    #[error("the check ran out of time")]
    Time,
    /// [`Limits::states`] was exceeded.
    #[error("the check exceeded its state cache limit")]
    States,
}

/// Checks the history of one object.
pub fn check<M: Model>(model: &M, history: &[Operation<M::Call, M::Output>], limits: Limits) -> Verdict {
    check_until(model, history, deadline(limits), limits.states)
}

/// Checks the histories of independent objects and returns the verdict on each.
pub fn check_each<M: Model, K: Ord + Clone>(
    model: &M,
    histories: &BTreeMap<K, History<M>>,
    limits: Limits,
) -> BTreeMap<K, Verdict> {
    let deadline = deadline(limits);
    histories
        .iter()
        .map(|(key, history)| (key.clone(), check_until(model, history, deadline, limits.states)))
        .collect()
}

/// The time at which the check must end. A limit that the clock cannot represent is replaced by a year.
fn deadline(limits: Limits) -> Instant {
    let year = Duration::from_secs(365 * 86_400);
    Instant::now() + limits.time.min(year)
}

fn check_until<M: Model>(
    model: &M,
    history: &[Operation<M::Call, M::Output>],
    deadline: Instant,
    states: usize,
) -> Verdict {
    search::Search::new(model, history, states).run(deadline)
}
