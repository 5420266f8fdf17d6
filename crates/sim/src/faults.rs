//! Injects faults into servers and the network. The seed determines each fault and its time.
//!
//! A server has one fault at a time, but several servers of a cluster may have faults at the same time. No fault destroys the last
//! copy of synced data, so no acknowledged record may ever be lost. `clients::operate` simulates the work of operators.
//!
//! The faults here are independent of each other. In half of the runs of a cluster they alternate with the sequences of `aim`.

mod aim;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use dlog_env::{SimNet, SplitMix};
use dlog_objects::SimFaults;
use dlog_storage::disk::SimFault;

use self::aim::{Aim, Step};
use crate::Feature;
use crate::disks::{CallFault, Damage, FileKind};
use crate::machine::{Machine, PEER_PORT, Sickness};

/// Shortest and longest time between two faults of a server, in ms.
const FAULT_INTERVAL_MS: (u64, u64) = (200, 4_000);

/// The share of sicknesses among the faults of a run with sick nodes, in percent.
const SICK_PERCENT: u64 = 30;

/// A fault, or an operation that is logged like one. Times are in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The server is killed, and started again after this time.
    Kill(u64),
    /// The machine loses its power for this time.
    PowerLoss(u64),
    /// The server shuts down. After this time it is killed if it still runs, and started again.
    Restart(u64),
    /// One of the next syncs fails, and its data may be lost. After this time the machine loses its power.
    BadDisk(u64),
    /// The disk is full. After this time it has space again, and the server is restarted.
    FullDisk(u64),
    /// A file of this kind is damaged.
    Damage(Damage, FileKind),
    /// Disk calls fail until the server starts again.
    FailingCalls(CallFault),
    /// The page cache loses its clean pages.
    EvictedCache,
    /// The process is paused for this time.
    Pause(u64),
    /// The server runs but works badly for this time.
    Sick(Sickness, u64),
    /// The network of the machine fails in this way for this time.
    Cut(Cut, u64),
    /// One in this number of connections breaks.
    Reset(u64),
    /// The latency of the network is up to this time from now on.
    Slow(u64),
    /// The time of day jumps, and has this error from now on.
    Clock(i64),
    /// The disk is replaced with an empty one.
    EmptyDisk,
    /// The disk is replaced with a backup.
    OldDisk,
    /// The machine joins the cluster, with an empty disk.
    Joins,
    /// The node was removed from the cluster.
    Leaves,
    /// The object store has these faults from now on.
    Store(SimFaults),
    /// All machines are lost with their disks.
    LostDisks,
    /// The source of a mirror is killed or loses its power, and starts again after this time.
    SourceDown(u64),
    /// An accident with this name threatens offloaded records.
    Accident(&'static str),
}

/// Largest error that any number of clocks may have, in ms. It is below an hour, because servers reject timestamps that are further
/// ahead.
pub const MAX_CLOCK_ERROR_MS: i64 = 50 * 60_000;

/// Draws the error of a clock that is days ahead or behind, in ms. Only one node of a cluster may have it.
pub fn draw_days_ms(random: &mut SplitMix) -> i64 {
    const DAYS: [i64; 5] = [2, 30, 400, -2, -30];
    DAYS[random.index(DAYS.len())] * 86_400_000
}

/// The direction in which a network fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Between this node and the other nodes. Clients still reach it.
    Nodes,
    /// From this node to the other nodes.
    Outgoing,
    /// From the other nodes to this node.
    Incoming,
    /// Between this node and everything else.
    All,
    /// On all connections to its peer port. The connections that it opens still work.
    PeerPort,
    /// Between this node and the server with this number, from 1.
    Link(usize),
}

/// A fault with the time when it began.
#[derive(Clone, Copy, Debug)]
pub struct FaultEvent {
    at_ms: u64,
    fault: Fault,
    /// Number of the server, from 1; `None` for a fault of the whole network.
    node: Option<usize>,
}

impl fmt::Display for FaultEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms: {:?}", self.at_ms, self.fault)?;
        match self.node {
            Some(node) => write!(f, " at server {node}"),
            None => Ok(()),
        }
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct FaultInjector {
    random: SplitMix,
    next_ms: u64,
    /// `None` in a run without aimed faults.
    aim: Option<Aim>,
    /// The current fault of each server, and its end.
    active: Vec<Option<(u64, Fault)>>,
    /// All hosts, servers first.
    hosts: Vec<IpAddr>,
    /// The only server whose clock may be days off. It is the first one whose clock jumps.
    days_off: Option<usize>,
    /// All faults so far.
    pub log: Vec<FaultEvent>,
}

impl FaultInjector {
    /// Without servers and faults.
    pub fn new(seed: u64) -> Self {
        Self {
            random: SplitMix(seed),
            next_ms: FAULT_INTERVAL_MS.1,
            aim: Aim::new(!seed),
            active: Vec::new(),
            hosts: Vec::new(),
            days_off: None,
            log: Vec::new(),
        }
    }

    /// Goes on with other servers, which have no faults. `hosts` must begin with them.
    pub fn replace_servers(&mut self, servers: usize, hosts: Vec<IpAddr>) {
        (self.active, self.hosts) = (vec![None; servers], hosts);
        self.days_off = None;
        if let Some(aim) = &mut self.aim {
            aim.cancel();
        }
    }

    fn draw(&mut self) -> Fault {
        let mut pause_ms = 1 + self.random.below(1_500);
        let is_cluster = self.active.len() > 1;
        if is_cluster && self.random.below(4) == 0 {
            // Long enough that the other nodes consider it dead.
            pause_ms *= 8;
        }
        match self.random.below(if is_cluster { 19 } else { 13 }) {
            0..=1 => Fault::Kill(pause_ms),
            2..=4 => Fault::PowerLoss(pause_ms),
            5..=6 => Fault::Restart(1_000 + pause_ms),
            7 => Fault::BadDisk(pause_ms),
            8 => Fault::FullDisk(pause_ms),
            9..=10 => Fault::Reset(1 + self.random.below(3)),
            11 => Fault::Slow(1 + self.random.below(150)),
            12 => {
                let off_by = self.random.below(2 * MAX_CLOCK_ERROR_MS as u64);
                Fault::Clock(off_by as i64 - MAX_CLOCK_ERROR_MS)
            }
            13..=14 => Fault::Pause(pause_ms),
            _ => {
                let cuts = [Cut::Nodes, Cut::Outgoing, Cut::Incoming, Cut::All];
                let cut = cuts[self.random.below(cuts.len() as u64) as usize];
                Fault::Cut(cut, pause_ms)
            }
        }
    }

    /// Draws a fault of the feature `sick-nodes` for a server. Most last long enough for a verdict.
    fn draw_sickness(&mut self, at: usize) -> Fault {
        let (servers, lasts_ms) = (self.active.len(), 1 + self.random.below(8_000));
        match self.random.below(if servers > 1 { 8 } else { 6 }) {
            0..=1 => Fault::Sick(Sickness::SlowDisk(50 + self.random.below(1_000)), lasts_ms),
            2..=3 => Fault::Sick(Sickness::HangingDisk, lasts_ms),
            4 => Fault::Sick(Sickness::BlockedWorkers, lasts_ms),
            5 => Fault::Sick(Sickness::NoSpace, lasts_ms),
            6 => Fault::Cut(Cut::PeerPort, lasts_ms),
            _ => {
                let peer = (at + 1 + self.random.index(servers - 1)) % servers;
                Fault::Cut(Cut::Link(peer + 1), lasts_ms)
            }
        }
    }

    /// Ends the faults whose time is over, and begins the next one if it is due.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub fn update(&mut self, now_ms: u64, machines: &mut [Machine], net: &SimNet) -> Result<()> {
        for (at, machine) in machines.iter_mut().enumerate() {
            if self.active[at].is_some_and(|(until_ms, _)| until_ms <= now_ms) {
                self.end_fault(at, machine, net)?;
            }
        }
        let is_aiming = self.update_aim(now_ms, machines, net);
        if is_aiming || now_ms < self.next_ms {
            return Ok(());
        }
        // A server in a cluster has as many faults as a single one.
        let servers = machines.len() as u64;
        let (least_ms, most_ms) = FAULT_INTERVAL_MS;
        let calm_ms = least_ms + self.random.below(most_ms - least_ms);
        self.next_ms = now_ms + calm_ms / servers;
        let mut fault = self.draw();
        let node = match fault {
            Fault::Reset(of) => {
                net.break_connections(of);
                None
            }
            Fault::Slow(most_ms) => {
                net.set_latency(1, most_ms);
                None
            }
            _ => {
                let at = match machines.len() {
                    1 => 0,
                    servers => self.random.below(servers as u64) as usize,
                };
                if self.active[at].is_some() || !machines[at].is_in_use {
                    return Ok(());
                }
                if machines[at].features.has(Feature::SickNodes) && self.random.chance(SICK_PERCENT)
                {
                    fault = self.draw_sickness(at);
                }
                if matches!(fault, Fault::Clock(_))
                    && machines[at].features.has(Feature::WrongClock)
                    && servers > 1
                    && *self.days_off.get_or_insert(at) == at
                {
                    fault = Fault::Clock(draw_days_ms(&mut self.random));
                }
                self.begin_fault(now_ms, fault, at, &mut machines[at], net);
                Some(at + 1)
            }
        };
        self.record(now_ms, fault, node);
        Ok(())
    }

    /// Begins the aimed faults that are due in a cluster. Returns whether independent faults have to wait.
    fn update_aim(&mut self, now_ms: u64, machines: &mut [Machine], net: &SimNet) -> bool {
        let in_use = (0..machines.len()).filter(|at| machines[*at].is_in_use);
        let servers: Vec<_> = in_use.collect();
        let aim = match &mut self.aim {
            Some(aim) if servers.len() > 1 => aim,
            _ => return false,
        };
        let is_calm = self.active.iter().all(Option::is_none);
        let due = aim.due(now_ms, is_calm, &servers);
        let is_busy = aim.is_busy(now_ms);
        for Step { at, fault, .. } in due {
            // The operator may have removed the machine since the sequence began.
            if machines[at].is_in_use {
                self.begin_fault(now_ms, fault, at, &mut machines[at], net);
                self.record(now_ms, fault, Some(at + 1));
            }
        }
        is_busy
    }

    /// Whether the clock of a server has ever jumped.
    pub fn has_moved_clock(&self) -> bool {
        self.log
            .iter()
            .any(|it| matches!(it.fault, Fault::Clock(_)))
    }

    /// Adds a fault to the log.
    pub fn record(&mut self, at_ms: u64, fault: Fault, node: Option<usize>) {
        tracing::info!(?fault, node, "a fault begins");
        self.log.push(FaultEvent { at_ms, fault, node });
    }

    /// Clears the fault of a server without starting it.
    pub fn clear(&mut self, at: usize, net: &SimNet) {
        if self.active[at].take().is_some() {
            self.cut(net);
        }
    }

    /// Begins a fault of one server.
    pub fn begin_fault(
        &mut self,
        now_ms: u64,
        fault: Fault,
        at: usize,
        machine: &mut Machine,
        net: &SimNet,
    ) {
        let lasts_ms = match fault {
            Fault::Clock(off_by_ms) => return machine.set_clock(off_by_ms),
            Fault::FailingCalls(fault) => return machine.fail_calls(fault),
            Fault::Reset(_)
            | Fault::Slow(_)
            | Fault::Damage(..)
            | Fault::EvictedCache
            | Fault::EmptyDisk
            | Fault::OldDisk
            | Fault::Joins
            | Fault::Leaves
            | Fault::Store(_)
            | Fault::LostDisks
            | Fault::Accident(_)
            | Fault::SourceDown(_) => return,
            Fault::Kill(lasts_ms) => {
                machine.kill();
                lasts_ms
            }
            Fault::PowerLoss(lasts_ms) => {
                machine.lose_power();
                lasts_ms
            }
            Fault::Restart(lasts_ms) => {
                machine.stop();
                lasts_ms
            }
            Fault::BadDisk(lasts_ms) => {
                machine.break_disk(SimFault {
                    sync_loses_at: Some(self.random.below(10)),
                    ..SimFault::default()
                });
                lasts_ms
            }
            Fault::FullDisk(lasts_ms) => {
                machine.break_disk(SimFault {
                    capacity_bytes: Some(0),
                    ..SimFault::default()
                });
                lasts_ms
            }
            Fault::Pause(lasts_ms) => {
                machine.pause();
                lasts_ms
            }
            Fault::Sick(sickness, lasts_ms) => {
                machine.set_sickness(Some(sickness));
                lasts_ms
            }
            Fault::Cut(_, lasts_ms) => lasts_ms,
        };
        self.active[at] = Some((now_ms + lasts_ms, fault));
        self.cut(net);
    }

    /// Ends the fault of one server. After it the server runs, whatever state it was in.
    ///
    /// # Errors
    /// When the server cannot be started.
    pub fn end_fault(&mut self, at: usize, machine: &mut Machine, net: &SimNet) -> Result<()> {
        let Some((_, fault)) = self.active[at].take() else {
            return Ok(());
        };
        tracing::info!(?fault, node = at + 1, "the fault ends");
        match fault {
            Fault::Cut(..) => {
                self.cut(net);
                return Ok(());
            }
            Fault::Pause(_) => {
                machine.resume();
                return Ok(());
            }
            Fault::Sick(..) => {
                machine.set_sickness(None);
                return Ok(());
            }
            Fault::BadDisk(_) => machine.lose_power(),
            // Even if no process runs: a kill also clears the faults of the disk.
            _ => machine.kill(),
        }
        machine.boot()
    }

    /// Applies the current network faults of all servers.
    fn cut(&self, net: &SimNet) {
        let servers = &self.hosts[..self.active.len()];
        let (mut ways, mut ports) = (BTreeSet::new(), BTreeSet::new());
        for (own, active) in servers.iter().zip(&self.active) {
            let Some((_, Fault::Cut(cut, _))) = active else {
                continue;
            };
            let others: &[IpAddr] = match *cut {
                Cut::All => &self.hosts,
                Cut::Link(number) => &servers[number - 1..number],
                Cut::PeerPort => {
                    ports.insert(SocketAddr::new(*own, PEER_PORT));
                    continue;
                }
                _ => servers,
            };
            for other in others.iter().filter(|other| *other != own) {
                if *cut != Cut::Incoming {
                    ways.insert((*own, *other));
                }
                if *cut != Cut::Outgoing {
                    ways.insert((*other, *own));
                }
            }
        }
        net.cut(ways);
        net.cut_ports(ports);
    }

    /// Ends all faults. Clocks that are less than an hour off stay so.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub fn end(&mut self, machines: &mut [Machine], net: &SimNet) -> Result<()> {
        net.set_latency(1, 1);
        if let Some(at) = self.days_off {
            machines[at].set_clock(0);
        }
        for (at, machine) in machines.iter_mut().enumerate() {
            self.end_fault(at, machine, net)?;
        }
        Ok(())
    }
}
