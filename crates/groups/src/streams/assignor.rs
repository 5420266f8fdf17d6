//! The assignor `sticky`: tasks stay with their member, or go to a process that has their state.
//!
//! *Each task is active on one member, and the members' numbers of active tasks differ by one at most. A task with state has
//! its standby replicas on other processes, as far as there are any. No process has two copies of a task.*

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use dlog_protocol::newer::streams::TaskOffset;

use super::layout::TaskRange;
use super::tasks::{Role, Task, Tasks};

/// The name of the assignor.
pub(super) const NAME: &str = "sticky";

/// A member as the assignor sees it.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    /// Its last target assignment.
    pub(super) previous: Option<&'a Tasks>,
    /// The state that it has reported.
    pub(super) offsets: &'a [TaskOffset],
}

/// The state of a task that a member has, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Active,
    Standby,
    /// Files of an earlier run, with the distance of their offset from the largest possible one.
    Files(u64),
}

/// One task while it is assigned. Members and processes are indexes.
struct Slot {
    task: Task,
    is_stateful: bool,
    /// Sorted.
    claims: Vec<(Claim, usize)>,
    /// The processes that have got a copy. The first has the active one.
    processes: Vec<usize>,
}

/// The assignment so far.
struct Plan {
    tasks: Vec<Tasks>,
    process_of: Vec<usize>,
    members_of: Vec<Vec<usize>>,
    /// The position of each member in its process. Equal loads then alternate between the processes.
    rank: Vec<usize>,
    /// Number of tasks, rank and index of each member.
    by_load: BTreeSet<(usize, usize, usize)>,
}

/// Returns the tasks of each member, in the order of `members`.
pub(super) fn assign(
    members: &[Candidate<'_>],
    ranges: &BTreeMap<Arc<str>, TaskRange>,
    standby_replicas: u32,
) -> Vec<Tasks> {
    let mut plan = Plan::new(members);
    if !members.is_empty() {
        let mut slots = slots(members, ranges);
        plan.assign_active(&mut slots);
        let replicas = (standby_replicas as usize).min(plan.members_of.len() - 1);
        plan.assign_standby(&mut slots, replicas);
    }
    plan.tasks
}

/// All tasks by partition, so that a member that keeps its first tasks keeps some of each subtopology.
fn slots(members: &[Candidate<'_>], ranges: &BTreeMap<Arc<str>, TaskRange>) -> Vec<Slot> {
    let mut claims: HashMap<(&str, i32), Vec<(Claim, usize)>> = HashMap::new();
    for (at, member) in members.iter().enumerate() {
        for ((id, partition), role) in member.previous.into_iter().flatten() {
            let claim = if *role == Role::Active {
                Claim::Active
            } else {
                Claim::Standby
            };
            claims
                .entry((id, *partition))
                .or_default()
                .push((claim, at));
        }
        for it in member.offsets {
            let claim = Claim::Files(i64::MAX.abs_diff(it.offset));
            claims
                .entry((&it.subtopology, it.partition))
                .or_default()
                .push((claim, at));
        }
    }
    let mut slots = Vec::new();
    for (id, range) in ranges {
        for partition in 0..range.count {
            let mut claims = claims.remove(&(&**id, partition)).unwrap_or_default();
            claims.sort_unstable();
            // A member may name a task many times. Only its best claim counts.
            let mut claimants = BTreeSet::new();
            claims.retain(|&(_, member)| claimants.insert(member));
            slots.push(Slot {
                task: (id.clone(), partition),
                is_stateful: range.is_stateful,
                claims,
                processes: Vec::new(),
            });
        }
    }
    slots.sort_by_key(|slot| slot.task.1);
    slots
}

impl Plan {
    fn new(members: &[Candidate<'_>]) -> Self {
        let mut processes = BTreeMap::new();
        let mut plan = Self {
            tasks: vec![Tasks::new(); members.len()],
            process_of: Vec::new(),
            members_of: Vec::new(),
            rank: Vec::new(),
            by_load: BTreeSet::new(),
        };
        for (at, member) in members.iter().enumerate() {
            let process = *processes.entry(member.process).or_insert_with(|| {
                plan.members_of.push(Vec::new());
                plan.members_of.len() - 1
            });
            plan.process_of.push(process);
            plan.rank.push(plan.members_of[process].len());
            plan.members_of[process].push(at);
            plan.by_load.insert((0, plan.rank[at], at));
        }
        plan
    }

    fn load(&self, member: usize) -> usize {
        self.tasks[member].len()
    }

    fn give(&mut self, slot: &mut Slot, member: usize) {
        let (load, rank) = (self.load(member), self.rank[member]);
        self.by_load.remove(&(load, rank, member));
        self.by_load.insert((load + 1, rank, member));
        let role = if slot.processes.is_empty() {
            Role::Active
        } else {
            Role::Standby
        };
        self.tasks[member].insert(slot.task.clone(), role);
        slot.processes.push(self.process_of[member]);
    }

    /// The member with the best claim and fewer tasks than `limit`, or another member of its process.
    fn with_state(&self, slot: &Slot, limit: usize) -> Option<usize> {
        let claimants = slot.claims.iter().map(|&(_, member)| member);
        let mut claimants = claimants.filter(|&it| !slot.processes.contains(&self.process_of[it]));
        claimants.find_map(|member| {
            let siblings = self.members_of[self.process_of[member]].iter().copied();
            let idlest = siblings.min_by_key(|&it| self.load(it));
            [member]
                .into_iter()
                .chain(idlest)
                .find(|&it| self.load(it) < limit)
        })
    }

    /// The member with the fewest tasks whose process has no copy of the task.
    fn idlest(&self, slot: &Slot) -> Option<usize> {
        let mut members = self.by_load.iter().map(|&(.., member)| member);
        members.find(|&it| !slot.processes.contains(&self.process_of[it]))
    }

    fn assign_active(&mut self, slots: &mut [Slot]) {
        let share = slots.len() / self.tasks.len();
        // So many members get one task more than their share.
        let mut extras = slots.len() % self.tasks.len();
        for keeps_owner in [true, false] {
            for slot in slots.iter_mut().filter(|it| it.processes.is_empty()) {
                let limit = share + usize::from(extras > 0);
                let member = match slot.claims.first() {
                    Some(&(Claim::Active, owner)) if keeps_owner => {
                        Some(owner).filter(|&it| self.load(it) < limit)
                    }
                    _ if keeps_owner => None,
                    _ => self.with_state(slot, limit),
                };
                if let Some(member) = member {
                    extras -= usize::from(self.load(member) == share);
                    self.give(slot, member);
                }
            }
        }
        // One subtopology after the other, so that each is spread over the members.
        let mut rest: Vec<&mut Slot> = slots
            .iter_mut()
            .filter(|it| it.processes.is_empty())
            .collect();
        rest.sort_by(|a, b| (!a.is_stateful, &a.task).cmp(&(!b.is_stateful, &b.task)));
        for slot in rest {
            if let Some(member) = self.idlest(slot) {
                self.give(slot, member);
            }
        }
    }

    fn assign_standby(&mut self, slots: &mut [Slot], replicas: usize) {
        let stateful = slots.iter().filter(|it| it.is_stateful).count();
        let limit = (slots.len() + stateful * replicas).div_ceil(self.tasks.len());
        for needs_state in [true, false] {
            for slot in slots.iter_mut().filter(|it| it.is_stateful) {
                while slot.processes.len() <= replicas {
                    let member = if needs_state {
                        self.with_state(slot, limit)
                    } else {
                        self.idlest(slot)
                    };
                    let Some(member) = member else { break };
                    self.give(slot, member);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dlog_disk::{SplitMix, each_seed};

    use super::*;

    fn ranges(counts: &[i32]) -> BTreeMap<Arc<str>, TaskRange> {
        let ranges = counts.iter().enumerate();
        ranges
            .map(|(at, &count)| {
                (
                    at.to_string().into(),
                    TaskRange {
                        count,
                        is_stateful: at % 2 == 0,
                    },
                )
            })
            .collect()
    }

    fn run(processes: &[&str], previous: &[Tasks], counts: &[i32], replicas: u32) -> Vec<Tasks> {
        let member = |(at, process)| Candidate {
            process,
            previous: previous.get(at),
            offsets: &[],
        };
        let members: Vec<_> = processes.iter().copied().enumerate().map(member).collect();
        assign(&members, &ranges(counts), replicas)
    }

    fn active(tasks: &Tasks) -> BTreeSet<&Task> {
        tasks
            .iter()
            .filter(|(_, role)| **role == Role::Active)
            .map(|(task, _)| task)
            .collect()
    }

    #[test]
    fn assignments_are_complete_balanced_and_sticky() {
        each_seed(0..300, |seed| {
            let mut random = SplitMix(seed);
            let counts: Vec<i32> = (0..=random.index(3))
                .map(|_| 1 + random.index(9) as i32)
                .collect();
            let (replicas, mut processes, mut before) = (random.index(3), Vec::new(), Vec::new());
            for _ in 0..8 {
                processes.push(["a", "b", "c", "d"][random.index(4)]);
                let after = run(&processes, &before, &counts, replicas as u32);
                let loads: Vec<usize> = after.iter().map(|it| active(it).len()).collect();
                assert!(
                    loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1,
                    "{loads:?}"
                );
                let others = BTreeSet::from_iter(&processes).len() - 1;
                for (id, range) in ranges(&counts) {
                    for task in (0..range.count).map(|partition| (id.clone(), partition)) {
                        assert_eq!(
                            after.iter().filter(|it| active(it).contains(&task)).count(),
                            1
                        );
                        let holders = processes
                            .iter()
                            .zip(&after)
                            .filter(|(_, it)| it.contains_key(&task));
                        let holders: Vec<_> = holders.map(|(process, _)| process).collect();
                        let copies = 1 + usize::from(range.is_stateful) * replicas.min(others);
                        assert_eq!(
                            (holders.len(), BTreeSet::from_iter(&holders).len()),
                            (copies, copies)
                        );
                    }
                }
                // Only the new member gets tasks of others.
                assert!(
                    before
                        .iter()
                        .zip(&after)
                        .all(|(old, new)| active(new).is_subset(&active(old)))
                );
                before = after;
            }
        });
    }

    #[test]
    fn the_tasks_of_a_lost_member_go_to_their_standby_replicas() {
        let before = run(&["a", "b", "c"], &[], &[3], 1);
        let after = run(&["a", "b"], &before[..2], &[3], 1);
        for (old, new) in before.iter().zip(&after) {
            assert!(active(new).iter().all(|task| old.contains_key(*task)));
        }
    }

    #[test]
    fn a_restarted_instance_gets_the_task_of_its_newest_files() {
        let files = |partition, offset| TaskOffset {
            subtopology: "0".into(),
            partition,
            offset,
        };
        let (a, b) = ([files(0, 5), files(1, 90)], [files(0, 70)]);
        let member = |process, offsets| Candidate {
            process,
            previous: None,
            offsets,
        };
        let tasks = assign(
            &[member("a", &a[..]), member("b", &b[..])],
            &ranges(&[2]),
            0,
        );
        assert_eq!(tasks[0], Tasks::from([(("0".into(), 1), Role::Active)]));
    }
}
