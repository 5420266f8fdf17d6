//! Starting and stopping the server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{bracketed, removal, supervisor, watchdog};
use dlog_broker_context::access::{PortClients, tokens};
use dlog_broker_context::connection::from_here;
use dlog_broker_context::{BrokerState, served};
use dlog_broker_coordinators::internal_topics;
use dlog_broker_coordinators::share::{self, dead_letters};
use dlog_broker_hosting::reconcile;
use dlog_broker_monitoring::probe;
use dlog_broker_node::certificates::NodeTls;
use dlog_broker_node::config::{BrokerConfig, protocol};
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::metrics::Metrics;
use dlog_broker_node::settings::Reloaded;
use dlog_broker_records::net::{accept, listener, login};
use dlog_env::task::{BoxFuture, boxed, run_blocking};
use dlog_env::tls::TlsServer;
use dlog_env::{Env, Inside, Net};
use dlog_metadata::Endpoint;
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_storage::FlushObserver;
use dlog_storage::disk::{BoundedDisk, DirLock, Disk, RealDisk};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::preset::Preset;
use crate::startup::{self, BackgroundThreads, Entered, Folder, Peers};

/// A running server. Dropping it without [`Broker::shutdown`] is a crash: nothing acknowledged is lost,
/// but the next start recovers.
pub struct Broker {
    state: Arc<BrokerState>,
    addresses: Vec<(String, SocketAddr)>,
    peer_address: Option<SocketAddr>,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelled when the node stops serving clients.
    clients: CancellationToken,
    upkeep: Mutex<Option<BackgroundThreads>>,
    tls: Arc<NodeTls>,
    inside: Option<(Net, String)>,
    /// Held as long as the server runs.
    _lock: Box<dyn DirLock>,
}

impl Drop for Broker {
    fn drop(&mut self) {
        // The background tasks would otherwise continue, and keep this node in its cluster.
        self.stop.cancel();
        self.state.stopping.cancel();
        self.state.compaction.end();
    }
}

struct FlushMetrics(Arc<Metrics>);

impl FlushObserver for FlushMetrics {
    fn flushed(&self, duration: Duration, ok: bool) {
        self.0.flushed(duration, ok);
    }
}

/// A node that has checked its settings and bound its ports for clients.
struct Bound {
    env: Env,
    config: BrokerConfig,
    most_connections: u32,
    tls: Arc<NodeTls>,
    listeners: Vec<Vec<listener::BoundListener>>,
    endpoints: Vec<Endpoint>,
    metrics: Arc<Metrics>,
}

impl Bound {
    fn new(env: Env, mut config: BrokerConfig) -> Result<Self> {
        startup::check(&config)?;
        let given = Box::new(BrokerValues::given(&config.settings));
        tokens::check(&*env.disk, &given.security, &config.settings)?;
        tokens::check_sign_on(
            &*env.disk,
            &given.security,
            given.server.console_url.as_deref(),
        )?;
        dlog_protocol::shape::prepare();
        let most_connections = startup::reserve_files(&config, listener::raise_open_file_limit());
        // Ports are taken first, so that a second server on them fails before it touches the data.
        let tls = Arc::new(NodeTls::open(&config, (env.clock)())?);
        let env = Env {
            net: tls.network(env.net.clone()),
            ..env
        };
        let mut listeners = listener::bind_all(&env.net, &mut config.listeners)?;
        for listener in listeners.iter_mut().flatten() {
            listener.protocol = protocol(&listener.endpoint.listener, &config.settings)?;
            listener.tls = tls.for_listener(listener.protocol);
        }
        let firsts = listeners.iter().filter_map(|sockets| sockets.first());
        let endpoints: Vec<Endpoint> = firsts.map(|l| (*l.endpoint).clone()).collect();
        let metrics = Arc::new(Metrics::new((env.clock)(), served::is_served));
        Ok(Self {
            env,
            config,
            most_connections,
            tls,
            listeners,
            endpoints,
            metrics,
        })
    }
}

/// A node that has entered its cluster, with the tasks of its peer port.
struct Member {
    entered: Entered,
    peer_address: Option<SocketAddr>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Opens the data folder and the peer port, and enters the cluster. Begins again with the same folder if the quorum continues
/// without it meanwhile.
async fn enter_cluster(
    env: &Env,
    config: &BrokerConfig,
    metrics: &Arc<Metrics>,
    most_connections: u32,
    endpoints: &[Endpoint],
    tls: &Arc<NodeTls>,
) -> Result<Member> {
    loop {
        let bind = |listener| listener::bind(&env.net, listener);
        let mut peer = config.peer.as_ref().map(bind).transpose()?;
        if let Some(listener) = &mut peer {
            listener.tls = tls.for_peers();
            listener.plaintext = tls.plaintext_peers().cloned();
        }
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let stop_on_failure = stop.clone().drop_guard();
        // A node whose certificate has expired finds its cluster only with a new one.
        let watching = tls
            .clone()
            .watch(metrics.clone(), env.clone(), stop.clone());
        tasks.spawn(watching);
        let address = peer.as_ref().map(|bound| {
            let endpoint = &bound.endpoint;
            format!("{}:{}", bracketed(&endpoint.host), endpoint.port)
        });
        let (process, observer) = (env.clone(), Arc::new(FlushMetrics(metrics.clone())));
        let (config, metrics) = (config.clone(), metrics.clone());
        let folder = startup::blocking(env, move || {
            let address = address.as_deref();
            Folder::open(
                &process,
                config,
                most_connections,
                metrics,
                observer,
                address,
            )
        });
        let peer_address = peer.as_ref().map(|bound| bound.address);
        let peers = Peers {
            listener: peer,
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        if let Some(entered) = startup::enter(folder.await?, peers, endpoints.to_vec()).await? {
            stop_on_failure.disarm();
            return Ok(Member {
                entered,
                peer_address,
                tasks,
                stop,
            });
        }
        stop.cancel();
        tasks.close();
        tasks.wait().await;
    }
}

/// The address that stands for this node in its own clients.
const THIS_NODE: &str = "this node";

/// The network of the clients inside this process, and the address of this node in it. Their connections are those of a node.
fn inside(
    env: &Env,
    address: SocketAddr,
    endpoint: Endpoint,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> (Net, String) {
    if let Net::Sim(_) = env.net {
        return (env.net.clone(), address.to_string());
    }
    let (endpoint, state) = (Arc::new(endpoint), state.clone());
    let (tasks, stop) = (tasks.clone(), stop.clone());
    let inside = Inside {
        address: THIS_NODE.to_owned(),
        connect: Box::new(move || accept::connect_inside(&endpoint, &state, &tasks, &stop)),
        others: env.net.clone(),
    };
    (Net::Inside(Arc::new(inside)), THIS_NODE.to_owned())
}

impl Broker {
    /// As [`Broker::start_in`], on this machine.
    ///
    /// # Errors
    /// As [`Broker::start_in`].
    pub async fn start(config: BrokerConfig) -> Result<Self> {
        Self::start_watched(config, |_, _| ()).await
    }

    /// As [`Broker::start`]. `watch` gets the metrics and the TLS of clients first, so that a long recovery can be watched.
    ///
    /// # Errors
    /// As [`Broker::start_in`].
    #[doc(hidden)]
    pub async fn start_watched(
        config: BrokerConfig,
        watch: impl FnOnce(&Metrics, Option<TlsServer>),
    ) -> Result<Self> {
        Self::start_watched_on(Arc::new(RealDisk), config, watch).await
    }

    /// As [`Self::start_watched`], on another disk.
    ///
    /// # Errors
    /// As [`Self::start_in`].
    #[doc(hidden)]
    pub async fn start_watched_on(
        disk: Arc<dyn Disk>,
        config: BrokerConfig,
        watch: impl FnOnce(&Metrics, Option<TlsServer>),
    ) -> Result<Self> {
        Self::start_with_preset(disk, config, Preset::default(), watch).await
    }

    /// As [`Self::start_watched_on`]. The topics and users of `preset` exist before the first client is served.
    ///
    /// # Errors
    /// As [`Self::start_in`]; also when a topic or a user is refused.
    #[doc(hidden)]
    pub async fn start_with_preset(
        disk: Arc<dyn Disk>,
        config: BrokerConfig,
        preset: Preset,
        watch: impl FnOnce(&Metrics, Option<TlsServer>),
    ) -> Result<Self> {
        // First, since it bounds what the disk keeps open.
        listener::raise_open_file_limit();
        let env = Env {
            disk: Arc::new(BoundedDisk::new(disk)),
            ..Env::real()
        };
        Self::begin(env, config, preset, watch).await
    }

    /// Opens the data folder, recovers the logs, and listens. When this returns, clients are served. Must be called on
    /// a tokio runtime with time and, unless simulated, I/O enabled.
    ///
    /// # Errors
    /// [`BrokerError`]: the settings, the data folder or an address does not work.
    pub async fn start_in(env: Env, config: BrokerConfig) -> Result<Self> {
        Self::begin(env, config, Preset::default(), |_, _| ()).await
    }

    async fn begin(
        env: Env,
        config: BrokerConfig,
        preset: Preset,
        watch: impl FnOnce(&Metrics, Option<TlsServer>),
    ) -> Result<Self> {
        let bound = Bound::new(env, config)?;
        watch(&bound.metrics, bound.tls.for_clients());
        Self::open_boxed(bound, preset).await
    }

    /// Boxed, so that only this crate compiles the server.
    fn open_boxed(bound: Bound, preset: Preset) -> BoxFuture<'static, Result<Self>> {
        Box::pin(Self::open(bound, preset))
    }

    async fn open(bound: Bound, preset: Preset) -> Result<Self> {
        let Bound {
            env,
            config,
            most_connections,
            tls,
            listeners,
            endpoints,
            metrics,
        } = bound;
        let Member {
            entered,
            peer_address,
            tasks,
            stop,
        } = enter_cluster(&env, &config, &metrics, most_connections, &endpoints, &tls).await?;
        let stop_on_failure = stop.clone().drop_guard();
        // Before the logs are recovered, which may take minutes: this node may be the controller, and others need one.
        let cluster = entered.cluster.clone();
        let known = Arc::downgrade(&cluster);
        tls.set_other_nodes(Box::new(move || {
            known
                .upgrade()
                .map_or_else(Vec::new, |cluster| cluster.other_addresses())
        }));
        tasks.spawn(supervisor::run(cluster.clone(), stop.clone()));
        tasks.spawn(supervisor::watch_leader(cluster.clone(), stop.clone()));
        tasks.spawn(supervisor::watch_majority(cluster, stop.clone()));
        entered.start_watchdog(&tasks, &stop)?;
        entered.start_voting(&tasks, &stop);
        if let Some(renewal) = entered.renewal() {
            tasks.spawn(boxed(renewal.run(stop.clone())));
        }
        watchdog::until_clocks_are_compared(&entered.cluster).await;
        let runtime = Handle::current();
        let (entered, (state, background)) = startup::blocking(&env, move || {
            let opened = startup::open(&entered, runtime)?;
            Ok((entered, opened))
        })
        .await?;
        tasks.spawn(dlog_broker_uploads::run(state.remote.clone()));
        state.remote.until_mark_is_read().await;
        entered.serve().await?;
        tasks.spawn(reconcile::follow(state.host.clone()));
        entered.port.serve(state.clone());
        let clients = stop.child_token();
        let (cluster, closing) = (state.cluster.clone(), clients.clone());
        state.metrics.ready.set(1);
        let served = state.metrics.clone();
        tasks.spawn(boxed(async move {
            tokio::select! {
                biased;
                () = closing.cancelled() => {}
                () = removal::until_removed(&cluster) => closing.cancel(),
                () = removal::until_metadata_lost(&cluster) => closing.cancel(),
            }
            served.ready.set(0);
        }));
        startup::create_first_user(&state).await?;
        preset.apply(&state).await?;
        for gap in startup::security::gaps(&state.config, state.image().security().mode) {
            tracing::warn!(event = "security_incomplete", "{gap}");
        }
        let mut addresses = Vec::new();
        for sockets in &listeners {
            let first = sockets.first();
            addresses.extend(first.map(|l| (l.endpoint.listener.clone(), l.address)));
        }
        for listener in listeners.into_iter().flatten() {
            tracing::info!(listener = listener.endpoint.listener, address = %listener.address, "listening");
            tasks.spawn(accept::accept(
                listener,
                state.clone(),
                tasks.clone(),
                clients.clone(),
            ));
        }
        let warming = state.clone();
        tasks.spawn(boxed(
            async move { internal_topics::repair_all(&warming).await },
        ));
        tasks.spawn(login::end_revoked(state.clone()));
        tasks.spawn(accept::end_when_superseded(state.clone()));
        tasks.spawn(dlog_broker_backup_tasks::run(
            state.coordinators.clone(),
            state.backups.clone(),
        ));
        tasks.spawn(state.mirrors.clone().run());
        tasks.spawn(tokens::watch(state.host.clone(), state.tokens.clone()));
        let first = endpoints.into_iter().zip(&addresses).next();
        let inside = first.map(|(endpoint, (_, address))| {
            inside(&env, *address, endpoint, &state, &tasks, &clients)
        });
        if let Some((net, address)) = inside.clone() {
            tasks.spawn(boxed(probe::run(state.clone(), net, address)));
        }
        // A simulated node has no connections inside. Its port for clients may need a login, and its peer port does not.
        let is_direct =
            |(net, _): &(Net, String)| matches!(net, Net::Inside(_)) || peer_address.is_none();
        let direct = inside.clone().filter(is_direct);
        tasks.spawn(dead_letters::run(state.coordinators.clone(), direct));
        tasks.spawn(share::monitor::run(state.coordinators.clone()));
        stop_on_failure.disarm();
        Ok(Self {
            state,
            addresses,
            peer_address,
            tasks,
            stop,
            clients,
            upkeep: Mutex::new(Some(background)),
            tls,
            inside,
            _lock: entered.into_lock(),
        })
    }

    /// The address of each listener by name, in the order of the settings. A listener on several addresses has its
    /// first one here.
    pub fn kafka_addrs(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// The address of the peer port, if there is one.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.peer_address
    }

    /// The network for clients inside this process that act for others, and the address of this node in it.
    #[doc(hidden)]
    pub fn inside(&self) -> Option<&(Net, String)> {
        self.inside.as_ref()
    }

    /// How the gRPC or HTTP port reaches the cluster, with this client id. `None` without a listener for clients.
    #[doc(hidden)]
    pub fn port_clients(&self, client_id: &str) -> Option<PortClients> {
        let kafka = from_here(self.addresses.first()?.1).to_string();
        let (node, inside) = (self.state.node_id(), self.inside.clone()?);
        Some(PortClients::new(
            client_id,
            node,
            kafka,
            inside,
            &self.state.env.clock,
        ))
    }

    /// The TLS of this node's ports for clients, if it has certificates.
    pub fn tls(&self) -> Option<TlsServer> {
        self.tls.for_clients()
    }

    /// The state that all connections share. The console reads from it.
    #[doc(hidden)]
    pub fn state(&self) -> &Arc<BrokerState> {
        &self.state
    }

    /// The metrics that `/metrics` shows.
    pub fn registry(&self) -> Arc<Mutex<Registry>> {
        self.state.metrics.registry()
    }

    /// Applies new settings, as far as they can change while the server runs.
    ///
    /// # Errors
    /// When a setting is invalid. Then nothing changes.
    pub fn reload(&self, settings: &StaticConfigs) -> Result<Reloaded> {
        startup::check_settings(settings)?;
        startup::security::check_reload(&self.state.config, settings)?;
        let security = BrokerValues::given(settings).security;
        tokens::check(&*self.state.env.disk, &security, settings)?;
        let console_url = self.state.settings().server.console_url.clone();
        tokens::check_sign_on(&*self.state.env.disk, &security, console_url.as_deref())?;
        let reloaded = self.state.give_settings(settings);
        self.state.tokens.apply_settings(&self.state);
        if reloaded
            .changed
            .keys()
            .any(|name| name.starts_with("dlog.oauthbearer.groups."))
        {
            self.state.clients.end_token_logins();
        }
        self.tls.check_now();
        let peer_security = self.state.settings().security.peer_security.clone();
        self.tls.change_peer_security(&peer_security);
        let plaintext = self.tls.plaintext_peers();
        if plaintext.is_some_and(|plaintext| !plaintext.is_allowed()) {
            self.state.clients.end_plaintext_peers();
        }
        let state = self.state.clone();
        self.tasks.spawn(boxed(async move {
            if let Err(error) = startup::create_first_user(&state).await {
                tracing::error!(event = "first_user_missing", %error, "dlog.admin.file cannot be used");
            }
        }));
        Ok(reloaded)
    }

    /// Returns when this node stops serving clients: it was removed from its cluster, no longer receives the metadata
    /// ([`Broker::failure`]), or is stopping.
    pub async fn clients_go(&self) {
        self.clients.cancelled().await;
    }

    /// The reason why this server must be restarted, if it must.
    pub fn failure(&self) -> Option<String> {
        self.state.cluster.controller.stopped()
    }

    /// Stops accepting connections, answers the requests under way, and closes the logs so that the next start recovers
    /// nothing. Requests that take longer than `shutdown.timeout.ms` are cut off.
    ///
    /// # Errors
    /// The first log that did not close cleanly; the others are closed all the same.
    pub async fn shutdown(&self) -> Result<()> {
        self.close_boxed().await
    }

    /// Boxed, so that only this crate compiles the shutdown.
    fn close_boxed(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.close())
    }

    async fn close(&self) -> Result<()> {
        self.state.remote.write_last_tail().await;
        self.state.cluster.leave().await;
        self.state.stopping.cancel();
        self.stop.cancel();
        self.tasks.close();
        let time_limit = Duration::from_millis(self.state.settings().server.shutdown_timeout_ms);
        if tokio::time::timeout(time_limit, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                event = "stop_cut_short",
                connections = self.tasks.len(),
                "connections were closed forcibly: they did not finish within shutdown.timeout.ms"
            );
        }
        let upkeep = self.upkeep.lock().take();
        let state = self.state.clone();
        let threads = state.env.threads.clone();
        let closing = run_blocking(&threads, move || {
            if let Some((upkeep, cleaners)) = upkeep {
                cleaners.stop();
                upkeep.stop();
            }
            state.expiry_clock.close(&state);
            startup::close(&state)?;
            startup::journal::stop(&state.journal, &*state.env.disk, &state.config.data_dir)
        });
        let closed = closing.await.map_err(|error| BrokerError::Io {
            operation: "close",
            path: "the data directory".into(),
            source: io::Error::other(error),
        })?;
        self.state.cluster.controller.close().await?;
        closed
    }
}
