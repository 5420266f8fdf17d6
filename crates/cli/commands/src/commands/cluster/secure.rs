//! `dlog cluster secure`: the files for a cluster with TLS and logins.
//!
//! Invariants: no file is overwritten, except for certificates and keys of nodes with `--renew`. Files with keys and passwords
//! are readable for their owner only.

use std::fs;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use dlog_cli_common::connection::{client_file, note};
use dlog_env::Random;
use dlog_env::tls::Certificates;
use dlog_metadata::configs::ConfigKind;
use dlog_security::UserName;

use super::authority::{self, Authority, create_public, create_secret};
use crate::commands::password::generate;
use crate::commands::user::user_name;
use crate::config::print::literal;

const KAFKA_PORT: u16 = 9092;
const PEER_PORT: u16 = 9093;
const HTTP_PORT: u16 = 9644;

/// The data folder of the service of systemd, and of the image.
const SERVICE_DATA_DIR: &str = "/var/lib/dlog";

/// Files in the folder of a node.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const CONFIG: &str = "dlog.toml";
const ADMIN: &str = "admin";

/// Files for clients.
const FOR_JAVA: &str = "client.properties";
const FOR_LIBRDKAFKA: &str = "librdkafka.conf";

/// Options of `dlog cluster secure`.
#[derive(Args, Debug)]
pub struct SecureArgs {
    /// Directory for the generated files. If it already contains a CA, that CA issues the certificates.
    #[arg(value_name = "DIR", value_parser = dlog_cli_common::paths::parser())]
    dir: PathBuf,
    /// A node with its host names and addresses; list those that clients use first. May be repeated. The default is one
    /// node for clients on this machine.
    #[arg(long = "node", value_name = "NAME=HOST,ADDRESS", value_parser = node)]
    nodes: Vec<Node>,
    /// Name of the administrator.
    #[arg(long, value_name = "NAME", default_value = "admin", value_parser = user_name, conflicts_with = "renew")]
    admin: UserName,
    /// Data directory of each node. Default: /var/lib/dlog with --node, else a directory beside the node's files.
    #[arg(long, value_name = "DIR", value_parser = dlog_cli_common::paths::parser(), conflicts_with = "renew")]
    data_dir: Option<PathBuf>,
    /// Replace the certificates and keys of the nodes given with --node, or of all nodes by default. Servers load the
    /// new files without a restart.
    #[arg(long)]
    renew: bool,
}

/// A node and the names of its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    /// Name of its folder.
    name: String,
    /// Host names and addresses; at least one.
    hosts: Vec<String>,
}

/// `n1=host,address`, for clap.
fn node(text: &str) -> Result<Node, String> {
    let is_name = |text: &str| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        !text.is_empty() && text.chars().all(is_plain) && !text.starts_with(['.', '-'])
    };
    let (name, hosts) = text.split_once('=').unwrap_or((text, text));
    let hosts: Vec<String> = hosts
        .split(',')
        .map(|host| host.trim().to_owned())
        .collect();
    let is_host = |host: &String| is_name(host) || host.parse::<IpAddr>().is_ok();
    match is_name(name) && hosts.iter().all(is_host) {
        true => Ok(Node {
            name: name.to_owned(),
            hosts,
        }),
        false => Err(format!(
            "{text:?} is not a node: write NAME=HOST,ADDRESS, without ports, such as n1=n1.example,10.0.0.1"
        )),
    }
}

/// Runs `dlog cluster secure`.
pub fn run(arguments: &SecureArgs) -> Result<ExitCode> {
    let dir = std::path::absolute(&arguments.dir)?;
    if arguments.renew {
        renew(&dir, &arguments.nodes)?;
        return Ok(ExitCode::SUCCESS);
    }
    let is_local = arguments.nodes.is_empty();
    let nodes = match is_local {
        true => vec![this_machine()],
        false => arguments.nodes.clone(),
    };
    for node in &nodes {
        let folder = dir.join(&node.name);
        ensure!(
            !folder.exists(),
            "{} exists already: --renew renews its certificate, and --node NAME=HOST adds a node",
            folder.display()
        );
    }
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let is_new = !dir.join(authority::KEY).exists();
    let authority = match is_new {
        true => Authority::create(&dir)?,
        false => Authority::open(&dir)?,
    };
    let join = match is_new {
        true => addresses(&nodes, PEER_PORT),
        // An added node joins the earlier ones. With its own address it would found another cluster.
        false => earlier_peers(&dir).unwrap_or_else(|| {
            note("the directory lists no earlier nodes: if there are some, set join in each new dlog.toml to their addresses");
            addresses(&nodes, PEER_PORT)
        }),
    };
    let admin = &arguments.admin;
    // The other nodes of an existing cluster know its users.
    let password = is_new.then(|| generate(&Random::System));
    for node in &nodes {
        let folder = dir.join(&node.name);
        fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let issued = authority.issue(&node.name, &node.hosts)?;
        create_secret(&folder.join(KEY), &issued.key)?;
        create_public(&folder.join(CERTIFICATE), &issued.certificate)?;
        create_public(&folder.join(authority::CERTIFICATE), &authority.pem)?;
        if let Some(password) = &password {
            create_secret(&folder.join(ADMIN), &format!("{admin}:{password}\n"))?;
        }
        let config = config(arguments, &folder, node, &join, is_new)?;
        create_public(&folder.join(CONFIG), &config)?;
    }
    if let Some(password) = &password {
        let servers = addresses(&nodes, KAFKA_PORT);
        let text = for_java(&servers, admin, password, &authority.pem);
        create_secret(&dir.join(FOR_JAVA), &text)?;
        let text = for_librdkafka(&servers, admin, password, &dir.join(authority::CERTIFICATE));
        create_secret(&dir.join(FOR_LIBRDKAFKA), &text)?;
    }
    print_next_steps(&dir, &nodes, is_local)?;
    Ok(ExitCode::SUCCESS)
}

/// A node for clients on this machine. Its certificate also has the name of the machine, for a later address.
fn this_machine() -> Node {
    let mut hosts = ["127.0.0.1", "localhost", "::1"]
        .map(str::to_owned)
        .to_vec();
    if let Ok(machine) = node(&dlog_cli_common::system::host_name()) {
        hosts.extend(machine.hosts);
    }
    hosts.dedup();
    Node {
        name: "node".to_owned(),
        hosts,
    }
}

/// The list of the nodes' addresses with this port.
fn addresses(nodes: &[Node], port: u16) -> String {
    let all = nodes.iter().map(|node| at(&node.hosts[0], port));
    all.collect::<Vec<_>>().join(",")
}

/// The peer addresses of the nodes that the folder was created for. Their own folders may have moved to their machines.
fn earlier_peers(dir: &Path) -> Option<String> {
    let servers = client_file::read(&dir.join(FOR_JAVA)).ok()?.bootstrap?;
    let hosts = servers
        .split(',')
        .filter_map(|one| dlog_env::without_listener_name(one.trim()).rsplit_once(':'));
    let peers: Vec<_> = hosts
        .map(|(host, _)| format!("{host}:{PEER_PORT}"))
        .collect();
    (!peers.is_empty()).then(|| peers.join(","))
}

/// The nodes that have a certificate in the folder, by name.
fn existing_nodes(dir: &Path) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.path().join(CERTIFICATE).exists() {
            continue;
        }
        let old = Certificates::read(&entry.path())?;
        let hosts = authority::hosts_of(&old);
        // A certificate without the name of nodes belongs to a client.
        if !hosts.is_empty() && hosts.len() < old.names().len() {
            let name = entry.file_name().to_string_lossy().into_owned();
            nodes.push(Node { name, hosts });
        }
    }
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(nodes)
}

/// Replaces the certificates of these nodes, or of all.
fn renew(dir: &Path, named: &[Node]) -> Result<()> {
    let authority = Authority::open(dir)?;
    let nodes = match named {
        [] => {
            existing_nodes(dir).context("to renew single nodes, name them with --node NAME=HOST")?
        }
        named => named.to_vec(),
    };
    ensure!(!nodes.is_empty(), "{} has no nodes", dir.display());
    for node in &nodes {
        let folder = dir.join(&node.name);
        let issued = authority.issue(&node.name, &node.hosts)?;
        // A server that reads between the two replacements keeps its old files, and reads again.
        for (name, text) in [(KEY, &issued.key), (CERTIFICATE, &issued.certificate)] {
            let (path, new) = (folder.join(name), folder.join(format!("{name}.new")));
            create_secret(&new, text)?;
            // The server may run under another account than this command.
            if let Ok(old) = fs::metadata(&path) {
                chown(&new, Some(old.uid()), Some(old.gid()))
                    .and_then(|()| fs::set_permissions(&new, old.permissions()))
                    .inspect_err(|_| drop(fs::remove_file(&new)))
                    .with_context(|| format!("cannot keep the owner of {}", path.display()))?;
            }
            fs::rename(&new, &path)
                .with_context(|| format!("cannot replace {}", path.display()))?;
        }
        writeln!(io::stdout(), "renewed {}", folder.display())?;
    }
    Ok(())
}

/// `host:port`, with an IPv6 address in brackets.
fn at(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// The configuration file of a node.
fn config(
    arguments: &SecureArgs,
    folder: &Path,
    node: &Node,
    join: &str,
    has_admin_file: bool,
) -> Result<String> {
    let (admin, is_local) = (&arguments.admin, arguments.nodes.is_empty());
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    let data_dir = match &arguments.data_dir {
        Some(given) => std::path::absolute(given)?.to_string_lossy().into_owned(),
        None if is_local => path("data"),
        None => SERVICE_DATA_DIR.to_owned(),
    };
    let mut settings = vec![("data.dir", data_dir)];
    if is_local {
        settings.push(("kafka", format!("SASL_SSL://127.0.0.1:{KAFKA_PORT}")));
    } else {
        let advertised = format!("SASL_SSL://{}", at(&node.hosts[0], KAFKA_PORT));
        settings.push(("kafka", format!("SASL_SSL://0.0.0.0:{KAFKA_PORT}")));
        settings.push(("advertised.listeners", advertised));
        settings.push(("peer", at("0.0.0.0", PEER_PORT)));
        settings.push(("join", join.to_owned()));
        // The console asks for a login.
        settings.push(("http", format!("tls://0.0.0.0:{HTTP_PORT}")));
        settings.push(("console.access", "open".to_owned()));
        let names = node
            .hosts
            .iter()
            .filter(|host| host.parse::<IpAddr>().is_err());
        let names: Vec<_> = names.map(String::as_str).collect();
        if !names.is_empty() {
            settings.push(("console.hosts", names.join(",")));
        }
    }
    settings.push(("peer.security", "tls".to_owned()));
    settings.push(("tls.dir", folder.to_string_lossy().into_owned()));
    settings.push(("super.users", format!("User:{admin}")));
    if has_admin_file {
        settings.push(("dlog.admin.file", path(ADMIN)));
    }
    let mut text = format!(
        "# Settings for '{}'. To list all settings, run: dlog config print\n\n",
        node.name
    );
    for (name, value) in settings {
        text += &format!("{name:?} = {}\n", literal(ConfigKind::String, &value));
    }
    Ok(text)
}

/// The settings of Java's clients, and of this program.
fn for_java(servers: &str, admin: &UserName, password: &str, authority: &str) -> String {
    // In this format, a line goes on after a backslash.
    let authority = authority.trim_end().replace('\n', "\\n\\\n  ");
    let admin = admin.as_str().replace('\\', r"\\\\").replace('"', r#"\\""#);
    format!(
        "# The administrator's credentials, for the commands of dlog and Kafka (--command-config) and for clients in Java.\n\
         bootstrap.servers={servers}\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{admin}\" password=\"{password}\";\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.certificates={authority}\n"
    )
}

/// The settings of librdkafka's clients.
fn for_librdkafka(servers: &str, admin: &UserName, password: &str, authority: &Path) -> String {
    format!(
        "# The administrator's credentials, for clients with librdkafka: kcat -F FILE\n\
         bootstrap.servers={servers}\n\
         security.protocol=sasl_ssl\n\
         sasl.mechanisms=SCRAM-SHA-512\n\
         sasl.username={admin}\n\
         sasl.password={password}\n\
         ssl.ca.location={}\n",
        authority.display()
    )
}

fn print_next_steps(dir: &Path, nodes: &[Node], is_local: bool) -> Result<()> {
    let mut out = io::stdout().lock();
    let shown = dir.display();
    if !is_local {
        writeln!(
            out,
            "Copy the directory of each node to the same place on its machine:"
        )?;
        for node in nodes {
            let (name, host) = (&node.name, &node.hosts[0]);
            writeln!(
                out,
                "  ssh {host} mkdir -p {shown} && scp -rp {shown}/{name} {host}:{shown}/"
            )?;
        }
    }
    writeln!(
        out,
        "Start {}:",
        if nodes.len() > 1 {
            "each node"
        } else {
            "the server"
        }
    )?;
    for node in nodes {
        writeln!(out, "  dlog serve --config {shown}/{}/{CONFIG}", node.name)?;
    }
    let console = if is_local {
        format!("http://127.0.0.1:{HTTP_PORT}")
    } else {
        format!("https://{}", at(&nodes[0].hosts[0], HTTP_PORT))
    };
    writeln!(out, "The console is at {console}.")?;
    writeln!(out, "Then, as the administrator:")?;
    writeln!(out, "  export DLOG_COMMAND_CONFIG={shown}/{FOR_JAVA}")?;
    writeln!(out, "  dlog user add NAME")?;
    writeln!(out, "  dlog acl add --allow NAME --producer --topic TOPIC")?;
    writeln!(
        out,
        "{shown}/{} can issue certificates for new nodes: keep it off the servers.",
        authority::KEY
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use dlog_console::Reach;
    use dlog_env::Net;
    use dlog_env::tls::{ClientAuth, TlsServer};

    use super::*;
    use crate::config::{resolve, sources};

    fn arguments(dir: &Path, nodes: &[&str], renew: bool) -> SecureArgs {
        SecureArgs {
            dir: dir.to_owned(),
            nodes: nodes.iter().map(|text| node(text).unwrap()).collect(),
            admin: UserName::new("admin").unwrap(),
            data_dir: None,
            renew,
        }
    }

    #[test]
    fn nodes_are_read() {
        for (text, name, hosts) in [
            (
                "n1=n1.example,10.0.0.1,::1",
                "n1",
                &["n1.example", "10.0.0.1", "::1"][..],
            ),
            ("n1.example", "n1.example", &["n1.example"]),
        ] {
            let expected = Node {
                name: name.to_owned(),
                hosts: hosts.iter().map(|&host| host.to_owned()).collect(),
            };
            assert_eq!(node(text), Ok(expected));
        }
        for text in ["", "=a", "n1=", "n1=a:9092", "../n1=a", "n1=a,,b", "n 1=a"] {
            node(text).unwrap_err();
        }
    }

    #[test]
    fn nothing_is_overwritten_and_secrets_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert_eq!(
            run(&arguments(dir, &["n1=a,10.0.0.1", "n2=b"], false)).unwrap(),
            ExitCode::SUCCESS
        );
        let read = |name: &str| fs::read(dir.join(name)).unwrap();
        for name in [
            "ca.key",
            "client.properties",
            "librdkafka.conf",
            "n1/tls.key",
            "n1/admin",
        ] {
            let mode = fs::metadata(dir.join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        let (authority, old) = (read("ca.crt"), Certificates::read(&dir.join("n1")).unwrap());
        assert_eq!(old.names(), ["a", "10.0.0.1", "node.dlog.internal"]);

        let error = run(&arguments(dir, &["n2=c", "n3=d"], false)).unwrap_err();
        assert!(error.to_string().contains("n2 exists already"), "{error}");
        assert_eq!(
            run(&arguments(dir, &["n3=d"], false)).unwrap(),
            ExitCode::SUCCESS
        );
        assert!(!dir.join("n3/admin").exists());
        let added = String::from_utf8(read("n3/dlog.toml")).unwrap();
        assert!(added.contains(r#""join" = "a:9093,b:9093""#), "{added}");
        let key = dir.join("n1/tls.key");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
        assert_eq!(run(&arguments(dir, &[], true)).unwrap(), ExitCode::SUCCESS);
        assert_eq!(fs::metadata(key).unwrap().mode() & 0o777, 0o640);
        let new = Certificates::read(&dir.join("n1")).unwrap();
        assert!(new.names() == old.names() && new.identity != old.identity);
        assert_eq!(read("ca.crt"), authority);
        for name in ["n1", "n2", "n3"] {
            let config = dir.join(name).join(CONFIG);
            let resolved = resolve::resolve(sources::read_file(&config).unwrap()).unwrap();
            let server = resolved.server;
            assert_eq!(server.broker.listeners[0].name, "SASL_SSL");
            assert_eq!(server.broker.data_dir, Path::new(SERVICE_DATA_DIR));
            assert!(server.http.unwrap().has_tls);
            assert_eq!(
                (server.console.reach, server.console.hosts.len()),
                (Reach::Open, 1)
            );
        }
    }

    #[tokio::test]
    async fn the_files_of_clients_fit_those_of_the_server() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(
            run(&arguments(dir.path(), &[], false)).unwrap(),
            ExitCode::SUCCESS
        );
        let certificates = Certificates::read(&dir.path().join("node")).unwrap();
        let server = TlsServer::new(&certificates, ClientAuth::None).unwrap();
        let admin = fs::read_to_string(dir.path().join("node/admin")).unwrap();
        for name in [FOR_JAVA, FOR_LIBRDKAFKA] {
            let file = client_file::read(&dir.path().join(name)).unwrap();
            assert_eq!(file.bootstrap.as_deref(), Some("127.0.0.1:9092"));
            let login = file.login.unwrap();
            let password = String::from_utf8(login.password.expose().to_vec()).unwrap();
            assert_eq!(admin, format!("{}:{password}\n", login.user));

            let listener = Net::Tcp.listen("127.0.0.1:0".parse().unwrap()).unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let accept = async {
                let (stream, _) = listener.accept().await.unwrap();
                server.accept(stream, Duration::from_secs(10)).await
            };
            let (accepted, connected) = tokio::join!(accept, file.net.connect(&address));
            assert!(accepted.is_ok() && connected.is_ok(), "{name}");
        }
    }
}
