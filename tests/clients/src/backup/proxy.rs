//! A proxy before a store, which delays, refuses or ignores requests. Each connection carries one request.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Result;

/// Delay of each request in [`Mode::Slow`].
const DELAY: Duration = Duration::from_secs(3);
const UNAVAILABLE: &str =
    "HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// The treatment of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The store answers.
    Healthy,
    /// The store gets each request late.
    Slow,
    /// The proxy answers with an error.
    Failing,
    /// The store executes each request, but the proxy answers with an error.
    Lying,
    /// Nothing answers.
    Silent,
    /// Reads of tails get an error. So a restore stops after the segments.
    WithoutTails,
}

/// A running proxy. Dropping it closes its port.
pub struct Proxy {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    store: SocketAddr,
    mode: Mutex<Mode>,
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
        let (first_line, request) = read_request(client)?;
        let mode = *self.mode.lock().unwrap_or_else(PoisonError::into_inner);
        self.requests.fetch_add(1, Ordering::Relaxed);
        let reads_tail = first_line.starts_with("GET ") && first_line.contains("/tails/");
        let answer = match mode {
            Mode::Silent => return io::copy(&mut client, &mut io::sink()).map(drop),
            Mode::Failing => UNAVAILABLE.into(),
            Mode::WithoutTails if reads_tail => UNAVAILABLE.into(),
            Mode::Lying => self.ask(&request).map(|_| UNAVAILABLE.into())?,
            Mode::Slow => {
                thread::sleep(DELAY);
                self.ask(&request)?
            }
            Mode::Healthy | Mode::WithoutTails => self.ask(&request)?,
        };
        client.write_all(&answer)
    }

    fn ask(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let (mut store, mut answer) = (TcpStream::connect(self.store)?, Vec::new());
        store.write_all(request)?;
        store.read_to_end(&mut answer)?;
        Ok(answer)
    }
}

/// Returns the first line of a request, and the whole request with a header that closes the connection.
fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let (mut reader, mut head, mut body_bytes) = (BufReader::new(client), Vec::new(), 0);
    for line in reader.by_ref().lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some(length) = line.to_lowercase().strip_prefix("content-length:") {
            body_bytes = length.trim().parse().map_err(io::Error::other)?;
        }
        head.push(line);
    }
    let first_line = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.clone();
    let mut request = (head.join("\r\n") + "\r\nConnection: close\r\n\r\n").into_bytes();
    let head_bytes = request.len();
    request.resize(head_bytes + body_bytes, 0);
    reader.read_exact(&mut request[head_bytes..])?;
    Ok((first_line, request))
}
