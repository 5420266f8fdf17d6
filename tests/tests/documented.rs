//! Runs the commands of the README and of the manual exactly as written, one after the other in a shell. They run in
//! namespaces of their own, where the documented ports are free. The output that a page shows must match the actual output.
//!
//! New commands in a document usually need no change here. [`Session::run_as_documented`] has the exceptions: commands that need
//! preparation, or do not end with success.

mod examples;

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use dlog_system_tests::network::Network;
use dlog_system_tests::process::{Guarded, is_installed};
use dlog_system_tests::server::binary;
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{CONDITION_TIMEOUT, skip};
use dlog_test_clients::manual::Manual;

use self::examples::Example;
use crate::transaction_command::{coordinator, init};

/// Starts a program with files and processes of its own.
const IN_NAMESPACES: &str = "unshare --mount --pid --fork --kill-child --mount-proc";
/// Marks the exit code of a command in the output.
const ENDED: &str = "\u{1}ended ";
/// Sends the log of a server to the standard error of the test, which keeps it out of the output of other commands.
const LOG_TO_TEST: &str = "2>&3";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Hosts of the documents, which are those of the network.
const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// Documents whose commands run in one session, in this order. The first command of the manual starts the cluster that the
/// others use.
const SESSIONS: [&[&str]; 2] = [
    &[
        "README.md",
        "docs/SCHEMAS.md",
        "docs/QUEUES.md",
        "docs/KEY_LOOKUP.md",
        "docs/TUTORIAL.md",
    ],
    &[
        "docs/CLUSTERS.md",
        "docs/OPERATIONS.md",
        "docs/COMMAND_LINE.md",
        "docs/DURABILITY.md",
        "docs/MONITORING.md",
    ],
];

/// A shell on a host. All processes that it starts end with it.
struct Shell {
    process: Guarded,
    lines: Receiver<String>,
    /// The most recent output of each command.
    outputs: HashMap<String, String>,
}

impl Shell {
    fn new(network: &Network, host: usize, folder: &Path) -> Self {
        let home = folder.join(HOSTS[host]);
        std::fs::create_dir_all(&home).unwrap();
        let mut words = network.starter(host);
        words.extend(IN_NAMESPACES.split(' ').map(Into::into));
        words.extend(["bash", "--norc"].map(Into::into));
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new(&words[0]);
        shell
            .args(&words[1..])
            .current_dir(&home)
            .env("HOME", &home)
            .env("TMPDIR", &home)
            .env("PATH", format!("{}:{path}", folder.join("bin").display()))
            .env_remove("XDG_DATA_HOME")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = Guarded(shell.spawn().unwrap());
        let output = BufReader::new(process.stdout.take().unwrap());
        let (send, lines) = channel();
        thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| send.send(line))
        });
        let mut shell = Self {
            process,
            lines,
            outputs: HashMap::new(),
        };
        let hosts = folder.join("hosts");
        shell.run(&format!(
            "exec 3>&2 2>&1; set -m; mount --bind {} /etc/hosts",
            hosts.display()
        ));
        shell
    }

    fn say(&mut self, text: &str) {
        let input = self.process.stdin.as_mut().unwrap();
        input.write_all(text.as_bytes()).unwrap();
        input.flush().unwrap();
    }

    /// Reads lines up to one with this beginning. Returns the rest of that line, and the lines
    /// before it.
    fn until(&self, begin: &str) -> (String, Vec<String>) {
        let mut before = Vec::new();
        loop {
            // A benchmark prints nothing before its end.
            let line = self.lines.recv_timeout(CONDITION_TIMEOUT * 10);
            let line = line.unwrap_or_else(|_| panic!("no line with {begin:?}: {before:#?}"));
            match line.strip_prefix(begin) {
                Some(rest) => return (rest.to_owned(), before),
                None => before.push(line),
            }
        }
    }

    /// Runs a line to its end. Returns the exit code and the output.
    fn ends(&mut self, line: &str) -> (i32, String) {
        println!("$ {line}");
        // In braces, since the line may end with a comment.
        self.say(&format!(
            "{{ {line}\n}} </dev/null; printf '\\n{ENDED}%s\\n' $?\n"
        ));
        let (code, said) = self.until(ENDED);
        // A log that is dumped is long.
        said.iter().take(50).for_each(|line| println!("{line}"));
        let output = said.join("\n");
        self.outputs.insert(line.to_owned(), output.clone());
        (code.parse().unwrap(), output)
    }

    /// Repeats a line until it succeeds.
    fn repeat_until_success(&mut self, line: &str) {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        while self.ends(line).0 != 0 {
            assert!(Instant::now() < deadline, "{line}: {}", self.outputs[line]);
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Runs a line that must succeed.
    fn run(&mut self, line: &str) {
        let (code, said) = self.ends(line);
        assert_eq!(code, 0, "{line}: {said}");
    }

    /// Starts a line that does not end by itself, and waits for an output line with this beginning.
    fn begin(&mut self, line: &str, written: &str) {
        println!("$ {line}");
        self.say(&format!("{{ {line}\n}} </dev/null &\n"));
        self.until(written);
    }

    /// Runs a line that starts servers in the background, and waits until they are ready.
    fn start_servers(&mut self, line: &str, count: usize) {
        println!("$ {line}");
        self.say(&format!("{line}\n"));
        let mut ready: Vec<_> = (0..count)
            .map(|_| format!("ready {}", self.until("ready ").0))
            .collect();
        ready.sort();
        self.outputs.insert(line.to_owned(), ready.join("\n"));
    }

    fn interrupt(&mut self) {
        self.run("kill -INT %%; wait %% || true");
    }
}

/// Shells on the hosts of a network. They run the commands of the documents.
struct Session<'a> {
    network: &'a Network,
    shells: Vec<Shell>,
}

impl Session<'_> {
    /// Runs an example and compares its output. A query is repeated until the cluster has reached the documented state.
    fn check(&mut self, example: &Example) {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let mut outputs = Vec::new();
            for line in &example.commands {
                self.run_as_documented(line);
                outputs.extend(self.shells[0].outputs.remove(line));
            }
            let output = outputs.join("\n");
            if example.accepts(&output) {
                return;
            }
            assert!(
                example.is_query() && Instant::now() < deadline,
                "{example:#?} printed:\n{output}"
            );
            thread::sleep(RETRY_INTERVAL);
        }
    }

    fn run_as_documented(&mut self, line: &str) {
        let shell = &mut self.shells[0];
        match line {
            // The program that was built, as Cargo would start it.
            _ if line.starts_with("cargo run --release") => {
                shell.begin(&format!("dlog {LOG_TO_TEST}"), "ready ");
                // A reader runs it in another terminal, where the tutorial's `kill` and `wait` do not reach it.
                shell.run("disown");
            }
            _ if line.starts_with("dlog serve") && line.ends_with(".log &") => {
                shell.start_servers(line, 1);
            }
            // This command started the test itself.
            _ if line.starts_with("cargo xtask test") => {}
            // It has its own test.
            _ if line.starts_with("dlog demo") => {}
            _ if line.starts_with("for n in 1 2 3; do dlog serve") => {
                shell.start_servers(line, 3);
            }
            _ if line.contains("--join h1:9093") => {
                for shell in &mut self.shells {
                    // Servers of the document before may still be ending.
                    shell.repeat_until_success("! (: < /dev/tcp/127.0.0.1/9092) 2> /dev/null");
                    println!("$ {line}");
                    shell.say(&format!("{line} {LOG_TO_TEST} &\n"));
                }
                let shells = self.shells.iter();
                shells.for_each(|shell| drop(shell.until("ready ")));
            }
            _ if line.contains(" --follow") && !line.contains(" --count") => {
                shell.begin(line, "{");
                shell.interrupt();
            }
            _ if line.starts_with("dlog produce orders -k :") => {
                shell.run(
                    "printf 'a:1\\nb:2\\n' > first.txt; echo c:3 > second.txt; seq 500 > lines.txt",
                );
                shell.run(line);
            }
            _ if line.starts_with("dlog group list") => {
                shell.run("dlog topic create old");
                for topic in ["orders", "old"] {
                    shell.run(&format!(
                        "dlog group reset-offsets billing --topic {topic} --to-latest --execute"
                    ));
                }
                shell.run(line);
            }
            _ if line.starts_with("dlog transaction describe payments-1") => {
                thread::scope(|threads| {
                    let client = threads.spawn(|| {
                        self.network.enter(0).unwrap();
                        let open = |host: usize| {
                            let address = (self.network.address(host), 9092);
                            Connection::open(address.into()).unwrap()
                        };
                        let at = coordinator(&mut open(0), "payments-1");
                        let host = HOSTS.iter().position(|name| at.starts_with(name));
                        let host = host.unwrap_or_else(|| panic!("{at} is none of the hosts"));
                        init(&mut open(host), Some("payments-1"));
                    });
                    client.join().unwrap();
                });
                shell.run(line);
            }
            // The nodes have just found each other.
            "dlog cluster status" => shell.repeat_until_success(line),
            "dlog cluster safe-to-stop N" => {
                shell.repeat_until_success("dlog cluster safe-to-stop 2");
            }
            "dlog cluster demote N" | "dlog cluster undemote N" => {
                shell.run(&line.replace('N', "2"));
            }
            // No other node could take over its data.
            "dlog cluster remove N" => {
                shell.run("dlog topic create full --replicas 3");
                let (code, said) = shell.ends("dlog cluster remove 3");
                assert!(
                    code == 1 && said.contains("add a node first"),
                    "{code}, {said}"
                );
                shell.run("dlog topic delete full");
            }
            "dlog cluster verify [TOPIC…]" => shell.run("dlog cluster verify"),
            "dlog cluster force-quorum --data-dir D --others-are-lost" => {
                shell.run("dlog cluster force-quorum --data-dir data --others-are-lost");
            }
            // There is no hanging transaction.
            _ if line.starts_with("dlog transaction abort") => {
                let (code, said) = shell.ends(line);
                assert!(code == 1 && said.contains("4711"), "{line}: {code}, {said}");
            }
            // They measure a cluster in which nothing changes, and end when a node that was held up loses its partitions.
            _ if line.starts_with("dlog bench") => {
                assert!((0..5).any(|_| shell.ends(line).0 == 0), "{line}");
            }
            // What it finds depends on this machine.
            _ if line.starts_with("dlog doctor") => {
                let (code, said) = shell.ends(line);
                assert!(code < 2 && said.lines().count() > 5, "{line}: {said}");
            }
            // These are for the time when the server is stopped.
            _ if line.starts_with("dlog log verify") => {
                shell.run("kill %1; wait %1; ln -s .local/share/dlog data");
                shell.run(line);
            }
            _ => shell.run(line),
        }
    }
}

#[test]
fn documented_commands_work_as_they_stand_there() {
    run_manual(&Manual::Current(repository()));
}

#[test]
fn commands_of_the_released_manual_still_work() {
    run_manual(&Manual::released(&repository()).unwrap());
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn run_manual(manual: &Manual) {
    let network = Network::new(HOSTS.len()).unwrap();
    let mut apart = IN_NAMESPACES.split(' ').chain(["true"]);
    let apart = Command::new(apart.next().unwrap()).args(apart).status();
    if !network.can_lose() || !apart.is_ok_and(|status| status.success()) {
        return skip(
            "the commands of the manual",
            "this user may not make namespaces",
        );
    }
    let folder = tempfile::tempdir().unwrap();
    let bin = folder.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    std::os::unix::fs::symlink(binary().unwrap(), bin.join("dlog")).unwrap();
    let hosts = HOSTS.iter().enumerate();
    let hosts = hosts.map(|(i, name)| format!("{} {name}\n", network.address(i)));
    let hosts = "127.0.0.1 localhost\n".to_owned() + &hosts.collect::<String>();
    std::fs::write(folder.path().join("hosts"), hosts).unwrap();
    for documents in SESSIONS {
        let shells = (0..HOSTS.len()).map(|host| {
            let home = folder.path().join(documents[0].replace('/', "-"));
            std::fs::create_dir_all(&home).unwrap();
            std::fs::copy(folder.path().join("hosts"), home.join("hosts")).unwrap();
            let _ = std::os::unix::fs::symlink(&bin, home.join("bin"));
            Shell::new(&network, host, &home)
        });
        let mut session = Session {
            network: &network,
            shells: shells.collect(),
        };
        let mut examples: Vec<_> = documents
            .iter()
            .flat_map(|it| examples::read(manual.path(), it))
            .collect();
        if let Manual::Released(_) = manual {
            // A benchmark loads the whole machine, so each runs only once.
            let current = documents
                .iter()
                .flat_map(|it| examples::read(&repository(), it));
            let benchmarks: Vec<_> = current.filter(|it| it.runs("dlog bench")).collect();
            examples.retain(|example| benchmarks.iter().all(|it| it.commands != example.commands));
        }
        // Offline tools run after everything that needs a server, and before commands that change its data directory permanently.
        examples.sort_by_key(|example| {
            (
                example.runs("dlog cluster force-quorum"),
                example.runs("dlog log "),
            )
        });
        for example in &examples {
            if example.runs("kcat ") && !is_installed("kcat", "-V") {
                println!("{:?}: kcat is not installed", example.commands);
                continue;
            }
            session.check(example);
        }
    }
}
