//! An open cluster becomes one with TLS, logins and ACLs while a client writes, as `docs/SECURITY.md` describes it.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use dlog_system_tests::command::json_lines;
use dlog_system_tests::network::Network;
use dlog_system_tests::process::{Guarded, must, signal};
use dlog_system_tests::server::{Launched, ServerOptions, binary};
use dlog_system_tests::wait_for;
use rustix::process::Signal;

const NODES: usize = 3;

/// Commands of `dlog` for some addresses, with a login or without.
struct Commands {
    brokers: String,
    login: Option<PathBuf>,
}

impl Commands {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary().unwrap());
        command.args(args).args(["-b", &self.brokers]);
        if let Some(login) = &self.login {
            command.arg("--command-config").arg(login);
        }
        command
    }

    fn run(&self, args: &[&str]) -> String {
        must(&mut self.command(args)).unwrap()
    }

    /// Waits until all nodes serve, and all replicas are in sync.
    fn until_whole(&self) {
        wait_for("a whole cluster", || {
            thread::sleep(Duration::from_millis(100));
            let status = must(&mut self.command(&["cluster", "status", "--json"])).ok()?;
            let status = json_lines(&status).ok()?.pop()?;
            let nodes = status["nodes"].as_array()?.iter();
            let serve = nodes.filter(|node| node["life"] == "active").count() == NODES;
            let is_zero = |name: &str| status[name]["count"] == 0;
            (serve && is_zero("without_leader") && is_zero("behind")).then_some(())
        })
        .unwrap();
    }
}

/// A client that writes numbers, from a first one on, until it is stopped.
struct Writer {
    child: Guarded,
    lines: JoinHandle<usize>,
    is_done: Arc<AtomicBool>,
    written: Arc<AtomicUsize>,
}

impl Writer {
    fn start(commands: &Commands, first: usize) -> Self {
        let mut child = commands.command(&["produce", "numbers", "--acks", "all"]);
        let mut child = Guarded(child.stdin(Stdio::piped()).spawn().unwrap());
        let mut input = child.stdin.take().unwrap();
        let is_done = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicUsize::new(0));
        let (stop, count) = (is_done.clone(), written.clone());
        let lines = thread::spawn(move || {
            let mut next = first;
            while !stop.load(Ordering::Relaxed) {
                if writeln!(input, "{next}").is_err() {
                    break;
                }
                next += 1;
                count.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(5));
            }
            next
        });
        Self {
            child,
            lines,
            is_done,
            written,
        }
    }

    /// Ends the input. Returns the number after the last one.
    fn stop(mut self) -> usize {
        self.is_done.store(true, Ordering::Relaxed);
        let next = self.lines.join().unwrap();
        assert!(self.child.wait().unwrap().success(), "a write failed");
        assert!(self.written.load(Ordering::Relaxed) > 0);
        next
    }
}

struct Nodes {
    dir: PathBuf,
    addresses: Vec<Ipv4Addr>,
    running: Vec<Option<Launched>>,
    /// The value of `kafka` for the next start of each node.
    listeners: Vec<String>,
}

impl Nodes {
    fn at(&self, port: u16) -> String {
        let all = self.addresses.iter().map(|ip| format!("{ip}:{port}"));
        all.collect::<Vec<_>>().join(",")
    }

    fn config(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node-{node}.toml"))
    }

    /// Sets the listeners and the other settings of a node. The listeners need a restart.
    fn configure(&mut self, node: usize, listeners: &[(&str, u16)], settings: &[(&str, &str)]) {
        let ip = self.addresses[node];
        let listeners = listeners
            .iter()
            .map(|(name, port)| format!("{name}://{ip}:{port}"));
        self.listeners[node] = listeners.collect::<Vec<_>>().join(",");
        let join = self.at(9093);
        let mut text = format!("peer = \"{ip}:9093\"\njoin = \"{join}\"\n");
        for (name, value) in settings {
            text += &format!("\"{name}\" = \"{value}\"\n");
        }
        std::fs::write(self.config(node), text).unwrap();
    }

    fn start(&mut self, node: usize) {
        let options = ServerOptions::of(binary().unwrap(), self.dir.join(format!("data-{node}")));
        let config = self.config(node).display().to_string();
        let options = options
            .set("config", config)
            .set("kafka", &self.listeners[node])
            .set("http", format!("{}:9644", self.addresses[node]));
        self.running[node] = Some(options.launch().unwrap());
    }

    fn send(&mut self, node: usize, sent: Signal) {
        let node = self.running[node].as_mut().unwrap();
        signal(node.child(), sent).unwrap();
    }

    fn restart(&mut self, node: usize) {
        self.send(node, Signal::TERM);
        let mut stopped = self.running[node].take().unwrap();
        assert!(stopped.child().wait().unwrap().success());
        self.start(node);
        self.running[node].as_mut().unwrap().ready().unwrap();
    }

    fn log(&self, node: usize) -> String {
        self.running[node].as_ref().unwrap().log().unwrap()
    }
}

fn metric(address: Ipv4Addr, name: &str) -> Option<f64> {
    let url = format!("http://{address}:9644/metrics");
    let text = must(Command::new("curl").args(["-sf", &url])).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
fn an_open_cluster_is_secured_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let network = Network::loopback(NODES);
    let addresses: Vec<_> = (0..NODES).map(|host| network.address(host)).collect();
    let mut nodes = Nodes {
        dir: folder.path().to_owned(),
        running: (0..NODES).map(|_| None).collect(),
        listeners: vec![String::new(); NODES],
        addresses,
    };
    let (open, secured) = ([("PLAINTEXT", 9092)], [("SASL_SSL", 9094)]);
    let both = [open[0], secured[0]];
    for node in 0..NODES {
        nodes.configure(node, &open, &[]);
        nodes.start(node);
    }
    let open_clients = Commands {
        brokers: nodes.at(9092),
        login: None,
    };
    open_clients.until_whole();
    open_clients.run(&["topic", "create", "numbers", "--partitions", "3"]);
    let writer = Writer::start(&open_clients, 0);

    // Certificates, and a second listener. One node after the other.
    let tls = folder.path().join("tls");
    let mut secure = Command::new(binary().unwrap());
    secure.args(["cluster", "secure"]).arg(&tls);
    for (node, ip) in nodes.addresses.iter().enumerate() {
        secure.arg("--node").arg(format!("n{node}={ip}"));
    }
    must(&mut secure).unwrap();
    let settings = |node: usize, security: &str, has_admin: bool| {
        let dir = tls.join(format!("n{node}"));
        let mut settings = vec![
            ("tls.dir", dir.display().to_string()),
            ("peer.security", security.to_owned()),
            ("super.users", "User:admin".to_owned()),
        ];
        if has_admin {
            settings.push(("dlog.admin.file", dir.join("admin").display().to_string()));
        }
        settings
    };
    let configure =
        |nodes: &mut Nodes, node: usize, listeners: &[(&str, u16)], security, has_admin| {
            let settings = settings(node, security, has_admin);
            let settings: Vec<_> = settings
                .iter()
                .map(|(name, value)| (*name, &**value))
                .collect();
            nodes.configure(node, listeners, &settings);
        };
    for node in 0..NODES {
        configure(&mut nodes, node, &both, "migrate", false);
        nodes.restart(node);
        open_clients.until_whole();
    }
    wait_for("nodes that use TLS among themselves", || {
        thread::sleep(Duration::from_millis(100));
        let open = nodes.addresses.iter();
        let mut open = open.map(|ip| metric(*ip, "dlog_peer_plaintext_connections"));
        open.all(|count| count == Some(0.0)).then_some(())
    })
    .unwrap();

    // Only TLS between nodes, and the administrator.
    for node in 0..NODES {
        configure(&mut nodes, node, &both, "tls", true);
        nodes.send(node, Signal::HUP);
    }
    open_clients.until_whole();
    let admin = Commands {
        brokers: nodes.at(9094),
        login: Some(tls.join("client.properties")),
    };
    wait_for("the administrator", || {
        // The controller accepts users only after it has read its own settings again.
        for node in 0..NODES {
            nodes.send(node, Signal::HUP);
        }
        thread::sleep(Duration::from_millis(200));
        must(&mut admin.command(&["user", "list"])).ok()
    })
    .unwrap();

    // The ACLs are tried before they count.
    admin.run(&["acl", "mode", "watch", "--yes"]);
    let password = folder.path().join("password");
    std::fs::write(&password, "secret of the writer").unwrap();
    let password = password.display().to_string();
    admin.run(&["user", "add", "writer", "--password-file", &password]);
    let next = writer.stop();
    let login = folder.path().join("writer.properties");
    let of_admin = std::fs::read_to_string(tls.join("client.properties")).unwrap();
    let jaas = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"writer\" password=\"secret of the writer\";";
    let of_writer = of_admin
        .lines()
        .map(|line| match line.starts_with("sasl.jaas.config") {
            true => jaas,
            false => line,
        });
    std::fs::write(&login, of_writer.collect::<Vec<_>>().join("\n")).unwrap();
    let clients = Commands {
        brokers: nodes.at(9094),
        login: Some(login),
    };
    let writer = Writer::start(&clients, next);
    // WRITE is the last right that a producer asks for.
    let denied = wait_for("the denial of a write", || {
        thread::sleep(Duration::from_millis(100));
        // The command fails when a busy node does not report in time.
        let denied = must(&mut admin.command(&["acl", "denied"])).ok()?;
        let is_complete = denied.contains("User:writer --operation write ");
        is_complete.then_some(denied)
    });
    let denied = denied.unwrap();
    // The commands in the list allow what was denied.
    let commands = denied.lines().filter(|line| line.contains("writer"));
    let commands = commands.collect::<Vec<_>>().join("\n");
    let program = binary().unwrap();
    let path = format!("{}:/usr/bin:/bin", program.parent().unwrap().display());
    let mut shell = Command::new("sh");
    shell.args(["-ec", &commands]).env("PATH", path);
    shell.env("DLOG_BOOTSTRAP", &admin.brokers);
    must(shell.env("DLOG_COMMAND_CONFIG", admin.login.as_ref().unwrap())).unwrap();
    admin.run(&["acl", "mode", "on", "--yes"]);

    // Without the open listener.
    for node in 0..NODES {
        configure(&mut nodes, node, &secured, "tls", true);
        nodes.restart(node);
        admin.until_whole();
    }
    let end = writer.stop();
    let read = admin.run(&["consume", "numbers", "--from", "beginning"]);
    let mut read: Vec<usize> = read.lines().map(|line| line.parse().unwrap()).collect();
    read.sort_unstable();
    assert!(read.iter().copied().eq(0..end), "{} of {end}", read.len());
    must(&mut open_clients.command(&["topic", "list"])).unwrap_err();
    for node in 0..NODES {
        assert!(!nodes.log(node).contains("panicked"), "node {node}");
    }
}
