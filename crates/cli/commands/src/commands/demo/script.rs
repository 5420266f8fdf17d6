//! Scripts: actions on nodes, and when they happen, such as `3s kill 2, 3s revive 2, 2s`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::nodes::COUNT;

/// An action on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// SIGKILL.
    Kill,
    /// SIGSTOP: suspends the process.
    Pause,
    /// SIGCONT.
    Resume,
    /// Start it again on the data that it had.
    Revive,
    /// Delays each sync of its disk.
    Slow,
    /// Ends that delay.
    Heal,
}

const ACTIONS: [(&str, Action); 6] = [
    ("kill", Action::Kill),
    ("pause", Action::Pause),
    ("resume", Action::Resume),
    ("revive", Action::Revive),
    ("slow", Action::Slow),
    ("heal", Action::Heal),
];

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = ACTIONS.iter().find(|(_, action)| action == self);
        f.write_str(name.map_or("", |(name, _)| name))
    }
}

/// A time to wait, then an action on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// How long.
    pub wait: Duration,
    /// The action and the node, if any.
    pub action: Option<(Action, i32)>,
}

/// One step after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script(pub Vec<Step>);

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',')
            .map(step)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

fn step(text: &str) -> Result<Step, String> {
    let words: Vec<_> = text.split_whitespace().collect();
    let wrong = || format!("{:?} is none of `3s`, `500ms` and `3s kill 2`", text.trim());
    let (time, action) = match *words {
        [time] => (time, None),
        [time, action, node] => (time, Some((action, node))),
        _ => return Err(wrong()),
    };
    let wait = match (time.strip_suffix("ms"), time.strip_suffix('s')) {
        (Some(ms), _) => ms.parse().map(Duration::from_millis),
        (None, Some(seconds)) => seconds.parse().map(Duration::from_secs),
        (None, None) => return Err(wrong()),
    };
    let action = action.map(|(name, node)| {
        let found = ACTIONS.iter().find(|(known, _)| *known == name);
        let (_, action) = found.ok_or_else(|| {
            let known = ACTIONS.map(|(known, _)| known).join(", ");
            format!("{name:?} is not an action on a node; use one of {known}")
        })?;
        let node = node.parse().ok().filter(|node| (1..=COUNT).contains(node));
        let node = node.ok_or_else(|| format!("nodes are 1 to {COUNT}: {:?}", text.trim()))?;
        Ok::<_, String>((*action, node))
    });
    Ok(Step {
        wait: wait.map_err(|_| wrong())?,
        action: action.transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_times_with_deeds() {
        let script: Script = "3s kill 2, 500ms revive 2,2s".parse().unwrap();
        let step = |ms, action| Step {
            wait: Duration::from_millis(ms),
            action,
        };
        let expected = [
            step(3_000, Some((Action::Kill, 2))),
            step(500, Some((Action::Revive, 2))),
            step(2_000, None),
        ];
        assert_eq!(script.0, expected);
    }

    #[test]
    fn errors_say_what_is_allowed() {
        for (text, part) in [
            ("", "none of"),
            ("3", "none of"),
            ("xs", "none of"),
            ("3s kill", "none of"),
            ("3s eat 2", "kill, pause, resume, revive, slow, heal"),
            ("3s kill 4", "1 to 3"),
        ] {
            let error = text.parse::<Script>().unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
