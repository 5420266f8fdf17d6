//! An HTTP server on loopback that answers as a test tells it to. Each connection carries one request.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

/// The head of a request.
#[derive(Clone, Debug)]
pub struct Head {
    pub method: String,
    pub target: String,
    headers: BTreeMap<String, String>,
    pub came_at: Instant,
}

impl Head {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

/// A request whose body has not been read yet.
pub struct Request {
    pub head: Head,
    /// The number of earlier requests.
    pub number: usize,
    pub stream: BufReader<TcpStream>,
    unread_bytes: u64,
}

impl Request {
    /// Reads a part of the body. It is empty at the end.
    pub fn read(&mut self, most_bytes: u64) -> Vec<u8> {
        let mut part = Vec::new();
        let mut body = (&mut self.stream).take(most_bytes.min(self.unread_bytes));
        let _ = body.read_to_end(&mut part);
        self.unread_bytes -= part.len() as u64;
        part
    }

    /// Sends the head of an answer. Each of the `headers` ends with a line end.
    pub fn begin(&mut self, status: u16, headers: &str, size_bytes: usize) {
        self.read(u64::MAX);
        let head = format!(
            "HTTP/1.1 {status} -\r\nConnection: close\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n{headers}Content-Length: {size_bytes}\r\n\r\n"
        );
        self.send(&head);
    }

    pub fn send(&mut self, text: &str) {
        // The client may have given up.
        let _ = self.stream.get_mut().write_all(text.as_bytes());
    }

    pub fn answer(mut self, status: u16, body: &str) {
        self.begin(status, "ETag: \"tag\"\r\n", body.len());
        self.send(body);
    }

    /// Answers with an error of a store.
    pub fn refuse(self, status: u16, code: &str, message: &str) {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        self.answer(status, &body);
    }

    /// Sends nothing more, until the client gives up.
    pub fn stall(mut self) {
        let _ = self.stream.read_to_end(&mut Vec::new());
    }

    /// Ends the connection with a reset, as a server does that has closed it before the request came.
    pub fn reset(self) {
        let linger = Some(std::time::Duration::ZERO);
        rustix::net::sockopt::set_socket_linger(self.stream.get_ref(), linger).unwrap();
    }
}

pub struct Server {
    pub address: SocketAddr,
    heads: Arc<Mutex<Vec<Head>>>,
}

impl Server {
    pub fn start(serve: impl Fn(Request) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap(),
            heads: Arc::default(),
        };
        let (heads, serve) = (server.heads.clone(), Arc::new(serve));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (heads, serve) = (heads.clone(), serve.clone());
                thread::spawn(move || accept(stream, &heads).map(&*serve));
            }
        });
        server
    }

    /// The requests so far.
    pub fn heads(&self) -> Vec<Head> {
        self.heads.lock().clone()
    }
}

fn accept(stream: TcpStream, heads: &Mutex<Vec<Head>>) -> Option<Request> {
    let mut stream = BufReader::new(stream);
    let mut lines = (&mut stream).lines().map_while(Result::ok);
    let first = lines.next()?;
    let mut words = first.split(' ').map(str::to_owned);
    let headers = lines.map_while(|line| {
        let (name, value) = line.split_once(": ")?;
        Some((name.to_owned(), value.to_owned()))
    });
    let head = Head {
        method: words.next()?,
        target: words.next()?,
        headers: headers.collect(),
        came_at: Instant::now(),
    };
    let mut heads = heads.lock();
    heads.push(head.clone());
    Some(Request {
        unread_bytes: head.header("content-length").unwrap_or("0").parse().ok()?,
        head,
        number: heads.len() - 1,
        stream,
    })
}
