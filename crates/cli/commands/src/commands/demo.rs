//! `dlog demo`: three nodes in one terminal. Records are written and read all the time, while the user kills, pauses, slows and
//! revives nodes with keys, or a script does.
//!
//! `stage` starts and kills the nodes. `numbers`, `story`, `writes` and `screen` are pure functions and state machines.

mod load;
mod nodes;
mod numbers;
mod screen;
mod script;
mod slow_disk;
mod stage;
mod story;
mod svg;
mod writes;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use dlog_cli_common::connection;
use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{self, KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::Rect;
use ratatui::widgets::Widget as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use script::{Action, Script};
use stage::Stage;

/// The script that runs without a terminal.
const SCRIPT: &str = "3s kill 2, 3s revive 2, 3s";
/// The script for the picture, which shows the state shortly after a node was killed.
const PICTURE_SCRIPT: &str = "5s kill 2, 2s";
const PICTURE: Rect = Rect::new(0, 0, 80, 24);
/// The screen is drawn at least this often.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Options of `dlog demo`.
#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Run these steps and print what happens, such as `3s kill 2, 3s revive 2, 2s`. A step is a time to wait, then an action on
    /// a node (kill, pause, resume, revive; slow and heal for its disk). Exit code 1 if a record was lost.
    #[arg(long, value_name = "STEPS")]
    script: Option<Script>,
    /// Write the screen into this file when the script has ended, as an SVG picture.
    #[arg(long, value_name = "FILE", hide = true, value_parser = dlog_cli_common::paths::parser())]
    svg: Option<PathBuf>,
    /// Internal: slow down the disk of a demo node while this file exists.
    #[arg(long, value_name = "FILE", hide = true, value_parser = dlog_cli_common::paths::parser())]
    slow_marker: Option<PathBuf>,
    /// Internal: run as a demo node, with these arguments of `dlog serve`.
    #[arg(last = true, hide = true)]
    node: Vec<OsString>,
}

/// Runs `dlog demo`.
pub fn run(arguments: &DemoArgs) -> Result<ExitCode> {
    if !arguments.node.is_empty() {
        return nodes::become_node(&arguments.node, arguments.slow_marker.as_deref());
    }
    connection::run(async {
        // Dropping the demo ends its nodes and restores the terminal.
        tokio::select! {
            biased;
            ended = end_signal() => ended.map(|()| ExitCode::from(connection::INTERRUPTED)),
            done = demo(arguments) => done,
        }
    })
}

/// Resolves at a signal to end, or when the terminal closes.
async fn end_signal() -> Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    let mut quit = signal(SignalKind::quit())?;
    tokio::select! {
        biased;
        () = connection::stop_signal() => {}
        _ = hangup.recv() => {}
        _ = quit.recv() => {}
    }
    Ok(())
}

async fn demo(arguments: &DemoArgs) -> Result<ExitCode> {
    let script = match (&arguments.script, &arguments.svg) {
        (Some(script), _) => Some(script.clone()),
        (None, Some(_)) => PICTURE_SCRIPT.parse().ok(),
        (None, None) if io::stdin().is_terminal() && io::stdout().is_terminal() => None,
        (None, None) => SCRIPT.parse().ok(),
    };
    connection::note("starting three nodes");
    let mut stage = Stage::set_up(script.is_some()).await?;
    let totals = match script {
        None => {
            show(&mut stage).await?;
            stage.totals()
        }
        Some(script) => {
            play(&mut stage, &script).await?;
            if let Some(path) = &arguments.svg {
                let mut screen = Buffer::empty(PICTURE);
                stage.scene(2).render(PICTURE, &mut screen);
                std::fs::write(path, svg::picture(&screen))
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
            stage.finish().await?
        }
    };
    writeln!(io::stdout(), "{totals}")?;
    Ok(ExitCode::from(u8::from(totals.lost > 0)))
}

/// Runs a script.
async fn play(stage: &mut Stage, script: &Script) -> Result<()> {
    for step in &script.0 {
        stage.watch(step.wait).await?;
        if let Some((action, node)) = step.action {
            ensure!(
                stage.act(action, node)?,
                "cannot {action} node {node} in its state"
            );
        }
    }
    Ok(())
}

/// Restores the terminal when it is dropped.
struct Borrowed;

impl Drop for Borrowed {
    fn drop(&mut self) {
        // On a panic, ratatui's hook has restored the terminal before the message. A second time
        // would overwrite the message.
        if !std::thread::panicking() {
            ratatui::restore();
        }
    }
}

/// Draws the screen and handles keys, until the user quits.
async fn show(stage: &mut Stage) -> Result<()> {
    let _borrowed = Borrowed;
    let mut terminal = ratatui::try_init().context("cannot draw on this terminal")?;
    let mut keys = keys();
    let mut chosen = 1;
    loop {
        terminal.draw(|frame| frame.render_widget(&stage.scene(chosen), frame.area()))?;
        let key = tokio::select! {
            biased;
            key = keys.recv() => key,
            looked = stage.look() => {
                looked?;
                continue;
            }
            () = tokio::time::sleep(REDRAW_INTERVAL) => continue,
        };
        match key.map_or(Some(KeyAction::Quit), key_action) {
            None => {}
            Some(KeyAction::Quit) => return Ok(()),
            Some(KeyAction::Choose(node)) => chosen = node,
            Some(KeyAction::Act(action)) => {
                let is_done = stage.act(action, chosen)?;
                if !is_done && let Some(opposite) = opposite_on_same_key(action) {
                    stage.act(opposite, chosen)?;
                }
            }
        }
    }
}

/// The action of a second press of an action's key.
fn opposite_on_same_key(action: Action) -> Option<Action> {
    match action {
        Action::Pause => Some(Action::Resume),
        Action::Slow => Some(Action::Heal),
        _ => None,
    }
}

/// The keys that are pressed. The thread that waits for them ends with the process.
fn keys() -> mpsc::Receiver<KeyEvent> {
    let (sender, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let key = event.as_key_press_event();
            if key.is_some_and(|key| sender.blocking_send(key).is_err()) {
                return;
            }
        }
    });
    keys
}

/// The action of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyAction {
    Choose(i32),
    Act(Action),
    Quit,
}

fn key_action(key: KeyEvent) -> Option<KeyAction> {
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('c') if is_control => Some(KeyAction::Quit),
        KeyCode::Char('q') | KeyCode::Esc => Some(KeyAction::Quit),
        KeyCode::Char('k') => Some(KeyAction::Act(Action::Kill)),
        KeyCode::Char('r') => Some(KeyAction::Act(Action::Revive)),
        KeyCode::Char('p') => Some(KeyAction::Act(Action::Pause)),
        KeyCode::Char('s') => Some(KeyAction::Act(Action::Slow)),
        KeyCode::Char(digit) => {
            let node = (1..=nodes::COUNT).find(|node| node.to_string() == digit.to_string());
            node.map(KeyAction::Choose)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_ask_for_something() {
        let plain = |key| key_action(KeyEvent::new(key, KeyModifiers::NONE));
        assert_eq!(plain(KeyCode::Char('3')), Some(KeyAction::Choose(3)));
        assert_eq!(plain(KeyCode::Char('4')), None);
        assert_eq!(plain(KeyCode::Char('c')), None);
        assert_eq!(
            plain(KeyCode::Char('s')),
            Some(KeyAction::Act(Action::Slow))
        );
        let stop = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(key_action(stop), Some(KeyAction::Quit));
    }

    #[test]
    fn the_scripts_of_the_demo_are_scripts() {
        for script in [SCRIPT, PICTURE_SCRIPT] {
            assert!(script.parse::<Script>().is_ok());
        }
    }
}
