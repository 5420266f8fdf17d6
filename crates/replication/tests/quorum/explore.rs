//! Runs the steps of a world in every order, in random orders, or in a given order.

use std::collections::{HashSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::world::{Defect, Milestone, Milestones, Outcome, Scenario, Step, Violation, World};

/// A search that exceeds this number of states fails, because it would not be exhaustive.
const MAX_STATES: usize = 150_000;
/// The number of steps that a random order attempts.
const ATTEMPTS: usize = 600;

/// The index of a state's predecessor, and the step from there. `None` for the first state.
type Origin = Option<(usize, Step)>;

/// The extent of an exploration without a violation.
#[derive(Debug, Default)]
pub struct Coverage {
    /// Distinct states in a search, and executed steps in random orders.
    states: usize,
    milestones: Milestones,
}

impl Coverage {
    #[track_caller]
    pub fn assert_reached(&self, expected: &[Milestone]) {
        println!("{} states", self.states);
        let is_missing = |it: &&Milestone| !self.milestones.contains(**it);
        let missing: Vec<_> = expected.iter().filter(is_missing).collect();
        assert!(missing.is_empty(), "no order reaches {missing:?}");
    }
}

#[derive(Debug)]
pub struct Counterexample {
    pub violation: Violation,
    #[expect(dead_code, reason = "a failed test prints it")]
    pub steps: Vec<Step>,
}

/// As [`World::after`], but a failed assertion becomes a violation, so that its steps are reported.
fn attempt(world: &World, step: Step) -> Result<Option<Outcome>, Violation> {
    let outcome = catch_unwind(AssertUnwindSafe(|| world.after(step)));
    let outcome = outcome.map_err(|_| Violation::Panic)?;
    let violation = outcome.as_ref().and_then(|it| it.violation);
    violation.map_or(Ok(outcome), Err)
}

/// As [`World::recover`], but a failed assertion becomes a violation.
fn recover(world: World) -> Result<(), Violation> {
    catch_unwind(AssertUnwindSafe(|| world.recover())).unwrap_or(Err(Violation::Panic))
}

/// Runs `prefix`, and then searches all orders of the coarse steps, breadth first. The partition must recover from each state in
/// which no step is possible.
pub fn search(
    scenario: &Scenario,
    prefix: &[Step],
    defect: Option<Defect>,
) -> Result<Coverage, Counterexample> {
    let mut first = World::new(scenario, defect);
    for step in prefix {
        let outcome = attempt(&first, *step).unwrap();
        first = outcome
            .unwrap_or_else(|| panic!("{step:?} is impossible"))
            .world;
    }
    let (steps, mut milestones) = (scenario.coarse_steps(), Milestones::default());
    let mut visited = HashSet::from([fingerprint(&first)]);
    let mut origins: Vec<Origin> = vec![None];
    let mut queue = VecDeque::from([(0, first)]);
    while let Some((index, world)) = queue.pop_front() {
        assert!(origins.len() < MAX_STATES, "the budget is too large");
        let (current, mut is_final) = (fingerprint(&world), true);
        for step in steps.iter().copied() {
            let outcome = attempt(&world, step)
                .map_err(|it| trace(it, prefix, &origins, Some((index, step))))?;
            let Some(outcome) = outcome else { continue };
            let next = fingerprint(&outcome.world);
            is_final &= next == current;
            milestones.extend(outcome.milestones);
            if visited.insert(next) {
                queue.push_back((origins.len(), outcome.world));
                origins.push(Some((index, step)));
            }
        }
        if is_final {
            recover(world).map_err(|it| trace(it, prefix, &origins, origins[index]))?;
        }
    }
    let states = origins.len();
    Ok(Coverage { states, milestones })
}

/// The counterexample whose last step is `last`.
fn trace(
    violation: Violation,
    prefix: &[Step],
    origins: &[Origin],
    last: Origin,
) -> Counterexample {
    let path = std::iter::successors(last, |(index, _)| origins[*index]);
    let mut steps: Vec<Step> = path.map(|(_, step)| step).collect();
    steps.extend(prefix.iter().rev());
    steps.reverse();
    Counterexample { violation, steps }
}

/// Runs the possible steps of an order, and then the recovery.
pub fn run(
    scenario: &Scenario,
    order: &[Step],
    defect: Option<Defect>,
) -> Result<Coverage, Violation> {
    let mut coverage = Coverage::default();
    replay(&World::new(scenario, defect), order, &mut coverage)?;
    Ok(coverage)
}

/// Runs one random order of all steps for each seed. The partition must recover after each order.
pub fn sample(
    scenario: &Scenario,
    seeds: std::ops::Range<u64>,
) -> Result<Coverage, Counterexample> {
    let (first, steps) = (World::new(scenario, None), scenario.all_steps());
    let mut coverage = Coverage::default();
    for seed in seeds {
        let order = random_order(&steps, &mut Random(seed));
        if let Err(violation) = replay(&first, &order, &mut coverage) {
            let steps = minimize(&first, order, violation);
            return Err(Counterexample { violation, steps });
        }
    }
    Ok(coverage)
}

fn replay(first: &World, order: &[Step], coverage: &mut Coverage) -> Result<(), Violation> {
    let mut world = first.clone();
    for step in order {
        if let Some(outcome) = attempt(&world, *step)? {
            coverage.states += 1;
            coverage.milestones.extend(outcome.milestones);
            world = outcome.world;
        }
    }
    recover(world)
}

/// Removes steps from an order as long as it causes the same violation.
fn minimize(first: &World, mut order: Vec<Step>, violation: Violation) -> Vec<Step> {
    for width in [64, 16, 4, 1, 2, 1, 1] {
        let mut end = order.len();
        while end > 0 {
            let start = end.saturating_sub(width);
            let shorter = [&order[..start], &order[end..]].concat();
            if replay(first, &shorter, &mut Coverage::default()) == Err(violation) {
                order = shorter;
            }
            end = start;
        }
    }
    order
}

/// Uniform choices rarely let a replica trail for long. Each order therefore has its own frequency for each kind of step, and
/// phases in which some nodes make no progress.
fn random_order(steps: &[Step], random: &mut Random) -> Vec<Step> {
    let mut pool: Vec<&[Step]> = Vec::new();
    for kind in steps.chunk_by(|a, b| discriminant(a) == discriminant(b)) {
        let weights = match kind[0] {
            Step::Replicate(_) => [16, 32, 48],
            Step::Learn(_) | Step::Elect(_) | Step::Decide(_) => [4, 16, 32],
            Step::Write(_) | Step::Admit(_) | Step::Register(_) => [4, 8, 16],
            step if step.is_disruption() => [0, 1, 3],
            _ => [0, 2, 8],
        };
        pool.extend(std::iter::repeat_n(kind, *random.pick(&weights)));
    }
    let (mut order, mut paused_nodes) = (Vec::new(), 0);
    while order.len() < ATTEMPTS {
        if random.next().is_multiple_of(40) {
            paused_nodes = random.next() & random.next();
        }
        let kind = *random.pick(&pool);
        let step = *random.pick(kind);
        if step
            .progress_of()
            .is_none_or(|it| paused_nodes >> it & 1 == 0)
        {
            order.push(step);
        }
    }
    order
}

/// Spreads each bit of a value over the result.
fn mix(value: u64) -> u64 {
    let product = u128::from(value) * 0x9E37_79B9_7F4A_7C15;
    (product >> 64) as u64 ^ product as u64
}

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0xD1B5_4A32_D192_ED03);
        mix(mix(self.0))
    }

    fn pick<'a, T>(&mut self, values: &'a [T]) -> &'a T {
        &values[self.next() as usize % values.len()]
    }
}

/// A hasher for many short fields, on which the standard one would spend most of a search's time.
struct Fingerprint(u64);

impl Hasher for Fingerprint {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 = mix(self.0 ^ u64::from_le_bytes(word) ^ 0xD1B5_4A32_D192_ED03);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

fn fingerprint(world: &World) -> u64 {
    let mut hasher = Fingerprint(0);
    world.hash(&mut hasher);
    hasher.finish()
}
