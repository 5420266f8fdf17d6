//! Hosts with a network of their own, on which packets can be lost.
//!
//! Each host is a network namespace. One more namespace is the router, which connects them and drops packets as [`Loss`] says. No
//! packet can leave them, because that router is their only route. A namespace has no name and lives as long as a process is in
//! it, so nothing is left, however this program ends.
//!
//! Where namespaces are not allowed, hosts are loopback addresses. Packets cannot be lost then.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use dlog_launch::addresses::Hosts;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::process::Guarded;

/// The hosts' addresses end with their number, from 1 on.
const HOSTS: [u8; 3] = [10, 77, 0];
/// The router's address on every link.
const ROUTER: &str = "10.77.255.254";
/// Priority of its rules. They must come before the routing tables.
const PRIORITY: &str = "100";

/// Script of the process that keeps a namespace alive. It ends with its standard input. Forwarding works without reverse path
/// checks, which the router needs.
const HOLDER_SCRIPT: &str = "ip link set lo up && cd /proc/sys/net/ipv4 && echo 1 > ip_forward && \
    echo 0 > conf/all/rp_filter && echo 0 > conf/default/rp_filter && echo held && exec cat";

/// Hosts, and the router between them.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Ipv4Addr>,
    /// `None` if the hosts are loopback addresses.
    namespaces: Option<Namespaces>,
}

#[derive(Debug)]
struct Namespaces {
    hosts: Vec<Namespace>,
    router: Namespace,
}

/// Packets that get lost: those from a host, those to a host, or only those from the one to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// All that this host sends.
    From(usize),
    /// All that is sent to this host.
    To(usize),
    /// What the first sends to the second.
    Between(usize, usize),
}

impl Network {
    /// Creates this many hosts, each in its own network namespace where that is allowed.
    ///
    /// # Errors
    /// When there are too many.
    pub fn new(count: usize) -> Result<Self> {
        ensure!(count < 255, "{count} hosts are too many");
        match Namespaces::new(count) {
            Ok(namespaces) => Ok(Self {
                hosts: (0..count).map(address).collect::<Result<_>>()?,
                namespaces: Some(namespaces),
            }),
            Err(error) => {
                println!("  no packet will be lost, since hosts cannot be kept apart: {error:#}");
                Ok(Self::loopback(count))
            }
        }
    }

    /// Uses loopback addresses as hosts. No packet can be lost between them.
    ///
    /// # Panics
    /// When the system has no free loopback addresses.
    pub fn loopback(count: usize) -> Self {
        let hosts = Hosts::reserve().expect("loopback addresses for the hosts");
        Self {
            hosts: (0..count).map(|host| hosts.address(host)).collect(),
            namespaces: None,
        }
    }

    /// Whether packets can be lost.
    pub fn can_lose(&self) -> bool {
        self.namespaces.is_some()
    }

    /// The address of a host.
    pub fn address(&self, host: usize) -> Ipv4Addr {
        self.hosts[host]
    }

    /// Program and arguments that start another program, which follows them, on a host. That program ends with the *thread* that
    /// started it.
    pub fn starter(&self, host: usize) -> Vec<OsString> {
        let Some(namespaces) = &self.namespaces else {
            return Vec::new();
        };
        let mut words: Vec<OsString> = ["setpriv", "--pdeathsig", "KILL"].map(Into::into).into();
        words.extend(namespaces.hosts[host].starter());
        words
    }

    /// Moves this thread to a host, together with everything that it starts later.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn enter(&self, host: usize) -> Result<()> {
        if let Some(namespaces) = &self.namespaces {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(namespaces.hosts[host].file.as_fd(), kind)?;
        }
        Ok(())
    }

    /// Starts to drop these packets.
    ///
    /// # Errors
    /// When the hosts are loopback addresses.
    pub fn lose(&self, losses: &[Loss]) -> Result<()> {
        self.rules("add", losses)
    }

    /// Stops dropping these packets.
    ///
    /// # Errors
    /// When they were not being dropped.
    pub fn heal(&self, losses: &[Loss]) -> Result<()> {
        self.rules("del", losses)
    }

    /// A command that runs in the router's namespace.
    pub(crate) fn on_router(&self, program: &str) -> Result<Command> {
        let namespaces = self.namespaces.as_ref();
        let namespaces = namespaces.context("loopback addresses have no router")?;
        let [starter, namespace] = namespaces.router.starter();
        let mut command = Command::new(starter);
        command.arg(namespace).arg(program);
        Ok(command)
    }

    fn rules(&self, change: &str, losses: &[Loss]) -> Result<()> {
        let namespaces = self.namespaces.as_ref();
        let namespaces = namespaces.context("packets cannot be lost between loopback addresses")?;
        let rule = |loss: &Loss| {
            let packets = match loss {
                Loss::From(host) => format!("from {}", self.hosts[*host]),
                Loss::To(host) => format!("to {}", self.hosts[*host]),
                Loss::Between(from, to) => {
                    format!("from {} to {}", self.hosts[*from], self.hosts[*to])
                }
            };
            format!("rule {change} priority {PRIORITY} {packets} blackhole\n")
        };
        namespaces
            .router
            .ip(&losses.iter().map(rule).collect::<String>())
    }
}

/// Runs `work` on a new thread, so that it can [enter](Network::enter) a host while the caller stays outside.
pub(crate) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let outcome = std::thread::scope(|threads| threads.spawn(work).join());
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn address(host: usize) -> Result<Ipv4Addr> {
    let [a, b, c] = HOSTS;
    Ok(Ipv4Addr::new(a, b, c, u8::try_from(host + 1)?))
}

impl Namespaces {
    fn new(count: usize) -> Result<Self> {
        let router = Namespace::new()?;
        let hosts: Vec<_> = (0..count)
            .map(|_| Namespace::new())
            .collect::<Result<_>>()?;
        for (number, host) in hosts.iter().enumerate() {
            let (at, holder) = (address(number)?, host.holder.id());
            router.ip(&format!(
                "link add h{number} type veth peer name uplink netns {holder}\n\
                 address add {ROUTER}/32 dev h{number}\n\
                 link set h{number} up\n\
                 route add {at}/32 dev h{number}\n"
            ))?;
            host.ip(&format!(
                "address add {at}/32 dev uplink\n\
                 link set uplink up\n\
                 route add {ROUTER}/32 dev uplink\n\
                 route add default via {ROUTER}\n"
            ))?;
        }
        Ok(Self { hosts, router })
    }
}

/// A network namespace, which lives as long as its holder or another process in it.
#[derive(Debug)]
struct Namespace {
    holder: Guarded,
    file: File,
}

impl Namespace {
    fn new() -> Result<Self> {
        let mut command = Command::new("unshare");
        command
            .args(["--net", "sh", "-c", HOLDER_SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut holder = Guarded(command.spawn().context("cannot start unshare")?);
        let output = holder.stdout.take().context("the pipe was asked for")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        if line != "held\n" {
            let error = holder.stderr.take().map(std::io::read_to_string);
            bail!(
                "no network namespace: {}",
                error.transpose()?.unwrap_or_default().trim()
            );
        }
        let file = File::open(format!("/proc/{}/ns/net", holder.id()))?;
        Ok(Self { holder, file })
    }

    fn starter(&self) -> [OsString; 2] {
        let file = format!("--net=/proc/{}/ns/net", self.holder.id());
        ["nsenter".into(), file.into()]
    }

    /// Runs lines of `ip` in it.
    fn ip(&self, lines: &str) -> Result<()> {
        let [program, namespace] = self.starter();
        let mut command = Command::new(program);
        command.arg(namespace).args(["ip", "-batch", "-"]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut ip = Guarded(command.spawn().context("cannot start nsenter")?);
        let mut input = ip.stdin.take().context("the pipe was asked for")?;
        input.write_all(lines.as_bytes())?;
        drop(input);
        let errors = ip.stderr.take().map(std::io::read_to_string).transpose()?;
        let status = ip.wait()?;
        ensure!(status.success(), "ip failed on {lines:?}: {errors:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::process::must;
    use crate::wait_for;

    /// `None` where this user may not create namespaces.
    fn separate_hosts(count: usize) -> Option<Network> {
        let may = Command::new("unshare").args(["--net", "true"]).status();
        let network = Network::new(count).unwrap();
        assert_eq!(network.can_lose(), may.is_ok_and(|status| status.success()));
        network.can_lose().then_some(network)
    }

    /// Sends packets from the first host to the second one; several if one is expected to arrive. Returns whether one arrived.
    fn arrives(network: &Network, from: usize, to: usize, is_expected: bool) -> bool {
        thread::scope(|threads| {
            let on = |host: usize| {
                let socket = threads.spawn(move || {
                    network.enter(host).unwrap();
                    UdpSocket::bind((network.address(host), 0)).unwrap()
                });
                socket.join().unwrap()
            };
            let (sender, receiver) = (on(from), on(to));
            // Packets arrive at once after the hosts have resolved their addresses, because all are on this machine.
            receiver
                .set_read_timeout(Some(Duration::from_millis(300)))
                .unwrap();
            let at = receiver.local_addr().unwrap();
            let comes = || {
                sender.send_to(b"?", at).unwrap();
                receiver.recv(&mut [0]).ok()
            };
            match is_expected {
                true => wait_for("a packet", comes).is_ok(),
                false => comes().is_some(),
            }
        })
    }

    #[test]
    fn only_lost_packets_do_not_arrive() {
        let Some(network) = separate_hosts(3) else {
            return;
        };
        let all = |expected: [bool; 6]| {
            let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
            for ((from, to), expected) in pairs.into_iter().zip(expected) {
                let came = arrives(&network, from, to, expected);
                assert_eq!(came, expected, "from {from} to {to}");
            }
        };
        all([true; 6]);
        let one_way = [Loss::Between(0, 1)];
        network.lose(&one_way).unwrap();
        all([false, true, true, true, true, true]);
        network.lose(&[Loss::From(2)]).unwrap();
        all([false, true, true, false, true, false]);
        network.heal(&one_way).unwrap();
        all([true, true, true, false, true, false]);
        network.lose(&[Loss::To(2)]).unwrap();
        all([true, true, false, false, false, false]);
        network.heal(&[Loss::To(2), Loss::From(2)]).unwrap();
        all([true; 6]);
    }

    #[test]
    fn a_process_on_a_host_has_only_the_address_of_that_host() {
        let Some(network) = separate_hosts(2) else {
            return;
        };
        let words = network.starter(1);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["ip", "-br", "address"]);
        let shown = must(&mut command).unwrap();
        assert!(
            shown.contains("10.77.0.2/") && !shown.contains("10.77.0.1/"),
            "{shown}"
        );
        assert_eq!(shown.lines().count(), 2, "{shown}");
    }
}
