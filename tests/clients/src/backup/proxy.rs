//! A proxy before a store, which delays, refuses, ignores or changes requests. Each connection carries one request.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::stores::LOWEST_PRIORITY;
use crate::CONDITION_TIMEOUT;

/// Delay of each request in [`Mode::Slow`].
const DELAY: Duration = Duration::from_secs(3);
/// Delay of each request in [`Mode::Distant`].
const CLOUD_DELAY: Duration = Duration::from_millis(30);
/// Bytes a second of all requests and answers together in [`Mode::Narrow`].
const NARROW_RATE: usize = 64 << 10;
const UNAVAILABLE: &str =
    "HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
/// The answer of S3 to keys that have expired.
const EXPIRED: &str = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n\
    <Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>";
const DENIED: &str = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n\
    <Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>";

/// The treatment of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The store answers.
    Healthy,
    /// The store gets each request late.
    Slow,
    /// Each request takes as long as in a cloud, and gets only the processor time that others leave.
    Distant,
    /// Bodies move slowly, in both directions.
    Narrow,
    /// The proxy answers with an error.
    Failing,
    /// The store executes each request, but the proxy answers with an error.
    Lying,
    /// Nothing answers.
    Silent,
    /// Reads of tails get an error. So a restore stops after the segments.
    WithoutTails,
    /// The access key with this id has expired.
    Expired(&'static str),
    /// The keys lack the permission to delete.
    WithoutDeletion,
    /// The store gets writes without their conditions.
    Unconditional,
    /// The proxy plays GCS before a store with the interface of S3: the tags of objects are their generations.
    Google,
}

impl Mode {
    /// Waits for the link, and for the time that so many bytes take on it.
    fn pass(self, bytes: usize) {
        static LINK: Mutex<()> = Mutex::new(());
        if self == Self::Narrow {
            let _link = LINK.lock();
            thread::sleep(Duration::from_secs_f64(bytes as f64 / NARROW_RATE as f64));
        }
    }
}

/// Chooses requests by their method and their path with the query.
pub type Filter = fn(&str, &str) -> bool;

/// Catches the next request that a [`Filter`] chooses.
pub struct Trap(mpsc::Receiver<Caught>);

/// A request that the store has executed. Its answer waits until this is dropped.
pub struct Caught {
    /// The address of the sender.
    pub sender: SocketAddr,
    _release: mpsc::Sender<()>,
}

impl Trap {
    pub fn wait(self) -> Result<Caught> {
        let caught = self.0.recv_timeout(CONDITION_TIMEOUT);
        caught.context("the store has not got the request")
    }
}

struct Request {
    /// The first line and the headers.
    head: Vec<String>,
    body: Vec<u8>,
}

/// A running proxy. Dropping it closes its port.
pub struct Proxy {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    store: SocketAddr,
    mode: Mutex<Mode>,
    trap: Mutex<Option<(Filter, mpsc::Sender<Caught>)>>,
    requests: AtomicUsize,
    is_closed: AtomicBool,
}

impl Proxy {
    pub fn start(store: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            store,
            mode: Mutex::new(Mode::Healthy),
            trap: Mutex::default(),
            requests: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
        });
        let own = shared.clone();
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !own.is_closed.load(Ordering::Relaxed)) {
                let shared = own.clone();
                // The client sees each error as a closed connection.
                thread::spawn(move || shared.serve(&client));
            }
        });
        Ok(Self { address, shared })
    }

    /// Sets the treatment of later requests.
    pub fn set(&self, mode: Mode) {
        *self
            .shared
            .mode
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = mode;
        self.shared.requests.store(0, Ordering::Relaxed);
    }

    /// Replaces the trap.
    pub fn trap(&self, filter: Filter) -> Trap {
        let (sender, receiver) = mpsc::channel();
        let trap = self.shared.trap.lock();
        *trap.unwrap_or_else(PoisonError::into_inner) = Some((filter, sender));
        Trap(receiver)
    }

    /// Number of requests since the last [`Self::set`].
    pub fn requests(&self) -> usize {
        self.shared.requests.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::Relaxed);
        // Wakes the thread that accepts. After an error it has ended already.
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn serve(&self, mut client: &TcpStream) -> io::Result<()> {
        let mode = *self.mode.lock().unwrap_or_else(PoisonError::into_inner);
        let mut request = Request::read(client, mode)?;
        self.requests.fetch_add(1, Ordering::Relaxed);
        let (method, path) = request.target();
        let answer = match mode {
            Mode::Silent => return io::copy(&mut client, &mut io::sink()).map(drop),
            Mode::Failing => UNAVAILABLE.into(),
            Mode::WithoutTails if method == "GET" && path.contains("/tails/") => UNAVAILABLE.into(),
            Mode::WithoutDeletion if method == "DELETE" => DENIED.into(),
            Mode::Expired(id) if request.is_signed_by(id) => EXPIRED.into(),
            Mode::Lying => self.ask(&request).map(|_| UNAVAILABLE.into())?,
            Mode::Slow => {
                thread::sleep(DELAY);
                self.ask(&request)?
            }
            Mode::Distant => {
                // On Linux this is about the calling thread.
                rustix::process::setpriority_process(None, LOWEST_PRIORITY)?;
                thread::sleep(CLOUD_DELAY);
                self.ask(&request)?
            }
            Mode::Unconditional => {
                request.head.retain(|line| !line.starts_with("if-"));
                self.ask(&request)?
            }
            Mode::Google => self.ask_as_google(&mut request)?,
            _ => self.ask(&request)?,
        };
        self.catch(&request, client.peer_addr()?);
        answer.chunks(NARROW_RATE).try_for_each(|part| {
            mode.pass(part.len());
            client.write_all(part)
        })
    }

    /// Waits while the trap holds this request.
    fn catch(&self, request: &Request, sender: SocketAddr) {
        let (method, path) = request.target();
        let mut trap = self.trap.lock().unwrap_or_else(PoisonError::into_inner);
        let sprung = trap.take_if(|(filter, _)| filter(method, path));
        drop(trap);
        if let Some((_, caught)) = sprung {
            let (_release, released) = mpsc::channel();
            // Both calls fail when the test has dropped its end, which releases the answer.
            drop(caught.send(Caught { sender, _release }));
            let _ = released.recv();
        }
    }

    fn ask(&self, request: &Request) -> io::Result<Vec<u8>> {
        let (mut store, mut answer) = (TcpStream::connect(self.store)?, Vec::new());
        let head = request.head.join("\r\n") + "\r\nConnection: close\r\n\r\n";
        store.write_all(head.as_bytes())?;
        store.write_all(&request.body)?;
        store.read_to_end(&mut answer)?;
        Ok(answer)
    }

    /// GCS compares only generations in writes. Generation 0 stands for a missing object.
    fn ask_as_google(&self, request: &mut Request) -> io::Result<Vec<u8>> {
        request.head.retain(|line| !line.starts_with("if-"));
        for line in &mut request.head {
            match line.strip_prefix("x-goog-if-generation-match: ") {
                Some("0") => "if-none-match: *".clone_into(line),
                Some(generation) => *line = format!("if-match: \"{generation}\""),
                None => {}
            }
        }
        let mut answer = self.ask(request)?;
        let mut head = answer.as_slice().lines().map_while(Result::ok);
        let first_bytes = head.next().map_or(0, |line| line.len() + 2);
        let mut headers = head.take_while(|line| !line.is_empty());
        let tag = headers
            .find_map(|line| Some(line.to_lowercase().strip_prefix("etag: ")?.replace('"', "")));
        if let Some(tag) = tag {
            let header = format!("x-goog-generation: {tag}\r\n");
            answer.splice(first_bytes..first_bytes, header.into_bytes());
        }
        Ok(answer)
    }
}

impl Request {
    /// The client of `dlog` writes the names of headers in lower case.
    fn read(client: &TcpStream, mode: Mode) -> io::Result<Self> {
        let (mut reader, mut head, mut body) = (BufReader::new(client), Vec::new(), Vec::new());
        for line in reader.by_ref().lines() {
            let line = line?;
            if line.is_empty() {
                break;
            }
            if let Some(length) = line.strip_prefix("content-length:") {
                body.resize(length.trim().parse().map_err(io::Error::other)?, 0);
            }
            head.push(line);
        }
        if head.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for part in body.chunks_mut(NARROW_RATE) {
            mode.pass(part.len());
            reader.read_exact(part)?;
        }
        Ok(Self { head, body })
    }

    /// The method, and the path with the query.
    fn target(&self) -> (&str, &str) {
        let mut words = self.head[0].split(' ');
        let method = words.next().unwrap_or_default();
        (method, words.next().unwrap_or_default())
    }

    fn is_signed_by(&self, id: &str) -> bool {
        let credential = format!("Credential={id}/");
        self.head.iter().any(|line| line.contains(&credential))
    }
}
