//! The sentences that describe a condition: the node, the sign, the figures and the action.

use dlog_metadata::verdicts::Sign;

use super::{Condition, NoVerdict, State};

impl Condition {
    /// The cause, the action and the runbook, for a node that leads this number of partitions.
    pub fn message(&self, leads: usize) -> String {
        let (summary, action) = (self.summary(cause), self.action(leads));
        match self.state.sign() {
            Some(sign) => format!("{summary}. {action} See {}", runbook(sign)),
            None => format!("{summary}. {action}"),
        }
    }

    /// The first sentence, without its full stop. `describe` is [`cause`] or [`headline`].
    pub fn summary(&self, describe: fn(i32, Sign) -> String) -> String {
        let node = self.node;
        match self.state {
            State::Sick(sign, _) | State::Degraded(sign) => describe(node, sign),
            State::Recovering => format!("Node {node} was degraded, and is recovering"),
            State::Demoted => format!("Node {node} is demoted"),
        }
    }

    /// The reaction of the cluster, for a node that leads this number of partitions.
    pub fn action(&self, leads: usize) -> String {
        let action = match self.state {
            _ if self.is_fenced => {
                "It is also fenced: it serves no clients until it responds to the controller."
                    .to_owned()
            }
            State::Sick(_, reason) => {
                format!(
                    "It leads {}, and is not degraded: {}.",
                    partitions(leads),
                    explain(reason)
                )
            }
            State::Recovering if !self.is_demoted => {
                "It joins the in-sync replicas, and leads again if it stays healthy.".to_owned()
            }
            _ if leads == 0 => "It leads no partitions.".to_owned(),
            _ => format!(
                "It leads {} until another replica can take over.",
                partitions(leads)
            ),
        };
        if self.is_demoted {
            format!(
                "{action} To end its demotion, run dlog cluster undemote {}.",
                self.node
            )
        } else {
            action
        }
    }
}

fn explain(reason: NoVerdict) -> &'static str {
    match reason {
        NoVerdict::Alone => "there is no other node",
        NoVerdict::SwitchedOff => "dlog.degraded.auto is false",
        NoVerdict::Shared => "no other node is healthy",
        NoVerdict::Undecided => "the controller has not decided yet",
    }
}

/// The node and its sign: `Node 3 has a slow disk`.
pub fn headline(node: i32, sign: Sign) -> String {
    match sign {
        Sign::Stall { .. } => format!("Node {node} has a stalled disk"),
        Sign::Blocked { .. } => format!("Node {node} has blocked workers"),
        Sign::Slow { .. } => format!("Node {node} has a slow disk"),
        Sign::Unreachable => format!("Node {node} cannot be reached"),
        Sign::Link { peer } => format!("Node {node} has no link to node {peer}"),
        Sign::Full { .. } => format!("Node {node} has a full disk"),
        _ => format!("Node {node} shows the symptom {}", sign.name()),
    }
}

/// The headline with the figures: `Node 3 has a slow disk: syncs take 2.0 s, and 2 ms on other nodes`.
pub fn cause(node: i32, sign: Sign) -> String {
    let millis = |ms: u64| time(ms.saturating_mul(1000));
    let figures = match sign {
        Sign::Stall { for_ms } => {
            format!("a write or sync has been pending for {}", millis(for_ms))
        }
        Sign::Blocked { for_ms } => format!("they have not run for {}", millis(for_ms)),
        Sign::Slow {
            sync_us,
            peers_us: Some(peers_us),
        } => {
            format!(
                "syncs take {}, and {} on other nodes",
                time(sync_us),
                time(peers_us)
            )
        }
        Sign::Slow { sync_us, .. } => format!("syncs take {}", time(sync_us)),
        Sign::Unreachable => "most other nodes get no response from its peer port".to_owned(),
        Sign::Full { free_bytes } => format!("{} MiB are free", free_bytes >> 20),
        _ => return headline(node, sign),
    };
    format!("{}: {figures}", headline(node, sign))
}

/// The section of the manual with the steps for an operator.
pub fn runbook(sign: Sign) -> &'static str {
    match sign {
        Sign::Stall { .. } | Sign::Blocked { .. } => "docs/RUNBOOKS.md#a-stalled-disk",
        Sign::Slow { .. } => "docs/RUNBOOKS.md#a-slow-disk",
        Sign::Unreachable => "docs/RUNBOOKS.md#an-unreachable-node",
        Sign::Link { .. } => "docs/RUNBOOKS.md#a-broken-link",
        Sign::Full { .. } => "docs/RUNBOOKS.md#a-full-disk",
        _ => "docs/DEGRADED_NODES.md",
    }
}

/// `no partitions`, `1 partition`, `6 partitions`.
pub fn partitions(count: usize) -> String {
    match count {
        0 => "no partitions".to_owned(),
        1 => "1 partition".to_owned(),
        _ => format!("{count} partitions"),
    }
}

/// `0.25 ms`, `120 ms`, `2.0 s`.
fn time(us: u64) -> String {
    match us {
        0..1_000 => format!("{:.2} ms", us as f64 / 1e3),
        1_000..1_000_000 => format!("{} ms", us / 1_000),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}
