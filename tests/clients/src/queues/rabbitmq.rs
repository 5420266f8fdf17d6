//! Runs one node of Debian's RabbitMQ, with its own folder and free ports of the loopback address.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::process::{Guarded, free_port, must, terminate};
use crate::retry;

/// The script in `PATH` changes to the user and the folders of the system's service.
const SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

/// A running node. Dropping it kills its processes.
pub(super) struct RabbitMq {
    server: Guarded,
    /// Erlang's port mapper. Without it, the node would start one that outlives the test.
    _port_mapper: Guarded,
    pub address: SocketAddr,
}

impl RabbitMq {
    /// The version of the package, if it is installed. Tests do not install it, because that starts a service.
    pub fn version() -> Option<String> {
        let query = ["--show", "--showformat=${Version}", "rabbitmq-server"];
        let version = must(Command::new("dpkg-query").args(query)).ok();
        version.filter(|_| Path::new(SERVER).exists())
    }

    pub fn start(folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let settings =
            format!("listeners.tcp.1 = {address}\ndistribution.listener.interface = 127.0.0.1\n");
        fs::write(folder.join("rabbitmq.conf"), settings)?;
        let mapper_port = free_port()?;
        let output = File::create(folder.join("output.log"))?;
        let start = |command: &mut Command| -> Result<Guarded> {
            command.env("ERL_EPMD_ADDRESS", "127.0.0.1");
            command.env("ERL_EPMD_PORT", mapper_port.to_string());
            command.current_dir(folder).stdin(Stdio::null());
            command
                .stdout(output.try_clone()?)
                .stderr(output.try_clone()?);
            Ok(Guarded(command.spawn().context("cannot start RabbitMQ")?))
        };
        let port_mapper = start(&mut Command::new("epmd"))?;
        retry("Erlang's port mapper", || {
            Ok(TcpStream::connect((address.ip(), mapper_port))?)
        })?;
        let paths = [
            ("HOME", ""),
            ("RABBITMQ_CONFIG_FILE", "rabbitmq.conf"),
            ("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf"),
            ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins"),
            ("RABBITMQ_MNESIA_BASE", "data"),
            ("RABBITMQ_LOG_BASE", "logs"),
        ];
        let server = start(
            Command::new(SERVER)
                .envs(paths.map(|(name, path)| (name, folder.join(path))))
                .env("RABBITMQ_NODENAME", "queues@localhost")
                .env("RABBITMQ_DIST_PORT", free_port()?.to_string())
                .env("ERL_FLAGS", "-kernel inet_dist_use_interface {127,0,0,1}")
                // With this variable the script replaces itself with the server, so that the process id is the server's.
                .env("RUNNING_UNDER_SYSTEMD", "true"),
        )?;
        retry("RabbitMQ to listen", || Ok(TcpStream::connect(address)?))?;
        Ok(Self {
            server,
            _port_mapper: port_mapper,
            address,
        })
    }

    pub fn pid(&self) -> u32 {
        self.server.id()
    }

    pub fn stop(mut self) -> Result<()> {
        terminate(&mut self.server)
    }
}
