//! Three replicas and a controller run the decisions of this crate in every order of appends, flushes, fetches, reports,
//! changes of the ISR, repeated requests, elections, votes, crashes, silent losses, lost disks and restored backups, within bounds.
//! Beyond the bounds they run in random order.
//!
//! After every step the tests check that records which consumers have read do not change, that a leader of a later epoch has
//! every acknowledged record, and that only one leader acknowledges in an epoch. Then each rule is disabled in turn, and the
//! check must fail.
//!
//! The module `quorum` does the same for commits by quorum.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

mod quorum;
mod world;

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use world::{Bounds, Rule, Step, World};

/// The steps that lead to a violation.
type Steps = Vec<Step>;

fn hash_of(world: &World) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(world)
}

/// Searches all orders, breadth first, up to `max_states` different states. Returns the number of states.
fn search(first: World, max_states: usize) -> Result<usize, (String, Steps)> {
    let mut seen = HashSet::from([hash_of(&first)]);
    // Each state with the index of its predecessor, so that the steps to it can be reported.
    let mut states = vec![(first, 0, None)];
    let mut at = 0;
    while at < states.len() && states.len() < max_states {
        for (step, next) in states[at].0.steps() {
            if !seen.insert(hash_of(&next)) {
                continue;
            }
            let violation = next.violation();
            states.push((next, at, Some(step)));
            if let Some(violation) = violation {
                return Err((violation, steps_to(&states, states.len() - 1)));
            }
        }
        at += 1;
    }
    Ok(states.len())
}

fn steps_to(states: &[(World, usize, Option<Step>)], mut at: usize) -> Steps {
    let mut way = Vec::new();
    while let Some(step) = states[at].2 {
        way.push(step);
        at = states[at].1;
    }
    way.reverse();
    way
}

/// Runs one random order, chosen by a seed.
fn walk(mut world: World, seed: u64) -> Result<(), (String, Steps)> {
    let mut random = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut way = Vec::new();
    for _ in 0..120 {
        let mut steps = world.steps();
        if steps.is_empty() {
            break;
        }
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let (step, next) = steps.swap_remove((random >> 11) as usize % steps.len());
        way.push(step);
        if let Some(violation) = next.violation() {
            return Err((violation, way));
        }
        world = next;
    }
    Ok(())
}

const SMALL: Bounds = Bounds {
    records: 1,
    changes: 3,
    crashes: 1,
    disks: 0,
    repetitions: 1,
    silent_losses: None,
};

const LARGE: Bounds = Bounds {
    records: 3,
    changes: 8,
    crashes: 3,
    disks: 1,
    repetitions: 2,
    silent_losses: None,
};

const FAULTY_DISK: Bounds = Bounds {
    crashes: 4,
    disks: 0,
    silent_losses: Some(1),
    ..LARGE
};

/// The leader commits a record with both followers.
const COMMIT: [Step; 8] = {
    use Step::*;
    [
        Append(0),
        Flush(0),
        Fetch(1),
        Flush(1),
        Report(1),
        Fetch(2),
        Flush(2),
        Report(2),
    ]
};

/// Factor for the number of random orders, from the environment.
fn times() -> u64 {
    let times = std::env::var("DLOG_REPLICATION_TIMES").ok();
    times.map_or(1, |times| times.parse().expect("a number"))
}

#[test]
fn no_order_loses_or_changes_an_acknowledged_record() {
    match search(World::new(SMALL, None), 60_000) {
        Ok(states) => println!("{states} states"),
        Err((violation, way)) => panic!("{violation}: {way:#?}"),
    }
}

#[test]
fn no_long_random_order_does_either() {
    for seed in 0..2_000 * times() {
        if let Err((violation, way)) = walk(World::new(LARGE, None), seed) {
            panic!("seed {seed}: {violation}: {way:#?}");
        }
    }
}

#[test]
fn no_order_loses_a_record_when_one_disk_does() {
    // The searches begin with a record on two or three disks, which few random orders would reach before their last crash.
    for prefix in [&COMMIT[..5], &COMMIT] {
        let small = Bounds {
            crashes: 3,
            repetitions: 0,
            silent_losses: Some(1),
            ..SMALL
        };
        search(go(small, prefix, None).1, 60_000).unwrap();
        let first = go(FAULTY_DISK, prefix, None).1;
        for seed in 0..1_000 * times() {
            assert_eq!(walk(first.clone(), seed), Ok(()), "seed {seed}");
        }
    }
}

#[test]
fn no_order_loses_a_record_when_an_unreadable_replica_yields_to_a_shorter_one() {
    use Step::*;
    let crash = [
        Append(0),
        Flush(0),
        Kill(1),
        Kill(2),
        FailReads(0),
        Restart(0),
        Restart(1),
    ];
    let crashed = [&COMMIT[..], &crash].concat();
    let bounds = Bounds {
        records: 2,
        changes: 5,
        repetitions: 0,
        ..FAULTY_DISK
    };
    search(go(bounds, &crashed, None).1, 60_000).unwrap();

    let elected = [&crashed[..], &[Learn(0), Vote(0), Vote(1), Tally]].concat();
    let (steps, world) = go(bounds, &elected, None);
    assert_eq!((steps, world.leader()), (elected.len(), Some(1)));
}

/// Steps that lead to a violation if the rule is disabled.
fn steps_without(rule: Rule) -> Steps {
    use Step::*;
    // The leader, node 0, commits a record with node 1 alone.
    let with_1 = [Append(0), Flush(0), Fetch(1), Flush(1), Report(1)];
    // Node 2 has left the ISR, and the leader asks twice to add it again.
    let proposes_2 = [
        Suspect(2),
        Learn(0),
        Learn(2),
        Report(2),
        ProposeToJoin(0),
        Repeat(0),
    ];
    let after_commit = |steps: &[Step]| [&COMMIT, steps].concat();
    match rule {
        // The old leader keeps a record that no other node has, and counts as if it had the new leader's record.
        Rule::Truncation => vec![
            Append(0),
            Flush(0),
            Suspect(0),
            Learn(0),
            Learn(1),
            Learn(2),
            Append(1),
            Flush(1),
            Truncate(0),
            Report(0),
            ProposeToJoin(1),
            Decide(1, None),
            Learn(1),
            Truncate(2),
            Fetch(2),
            Flush(2),
            Report(2),
            Suspect(1),
            Learn(0),
            Learn(0),
        ],
        // A follower has a record that the leader lost before a flush. It counts as if it had the record that replaced it.
        Rule::NewEpoch => vec![
            Append(0),
            Fetch(1),
            Flush(1),
            PowerLoss(0),
            Restart(0),
            Append(0),
            Flush(0),
            Report(1),
            Fetch(2),
            Flush(2),
            Report(2),
            Suspect(0),
            Learn(1),
        ],
        // The new leader does not have the final high watermark yet, and lets an empty replica join the ISR.
        Rule::CaughtUp => [Suspect(2), Learn(0)]
            .into_iter()
            .chain(with_1)
            .chain([
                Suspect(0),
                Learn(1),
                Learn(1),
                Learn(2),
                Learn(2),
                Truncate(2),
                Report(2),
                ProposeToJoin(1),
                Decide(1, None),
                Kill(0),
                Suspect(1),
                Learn(2),
                Learn(2),
            ])
            .collect(),
        // Records are committed without a replica that joins the ISR a moment later.
        Rule::BothIsrs => [Suspect(2), Learn(0), Learn(2), Report(2), ProposeToJoin(0)]
            .into_iter()
            .chain(with_1)
            .chain([Decide(0, None), Kill(1), Suspect(0), Learn(2), Learn(2)])
            .collect(),
        // A late change adds a replica to the ISR that had left it.
        Rule::PartitionEpoch => [Report(2), ProposeToLeave(0), Suspect(2), Learn(0)]
            .into_iter()
            .chain(with_1)
            .chain([Decide(0, None), Suspect(0), Learn(2), Learn(2), Learn(2)])
            .collect(),
        // The loss of one disk removes records that a leader acknowledged alone.
        Rule::MinIsrSize => vec![
            Suspect(1),
            Suspect(2),
            Learn(0),
            Learn(0),
            Append(0),
            Flush(0),
            LoseDisk(0),
            Restart(0),
        ],
        Rule::LostData => with_1
            .into_iter()
            .chain([
                Fetch(2),
                Flush(2),
                Report(2),
                LoseDisk(1),
                Restart(1),
                Suspect(0),
                Learn(1),
            ])
            .collect(),
        // The disk returns to its state before the record.
        Rule::RolledBack => with_1
            .into_iter()
            .chain([
                Fetch(2),
                Flush(2),
                Report(2),
                RollBack(1),
                Restart(1),
                Suspect(0),
                Learn(1),
            ])
            .collect(),
        // The replica was in sync at the time of the proposal, and lost its disk before it joined the ISR.
        Rule::Registration => [Suspect(2), Learn(0), Learn(2)]
            .into_iter()
            .chain(with_1)
            .chain([
                Fetch(2),
                Flush(2),
                Report(2),
                ProposeToJoin(0),
                LoseDisk(2),
                Restart(2),
                Decide(0, None),
                Kill(1),
                Suspect(0),
                Learn(2),
                Learn(2),
            ])
            .collect(),
        // The accepted proposal deposes the leader, which takes the refusal of the repetition for the outcome.
        Rule::UnknownOutcome => proposes_2
            .into_iter()
            .chain([DecideDelayed(Some(0)), Decide(0, None)])
            .chain(with_1)
            .chain([Kill(1), Suspect(1), Learn(2), Learn(2), Learn(2)])
            .collect(),
        // A delayed copy of a refused proposal adds a replica for which the leader has stopped waiting.
        Rule::FinalRefusal => proposes_2
            .into_iter()
            .chain([Decide(0, Some(2))])
            .chain(with_1)
            .chain([DecideDelayed(None), Kill(1), Suspect(0), Learn(2), Learn(2)])
            .collect(),
        Rule::Unverified => after_commit(&[Shorten(0), Restart(0), Learn(0)]),
        Rule::SecondVote => after_commit(&[
            Kill(1),
            Kill(2),
            Shorten(0),
            Restart(0),
            Learn(0),
            Vote(0),
            Tally,
            Learn(0),
        ]),
        // The deposed leader combines the report from before the loss with one from after the vote.
        Rule::Fencing => with_1
            .into_iter()
            .chain([Shorten(1), Restart(1), Kill(2), Restart(2), Suspect(0)])
            .chain([Vote(1), Vote(2), Truncate(2), Fetch(2), Flush(2), Report(2)])
            .chain([Tally, Learn(1), Learn(1)])
            .collect(),
        Rule::Verification => after_commit(&[
            Shorten(1),
            Restart(1),
            Truncate(1),
            Report(1),
            Confirm(1),
            Verify,
            Suspect(0),
            Learn(1),
        ]),
        Rule::VoteExpiry => COMMIT
            .into_iter()
            .chain([Kill(0), Kill(1), Kill(2), Restart(0), Restart(1), Learn(0)])
            .chain([Vote(0), Vote(1), Shorten(0), Restart(0), Tally, Learn(0)])
            .collect(),
        Rule::VerificationExpiry => COMMIT
            .into_iter()
            .chain([Kill(1), Restart(1), Report(1), Confirm(1)])
            .chain([Shorten(1), Restart(1), Verify, Suspect(0), Learn(1)])
            .collect(),
        Rule::AllReplicasVote => COMMIT
            .into_iter()
            .chain([Suspect(1), Kill(2), Shorten(0), Restart(0), Learn(0)])
            .chain([Learn(1), Learn(1), Vote(0), Vote(1), TimedTally, Learn(0)])
            .collect(),
    }
}

/// Executes the steps in order, until one is not possible. Returns the number of executed steps.
fn go(bounds: Bounds, way: &[Step], disabled: Option<Rule>) -> (usize, World) {
    let mut world = World::new(bounds, disabled);
    for (at, step) in way.iter().enumerate() {
        let next = world.steps().into_iter().find(|(open, _)| open == step);
        match next {
            Some((_, next)) if world.violation().is_none() => world = next,
            _ => return (at, world),
        }
    }
    (way.len(), world)
}

#[test]
fn every_rule_is_needed() {
    for rule in Rule::ALL {
        let way = steps_without(rule);
        let is_silent = way.iter().any(|step| matches!(step, Step::Shorten(_)));
        let bounds = if is_silent { FAULTY_DISK } else { LARGE };
        let (steps, world) = go(bounds, &way, Some(rule));
        let violation = world.violation();
        assert!(
            violation.is_some(),
            "{rule:?}, {steps} of {} steps: {world:#?}",
            way.len()
        );
        assert_eq!(go(bounds, &way, None).1.violation(), None, "{rule:?}");
    }
}

#[test]
fn acknowledgements_go_on_when_the_faults_end() {
    for seed in 0..120 {
        let mut world = World::new(if seed < 60 { LARGE } else { FAULTY_DISK }, None);
        let mut random = seed * 2 + 1;
        for _ in 0..40 {
            let mut steps = world.steps();
            if steps.is_empty() {
                break;
            }
            random = u64::wrapping_mul(random, 6_364_136_223_846_793_005).wrapping_add(1);
            world = steps.swap_remove((random >> 33) as usize % steps.len()).1;
        }
        assert!(world.recovers(), "seed {seed}: {world:#?}");
    }
}
