//! The certificate authority of a cluster: a key and a certificate in two files.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use dlog_env::Random;
use dlog_env::tls::Certificates;
use dlog_metadata::configs::broker::SecurityValues;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ToSpan as _};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};

/// Name of the file with the certificate, here and in the folder of each node.
pub const CERTIFICATE: &str = "ca.crt";
/// Name of the file with the private key. Servers do not need it.
pub const KEY: &str = "ca.key";

const AUTHORITY_YEARS: i64 = 10;
const NODE_YEARS: i64 = 2;

/// The mode of files with keys and passwords.
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// A certificate authority.
pub struct Authority {
    /// Its certificate, in PEM format.
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, in PEM format.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// Generates the certificate and the key of a new authority.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn generate() -> Result<Issued> {
        // Clients that trust several clusters tell the authorities apart by their names.
        let id = Random::System.uuid().simple().to_string();
        let mut params = params(
            &format!("dlog cluster {}", &id[..8]),
            AUTHORITY_YEARS.years(),
        )?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Issued {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// The authority with this certificate and key.
    ///
    /// # Errors
    /// When they are damaged.
    pub fn new(own: Issued) -> Result<Self> {
        let issuer = Issuer::from_ca_cert_pem(&own.certificate, KeyPair::from_pem(&own.key)?)?;
        Ok(Self {
            pem: own.certificate,
            issuer,
        })
    }

    /// Creates an authority and its files.
    ///
    /// # Errors
    /// When a file exists already, or cannot be written.
    pub fn create(dir: &Path) -> Result<Self> {
        let own = Self::generate()?;
        create_secret(&dir.join(KEY), &own.key)?;
        create_public(&dir.join(CERTIFICATE), &own.certificate)?;
        Self::new(own)
    }

    /// Reads the files of an authority.
    ///
    /// # Errors
    /// When they are missing or damaged.
    pub fn open(dir: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = dir.join(name);
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
        };
        let (certificate, key) = (read(CERTIFICATE)?, read(KEY)?);
        Self::new(Issued { certificate, key })
            .with_context(|| format!("the CA in {} is damaged", dir.display()))
    }

    /// Issues the certificate of a node, for servers and clients, with these host names and addresses. It also gets the name
    /// by which nodes know each other.
    ///
    /// # Errors
    /// When a name is not possible.
    pub fn issue(&self, node: &str, names: &[String]) -> Result<Issued> {
        let mut params = params(node, NODE_YEARS.years())?;
        let mut names = names.to_vec();
        names.extend(SecurityValues::peer_tls_name.default.map(str::to_owned));
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Issued {
            certificate: params.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// A certificate with this common name, which is valid from yesterday on, in case a clock is late.
fn params(name: &str, lifetime: Span) -> Result<CertificateParams> {
    let today = TimeZone::UTC.to_datetime(Timestamp::now()).date();
    let day = |span: Span| -> Result<_> {
        let day = today.checked_add(span)?;
        let (month, of_month) = (day.month().unsigned_abs(), day.day().unsigned_abs());
        Ok(date_time_ymd(i32::from(day.year()), month, of_month))
    };
    let mut params = CertificateParams::default();
    params.not_before = day(-1.day())?;
    params.not_after = day(lifetime)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// The names of a node's certificate, without the one by which nodes know each other.
pub fn hosts_of(certificates: &Certificates) -> Vec<String> {
    let is_host = |name: &&String| Some(name.as_str()) != SecurityValues::peer_tls_name.default;
    certificates
        .names()
        .iter()
        .filter(is_host)
        .cloned()
        .collect()
}

/// Creates a file that only its owner can read.
///
/// # Errors
/// When it exists already, or cannot be written.
pub fn create_secret(path: &Path, text: &str) -> Result<()> {
    create(path, text, SECRET)
}

/// Creates a file that everyone can read.
///
/// # Errors
/// When it exists already, or cannot be written.
pub fn create_public(path: &Path, text: &str) -> Result<()> {
    create(path, text, PUBLIC)
}

fn create(path: &Path, text: &str, mode: u32) -> Result<()> {
    let mut options = OpenOptions::new();
    let created = options.write(true).create_new(true).mode(mode).open(path);
    let written = created.and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("cannot create {}", path.display()))
}
