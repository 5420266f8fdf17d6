//! Certificates and keys in PEM files.

use std::fmt;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::keys;

/// The file with the certificate and those between it and its authority.
const CERTIFICATE: &str = "tls.crt";
/// The file with the private key.
const KEY: &str = "tls.key";
/// The file with the certificate authorities.
pub const AUTHORITIES: &str = "ca.crt";

/// Largest file that is read, in bytes.
const MAX_BYTES: u64 = 1 << 20;

/// The first bytes of a key store of Java.
const JAVA_KEY_STORE: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The first byte of a sequence in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The byte-order mark of UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The beginnings of the first and the last line of a section in PEM.
const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";

/// The reason why certificates cannot be used. Each one names the solution.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file has another format.
    #[error("{path} {fault}")]
    Format {
        /// The file.
        path: PathBuf,
        /// The fault and the solution, after the name of the file.
        fault: String,
    },
    /// The files do not fit each other.
    #[error("the certificates in {dir} cannot be used: {reason}")]
    Unusable {
        /// The folder.
        dir: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// A certificate with its private key.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, and those between it and its authority.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
}

impl Identity {
    /// Reads a certificate and its key. Both may be in one file.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, CertificateError> {
        Self::new(&Pem::read(certificate)?, &Pem::read(key)?)
    }

    /// Takes a certificate and its key. Both may be in one text.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn new(certificate: &Pem, key: &Pem) -> Result<Self, CertificateError> {
        if certificate == key {
            // The command for a key store must keep both.
            certificate.refuse_binary("x509", "-nodes")?;
        }
        let chain = certificate.certificates()?;
        let own = chain
            .first()
            .and_then(|der| X509Certificate::from_der(der).ok());
        if own.is_some_and(|(_, own)| own.version() != X509Version::V3) {
            return Err(CertificateError::Format {
                path: certificate.name.clone(),
                fault: "is not X.509 version 3: issue it with an extension, for example with `openssl x509 -req -extfile FILE`".to_owned(),
            });
        }
        let private = key.private_key().and_then(|private| {
            let loaded = super::provider()
                .key_provider
                .load_private_key(private.clone_key());
            loaded.map(|_| private).map_err(|_| {
                let supported = keys::SUPPORTED;
                key.fault(format!(
                    "has a key that is damaged or not supported: it must be {supported}"
                ))
            })
        });
        match (private, chain.first().and_then(|own| keys::unsupported(own))) {
            (Ok(key), _) => Ok(Self { chain, key }),
            (Err(_), Some(kind)) => Err(certificate.fault(format!(
                "is for a key of the type {kind}, which is not supported: issue a certificate for {}",
                keys::SUPPORTED
            ))),
            (Err(error), None) => Err(error),
        }
    }
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
        }
    }
}

/// The files of a folder: `tls.crt`, `tls.key` and, if there is one, `ca.crt`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    /// The folder.
    pub dir: PathBuf,
    /// The certificate of this node.
    pub identity: Identity,
    /// The trusted certificate authorities.
    pub authorities: Vec<CertificateDer<'static>>,
    /// When the first certificate of the chain expires, its authority included, as Unix time in ms.
    pub expires_ms: i64,
    /// When all certificates of the chain have become valid, as Unix time in ms.
    pub begins_ms: i64,
    names: Vec<String>,
}

impl Certificates {
    /// Reads the files of a folder. An expired certificate is no error. An empty `ca.crt` counts as missing.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn read(dir: &Path) -> Result<Self, CertificateError> {
        Self::read_with(dir, Pem::read)
    }

    /// As [`Certificates::read`], but skips each certificate that does not begin a line. Earlier releases read files in this way, so
    /// a server may have run with a skipped certificate that is unusable.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn read_unrepaired(dir: &Path) -> Result<Self, CertificateError> {
        Self::read_with(dir, Pem::read_unrepaired)
    }

    fn read_with(
        dir: &Path,
        read: fn(&Path) -> Result<Pem, CertificateError>,
    ) -> Result<Self, CertificateError> {
        let identity = Identity::new(&read(&dir.join(CERTIFICATE))?, &read(&dir.join(KEY))?)?;
        let authorities = match read(&dir.join(AUTHORITIES)) {
            Err(CertificateError::Read { source, .. })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                Vec::new()
            }
            Ok(pem) if pem.bytes.trim_ascii().is_empty() => Vec::new(),
            pem => pem?.certificates()?,
        };
        Self::new(dir, identity, authorities)
    }

    /// The certificate and key of `self` with the authorities of `other`.
    ///
    /// # Errors
    /// As [`Certificates::read`].
    pub fn with_authorities_of(&self, other: &Self) -> Result<Self, CertificateError> {
        Self::new(&self.dir, self.identity.clone(), other.authorities.clone())
    }

    /// The certificates from their parts. `dir` is their place in messages.
    ///
    /// # Errors
    /// When a certificate is damaged.
    pub fn new(
        dir: &Path,
        identity: Identity,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, CertificateError> {
        let unusable = |reason: &str| CertificateError::Unusable {
            dir: dir.to_owned(),
            reason: reason.to_owned(),
        };
        let (mut begins_ms, mut expires_ms, mut names) = (0, i64::MAX, Vec::new());
        for (at, der) in identity.chain.iter().enumerate() {
            let (_, certificate) = X509Certificate::from_der(der)
                .map_err(|_| unusable("tls.crt has a damaged certificate"))?;
            let end_ms = certificate.validity().not_after.timestamp() * 1000;
            let issuer_ms = end_of_issuer_ms(&certificate, &authorities);
            expires_ms = expires_ms.min(end_ms).min(issuer_ms.unwrap_or(i64::MAX));
            begins_ms = begins_ms.max(certificate.validity().not_before.timestamp() * 1000);
            if at == 0 {
                names = names_of(&certificate);
            }
        }
        Ok(Self {
            dir: dir.to_owned(),
            identity,
            authorities,
            expires_ms,
            begins_ms,
            names,
        })
    }

    /// Whether the certificate is valid for a host name or an address.
    pub fn names_host(&self, host: &str) -> bool {
        let is_same = |name: &String| match name.strip_prefix("*.") {
            // A wildcard stands for one label.
            Some(domain) => host
                .split_once('.')
                .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
            None => name.eq_ignore_ascii_case(host),
        };
        self.names.iter().any(is_same)
    }

    /// The host names and addresses of the certificate.
    pub fn names(&self) -> &[String] {
        &self.names
    }
}

/// When the issuer of a certificate expires, as Unix time in ms, if it is one of these authorities. The newest of that name counts.
fn end_of_issuer_ms(
    certificate: &X509Certificate<'_>,
    authorities: &[CertificateDer<'_>],
) -> Option<i64> {
    let authorities = authorities
        .iter()
        .filter_map(|der| X509Certificate::from_der(der).ok());
    let issuers =
        authorities.filter(|(_, one)| one.subject().as_raw() == certificate.issuer().as_raw());
    issuers
        .map(|(_, one)| one.validity().not_after.timestamp() * 1000)
        .max()
}

/// Subject, issuer and end of a stranger's certificate, for the log.
pub(super) fn describe(der: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let [subject, issuer] = [certificate.subject(), certificate.issuer()]
        .map(|name| name.to_string().chars().take(200).collect::<String>());
    let end = certificate.validity().not_after;
    let key = keys::unsupported(der).map(|kind| format!("; its key has the type {kind}"));
    Some(format!(
        "the certificate of {subject:?} was issued by {issuer:?}, and is valid until {end}{}",
        key.unwrap_or_default()
    ))
}

/// The alternative names of a certificate that are host names or addresses.
fn names_of(certificate: &X509Certificate<'_>) -> Vec<String> {
    let mut names = Vec::new();
    for extension in certificate.extensions() {
        let ParsedExtension::SubjectAlternativeName(alternative) = extension.parsed_extension()
        else {
            continue;
        };
        for name in &alternative.general_names {
            match name {
                GeneralName::DNSName(name) => names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                    let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
                    names.extend(v4.or(v6).ok().map(|address| address.to_string()));
                }
                _ => {}
            }
        }
    }
    names
}

/// Reads the certificates of trusted authorities; at least one.
///
/// # Errors
/// [`CertificateError`].
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    Pem::read(path)?.certificates()
}

/// Certificates and keys in PEM format, from a file or from the value of a setting.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file or the setting, for errors.
    name: PathBuf,
    bytes: Vec<u8>,
}

/// The bytes may have a private key.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Pem {
    /// Reads a file, which may be the concatenation of several files.
    ///
    /// # Errors
    /// When the file cannot be read or is too large.
    pub fn read(path: &Path) -> Result<Self, CertificateError> {
        let Self { name, bytes } = Self::read_unrepaired(path)?;
        let bytes = repair_joints(&bytes);
        Ok(Self { name, bytes })
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the seam; simulations have no TLS"
    )]
    fn read_unrepaired(path: &Path) -> Result<Self, CertificateError> {
        let failed = |source| CertificateError::Read {
            path: path.to_owned(),
            source,
        };
        let len = fs::metadata(path).map_err(failed)?.len();
        if len > MAX_BYTES {
            return Err(CertificateError::Format {
                path: path.to_owned(),
                fault: format!("has {len} bytes, and the limit is {MAX_BYTES}"),
            });
        }
        Ok(Self {
            name: path.to_owned(),
            bytes: as_utf8(fs::read(path).map_err(failed)?),
        })
    }

    /// Takes the value of a setting. It may lack line breaks, which get lost in files of Java.
    #[must_use]
    pub fn of_setting(name: &str, value: &str) -> Self {
        let is_marker = |part: &str| part.starts_with("BEGIN ") || part.starts_with("END ");
        let lines = value.split("-----").map(|part| match is_marker(part) {
            true => format!("\n-----{part}-----\n"),
            false => part.split_whitespace().collect::<Vec<_>>().join("\n"),
        });
        Self {
            name: name.into(),
            bytes: lines.collect::<String>().into_bytes(),
        }
    }

    /// The file or the setting.
    pub(super) fn name(&self) -> &Path {
        &self.name
    }

    /// The certificates; at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
        self.refuse_binary("x509", "-nokeys")?;
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.bytes).collect();
        match read {
            Ok(found) if !found.is_empty() => Ok(found),
            Ok(_) => {
                Err(self.fault("has no certificate: it must contain `-----BEGIN CERTIFICATE-----`"))
            }
            Err(error) => Err(self.fault(format!("is damaged: {error}"))),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, CertificateError> {
        self.refuse_binary("pkey", "-nocerts -nodes")?;
        let is_encrypted = ["ENCRYPTED PRIVATE KEY", "4,ENCRYPTED"]
            .iter()
            .any(|sign| find(&self.bytes, sign.as_bytes()).is_some());
        if is_encrypted {
            let name = self.name.display();
            return Err(self.fault(format!(
                "has an encrypted key: decrypt it with `openssl pkey -in {name} -out decrypted.key`, and make that file readable for its user alone"
            )));
        }
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|error| match error {
            pem::Error::NoItemsFound => {
                self.fault("has no private key: it must contain `-----BEGIN PRIVATE KEY-----`")
            }
            error => self.fault(format!("is damaged: {error}")),
        })
    }

    /// Refuses key stores and other binary files with the command that converts them. `kind` is the command of openssl for
    /// DER files, and `part` selects the same from a key store.
    fn refuse_binary(&self, kind: &str, part: &str) -> Result<(), CertificateError> {
        let name = self.name.display();
        let (found, command) = if self.bytes.starts_with(&JAVA_KEY_STORE) {
            let to_pkcs12 = format!(
                "keytool -importkeystore -srckeystore {name} -destkeystore {name}.p12 -deststoretype PKCS12"
            );
            let command =
                format!("{to_pkcs12} && openssl pkcs12 -in {name}.p12 {part} -out {name}.pem");
            ("a Java key store", command)
        } else if is_pkcs12(&self.bytes) {
            let command = format!("openssl pkcs12 -in {name} {part} -out {name}.pem");
            ("a PKCS #12 key store", command)
        } else if self.bytes.first() == Some(&DER_SEQUENCE) {
            let command = format!("openssl {kind} -inform DER -in {name} -out {name}.pem");
            ("a DER file", command)
        } else {
            return Ok(());
        };
        Err(self.fault(format!(
            "is {found}, and PEM is needed: convert it with `{command}`"
        )))
    }

    fn fault(&self, fault: impl Into<String>) -> CertificateError {
        CertificateError::Format {
            path: self.name.clone(),
            fault: fault.into(),
        }
    }
}

/// Converts UTF-16, in which some editors save, and removes the byte-order mark of UTF-8.
fn as_utf8(mut bytes: Vec<u8>) -> Vec<u8> {
    let decode = |unit: fn([u8; 2]) -> u16| {
        let (pairs, _) = bytes[2..].as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units).into_bytes()
    };
    match bytes.as_slice() {
        [0xff, 0xfe, ..] => decode(u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, ..] => bytes.split_off(3),
        _ => bytes,
    }
}

/// Repairs the places where files were concatenated: removes the byte-order mark before a line, and adds the line break that the
/// earlier file lacks. The parser would skip the next section without an error. A section in a comment stays there.
fn repair_joints(bytes: &[u8]) -> Vec<u8> {
    let mut repaired = Vec::with_capacity(bytes.len());
    for mut line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        while let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) {
            line = rest;
        }
        if let Some(at) = line.starts_with(END).then(|| joint(line)).flatten() {
            repaired.extend_from_slice(&line[..at]);
            repaired.push(b'\n');
            line = &line[at..];
        }
        repaired.extend_from_slice(line);
    }
    repaired
}

/// The position of a section that begins in the last line of another one, with nothing visible between them.
fn joint(line: &[u8]) -> Option<usize> {
    let at = find(line, BEGIN)?;
    let is_invisible = |byte: &u8| byte.is_ascii_whitespace() || BYTE_ORDER_MARK.contains(byte);
    let last = line[..at].iter().rfind(|byte| !is_invisible(byte));
    (last == Some(&b'-')).then_some(at)
}

/// Whether this is a PKCS #12 key store: a sequence in DER that begins with the version 3. In certificates and keys, the first
/// element is another one.
fn is_pkcs12(bytes: &[u8]) -> bool {
    let [DER_SEQUENCE, len, rest @ ..] = bytes else {
        return false;
    };
    // From 128 on, the lower bits have the number of bytes in which the length follows.
    let skipped = usize::from(len.checked_sub(0x80).unwrap_or(0));
    let first = rest.get(skipped..);
    first.is_some_and(|first| first.starts_with(&[0x02, 0x01, 0x03]))
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes
        .windows(wanted.len())
        .position(|window| window == wanted)
}
