//! The points of one line, for an hour and for a day.
//!
//! A value has 16 bits on a logarithmic scale. Its error is below 0.04%, or below 0.0001 near zero. A series has 2,112 bytes.

use super::{Span, Values};

const POINTS: usize = Span::Hour.points() + Span::Day.points();

/// Steps of the hour in one step of the day.
const STEPS_PER_DAY_STEP: i64 = Span::Day.step_ms() / Span::Hour.step_ms();

const UNKNOWN: u16 = u16::MAX;

/// The scale is about linear below the inverse of this.
const RESOLUTION: f64 = 16.0;

/// Codes for a factor of e. The highest code stands for more than 2^63.
const CODES_PER_E: f64 = 1400.0;

fn pack(value: Option<f64>) -> u16 {
    let code = |value: f64| ((value.max(0.0) * RESOLUTION).ln_1p() * CODES_PER_E).round() as u16;
    value.map_or(UNKNOWN, |value| code(value).min(UNKNOWN - 1))
}

fn unpack(code: u16) -> Option<f64> {
    (code != UNKNOWN).then(|| (f64::from(code) / CODES_PER_E).exp_m1() / RESOLUTION)
}

/// A way to make one value of several. Unknown ones are left out.
#[derive(Clone, Copy, Debug)]
pub(super) enum Combine {
    Sum,
    Mean,
    Max,
}

impl Combine {
    /// Combines the first values of all points in the first way, and the second ones in the second.
    pub(super) fn values(ways: [Self; 2], points: impl Iterator<Item = Values>) -> Values {
        let points: Vec<_> = points.collect();
        std::array::from_fn(|at| {
            let known = points.iter().filter_map(|point| point[at]);
            let sum = || known.clone().reduce(|sum, value| sum + value);
            match ways[at] {
                Self::Sum => sum(),
                Self::Mean => Some(sum()? / known.clone().count() as f64),
                Self::Max => known.clone().reduce(f64::max),
            }
        })
    }
}

/// Two rings of points.
#[derive(Debug)]
pub(super) struct Series {
    points: Box<[[u16; 2]; POINTS]>,
    /// The last recorded step of the hour.
    last_step: i64,
}

impl Default for Series {
    fn default() -> Self {
        Self {
            points: Box::new([[UNKNOWN; 2]; POINTS]),
            last_step: 0,
        }
    }
}

impl Series {
    /// Records a step of the hour, and updates the step of the day that has it. Steps must not go back.
    pub(super) fn record(&mut self, step: i64, values: Values, over_time: Combine) {
        let day_step = step / STEPS_PER_DAY_STEP;
        for (span, step) in [(Span::Hour, step), (Span::Day, day_step)] {
            for skipped in (self.last(span) + 1..=step).take(span.points()) {
                self.points[place(span, skipped)] = [UNKNOWN; 2];
            }
        }
        self.last_step = step;
        self.points[place(Span::Hour, step)] = values.map(pack);
        let steps = (day_step * STEPS_PER_DAY_STEP..=step).map(|step| self.at(Span::Hour, step));
        self.points[place(Span::Day, day_step)] = Combine::values([over_time; 2], steps).map(pack);
    }

    /// The values of a step of the hour or of the day.
    pub(super) fn at(&self, span: Span, step: i64) -> Values {
        match (0..span.points() as i64).contains(&(self.last(span) - step)) {
            true => self.points[place(span, step)].map(unpack),
            false => [None; 2],
        }
    }

    /// Whether all its points are too old to be shown at this step of the hour.
    pub(super) fn is_over(&self, step: i64) -> bool {
        step / STEPS_PER_DAY_STEP - self.last(Span::Day) >= Span::Day.points() as i64
    }

    fn last(&self, span: Span) -> i64 {
        self.last_step * Span::Hour.step_ms() / span.step_ms()
    }
}

fn place(span: Span, step: i64) -> usize {
    let first = match span {
        Span::Hour => 0,
        Span::Day => Span::Hour.points(),
    };
    first + step.rem_euclid(span.points() as i64) as usize
}
