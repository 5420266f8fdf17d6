//! An OAuth token endpoint on loopback. It answers each request with a new token for one user.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, thread};

use anyhow::Result;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::json;

use crate::CONDITION_TIMEOUT;

/// The claim `iss`.
pub(super) const ISSUER: &str = "tests";
/// The claim `aud`.
pub(super) const AUDIENCE: &str = "dlog";
/// The claim `sub`.
pub(super) const USER: &str = "service";
pub(super) const LIFETIME: Duration = Duration::from_secs(10);

/// The endpoint. It has the keys 0 and 1, and begins with key 0. Dropping it closes the port.
pub(super) struct Issuer {
    // Dropped before the port, so that the thread finds no keys when it wakes.
    keys: Arc<Keys>,
    port: Port,
}

struct Keys {
    pairs: [KeyPair; 2],
    signing: AtomicUsize,
}

/// Wakes the accepting thread when it is dropped.
struct Port(SocketAddr);

impl Drop for Port {
    fn drop(&mut self) {
        let _ = TcpStream::connect(self.0);
    }
}

impl Issuer {
    pub(super) fn start() -> Result<Self> {
        let generate = || KeyPair::generate_for(&PKCS_ED25519);
        let keys = Arc::new(Keys {
            pairs: [generate()?, generate()?],
            signing: AtomicUsize::new(0),
        });
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = Port(listener.local_addr()?);
        let shared = Arc::downgrade(&keys);
        thread::spawn(move || {
            while let (Ok((stream, _)), Some(keys)) = (listener.accept(), shared.upgrade()) {
                if let Err(error) = answer(&stream, &keys) {
                    eprintln!("the issuer could not answer: {error:#}");
                }
            }
        });
        Ok(Self { keys, port })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/token", self.port.0)
    }

    /// Replaces a JWKS file with one that has these keys.
    pub(super) fn publish(&self, keys: &[usize], file: &Path) -> Result<()> {
        let keys = keys.iter().map(|&key| {
            let public = BASE64.encode(self.keys.pairs[key].public_key_raw());
            json!({ "kid": key.to_string(), "kty": "OKP", "crv": "Ed25519", "x": public })
        });
        let next = file.with_extension("next");
        fs::write(
            &next,
            json!({ "keys": keys.collect::<Vec<_>>() }).to_string(),
        )?;
        Ok(fs::rename(next, file)?)
    }

    pub(super) fn sign_with(&self, key: usize) {
        self.keys.signing.store(key, Ordering::Relaxed);
    }
}

impl Keys {
    fn token(&self) -> Result<String> {
        let key = self.signing.load(Ordering::Relaxed);
        let now_s = UNIX_EPOCH.elapsed()?.as_secs();
        let header = json!({ "alg": "EdDSA", "kid": key.to_string() });
        let claims = json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": USER, "iat": now_s, "exp": now_s + LIFETIME.as_secs() });
        let signed = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let signature = BASE64.encode(self.pairs[key].sign(signed.as_bytes())?);
        Ok(format!("{signed}.{signature}"))
    }
}

fn answer(mut stream: &TcpStream, keys: &Keys) -> Result<()> {
    stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
    let mut request = BufReader::new(stream);
    let mut body_bytes = 0;
    let head = request.by_ref().lines().map_while(Result::ok);
    for line in head.take_while(|line| !line.is_empty()) {
        if let Some(length) = line.to_lowercase().strip_prefix("content-length:") {
            body_bytes = length.trim().parse()?;
        }
    }
    // Closing a connection with unread bytes would reset it.
    io::copy(&mut request.take(body_bytes), &mut io::sink())?;
    let body = json!({ "access_token": keys.token()?, "token_type": "Bearer" }).to_string();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
    Ok(write!(
        stream,
        "{head}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?)
}
