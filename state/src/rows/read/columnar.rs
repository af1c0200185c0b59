//! Reads an entity at all its read times at once, from arrays of its rows: the join kernel for training sets.
//!
//! A row counts in a window for a consecutive range of the read times: from the first that sees it, to the first whose window starts
//! after it. For example, a payment at 9:00 that arrives at 9:20 counts in a one-hour sum for the reads from 9:20 to about 10:00. These
//! ranges are found once per window, and each aggregate is then one pass over the rows and one over the read times.
//!
//! Invariant: it yields the same bits as [`super::Windows`].

mod fixed_point;
mod membership;
mod series;

use std::ops::{ControlFlow, Range};

use self::fixed_point::FixedPoint;
use self::membership::Membership;
use self::series::Series;
use crate::catalog::window::{Aggregate, Function};
use crate::entity::EntityKey;
use crate::id::ViewId;
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::row::{Columns, Row};
use crate::rows::read::history::History;
use crate::rows::read::{AsOf, ReadTime, RowVisibility, WindowPlan};
use crate::rows::tile::Source;
use crate::time_span::SECOND;

/// Receives the indexes of consecutive read times, and the row that is current at them.
pub type VisitCurrent<'a> = &'a mut dyn FnMut(Range<usize>, Option<&Row>) -> Result<(), Fault>;

/// Reads one entity after another, fastest in key order, and appends their aggregates to columns. All entities share its buffers.
pub struct ColumnarReader<'a> {
    view: &'a dyn StateReader,
    plan: &'a WindowPlan<'a>,
    through: Option<u64>,
    /// The first entity with a replaced row in any view. Earlier ones need no lookup.
    first_replaced: Option<EntityKey>,
    inputs: Vec<Input<'a>>,
    outputs: Vec<Output>,
    series: Series,
    membership: Membership,
}

/// The values of an aggregated column in the current entity's rows.
struct Input<'a> {
    source: &'a Source<'a>,
    /// NaN for a row that does not count. Stored numbers are finite.
    numbers: Vec<f64>,
    /// The format for sums of the numbers; `None` if no aggregate needs one.
    format: Option<FixedPoint>,
}

/// A requested aggregate.
struct Output {
    kernel: Kernel,
    /// The indexes of its input and of its window in the plan.
    input: usize,
    window: usize,
    values: Vec<f64>,
}

/// The functions that need no sketch and yield a number.
#[derive(Clone, Copy)]
enum Kernel {
    Count,
    Sum,
    Mean,
    Min,
    Max,
    Last,
    TimeSinceLast,
    TimeSinceFirst,
}

impl<'a> ColumnarReader<'a> {
    /// A reader for about `capacity` read times, up to the log index `through`; `None` if a function of the plan has no kernel.
    pub fn new(
        view: &'a dyn StateReader,
        plan: &'a WindowPlan<'a>,
        through: Option<u64>,
        capacity: usize,
    ) -> Result<Option<Self>, Fault> {
        let mut inputs = Vec::<Input<'a>>::new();
        let mut outputs = Vec::new();
        for requested in &plan.requested {
            let Some((kernel, source, window)) = requested.as_ref().and_then(|it| {
                Some((
                    Kernel::of(it.aggregate)?,
                    plan.layout.source_of(it.aggregate)?,
                    it.window,
                ))
            }) else {
                return Ok(None);
            };
            let input = inputs.iter().take_while(|it| it.source != source).count();
            if input == inputs.len() {
                inputs.push(Input {
                    source,
                    numbers: Vec::new(),
                    format: None,
                });
            }
            if matches!(kernel, Kernel::Sum | Kernel::Mean) {
                inputs[input].format = Some(FixedPoint::default());
            }
            outputs.push(Output {
                kernel,
                input,
                window,
                values: Vec::with_capacity(capacity),
            });
        }
        let mut first_replaced = None;
        view.scan(
            &Key::Replacement(EntityKey(Vec::new()), ViewId::new(0)),
            &mut |key, _| {
                if let Key::Replacement(entity, _) = key {
                    first_replaced = Some(entity);
                }
                ControlFlow::Break(())
            },
        )?;
        Ok(Some(Self {
            view,
            plan,
            through,
            first_replaced,
            inputs,
            outputs,
            series: Series::default(),
            membership: Membership::default(),
        }))
    }

    /// Appends an entity's aggregates at `read_times`, and passes its current rows to `current`.
    ///
    /// Returns `false` without output if the entity must be read from tiles: when the read times do not ascend with one cutoff, rows
    /// far outnumber them, an event was replaced after the first, or a sum needs more than 128 bits.
    pub fn read(
        &mut self,
        entity: &EntityKey,
        read_times: impl Iterator<Item = ReadTime>,
        current: Option<VisitCurrent<'_>>,
    ) -> Result<bool, Fault> {
        let Some(read_time) = self.membership.set_read_times(read_times) else {
            return Ok(false);
        };
        let first = AsOf {
            read_time,
            through: self.through,
        };
        if !(self.sees_all_replacements(entity, first)? && self.load(entity, first, current.is_some())?) {
            return Ok(false);
        }
        let times = &self.series.event_times;
        self.membership.set_rows(times, &self.series.known_times);
        if let Some(visit) = current {
            self.series.visit(
                self.membership.current_rows(),
                Columns::Only(&self.plan.columns),
                visit,
            )?;
        }
        for (index, window) in self.plan.windows.iter().enumerate() {
            self.membership.set_window(window, times);
            for output in self.outputs.iter_mut().filter(|it| it.window == index) {
                output.kernel.run(
                    &mut self.membership,
                    &self.inputs[output.input],
                    times,
                    &mut output.values,
                );
            }
        }
        Ok(true)
    }

    /// The values of each requested aggregate, with NaN for null.
    pub fn finish(self) -> Vec<Vec<f64>> {
        self.outputs.into_iter().map(|output| output.values).collect()
    }

    fn sees_all_replacements(&self, entity: &EntityKey, as_of: AsOf) -> Result<bool, Fault> {
        if self.first_replaced.as_ref().is_none_or(|first| entity < first) {
            return Ok(true);
        }
        History::new(
            self.view,
            (entity, self.plan.installed),
            self.through,
            Columns::All,
        )
        .sees_all_replacements(&RowVisibility::new(as_of))
    }

    /// Decodes the rows that the read times need. Returns whether they are within the limits.
    fn load(&mut self, entity: &EntityKey, first: AsOf, needs_current: bool) -> Result<bool, Fault> {
        let plan = self.plan;
        let series = &mut self.series;
        let visibility = RowVisibility::new(first);
        let tails = plan
            .windows
            .iter()
            .map(|window| window.span(first.read_time.at()).tail);
        let start = tails.fold(first.read_time.newest().plus_micros(1), Ord::min);
        let scope = (entity, plan.installed.id);
        let columns = Columns::Only(&plan.columns);
        let width = plan.columns.last().map_or(0, |last| last.saturating_add(1));
        let reads = self.membership.times().len();
        let inputs = self.inputs.len();
        let mut fits = true;
        series.clear();
        self.view
            .history_entries(scope, self.membership.newest(), columns, &mut |entry| {
                let oldest = entry.oldest()?;
                series.push(entry, width);
                fits = series.fits(reads, inputs);
                let is_last = oldest.event_time < start && (!needs_current || visibility.is_visible(oldest));
                Ok(if is_last || !fits {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
        if !fits {
            return Ok(false);
        }
        series.decode(first, columns, &mut self.inputs)?;
        for input in self.inputs.iter_mut().filter(|it| it.format.is_some()) {
            let Some(format) = FixedPoint::of(&input.numbers) else {
                return Ok(false);
            };
            input.format = Some(format);
        }
        Ok(true)
    }
}

impl Kernel {
    const fn of(aggregate: &Aggregate) -> Option<Self> {
        match aggregate.function {
            _ if aggregate.last > 0 || aggregate.dimension > 0 => None,
            Function::Count => Some(Self::Count),
            Function::Sum => Some(Self::Sum),
            Function::Mean => Some(Self::Mean),
            Function::Min => Some(Self::Min),
            Function::Max => Some(Self::Max),
            Function::Last => Some(Self::Last),
            Function::TimeSinceLast => Some(Self::TimeSinceLast),
            Function::TimeSinceFirst => Some(Self::TimeSinceFirst),
            Function::Variance
            | Function::Stddev
            | Function::DistinctCount
            | Function::Quantile
            | Function::TopK
            | Function::TopShare
            | Function::LastN
            | Function::LastNDistinct
            | Function::FirstN
            | Function::DecayedSum
            | Function::DecayedMean
            | Function::Trend
            | Function::Skewness
            | Function::Kurtosis
            | Function::First => None,
        }
    }

    /// Appends the value at each read time to `out`.
    fn run(self, window: &mut Membership, input: &Input<'_>, event_times: &[i64], out: &mut Vec<f64>) {
        let numbers = input.numbers.as_slice();
        let start = out.len();
        let format = || input.format.expect("a summed input has a format");
        let number = |row: usize, _: i64| numbers[row];
        let age = |row: usize, at: i64| at.saturating_sub(event_times[row]) as f64 / SECOND as f64;
        match self {
            Self::Count => out.extend(window.counts(numbers)),
            Self::Sum => out.extend(window.sums(numbers, format())),
            Self::Mean => {
                out.extend(window.sums(numbers, format()));
                // An empty window yields 0 / 0, which is NaN.
                out[start..]
                    .iter_mut()
                    .zip(window.counts(numbers))
                    .for_each(|(sum, count)| *sum /= count);
            }
            Self::Min => window
                .select_highest(numbers, |row| !rank(numbers[row]))
                .gather(number, out),
            Self::Max => window
                .select_highest(numbers, |row| rank(numbers[row]))
                .gather(number, out),
            Self::Last => window.select_newest(numbers).gather(number, out),
            Self::TimeSinceLast => window.select_newest(numbers).gather(age, out),
            Self::TimeSinceFirst => window
                .select_highest(numbers, |row| !event_times[row])
                .gather(age, out),
        }
    }
}

/// An integer that sorts like the number.
const fn rank(number: f64) -> i64 {
    let bits = number.to_bits().cast_signed();
    bits ^ ((bits >> 63) & i64::MAX)
}
