//! The clients of the clouds against servers that misbehave. `cargo xtask backup` tries real stores.

mod server;

use std::io::Write;
use std::net::TcpListener;
use std::thread;

use tempfile::NamedTempFile;

use self::server::{Request, Server};
use super::*;
use crate::{Severity, Store, check};

const URLS: [&str; 3] = ["s3://bucket", "gs://bucket", "az://bucket"];
const KEYS: &str = r#"
    AWS_ACCESS_KEY_ID=id
    AWS_SECRET_ACCESS_KEY=secret
    AZURE_STORAGE_ACCOUNT_KEY=c2VjcmV0
    GOOGLE_SERVICE_ACCOUNT_KEY={"disable_oauth":true,"client_email":"","private_key":"","private_key_id":""}
"#;
const CHECKSUM: &str = "x-amz-checksum-sha256";
const SHORT_LIMIT: Duration = Duration::from_secs(2);

/// A store, with the file of its keys.
struct Bucket {
    store: Store,
    _keys: NamedTempFile,
}

fn open(url: &str, options: &str, keys: &str, idle_limit: Duration) -> Bucket {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(keys.as_bytes()).unwrap();
    let options = format!("credentials={},account=a,{options}", file.path().display());
    let cloud = Cloud {
        idle_limit,
        ..Cloud::new(Location::parse(url, &options).unwrap())
    };
    Bucket {
        store: Store::new(url, Arc::new(cloud)),
        _keys: file,
    }
}

fn endpoint(server: &Server) -> String {
    format!("endpoint=http://{}", server.address)
}

fn bucket(url: &str, server: &Server) -> Bucket {
    open(url, &endpoint(server), KEYS, IDLE_LIMIT)
}

fn s3(server: &Server) -> Bucket {
    bucket("s3://bucket", server)
}

fn impatient(server: &Server) -> Bucket {
    open("s3://bucket", &endpoint(server), KEYS, SHORT_LIMIT)
}

fn version() -> Version {
    Version {
        tag: Some("\"tag\"".to_owned()),
        generation: Some("1".to_owned()),
    }
}

#[tokio::test]
async fn only_the_stores_own_answer_means_absence() {
    let server = Server::start(|request| match request.head.target.rsplit('/').next() {
        Some("page") => request.answer(404, "<html><h1>404 Not Found</h1></html>"),
        Some("empty") => request.answer(404, ""),
        code => {
            let code = code.unwrap().to_owned();
            request.refuse(404, &code, "");
        }
    });
    for url in URLS {
        let bucket = bucket(url, &server);
        for name in ["NoSuchKey", "BlobNotFound"] {
            assert!(bucket.store.read(name).await.unwrap().is_none());
        }
        for (name, kind) in [
            ("page", ErrorKind::Unavailable),
            ("empty", ErrorKind::Unavailable),
            ("NoSuchAccessPoint", ErrorKind::Unavailable),
            ("NoSuchBucket", ErrorKind::NoBucket),
            ("ContainerNotFound", ErrorKind::NoBucket),
        ] {
            let error = bucket.store.read(name).await.unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
        }
        bucket.store.delete("page").await.unwrap_err();
    }
}

#[tokio::test]
async fn a_page_of_a_proxy_is_no_empty_list() {
    let server = Server::start(|request| request.answer(200, "<html><p>Sign in</p></html>"));
    for url in URLS {
        let bucket = bucket(url, &server);
        let error = bucket.store.list("a").await.unwrap_err();
        assert!(
            error.detail.contains("not a valid object listing"),
            "{error}"
        );
        bucket.store.folders("").await.unwrap_err();
    }
}

#[tokio::test]
async fn a_404_on_a_write_is_a_conflict_only_if_the_replaced_object_is_gone() {
    let server = Server::start(|request| match request.head.target.rsplit('/').next() {
        Some("gone") => request.refuse(404, "NoSuchKey", ""),
        Some("bucket") => request.refuse(404, "NoSuchBucket", ""),
        _ => request.answer(404, "not found"),
    });
    for url in URLS {
        let Bucket { store, _keys } = bucket(url, &server);
        for (name, of_create, of_replace) in [
            ("page", ErrorKind::Unavailable, ErrorKind::Unavailable),
            ("bucket", ErrorKind::NoBucket, ErrorKind::NoBucket),
            ("gone", ErrorKind::Unavailable, ErrorKind::Conflict),
        ] {
            let create = store.create(name, "1".into()).await.unwrap_err();
            let replace = store.replace(name, "1".into(), version()).await;
            let kinds = (create.kind, replace.unwrap_err().kind);
            assert_eq!(kinds, (of_create, of_replace), "{url} {name}");
            assert!(create.detail.contains("404"), "{create}");
        }
    }
}

#[tokio::test]
async fn a_full_or_read_only_store_is_a_refusal() {
    for (status, code, kind) in [
        (400, "XMinioAdminBucketQuotaExceeded", ErrorKind::Full),
        (507, "XMinioStorageFull", ErrorKind::Full),
        (403, "QuotaExceeded", ErrorKind::Full),
        (409, "BlobImmutableDueToPolicy", ErrorKind::ReadOnly),
        (405, "MethodNotAllowed", ErrorKind::ReadOnly),
        (403, "AccessDenied", ErrorKind::Denied),
    ] {
        let server = Server::start(move |request| request.refuse(status, code, ""));
        let error = s3(&server).store.create("a", "1".into()).await.unwrap_err();
        assert!(error.kind == kind && kind.is_refusal(), "{error:?}");
        assert!(!error.to_string().contains("network"), "{error}");
    }
}

#[tokio::test]
#[expect(deprecated, reason = "ring, as for the client")]
async fn an_unknown_certificate_is_no_fault_of_the_network() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let _ = rustls::crypto::ring::default_provider().install_default();
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key);
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut tls = rustls::ServerConnection::new(config.clone()).unwrap();
            let _ = tls.complete_io(&mut stream);
        }
    });
    let Bucket { store, _keys } = open("s3://b", &format!("endpoint={url}"), KEYS, IDLE_LIMIT);
    for error in [
        store.read("a").await.unwrap_err().to_string(),
        store.create("a", "1".into()).await.unwrap_err().to_string(),
    ] {
        assert!(error.contains("SSL_CERT_FILE"), "{error}");
        assert!(
            error.contains(&url) && !error.contains("network"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn an_unreadable_file_of_a_service_account_is_named() {
    let server = Server::start(|request| request.answer(200, ""));
    let named = "GOOGLE_APPLICATION_CREDENTIALS=/missing/account.json";
    let gcs = open("gs://b", &endpoint(&server), named, IDLE_LIMIT);
    let error = gcs.store.read("a").await.unwrap_err().to_string();
    assert!(error.contains("account.json cannot be read"), "{error}");
    let keys = format!("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n{named}");
    let s3 = open("s3://b", &endpoint(&server), &keys, IDLE_LIMIT);
    s3.store.read("a").await.unwrap();
}

#[tokio::test]
async fn a_kms_key_alone_encrypts() {
    let server = Server::start(|request| request.answer(200, ""));
    for (options, expected) in [("", "aws:kms"), ("encryption=aws:kms:dsse", "aws:kms:dsse")] {
        let options = format!("{},kms_key=k,{options}", endpoint(&server));
        let bucket = open("s3://b", &options, KEYS, IDLE_LIMIT);
        bucket.store.create("a", "1".into()).await.unwrap();
        let head = server.heads().pop().unwrap();
        assert_eq!(head.header("x-amz-server-side-encryption"), Some(expected));
        let key = head.header("x-amz-server-side-encryption-aws-kms-key-id");
        assert_eq!(key, Some("k"));
    }
}

#[tokio::test]
async fn an_upload_has_a_checksum_unless_the_store_refuses_it() {
    // The bucket first refuses the header, and then has Object Lock.
    let server = Server::start(
        |request| match (request.number, request.head.header(CHECKSUM)) {
            (..3, Some(_)) => request.refuse(400, "InvalidArgument", "Unsupported header"),
            (3.., None) => request.refuse(400, "InvalidRequest", "A checksum is required"),
            _ => request.answer(200, ""),
        },
    );
    let bucket = s3(&server);
    for name in ["a", "b", "c", "d"] {
        bucket.store.create(name, "abc".into()).await.unwrap();
    }
    let heads = server.heads();
    let sent: Vec<_> = heads.iter().map(|head| head.header(CHECKSUM)).collect();
    let abc = Some("ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
    assert_eq!(sent, [abc, None, None, None, abc, abc]);
}

#[tokio::test]
async fn a_write_and_a_deletion_are_repeated_after_a_reset() {
    let server = Server::start(|request| match request.number % 2 {
        0 => request.reset(),
        _ => request.answer(200, ""),
    });
    let Bucket { store, _keys } = s3(&server);
    store.create("a", "1".into()).await.unwrap();
    store.replace("a", "2".into(), version()).await.unwrap();
    store.delete("a").await.unwrap();
}

/// Answers the request with this number in a check.
fn pass_check(mut request: Request, number: usize) {
    const LIST: &str = "<ListBucketResult><Contents><Key>checks/1</Key><Size>5</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    match number {
        // The store has made the first write, and refuses its repetition.
        0 => request.reset(),
        1 | 5 | 7 => request.refuse(412, "PreconditionFailed", ""),
        2 => request.answer(200, "first"),
        3 => {
            request.begin(206, "ETag: 1\r\nContent-Range: bytes 1-3/5\r\n", 3);
            request.send("irs");
        }
        4 => request.answer(200, LIST),
        _ => request.answer(200, ""),
    }
}

async fn assert_passes_check(store: &Store) {
    let clock: dlog_disk::Clock = Arc::new(|| 1_767_225_600_000);
    let findings = check(store, "checks/1", &clock).await.findings;
    assert!(
        findings.iter().all(|one| one.severity == Severity::Ok),
        "{findings:?}"
    );
}

#[tokio::test]
async fn the_check_survives_a_lost_answer_and_pauses_at_once_only_for_gcs() {
    let server = Server::start(|request| {
        let number = request.number;
        pass_check(request, number);
    });
    let checked = s3(&server);
    assert_passes_check(&checked.store).await;
    assert_eq!(server.heads().len(), 9);
    assert!(!checked.store.until_rewritable().await);
    assert!(
        bucket("gs://bucket", &server)
            .store
            .until_rewritable()
            .await
    );
}

#[tokio::test]
async fn the_check_writes_once_a_second_after_a_store_has_refused_the_rate() {
    /// The library sends the second create three times.
    const REFUSED: Range<usize> = 5..8;
    let server = Server::start(|request| match request.number {
        number if number < REFUSED.start => pass_check(request, number),
        number if number < REFUSED.end => request.refuse(429, "TooManyRequests", ""),
        number => pass_check(request, number - REFUSED.len()),
    });
    assert_passes_check(&s3(&server).store).await;
    let writes = server.heads().split_off(REFUSED.end - 1);
    let methods: Vec<_> = writes.iter().map(|head| &*head.method).collect();
    assert_eq!(methods, ["PUT", "PUT", "PUT", "PUT", "DELETE"]);
    for pair in writes.windows(2) {
        assert!(pair[1].came_at - pair[0].came_at >= Duration::from_secs(1));
    }
}

const DIGITS: &str = "0123456789";

/// Begins the answer to a read of [`DIGITS`], and returns the part that is asked for.
fn begin_digits(request: &mut Request, tag: usize) -> &'static str {
    let tag = format!("ETag: {tag}\r\n");
    let Some(range) = request.head.header("range") else {
        request.begin(200, &tag, DIGITS.len());
        return DIGITS;
    };
    let (first, last) = range["bytes=".len()..].split_once('-').unwrap();
    let part = &DIGITS[first.parse().unwrap()..=last.parse().unwrap()];
    let headers = format!("{tag}Content-Range: bytes {first}-{last}/10\r\n");
    request.begin(206, &headers, part.len());
    part
}

#[tokio::test]
async fn a_slow_download_does_not_time_out() {
    let server = Server::start(|mut request| {
        for digit in begin_digits(&mut request, 1).split_inclusive(|_| true) {
            thread::sleep(SHORT_LIMIT / 8);
            request.send(digit);
        }
    });
    let found = impatient(&server).store.read("a").await.unwrap();
    assert_eq!(found.unwrap().bytes, DIGITS);
    assert_eq!(server.heads().len(), 1);
}

#[tokio::test]
async fn a_slow_list_does_not_time_out() {
    let server = Server::start(|mut request| {
        let page = "<ListBucketResult></ListBucketResult>";
        request.begin(200, "", page.len());
        for letter in page.split_inclusive(|_| true) {
            thread::sleep(SHORT_LIMIT / 16);
            request.send(letter);
        }
    });
    let bucket = impatient(&server);
    let (objects, folders) = tokio::join!(bucket.store.list("a"), bucket.store.folders("a"));
    assert!(objects.unwrap().is_empty() && folders.unwrap().is_empty());
    assert_eq!(server.heads().len(), 2);
}

#[tokio::test]
async fn a_download_continues_at_its_last_byte() {
    let server = Server::start(|mut request| {
        let part = begin_digits(&mut request, 1);
        request.send(&part[..1]);
        if request.number == 0 {
            request.stall();
        }
    });
    let found = impatient(&server).store.read_range("a", 3..9).await;
    assert_eq!(found.unwrap().unwrap().bytes, "345678");
    for (head, first) in server.heads().iter().zip(3..) {
        assert_eq!(head.header("range").unwrap(), format!("bytes={first}-8"));
    }
}

#[tokio::test]
async fn a_download_never_joins_two_versions() {
    let server = Server::start(|mut request| {
        let tag = request.number;
        let part = begin_digits(&mut request, tag);
        request.send(&part[..5]);
    });
    let error = s3(&server).store.read("a").await.unwrap_err();
    assert!(error.detail.contains("has changed"), "{error}");
}

#[tokio::test]
async fn requests_without_progress_end() {
    let server = Server::start(|mut request| {
        if request.head.target.ends_with("begun") {
            begin_digits(&mut request, 1);
        }
        request.stall();
    });
    let Bucket { store, _keys } = impatient(&server);
    let errors = tokio::join!(
        store.read("a").map(Result::unwrap_err),
        store.read("begun").map(Result::unwrap_err),
        store.create("a", "1".into()).map(Result::unwrap_err),
        store.list("a").map(Result::unwrap_err),
        store.delete("a").map(Result::unwrap_err),
    );
    for error in <[_; 5]>::from(errors) {
        assert!(error.detail.contains("no response for 2 s"), "{error}");
    }
}

#[tokio::test]
async fn an_upload_notes_its_progress() {
    use object_store::client::{HttpConnector, HttpRequest, HttpRequestBody};

    // The upload takes longer than its limit, and is much larger than the buffers of its sockets.
    const SIZE_BYTES: usize = 64 << 20;
    let server = Server::start(|mut request| {
        for _ in 0..10 {
            request.read(4 << 20);
            thread::sleep(SHORT_LIMIT / 8);
        }
        request.answer(200, "");
    });
    let (url, progress) = (format!("http://{}", server.address), Progress::default());
    let connector = transport::Connector::new(Some(&url));
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    (*request.method_mut(), *request.uri_mut()) = (reqwest::Method::PUT, url.parse().unwrap());
    let headers = request.headers_mut();
    headers.insert("content-length", SIZE_BYTES.into());
    request.extensions_mut().insert(Upload {
        bytes: vec![0; SIZE_BYTES].into(),
        progress: progress.clone(),
    });
    let client = connector.connect(&connector.options()).unwrap();
    let answer = progress.watch(SHORT_LIMIT, client.execute(request).map(Ok));
    assert_eq!(answer.await.unwrap().unwrap().status(), 200);
}
