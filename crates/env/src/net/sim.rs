//! A network in memory, on simulated time, drawn from a seed.
//!
//! The model:
//! - A host is an IP address.
//! - Written bytes arrive after a latency, in order, in one or several pieces.
//! - A write may accept only some of the bytes. It accepts none while the peer has too many unread bytes.
//! - The connections of a process are closed when it ends, as by an operating system.
//! - A host without power sends nothing. When its power is back, it answers writes to old connections with a reset.
//! - Bytes on a route that is cut wait, because TCP sends them again and again. They arrive when the route is open.
//! - A port that is cut holds all connections to it in the same way. The connections that its host opens still work.
//!
//! Invariants: events happen only in [`SimNet::advance`], in the order of their times, and at equal times in the order in
//! which they were caused. Wakers are called without the lock.

mod host;

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hasher as _;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

use crate::SplitMix;
pub use host::{SimHost, SimListener, SimStream};

/// Most bytes that one side may have unread or in transit. Then the other side has to wait.
const WINDOW_BYTES: usize = 128 << 10;

/// The first port that a host assigns itself.
const FIRST_FREE_PORT: u16 = 40_000;

/// A simulated network. Clones share it.
#[derive(Clone, Debug)]
pub struct SimNet(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    now_ms: u64,
    random: SplitMix,
    /// Lowest and highest latency, in ms.
    latency_ms: (u64, u64),
    /// Future events, by time and then by order.
    coming: BTreeMap<(u64, u64), Event>,
    order: u64,
    listeners: BTreeMap<SocketAddr, ListenerState>,
    connections: BTreeMap<u64, [Side; 2]>,
    last_connection: u64,
    /// Hosts without power.
    dark: BTreeSet<IpAddr>,
    /// Routes that are cut.
    cut: BTreeSet<Route>,
    /// Ports that are cut.
    cut_ports: BTreeSet<SocketAddr>,
    /// Events that wait on these routes and ports, in order.
    held: Vec<Held>,
    trace: Vec<TraceEvent>,
}

/// The route from one host to another, in one direction.
pub type Route = (IpAddr, IpAddr);

/// An event that waits for a route or a port.
#[derive(Debug)]
struct Held {
    route: Route,
    /// The address to which the connection was opened.
    port: SocketAddr,
    connection: u64,
    /// The receiving side.
    to: usize,
    arrival: Event,
}

/// An event in the trace, for comparing runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// Simulated time.
    pub at_ms: u64,
    /// Number of the connection.
    pub connection: u64,
    /// Whether it arrived at the side that accepted the connection.
    pub at_server: bool,
    /// Kind of event.
    pub what: &'static str,
    /// Number of bytes.
    pub bytes: usize,
    /// A hash of them.
    pub hash: u64,
}

#[derive(Debug, Default)]
struct ListenerState {
    queue: VecDeque<u64>,
    wakers: Vec<Waker>,
}

/// One side of a connection. Side 0 opened the connection.
#[derive(Debug)]
struct Side {
    address: SocketAddr,
    /// Whether the connection is established.
    is_made: bool,
    /// Whether a process holds this side.
    is_open: bool,
    /// This side has closed the connection for writing.
    is_finished: bool,
    /// Bytes that arrived here and were not read yet.
    inbox: VecDeque<u8>,
    /// Number of bytes in transit to this side.
    under_way: usize,
    /// Event time of the last of them.
    last_ms: u64,
    /// The end of the stream to this side, if it has arrived.
    ended: Option<StreamEnd>,
    /// Tasks that wait to read, to write, or to be connected.
    wakers: Vec<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamEnd {
    Finished,
    Reset,
    Refused,
}

/// An event that arrives at one side of a connection.
#[derive(Debug)]
enum Event {
    Dial(u64),
    Accepted(u64),
    Bytes(u64, usize, Vec<u8>),
    StreamEnd(u64, usize, StreamEnd),
}

impl Side {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            is_made: false,
            is_open: false,
            is_finished: false,
            inbox: VecDeque::new(),
            under_way: 0,
            last_ms: 0,
            ended: None,
            wakers: Vec::new(),
        }
    }

    fn failure(&self) -> Option<io::Error> {
        match self.ended? {
            StreamEnd::Finished => None,
            StreamEnd::Reset => Some(ErrorKind::ConnectionReset.into()),
            StreamEnd::Refused => Some(ErrorKind::ConnectionRefused.into()),
        }
    }
}

impl SimNet {
    /// A network without hosts.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            now_ms: 0,
            random: SplitMix(seed),
            latency_ms: (1, 1),
            coming: BTreeMap::new(),
            order: 0,
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_connection: 0,
            dark: BTreeSet::new(),
            cut: BTreeSet::new(),
            cut_ports: BTreeSet::new(),
            held: Vec::new(),
            trace: Vec::new(),
        })))
    }

    /// The network interface of the host with this address.
    pub fn host(&self, ip: IpAddr) -> SimHost {
        SimHost {
            net: self.clone(),
            ip,
        }
    }

    /// Executes all events that are due at this time.
    pub fn advance(&self, now_ms: u64) {
        let mut woken = Vec::new();
        loop {
            let mut state = self.0.lock();
            state.now_ms = now_ms;
            let Some(next) = state.coming.first_entry() else {
                break;
            };
            if next.key().0 > now_ms {
                break;
            }
            let arrival = next.remove();
            state.arrive(arrival, &mut woken);
            drop(state);
            woken.drain(..).for_each(Waker::wake);
        }
    }

    /// Sets the latency of later writes: between `least_ms` and `most_ms`, and at least 1.
    pub fn set_latency(&self, least_ms: u64, most_ms: u64) {
        let least_ms = least_ms.max(1);
        self.0.lock().latency_ms = (least_ms, most_ms.max(least_ms));
    }

    /// Breaks one in `of` connections. Both sides get a reset, and bytes in transit are lost.
    pub fn break_connections(&self, of: u64) {
        let mut woken = Vec::new();
        {
            let mut state = self.0.lock();
            let State {
                connections,
                random,
                ..
            } = &mut *state;
            for ends in connections.values_mut() {
                if random.below(of) != 0 {
                    continue;
                }
                for end in ends {
                    end.ended = Some(StreamEnd::Reset);
                    woken.append(&mut end.wakers);
                }
            }
        }
        woken.into_iter().for_each(Waker::wake);
    }

    /// Switches a host's power off or on. Bytes that it has already sent still arrive.
    pub fn set_power(&self, ip: IpAddr, is_on: bool) {
        let mut state = self.0.lock();
        if is_on {
            state.dark.remove(&ip);
        } else {
            state.dark.insert(ip);
        }
    }

    /// Cuts these routes, and opens all others. Events that waited on an open route continue.
    pub fn cut(&self, routes: BTreeSet<Route>) {
        let mut state = self.0.lock();
        state.cut = routes;
        state.release();
    }

    /// Cuts these ports, and opens all others. Events that waited for an open port continue.
    pub fn cut_ports(&self, ports: BTreeSet<SocketAddr>) {
        let mut state = self.0.lock();
        state.cut_ports = ports;
        state.release();
    }

    /// All events since the last call, in order. Equal runs have equal traces.
    pub fn take_trace(&self) -> Vec<TraceEvent> {
        std::mem::take(&mut self.0.lock().trace)
    }
}

impl State {
    fn is_cut(&self, route: Route, port: SocketAddr) -> bool {
        self.cut.contains(&route) || self.cut_ports.contains(&port)
    }

    /// Delivers the held events whose route and port are open.
    fn release(&mut self) {
        for held in std::mem::take(&mut self.held) {
            if self.is_cut(held.route, held.port) {
                self.held.push(held);
            } else {
                self.deliver(held.connection, held.to, held.arrival);
            }
        }
    }

    fn send(&mut self, connection: u64, to: usize, bytes: usize, arrival: Event) {
        if let Some(ends) = self.connections.get_mut(&connection) {
            ends[to].under_way += bytes;
            let route = (ends[1 - to].address.ip(), ends[to].address.ip());
            let port = ends[1].address;
            if self.is_cut(route, port) {
                return self.held.push(Held {
                    route,
                    port,
                    connection,
                    to,
                    arrival,
                });
            }
        }
        self.deliver(connection, to, arrival);
    }

    /// Schedules an event after a latency, but not before earlier events for the same side.
    fn deliver(&mut self, connection: u64, to: usize, arrival: Event) {
        let (least_ms, most_ms) = self.latency_ms;
        let latency_ms = least_ms + self.random.below(most_ms - least_ms + 1);
        let mut due_ms = self.now_ms + latency_ms;
        if let Some(ends) = self.connections.get_mut(&connection) {
            let end = &mut ends[to];
            due_ms = due_ms.max(end.last_ms);
            end.last_ms = due_ms;
        }
        self.order += 1;
        self.coming.insert((due_ms, self.order), arrival);
    }

    fn note(&mut self, what: &'static str, connection: u64, side: usize, bytes: &[u8]) {
        // This hasher has no random keys, so the hash is the same in every run.
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        self.trace.push(TraceEvent {
            at_ms: self.now_ms,
            connection,
            at_server: side == 1,
            what,
            bytes: bytes.len(),
            hash: hasher.finish(),
        });
    }

    fn arrive(&mut self, arrival: Event, woken: &mut Vec<Waker>) {
        match arrival {
            Event::Dial(id) => {
                self.note("dial", id, 1, &[]);
                self.dialled(id, woken);
            }
            Event::Accepted(id) => {
                self.note("accepted", id, 0, &[]);
                if let Some(ends) = self.connections.get_mut(&id) {
                    ends[0].is_made = true;
                    woken.append(&mut ends[0].wakers);
                }
            }
            Event::Bytes(id, side, bytes) => {
                self.note("bytes", id, side, &bytes);
                let Some(ends) = self.connections.get_mut(&id) else {
                    return;
                };
                let end = &mut ends[side];
                if self.dark.contains(&end.address.ip()) {
                    return;
                }
                end.under_way -= bytes.len();
                if end.is_open {
                    end.inbox.extend(bytes);
                    woken.append(&mut end.wakers);
                } else {
                    let reset = Event::StreamEnd(id, 1 - side, StreamEnd::Reset);
                    self.send(id, 1 - side, 0, reset);
                }
            }
            Event::StreamEnd(id, side, ending) => {
                self.note("end", id, side, &[ending as u8]);
                if let Some(ends) = self.connections.get_mut(&id) {
                    let end = &mut ends[side];
                    if matches!(end.ended, None | Some(StreamEnd::Finished)) {
                        end.ended = Some(ending);
                    }
                    woken.append(&mut end.wakers);
                }
            }
        }
    }

    fn dialled(&mut self, id: u64, woken: &mut Vec<Waker>) {
        let Some(ends) = self.connections.get_mut(&id) else {
            return;
        };
        let address = ends[1].address;
        if self.dark.contains(&address.ip()) {
            return;
        }
        if let Some(listener) = self.listeners.get_mut(&address) {
            ends[1].is_open = true;
            ends[1].is_made = true;
            listener.queue.push_back(id);
            woken.append(&mut listener.wakers);
            self.send(id, 0, 0, Event::Accepted(id));
        } else {
            self.send(id, 0, 0, Event::StreamEnd(id, 0, StreamEnd::Refused));
        }
    }

    /// Closes one side of the connection.
    fn close(&mut self, id: u64, side: usize) {
        let Some(ends) = self.connections.get_mut(&id) else {
            return;
        };
        let end = &mut ends[side];
        end.is_open = false;
        end.wakers.clear();
        let unread = !end.inbox.is_empty();
        let is_silent = self.dark.contains(&end.address.ip()) || (end.is_finished && !unread);
        if !ends[1 - side].is_open && (side == 1 || ends[0].is_made) {
            self.connections.remove(&id);
        } else if !is_silent {
            let ending = if unread {
                StreamEnd::Reset
            } else {
                StreamEnd::Finished
            };
            self.send(id, 1 - side, 0, Event::StreamEnd(id, 1 - side, ending));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll};

    use super::*;

    #[test]
    fn a_cut_port_holds_only_the_connections_to_it() {
        let net = SimNet::new(1);
        let ports = ["10.0.0.1:1", "10.0.0.2:1"].map(|it| it.parse::<SocketAddr>().unwrap());
        let _listeners = ports.map(|it| net.host(it.ip()).listen(it).unwrap());
        let [cut, other] = ports.map(|it| net.host(it.ip()));
        net.cut_ports(BTreeSet::from([ports[0]]));
        let mut incoming = pin!(other.connect("10.0.0.1:1"));
        let mut outgoing = pin!(cut.connect("10.0.0.2:1"));
        let context = &mut Context::from_waker(Waker::noop());
        assert!(incoming.as_mut().poll(context).is_pending());
        assert!(outgoing.as_mut().poll(context).is_pending());
        (1..5).for_each(|now_ms| net.advance(now_ms));
        assert!(incoming.as_mut().poll(context).is_pending());
        assert!(matches!(outgoing.poll(context), Poll::Ready(Ok(_))));
        net.cut_ports(BTreeSet::new());
        (5..9).for_each(|now_ms| net.advance(now_ms));
        assert!(matches!(incoming.poll(context), Poll::Ready(Ok(_))));
    }
}
