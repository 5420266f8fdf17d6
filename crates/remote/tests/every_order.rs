//! Tries every order of the steps of two leaders that change one manifest.
//!
//! The first leader learns only from the manifest that it was deposed, and the second one is elected at any time. Between any two
//! steps a day can pass, an answer can get lost, and a write can be delayed until its sender has given up.
//!
//! Bounds: two days, one upload of each leader, one delayed write at a time. Truncations and readers are not modelled.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use dlog_remote::{Content, Manifest, ManifestWriter, Outcome, SegmentName};
use uuid::Uuid;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const END_MS: i64 = 2 * DAY_MS;

/// A rule that a search leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    ConditionalWrites,
    OrphansBecomeGarbage,
    NewNames,
}

#[derive(Clone, Default, Hash)]
struct Leader {
    /// `None` before its election, and after it was fenced.
    writer: Option<ManifestWriter>,
    upload: Option<SegmentName>,
}

#[derive(Clone, Default, Hash)]
struct World {
    now_ms: i64,
    manifest: Manifest,
    /// The segments in the store, with the time of their upload.
    objects: BTreeMap<SegmentName, i64>,
    leaders: [Leader; 2],
    /// A write in the network: its condition and its content.
    delayed: Option<(Manifest, Manifest)>,
}

/// A step of the leader at a place. `None` if it is not possible now.
type Step = fn(&mut World, usize, Option<Rule>) -> Option<()>;

const STEPS: [(&str, Step); 12] = [
    ("waits for a day", |world, _, _| {
        (world.now_ms < END_MS).then(|| world.now_ms += DAY_MS)
    }),
    ("is elected", |world, at, _| world.elect(at)),
    ("uploads a segment", |world, at, _| world.upload(at)),
    ("retires a segment", |world, at, _| world.retire(at)),
    ("handles orphans", World::handle_orphans),
    ("deletes garbage", |world, at, _| world.delete_garbage(at)),
    ("forgets garbage", |world, at, _| world.forget_garbage(at)),
    ("writes", |world, at, without| {
        world.arrive(world.write_of(at)?, without)?;
        world.leaders[at]
            .writer
            .as_mut()
            .map(ManifestWriter::written)
    }),
    ("writes, and the answer is lost", |world, at, without| {
        world.arrive(world.write_of(at)?, without)
    }),
    ("reads the manifest", World::read),
    ("gives up a delayed write", |world, at, without| {
        let earlier = world.delayed.replace(world.write_of(at)?);
        world.read(at, without).filter(|()| earlier.is_none())
    }),
    ("lets the delayed write arrive", |world, _, without| {
        let write = world.delayed.take()?;
        world.arrive(write, without).or(Some(()))
    }),
];

impl World {
    fn elect(&mut self, at: usize) -> Option<()> {
        let writer = ManifestWriter::new(at as i32 + 1, self.manifest.clone()).ok()?;
        self.leaders[at]
            .writer
            .replace(writer)
            .is_none()
            .then_some(())
    }

    /// Begins a change, unless one is under way. Its id counts the changes, so that different orders lead to the same state.
    fn begin(&mut self, at: usize, kind: u64) -> Option<&mut Manifest> {
        let writer = self.leaders[at]
            .writer
            .as_mut()
            .filter(|one| one.draft().is_none())?;
        let (count, _) = writer.stored().change().as_u64_pair();
        Some(writer.begin(Uuid::from_u64_pair(count + 1, 2 * kind + at as u64)))
    }

    fn upload(&mut self, at: usize) -> Option<()> {
        let draft = self.begin(at, 0)?;
        let end = draft.remote_end();
        let name = draft.append(end..end + 1, Content::default()).unwrap();
        self.objects.insert(name, self.now_ms);
        self.leaders[at]
            .upload
            .replace(name)
            .is_none()
            .then_some(())
    }

    fn retire(&mut self, at: usize) -> Option<()> {
        let (now_ms, draft) = (self.now_ms, self.begin(at, 1)?);
        draft.raise_log_start(draft.segments().first()?.end_offset, now_ms);
        Some(())
    }

    fn handle_orphans(&mut self, at: usize, without: Option<Rule>) -> Option<()> {
        let objects = self.objects.clone().into_iter();
        let (now_ms, objects) = (self.now_ms, objects.map(|(name, ms)| (name, 0, ms)));
        let draft = self.begin(at, 2)?;
        let before = draft.clone();
        draft.retire_orphans(objects, now_ms, DAY_MS);
        if *draft == before {
            return None;
        }
        if without == Some(Rule::OrphansBecomeGarbage) {
            let mut unwritten = self.leaders[at].writer.clone()?;
            unwritten.written();
            for name in unwritten.due_garbage(now_ms, 0) {
                self.objects.remove(&name);
            }
        }
        Some(())
    }

    /// Due garbage that is still in the store, or no longer.
    fn garbage(&self, at: usize, is_stored: bool) -> Option<SegmentName> {
        let mut due = self.leaders[at]
            .writer
            .as_ref()?
            .due_garbage(self.now_ms, DAY_MS);
        due.find(|name| self.objects.contains_key(name) == is_stored)
    }

    fn delete_garbage(&mut self, at: usize) -> Option<()> {
        self.objects.remove(&self.garbage(at, true)?).map(drop)
    }

    fn forget_garbage(&mut self, at: usize) -> Option<()> {
        let name = self.garbage(at, false)?;
        self.begin(at, 3).map(|draft| draft.forget(name))
    }

    fn write_of(&self, at: usize) -> Option<(Manifest, Manifest)> {
        let writer = self.leaders[at].writer.as_ref()?;
        Some((writer.stored().clone(), writer.draft()?.clone()))
    }

    /// A write reaches the store. `None` if it is refused.
    fn arrive(
        &mut self,
        (condition, new): (Manifest, Manifest),
        without: Option<Rule>,
    ) -> Option<()> {
        let is_accepted = condition == self.manifest || without == Some(Rule::ConditionalWrites);
        is_accepted.then(|| self.manifest = new)
    }

    fn read(&mut self, at: usize, without: Option<Rule>) -> Option<()> {
        let leader = &mut self.leaders[at];
        let writer = leader.writer.as_mut()?;
        let change = writer.draft()?.change();
        let end = self.manifest.remote_end();
        let upload_fits = leader.upload
            == Some(SegmentName {
                base_offset: end,
                change,
            });
        match writer.found(self.manifest.clone()) {
            Ok(Outcome::Dropped) if upload_fits && without == Some(Rule::NewNames) => {
                writer
                    .begin(change)
                    .append(end..end + 1, Content::default())
                    .unwrap();
            }
            Ok(_) => {}
            Err(_) => leader.writer = None,
        }
        Some(())
    }

    fn has_lost_a_segment(&self) -> bool {
        let mut listed = self.manifest.segments().iter();
        listed.any(|segment| !self.objects.contains_key(&segment.name))
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// Returns the number of states, or the shortest list of steps that loses a segment.
fn search(without: Option<Rule>) -> Result<usize, Vec<(usize, &'static str)>> {
    let mut seen = HashSet::new();
    let mut level = vec![(World::default(), Vec::new())];
    while !level.is_empty() {
        for (world, path) in std::mem::take(&mut level) {
            if world.has_lost_a_segment() {
                return Err(path);
            }
            for (at, (name, step)) in [0, 1]
                .into_iter()
                .flat_map(|at| STEPS.map(|step| (at, step)))
            {
                let mut next = world.clone();
                if step(&mut next, at, without).is_some() && seen.insert(next.fingerprint()) {
                    level.push((next, [&path[..], &[(at, name)]].concat()));
                }
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn no_order_loses_a_listed_segment() {
    let states = search(None).unwrap();
    println!("{states} states");
    assert!(states > 100_000, "the search has lost steps");
}

#[test]
fn each_rule_is_needed() {
    for rule in [
        Rule::ConditionalWrites,
        Rule::OrphansBecomeGarbage,
        Rule::NewNames,
    ] {
        let steps = search(Some(rule)).expect_err("a segment is lost");
        println!("without {rule:?}: {steps:?}");
    }
}
