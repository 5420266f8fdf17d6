//! Installs test stores into the target folder, and starts them on loopback, each with one empty bucket and a file with keys.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustix::process::{Pid, setpriority_process};
use sha2::{Digest as _, Sha256};

use super::Bench;
use crate::conda;
use crate::process::{Guarded, free_port, must};
use crate::{CONDITION_TIMEOUT, retry};

const MOTO: &str = "5.2.7";
const GOFAKES3: &str = "1.4.0";
const AZURITE: &str = "3.37.0";
const FAKE_GCS_SERVER: &str = "1.56.1";
const MINIO: &str = "2025.01.20.14.49.07";
const SEAWEEDFS: &str = "4.18";
const RCLONE: &str = "1.73.3";

/// The niceness of a store in a cloud.
pub const LOWEST_PRIORITY: i32 = 19;

const BUCKET: &str = "copies";
/// The id of the first access key.
pub const FIRST_KEY: &str = "first";
/// MinIO needs eight characters.
const SECRET: &str = "test-secret";
const AZURE_ACCOUNT: &str = "test";
/// As long as a block of SHA-256, so that HMAC takes it as it is.
const AZURE_KEY: [u8; 64] = [7; 64];

/// The programs of real stores, from conda-forge.
pub struct Servers {
    minio: PathBuf,
    weed: PathBuf,
    rclone: PathBuf,
}

impl Servers {
    /// This needs `micromamba` and the network.
    pub fn install(bench: &Bench<'_>) -> Result<Self> {
        let program = |package: &str, version: &str, name: &str| {
            let folder = bench.root.join("target/stores").join(package);
            let programs = conda::programs(&folder, &[&format!("{package}={version}")]);
            programs.map(|programs| programs.join(name))
        };
        Ok(Self {
            minio: program("minio-server", MINIO, "minio")?,
            weed: program("seaweedfs", SEAWEEDFS, "weed")?,
            rclone: program("rclone", RCLONE, "rclone")?,
        })
    }
}

/// A running store. Dropping it kills the process.
pub struct Store {
    process: Guarded,
    pub address: SocketAddr,
    scheme: &'static str,
    keys: PathBuf,
}

impl Store {
    pub fn moto(bench: &Bench<'_>) -> Result<Self> {
        let folder = installed(bench, &format!("moto-{MOTO}"), |folder| {
            must(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
            let mut pip = Command::new(folder.join("bin/pip"));
            must(pip.args(["install", "--quiet", &format!("moto[s3,server]=={MOTO}")]))
        })?;
        let mut command = Command::new(folder.join("bin/moto_server"));
        command.args(["-H", "127.0.0.1", "-p", "0"]);
        let (process, log) = spawn(bench, "moto", &mut command)?;
        let address = address_after(&log, "Running on http://127.0.0.1:")?;
        put(address, &format!("/{BUCKET}"), "")?;
        Self::new(process, address, "s3", &log, &s3_keys(FIRST_KEY))
    }

    pub fn gofakes3(bench: &Bench<'_>) -> Result<Self> {
        let package = "github.com/johannesboyne/gofakes3/cmd/gofakes3";
        let mut command = go_program(bench, package, GOFAKES3)?;
        command.args(["-host", "127.0.0.1:0", "-backend", "memory"]);
        let (process, log) = spawn(bench, "gofakes3", command.args(["-initialbucket", BUCKET]))?;
        let address = address_after(&log, "using port: ")?;
        Self::new(process, address, "s3", &log, &s3_keys(FIRST_KEY))
    }

    /// Lets the store have only the processor time that others leave, as if it ran on another machine.
    pub fn run_last(&self) -> Result<()> {
        for thread in fs::read_dir(format!("/proc/{}/task", self.process.id()))? {
            let id = thread?.file_name().to_string_lossy().parse()?;
            setpriority_process(Pid::from_raw(id), LOWEST_PRIORITY)?;
        }
        Ok(())
    }

    pub fn azurite(bench: &Bench<'_>) -> Result<Self> {
        let folder = installed(bench, &format!("azurite-{AZURITE}"), |folder| {
            let mut npm = Command::new("npm");
            npm.args(["install", "--no-audit", "--no-fund", "--ignore-scripts"]);
            must(
                npm.arg("--prefix")
                    .arg(folder)
                    .arg(format!("azurite@{AZURITE}")),
            )
        })?;
        let key = BASE64_STANDARD.encode(AZURE_KEY);
        let mut command = Command::new(folder.join("node_modules/.bin/azurite-blob"));
        command
            .args(["--blobHost", "127.0.0.1", "--blobPort", "0"])
            .args(["--inMemoryPersistence", "--disableTelemetry"])
            .env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{key}"));
        let (process, log) = spawn(bench, "azurite", &mut command)?;
        let address = address_after(&log, "listens on http://127.0.0.1:")?;
        create_container(address)?;
        let keys = format!("AZURE_STORAGE_ACCOUNT_KEY={key}\n");
        Self::new(process, address, "az", &log, &keys)
    }

    pub fn fake_gcs_server(bench: &Bench<'_>) -> Result<Self> {
        let mut command = go_program(bench, "github.com/fsouza/fake-gcs-server", FAKE_GCS_SERVER)?;
        // Its ready line does not name the port that it got for port 0.
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let data = bench.folder.join("buckets");
        fs::create_dir_all(data.join(BUCKET))?;
        command
            .args([
                "-scheme",
                "http",
                "-backend",
                "memory",
                "-host",
                "127.0.0.1",
            ])
            .args(["-port", &address.port().to_string()])
            .args(["-public-host", &address.to_string()]);
        let (process, log) = spawn(bench, "fake-gcs-server", command.arg("-data").arg(data))?;
        retry("the store to listen", || Ok(TcpStream::connect(address)?))?;
        Self::new(process, address, "gs", &log, "")?.for_google(address)
    }

    /// Call it inside a network namespace.
    pub fn minio(bench: &Bench<'_>, programs: &Servers) -> Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let mut command = Command::new(&programs.minio);
        command
            .args(["server", "minio", "--address", &address.to_string()])
            .envs([
                ("MINIO_ROOT_USER", FIRST_KEY),
                ("MINIO_ROOT_PASSWORD", SECRET),
            ])
            .envs(
                ["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"]
                    .map(|name| (name, "off")),
            );
        Self::with_login(bench, "minio", &mut command, address)
    }

    /// Call it inside a network namespace: its other parts have fixed ports.
    pub fn seaweedfs(bench: &Bench<'_>, programs: &Servers) -> Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        fs::create_dir_all(bench.folder.join("seaweedfs"))?;
        let mut command = Command::new(&programs.weed);
        command
            .args([
                "server",
                "-dir=seaweedfs",
                "-ip=127.0.0.1",
                "-master.telemetry=false",
            ])
            .args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-s3"])
            .arg(format!("-s3.port={}", address.port()))
            .envs([
                ("AWS_ACCESS_KEY_ID", FIRST_KEY),
                ("AWS_SECRET_ACCESS_KEY", SECRET),
            ]);
        Self::with_login(bench, "seaweedfs", &mut command, address)
    }

    /// Call it inside a network namespace.
    pub fn rclone(bench: &Bench<'_>, programs: &Servers) -> Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        fs::create_dir_all(bench.folder.join("rclone"))?;
        let mut command = Command::new(&programs.rclone);
        command
            .args(["serve", "s3", "rclone", "--addr", &address.to_string()])
            .args(["--auth-key", &format!("{FIRST_KEY},{SECRET}")]);
        Self::with_login(bench, "rclone", &mut command, address)
    }

    /// Starts a store with the interface of S3 that checks signatures.
    fn with_login(
        bench: &Bench<'_>,
        name: &str,
        command: &mut Command,
        address: SocketAddr,
    ) -> Result<Self> {
        let (process, log) = spawn(bench, name, command.env("HOME", &bench.folder))?;
        let store = Self::new(process, address, "s3", &log, &s3_keys(FIRST_KEY))?;
        retry("the bucket", || store.signed_put(BUCKET, &[]))?;
        Ok(store)
    }

    /// Creates another bucket whose objects are locked for a day. Returns a value for `dlog.remote.url`.
    pub fn locked_bucket(&self) -> Result<String> {
        const RULE: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
            <DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        self.signed_put(
            "locked",
            &["--header", "x-amz-bucket-object-lock-enabled: true"],
        )?;
        self.signed_put("locked?object-lock=", &["--data-binary", RULE])?;
        Ok("s3://locked/dlog".to_owned())
    }

    fn signed_put(&self, path: &str, arguments: &[&str]) -> Result<String> {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--request",
            "PUT",
        ])
        .args(["--aws-sigv4", "aws:amz:us-east-1:s3"])
        .args(["--user", &format!("{FIRST_KEY}:{SECRET}")])
        .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        must(
            curl.args(arguments)
                .arg(format!("http://{}/{path}", self.address)),
        )
    }

    /// The same store for a client of GCS, which sends its requests to this address without a login.
    pub fn for_google(mut self, address: SocketAddr) -> Result<Self> {
        let account = serde_json::json!({
            "gcs_base_url": format!("http://{address}"),
            "disable_oauth": true,
            "client_email": "",
            "private_key": "",
            "private_key_id": "",
        });
        fs::write(&self.keys, account.to_string())?;
        self.scheme = "gs";
        Ok(self)
    }

    /// Replaces the access key of a store with the interface of S3.
    pub fn rotate_keys(&self, id: &str) -> Result<()> {
        Ok(fs::write(&self.keys, s3_keys(id))?)
    }

    fn new(
        process: Guarded,
        address: SocketAddr,
        scheme: &'static str,
        log: &Path,
        keys: &str,
    ) -> Result<Self> {
        let file = log.with_extension("keys");
        fs::write(&file, keys)?;
        Ok(Self {
            process,
            address,
            scheme,
            keys: file,
        })
    }

    /// The URLs of all objects in gofakes3, which needs no login.
    pub fn objects(&self) -> Result<Vec<String>> {
        let (bucket, mut names) = (format!("http://{}/{BUCKET}", self.address), Vec::new());
        loop {
            let after = names.last().map_or("", String::as_str);
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--fail", "--noproxy", "*"]);
            let page = must(curl.arg(format!("{bucket}?list-type=2&start-after={after}")))?;
            let keys = page.split("<Key>").skip(1);
            names.extend(keys.filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())));
            if !page.contains("<IsTruncated>true") {
                return Ok(names
                    .iter()
                    .map(|name| format!("{bucket}/{name}"))
                    .collect());
            }
        }
    }

    /// The value of `dlog.remote.url`.
    pub fn url(&self) -> String {
        format!("{}://{BUCKET}/dlog", self.scheme)
    }

    /// The value of `dlog.remote.options`.
    pub fn options(&self) -> String {
        self.options_through(self.address)
    }

    /// The option that names the file with the keys.
    pub fn credentials(&self) -> String {
        format!("credentials={}", self.keys.display())
    }

    /// As [`Self::options`], with the address of a proxy.
    pub fn options_through(&self, address: SocketAddr) -> String {
        let common = format!("{},endpoint=http://{address}", self.credentials());
        match self.scheme {
            "az" => format!("{common}/{AZURE_ACCOUNT},account={AZURE_ACCOUNT}"),
            _ => common,
        }
    }
}

fn s3_keys(id: &str) -> String {
    format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
}

/// The folder of a store's program. Calls `install` unless an earlier call has succeeded.
fn installed(
    bench: &Bench<'_>,
    name: &str,
    install: impl FnOnce(&Path) -> Result<String>,
) -> Result<PathBuf> {
    let folder = bench.root.join("target/stores").join(name);
    let mark = folder.join("installed");
    if !mark.exists() {
        println!("  installing {name}");
        fs::create_dir_all(&folder)?;
        install(&folder)?;
        File::create(mark)?;
    }
    Ok(folder)
}

fn go_program(bench: &Bench<'_>, package: &str, version: &str) -> Result<Command> {
    let name = package.rsplit('/').next().unwrap_or(package);
    let folder = installed(bench, &format!("{name}-{version}"), |folder| {
        let mut go = Command::new("go");
        must(
            go.args(["install", &format!("{package}@v{version}")])
                .env("GOBIN", folder),
        )
    })?;
    Ok(Command::new(folder.join(name)))
}

/// Starts a store. Returns it and the file with its output.
fn spawn(bench: &Bench<'_>, name: &str, command: &mut Command) -> Result<(Guarded, PathBuf)> {
    let path = bench.folder.join(format!("{name}.log"));
    let log = File::create(&path)?;
    command.current_dir(&bench.folder).stdin(Stdio::null());
    let child = command.stdout(log.try_clone()?).stderr(log).spawn();
    let child = child.with_context(|| format!("cannot start {name}"))?;
    Ok((Guarded(child), path))
}

/// Waits for the ready line of a store, in which the port follows `text`.
fn address_after(log: &Path, text: &str) -> Result<SocketAddr> {
    retry("the ready line of the store", || {
        let log = fs::read_to_string(log)?;
        let (_, rest) = log.split_once(text).with_context(|| log.clone())?;
        let (port, _) = rest
            .split_once(|c: char| !c.is_ascii_digit())
            .context("the line has no end")?;
        Ok((Ipv4Addr::LOCALHOST, port.parse()?).into())
    })
}

/// Sends a PUT without a body. Each of the `headers` ends with a line end.
fn put(address: SocketAddr, path: &str, headers: &str) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
    let request =
        format!("PUT {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n{headers}\r\n");
    stream.write_all(request.as_bytes())?;
    let mut status = String::new();
    BufReader::new(stream).read_line(&mut status)?;
    ensure!(status.contains(" 20"), "PUT {path}: {status}");
    Ok(())
}

/// Creates the container in azurite, with a request that is signed with the shared key.
fn create_container(address: SocketAddr) -> Result<()> {
    const VERSION: &str = "x-ms-version:2023-11-03";
    let path = format!("/{AZURE_ACCOUNT}/{BUCKET}");
    // The eleven standard headers are empty.
    let text = format!(
        "PUT{}{VERSION}\n/{AZURE_ACCOUNT}{path}\nrestype:container",
        "\n".repeat(12)
    );
    let hash = |pad: u8, bytes: &[u8]| {
        let key = AZURE_KEY.map(|byte| byte ^ pad);
        Sha256::new()
            .chain_update(key)
            .chain_update(bytes)
            .finalize()
    };
    let hmac = BASE64_STANDARD.encode(hash(0x5c, &hash(0x36, text.as_bytes())));
    let headers = format!("{VERSION}\r\nAuthorization: SharedKey {AZURE_ACCOUNT}:{hmac}\r\n");
    put(address, &format!("{path}?restype=container"), &headers)
}
