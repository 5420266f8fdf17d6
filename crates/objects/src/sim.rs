//! A store in memory for simulations. It is slow, unreachable, refuses requests, delays writes, or writes and answers with an error.
//! It never loses an object.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_disk::planted::{Fault, is_planted};
use dlog_disk::{Clock, SplitMix};
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::error::{ErrorKind, Failure};
use crate::progress::{IDLE_LIMIT, within};

/// Longest delay of a delayed write, in ms.
const MAX_DELAY_MS: u64 = 5_000;

/// Time between two looks of a request at whether the store is still cut off.
const CUT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The faults of a simulated store. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimFaults {
    /// Longest time on the way to the store, and again on the way back, in ms.
    pub latency_ms: u64,
    /// No request is answered.
    pub is_unreachable: bool,
    /// Requests wait until this fault ends, and then fail without an effect.
    pub is_cut: bool,
    /// Share of the requests that are refused without an effect, in percent.
    pub refused_percent: u64,
    /// Share of the requests whose answer is lost, in percent.
    pub lost_answer_percent: u64,
    /// Share of the writes that fail at once, and reach the store seconds later, in percent.
    pub delayed_percent: u64,
    /// Writes ignore their conditions.
    pub ignores_conditions: bool,
    /// Deletions are denied.
    pub denies_deletion: bool,
}

/// A simulated store. All machines of a simulation share one.
pub struct SimObjects {
    clock: Clock,
    state: Mutex<State>,
}

struct Write {
    name: String,
    bytes: Bytes,
    replaces: Option<Version>,
}

struct State {
    objects: BTreeMap<String, Object>,
    /// Writes in the network, with the time of their arrival.
    delayed: Vec<(i64, Write)>,
    max_delay_ms: u64,
    writes: u64,
    faults: SimFaults,
    refuses_manifests: bool,
    random: SplitMix,
}

impl fmt::Debug for SimObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimObjects")
    }
}

impl State {
    fn write(&mut self, write: Write, now_ms: i64) -> Result<Version, Failure> {
        let is_manifest = write.name.ends_with("/manifest");
        if is_manifest && self.refuses_manifests {
            return Err(Failure::new(ErrorKind::Unavailable, "the write failed"));
        }
        let stored = self.objects.get(&write.name).map(|object| &object.version);
        let is_unconditional = self.faults.ignores_conditions
            || (is_planted(Fault::UnconditionalReplace) && is_manifest);
        if stored != write.replaces.as_ref() && !is_unconditional {
            return Err(Failure::conflict());
        }
        self.writes += 1;
        let version = Version::of_tag(self.writes.to_string());
        let object = Object {
            bytes: write.bytes,
            version: version.clone(),
            written_ms: now_ms,
        };
        self.objects.insert(write.name, object);
        Ok(version)
    }

    fn deliver(&mut self, now_ms: i64) {
        let due: Vec<_> = self
            .delayed
            .extract_if(.., |(at_ms, _)| *at_ms <= now_ms)
            .collect();
        for (at_ms, write) in due {
            // Its sender has given up.
            let _ = self.write(write, at_ms);
        }
    }

    /// The objects below a folder, each with the rest of its name.
    fn below<'a>(
        &'a self,
        folder: &str,
    ) -> impl Iterator<Item = (&'a str, &'a String, &'a Object)> {
        let prefix = if folder.is_empty() {
            String::new()
        } else {
            format!("{folder}/")
        };
        let objects = self.objects.range(prefix.clone()..);
        objects.map_while(move |(name, object)| Some((name.strip_prefix(&prefix)?, name, object)))
    }
}

impl SimObjects {
    /// An empty store without faults.
    pub fn new(seed: u64, clock: Clock) -> Arc<Self> {
        let state = State {
            objects: BTreeMap::new(),
            delayed: Vec::new(),
            max_delay_ms: MAX_DELAY_MS,
            writes: 0,
            faults: SimFaults::default(),
            refuses_manifests: false,
            random: SplitMix(seed),
        };
        Arc::new(Self {
            clock,
            state: Mutex::new(state),
        })
    }

    /// Replaces the faults.
    pub fn set_faults(&self, faults: SimFaults) {
        self.state.lock().faults = faults;
    }

    /// Lets delayed writes arrive within this time, in ms, if that is sooner than by default.
    pub fn limit_delay(&self, max_delay_ms: u64) {
        self.state.lock().max_delay_ms = max_delay_ms.clamp(1, MAX_DELAY_MS);
    }

    /// The bytes of all objects, by name.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        let mut state = self.state.lock();
        state.deliver((self.clock)());
        let objects = state.objects.iter();
        objects
            .map(|(name, object)| (name.clone(), object.bytes.clone()))
            .collect()
    }

    /// Changes or removes an object without a condition, as another program could.
    pub fn tamper(&self, name: &str, bytes: Option<Bytes>) {
        let mut state = self.state.lock();
        state.objects.remove(name);
        if let Some(bytes) = bytes {
            let write = Write {
                name: name.to_owned(),
                bytes,
                replaces: None,
            };
            // The name is free.
            let _ = state.write(write, (self.clock)());
        }
    }

    /// Makes each write of a manifest fail, or ends that fault. New leaders then cannot copy records, but tails are written.
    #[doc(hidden)]
    pub fn refuse_manifests(&self, is_refusing: bool) {
        self.state.lock().refuses_manifests = is_refusing;
    }

    fn is_cut(&self) -> bool {
        self.state.lock().faults.is_cut
    }

    /// Lets the time of one way pass. It never ends while the store is unreachable.
    async fn travel(&self) {
        let takes_ms = {
            let state = &mut *self.state.lock();
            (!state.faults.is_unreachable).then(|| state.random.below(state.faults.latency_ms + 1))
        };
        match takes_ms {
            Some(0) => tokio::task::yield_now().await,
            Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
            None => std::future::pending().await,
        }
    }

    fn request<T: Send + 'static>(
        self: Arc<Self>,
        act: impl FnOnce(&mut State, i64) -> Result<T, Failure> + Send + 'static,
    ) -> Pending<T> {
        let answer = async move {
            if self.is_cut() {
                while self.is_cut() {
                    tokio::time::sleep(CUT_CHECK_INTERVAL).await;
                }
                return Err(Failure::new(ErrorKind::Unavailable, "the connection broke"));
            }
            self.travel().await;
            let answer = {
                let (state, now_ms) = (&mut *self.state.lock(), (self.clock)());
                state.deliver(now_ms);
                if state.random.chance(state.faults.refused_percent) {
                    return Err(Failure::new(
                        ErrorKind::SlowDown,
                        "the object store returned 503",
                    ));
                }
                let answer = act(state, now_ms);
                if state.random.chance(state.faults.lost_answer_percent) {
                    return Err(Failure::new(
                        ErrorKind::Unavailable,
                        "the response was lost",
                    ));
                }
                answer
            };
            self.travel().await;
            answer
        };
        within(IDLE_LIMIT, answer).boxed()
    }
}

impl Backend for SimObjects {
    fn put(
        self: Arc<Self>,
        name: String,
        bytes: Bytes,
        replaces: Option<Version>,
    ) -> Pending<Version> {
        self.request(move |state, now_ms| {
            let write = Write {
                name,
                bytes,
                replaces,
            };
            if !state.random.chance(state.faults.delayed_percent) {
                return state.write(write, now_ms);
            }
            let max_delay_ms = state.max_delay_ms;
            let at_ms = now_ms + state.random.below(max_delay_ms) as i64;
            state.delayed.push((at_ms, write));
            Err(Failure::new(ErrorKind::Unavailable, "the connection broke"))
        })
    }

    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        self.request(move |state, _| {
            let object = state.objects.get(&name).ok_or_else(Failure::not_found)?;
            let Range { start, end } = range.unwrap_or(0..u64::MAX);
            let end = end.min(object.bytes.len() as u64);
            let bytes = object.bytes.slice(start.min(end) as usize..end as usize);
            Ok(Object {
                bytes,
                ..object.clone()
            })
        })
    }

    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>> {
        self.request(move |state, _| {
            let listed = state.below(&folder).map(|(_, name, object)| Listed {
                name: name.clone(),
                size_bytes: object.bytes.len() as u64,
                written_ms: object.written_ms,
            });
            Ok(listed.collect())
        })
    }

    fn folders(self: Arc<Self>, folder: String) -> Pending<Vec<String>> {
        self.request(move |state, _| {
            let firsts = state
                .below(&folder)
                .filter_map(|(rest, ..)| Some(rest.split_once('/')?.0));
            Ok(firsts
                .collect::<BTreeSet<_>>()
                .into_iter()
                .map(str::to_owned)
                .collect())
        })
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.request(move |state, _| {
            if state.faults.denies_deletion {
                return Err(Failure::new(
                    ErrorKind::Denied,
                    "the object store returned 403",
                ));
            }
            state.objects.remove(&name);
            Ok(())
        })
    }
}
