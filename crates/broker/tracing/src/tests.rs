use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::{EnvFilter, Layer};

use super::Target;

/// Each line has the target of a logging call, and the name of its event if it has one.
const RELEASED: &str = include_str!("../../../../tests/released/a9d0fbaf/log-targets.txt");

/// Adds the logging calls of a module and of those below it, as pairs of target and event.
fn collect_calls(path: &Path, module: &str, calls: &mut BTreeSet<(String, String)>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            match path.file_stem().unwrap().to_str().unwrap() {
                "lib" | "mod" => collect_calls(&path, module, calls),
                name => collect_calls(&path, &format!("{module}::{name}"), calls),
            }
        }
        return;
    }
    for call in fs::read_to_string(path).unwrap().split("tracing::").skip(1) {
        let mut quoted = call.split('"');
        let head = quoted.next().unwrap();
        if !head.contains("target:") {
            let event = quoted.next().filter(|_| head.ends_with("event = "));
            let target = Target::of(module).as_str().to_owned();
            calls.insert((target, event.unwrap_or_default().to_owned()));
        }
    }
}

#[test]
fn released_directives_select_the_same_events() {
    let broker = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut calls = BTreeSet::new();
    collect_calls(&broker.join("src"), "dlog_broker", &mut calls);
    for entry in fs::read_dir(broker).unwrap() {
        let directory = entry.unwrap().path();
        let name = directory.file_name().unwrap().to_str().unwrap();
        if directory.join("Cargo.toml").exists() && name != "tracing" {
            let krate = format!("dlog_broker_{}", name.replace('-', "_"));
            collect_calls(&directory.join("src"), &krate, &mut calls);
        }
    }
    // A directive also selects the targets below the one that it names.
    let is_selected = |line: &&str| {
        let (directive, event) = line.split_once(' ').unwrap_or((line, ""));
        let mut calls = calls.iter();
        calls.any(|(target, name)| {
            name == event
                && Path::new(&target.replace("::", "/")).starts_with(directive.replace("::", "/"))
        })
    };
    let lost = Vec::from_iter(RELEASED.lines().filter(|line| !is_selected(line)));
    assert!(lost.is_empty(), "add their modules to MOVED: {lost:#?}");
}

#[test]
fn a_target_is_the_path_within_the_crate_unless_the_module_has_moved() {
    for (module, target) in [
        ("dlog_broker", "dlog_broker"),
        ("dlog_broker::preset", "dlog_broker::preset"),
        ("dlog_broker_node::identity", "dlog_broker::identity"),
        (
            "dlog_broker_hosting::repair::replacement",
            "dlog_broker::replacement",
        ),
        (
            "dlog_broker_hosting::repair::replacements",
            "dlog_broker::repair::replacements",
        ),
    ] {
        assert_eq!(Target::of(module).as_str(), target);
    }
}

struct Targets(Arc<Mutex<Vec<&'static str>>>);

impl<S: Subscriber> Layer<S> for Targets {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        self.0.lock().unwrap().push(event.metadata().target());
    }
}

#[test]
fn the_filter_of_an_application_sees_the_translated_target() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let subscriber = tracing_subscriber::registry()
        .with(EnvFilter::new("dlog_broker::tests=info,audit=warn"))
        .with(Targets(seen.clone()));
    tracing::subscriber::with_default(subscriber, || {
        crate::debug!("below the level");
        crate::info!(event = "selected", "selected");
        crate::info!(target: "audit", "below the level of its own target");
        crate::error!(target: "audit", "selected");
    });
    assert_eq!(*seen.lock().unwrap(), ["dlog_broker::tests", "audit"]);
}
