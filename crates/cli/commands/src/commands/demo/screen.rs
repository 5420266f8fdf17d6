//! The picture: a pure function of a [`Scene`].
//!
//! It fits into 80 by 24 cells, and every colour has a word with the same meaning.

use std::fmt;
use std::time::Duration;

use ratatui::buffer::Buffer;
use ratatui::layout::{Constraint, Layout, Margin, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Sparkline, Widget};

use super::load::STEADY;
use super::nodes::{NodeProcess, Process};
use super::numbers::Totals;
use super::story::ClusterState;
use crate::commands::cluster;

/// Slices of time that the widest screen shows.
pub const HISTORY: usize = 300;

const LABEL: usize = 17;
const CELL: usize = 20;

/// Something that happened.
#[derive(Clone, Debug)]
pub struct Event {
    /// When, since the demo began.
    pub at: Duration,
    /// A sentence about it.
    pub text: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:6.1} s  {}", self.at.as_secs_f64(), self.text)
    }
}

/// Everything that is drawn.
#[derive(Debug)]
pub struct Scene<'a> {
    /// The selected node, to which keys apply.
    pub chosen: i32,
    /// The processes.
    pub nodes: Vec<NodeProcess>,
    /// The cluster.
    pub seen: &'a ClusterState,
    /// Counts of the records.
    pub totals: Totals,
    /// Records acknowledged in each slice of time, the newest at the end.
    pub history: Vec<u64>,
    /// Records acknowledged in the last second.
    pub rate: u64,
    /// The longest pause of writes since `trouble`.
    pub pause: Duration,
    /// The last event that can delay writes.
    pub trouble: &'a str,
    /// The events, the newest at the end.
    pub events: &'a [Event],
}

/// A length of time, for people.
pub fn span(time: Duration) -> String {
    match time.as_millis() {
        ms @ ..1_000 => format!("{ms} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

/// With a comma between thousands.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A row of the table: its label, and a cell for each node or number.
fn row<'a>(label: &str, cells: impl IntoIterator<Item = Span<'a>>) -> Line<'a> {
    let mut line = Line::from(format!("{label:LABEL$}").dim());
    for cell in cells {
        let room = CELL.saturating_sub(cell.width());
        line.push_span(cell);
        line.push_span(" ".repeat(room));
    }
    line
}

impl Scene<'_> {
    fn table(&self) -> Text<'static> {
        let names = self.nodes.iter().map(|node| {
            let name = format!(" node {} ", node.id);
            match node.id == self.chosen {
                true => name.bold().reversed(),
                false => name.bold(),
            }
        });
        let mut rows = vec![
            row("", names),
            row("state", self.nodes.iter().map(|node| self.state(node))),
            row(
                "metadata",
                self.nodes.iter().map(|node| self.quorum_role(node)),
            ),
            row(
                "clients",
                self.nodes
                    .iter()
                    .map(|node| format!(" {}", node.address).dim()),
            ),
        ];
        rows.extend(self.seen.partitions.iter().map(|partition| {
            let role = |node: &NodeProcess| match node.id {
                id if id == partition.leader => " leads".cyan().bold(),
                id if partition.in_sync.contains(&id) => " in sync".into(),
                _ => " behind".yellow(),
            };
            let label = format!("partition {}", partition.index);
            row(&label, self.nodes.iter().map(role))
        }));
        rows.into()
    }

    fn state(&self, node: &NodeProcess) -> Span<'static> {
        let is_degraded = self.seen.degraded.contains(&node.id);
        match node.process {
            Process::Runs if is_degraded && node.is_slow => " degraded: slow".red().bold(),
            Process::Runs if is_degraded => " degraded".yellow().bold(),
            Process::Runs if node.is_slow => " slow disk".yellow().bold(),
            Process::Runs if self.seen.serves(node.id) => " serving".green(),
            Process::Runs => " coming back".yellow(),
            Process::Paused => " paused".yellow().bold(),
            Process::Ended => " killed".red().bold(),
        }
    }

    /// The role in the metadata quorum.
    fn quorum_role(&self, node: &NodeProcess) -> Span<'static> {
        let member = self.seen.node(node.id);
        let member = member.filter(|_| node.process == Process::Runs);
        let part = member.map_or("absent", |member| {
            cluster::quorum_role(&self.seen.status, member)
        });
        format!(" {part}").into()
    }

    fn records(&self) -> Text<'static> {
        let Totals {
            acknowledged,
            read,
            lost,
            ..
        } = self.totals;
        let number = |number| format!(" {}", grouped(number)).bold();
        let lost = match lost {
            0 => number(0).green(),
            lost => number(lost).red().reversed(),
        };
        let pause = format!(" {}", span(self.pause)).bold();
        vec![
            row(
                "",
                [" acknowledged", " read", " lost"].map(|name| name.dim()),
            ),
            row("records", [number(acknowledged), number(read), lost]),
            row(
                "longest pause",
                [pause, format!(" since {}", self.trouble).into()],
            ),
        ]
        .into()
    }

    /// The newest events that fit.
    fn news(&self, lines: usize) -> Text<'_> {
        let newest = self.events.len().saturating_sub(lines);
        let mut lines = Text::default();
        for event in &self.events[newest..] {
            let at = format!("{:.1} s", event.at.as_secs_f64());
            let at = format!("{at:LABEL$} ").dim();
            lines.push_line(Line::from(vec![at, event.text.as_str().into()]));
        }
        lines
    }

    fn keys(&self) -> Line<'static> {
        let process = self.nodes.iter().find(|node| node.id == self.chosen);
        let is_slow = process.is_some_and(|node| node.is_slow);
        let disk = if is_slow { "heal disk" } else { "slow disk" };
        let while_running = [("k", "kill"), ("p", "pause"), ("s", disk)];
        let possible: &[_] = match process.map(|node| node.process) {
            Some(Process::Runs) => &while_running,
            Some(Process::Paused) => &[("k", "kill"), ("p", "resume")],
            _ => &[("r", "revive")],
        };
        let keys = [("1 2 3", "choose a node")].into_iter();
        let keys = keys.chain(possible.iter().copied()).chain([("q", "quit")]);
        keys.flat_map(|(key, what)| [key.bold(), format!(" {what}    ").into()])
            .collect()
    }
}

impl Widget for &Scene<'_> {
    fn render(self, area: Rect, buf: &mut Buffer) {
        let (table, records) = (self.table(), self.records());
        let height =
            |text: &Text<'_>| Constraint::Length(u16::try_from(text.height()).unwrap_or(u16::MAX));
        let gap = Constraint::Length(1);
        let [title, _, nodes, _, writes, _, numbers, _, news, _, keys] = Layout::vertical([
            gap,
            gap,
            height(&table),
            gap,
            Constraint::Length(2),
            gap,
            height(&records),
            gap,
            Constraint::Fill(1),
            gap,
            gap,
        ])
        .areas(area.inner(Margin::new(1, 0)));
        let name = format!("{:LABEL$} ", "dlog demo").bold();
        let running = self.nodes.iter().find(|it| it.process == Process::Runs);
        let console = running.map(|it| format!("; console: http://{}", it.http));
        let title_line = vec![
            name,
            "kill a node, lose nothing".into(),
            console.unwrap_or_default().into(),
        ];
        Line::from(title_line).render(title, buf);
        table.render(nodes, buf);
        let label = u16::try_from(LABEL + 1).unwrap_or(u16::MAX);
        let [label, bars] =
            Layout::horizontal([Constraint::Length(label), Constraint::Fill(1)]).areas(writes);
        let rate = format!("{} a second", grouped(self.rate));
        Text::from(vec!["writes".dim().into(), rate.dim().into()]).render(label, buf);
        let fit = self.history.len().saturating_sub(usize::from(bars.width));
        Sparkline::default()
            .data(&self.history[fit..])
            .max(STEADY)
            .style(Style::new().fg(Color::Green))
            .render(bars, buf);
        records.render(numbers, buf);
        self.news(usize::from(news.height)).render(news, buf);
        self.keys().render(keys, buf);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use crate::commands::demo::story::tests::seen;

    const SCREEN: &str = "
 dlog demo         kill a node, lose nothing; console: http://127.0.0.1:20000

                   node 1              node 2              node 3
 state             serving             killed              paused
 metadata          controller          absent              absent
 clients           127.0.0.1:20000     127.0.0.1:20000     127.0.0.1:20000
 partition 0       leads               behind              in sync
 partition 1       in sync             behind              leads
 partition 2       in sync             behind              leads

 writes            █████████████████████████████████████████████████████████  █
 1,200 a second    █████████████████████████████████████████████████████████ ██

                   acknowledged        read                lost
 records           1,234,567           999                 0
 longest pause     140 ms              since node 2 was killed

 5.2 s             event 5
 6.3 s             event 6
 7.3 s             event 7
 8.4 s             event 8
 9.4 s             event 9

 1 2 3 choose a node    r revive    q quit";

    fn node(id: i32, process: Process) -> NodeProcess {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 20_000));
        NodeProcess {
            id,
            process,
            is_slow: false,
            address,
            http: address,
        }
    }

    fn drawn(scene: &Scene<'_>, width: u16, height: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let draw = |frame: &mut ratatui::Frame<'_>| frame.render_widget(scene, frame.area());
        terminal.draw(draw).unwrap();
        let buffer = terminal.backend().buffer();
        let lines = buffer.content().chunks(usize::from(width));
        let line = |cells: &[ratatui::buffer::Cell]| {
            cells.iter().map(|cell| cell.symbol()).collect::<String>()
        };
        lines
            .map(|cells| line(cells).trim_end().to_owned())
            .collect()
    }

    #[test]
    fn the_screen_says_everything_without_colours() {
        let seen = seen(Some(1), &[(1, &[1, 3]), (3, &[1, 3]), (3, &[1, 3])]);
        let events: Vec<_> = (1..=9)
            .map(|second| Event {
                at: Duration::from_millis(second * 1_050),
                text: format!("event {second}"),
            })
            .collect();
        let mut history = vec![STEADY; HISTORY];
        history[HISTORY - 3] = 0;
        history[HISTORY - 2] = STEADY / 2;
        let scene = Scene {
            chosen: 2,
            nodes: vec![
                node(1, Process::Runs),
                node(2, Process::Ended),
                node(3, Process::Paused),
            ],
            seen: &seen,
            totals: Totals {
                acknowledged: 1_234_567,
                read: 999,
                ..Totals::default()
            },
            history,
            rate: 1_200,
            pause: Duration::from_millis(140),
            trouble: "node 2 was killed",
            events: &events,
        };
        let drawn = format!("\n{}", drawn(&scene, 80, 24).join("\n"));
        assert_eq!(drawn, SCREEN, "{drawn}");
    }

    #[test]
    fn any_size_is_drawn_when_little_is_known() {
        let mut seen = seen(None, &[(-1, &[])]);
        seen.status.nodes.clear();
        let scene = Scene {
            chosen: 1,
            nodes: vec![node(1, Process::Runs)],
            seen: &seen,
            totals: Totals::default(),
            history: Vec::new(),
            rate: 0,
            pause: Duration::ZERO,
            trouble: "the start",
            events: &[],
        };
        for (width, height) in [(1, 1), (20, 5), (80, 10), (300, 100)] {
            drawn(&scene, width, height);
        }
        assert!(
            drawn(&scene, 80, 24)
                .iter()
                .any(|line| line.contains("coming back"))
        );
    }

    #[test]
    fn a_degraded_node_shows_its_state_and_the_key_that_heals_it() {
        let mut seen = seen(Some(2), &[(2, &[2, 3])]);
        seen.degraded.insert(1);
        let scene = Scene {
            chosen: 1,
            nodes: vec![NodeProcess {
                is_slow: true,
                ..node(1, Process::Runs)
            }],
            seen: &seen,
            totals: Totals::default(),
            history: Vec::new(),
            rate: 0,
            pause: Duration::ZERO,
            trouble: "the start",
            events: &[],
        };
        let drawn = drawn(&scene, 80, 24).join("\n");
        assert!(drawn.contains("degraded: slow"), "{drawn}");
        assert!(drawn.contains("s heal disk    q quit"), "{drawn}");
    }

    #[test]
    fn numbers_are_for_people() {
        let texts = [0, 999, 1_000, 1_234_567].map(grouped);
        assert_eq!(texts, ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(span(Duration::from_millis(999)), "999 ms");
        assert_eq!(span(Duration::from_millis(2_449)), "2.4 s");
    }
}
