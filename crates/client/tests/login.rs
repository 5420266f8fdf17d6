//! Logins against a broker that follows the rules of `dlog-security`, in a simulated network.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use dlog_client::{Client, ClientConfig, ClientError, ClientLogin};
use dlog_env::{Net, Random, SimNet, Stream};
use dlog_security::login::{Frame, LoginState, Reaction};
use dlog_security::sasl::{Mechanism, SaslServer, Step};
use dlog_security::scram::{Credential, Iterations, ScramMechanism};
use dlog_security::{Principal, Secret, UserName, Users};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

const ADDRESS: &str = "10.0.0.1:9092";
const LIFETIME_MS: i64 = 2000;
const PLAIN: Mechanism = Mechanism::Plain;
const SHA_256: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
const SHA_512: Mechanism = Mechanism::Scram(ScramMechanism::Sha512);

/// A broker with the user `billing`, whose password is `pencil`.
struct Broker {
    /// No mechanisms stand for a listener without SASL.
    mechanisms: Vec<Mechanism>,
    users: Users,
    random: Random,
    connections: AtomicUsize,
    logins: AtomicUsize,
}

impl Broker {
    /// Starts a broker, and returns the network of a client.
    fn start(mechanisms: &[Mechanism]) -> (Arc<Self>, Net) {
        let mut users = Users::default();
        for (number, mechanism) in (1..).zip(ScramMechanism::ALL) {
            let password = Secret::from("pencil");
            let credential = Credential::new(mechanism, &password, Iterations::MIN, [7; 17]);
            users.set(user("billing"), credential.unwrap(), number);
        }
        let broker = Arc::new(Self {
            mechanisms: mechanisms.to_vec(),
            users,
            random: Random::seeded(1),
            connections: AtomicUsize::new(0),
            logins: AtomicUsize::new(0),
        });
        let net = SimNet::new(1);
        let host = |ip: &str| Net::Sim(net.host(ip.parse::<IpAddr>().unwrap()));
        let listener = host("10.0.0.1").listen(ADDRESS.parse().unwrap()).unwrap();
        let client = host("10.0.0.2");
        tokio::spawn(async move {
            let began = Instant::now();
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
                net.advance(began.elapsed().as_millis() as u64);
            }
        });
        let serving = broker.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                serving.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        (broker, client)
    }

    async fn serve(self: Arc<Self>, stream: Stream) {
        let began = Instant::now();
        let mut state = match self.mechanisms.as_slice() {
            [] => LoginState::without_sasl(),
            mechanisms => LoginState::new(mechanisms.to_vec()),
        };
        let mut conversation = SaslServer::Ended;
        let (mut reading, mut writing) = stream.into_split();
        while let Ok(len) = reading.read_u32().await {
            let mut frame = vec![0; len as usize];
            reading.read_exact(&mut frame).await.unwrap();
            let mut frame = Bytes::from(frame);
            let api = ApiKey::try_from(i16::from_be_bytes([frame[0], frame[1]])).unwrap();
            let version = i16::from_be_bytes([frame[2], frame[3]]);
            let header = api.request_header_version(version);
            let header = RequestHeader::decode(&mut frame, header).unwrap();
            let wanted = match api {
                ApiKey::SaslHandshake => SaslHandshakeRequest::decode(&mut frame.clone(), version),
                _ => Ok(SaslHandshakeRequest::default()),
            };
            let wanted = wanted.unwrap().mechanism;
            let seen = match api {
                ApiKey::ApiVersions => Frame::ApiVersions,
                ApiKey::SaslHandshake => Frame::SaslHandshake {
                    version,
                    mechanism: &wanted,
                },
                ApiKey::SaslAuthenticate => Frame::SaslAuthenticate,
                _ => Frame::Other("Metadata"),
            };
            let now_ms = began.elapsed().as_millis() as i64;
            let (body, ends) = match state.receive(seen, now_ms) {
                Reaction::Serve => (served(api, version), false),
                Reaction::Begin(mechanism) => {
                    conversation = SaslServer::new(mechanism, self.random.bytes());
                    (self.handshake(0, version), false)
                }
                Reaction::UnsupportedMechanism { .. } => (self.handshake(33, version), true),
                Reaction::IllegalState => (self.handshake(34, version), false),
                Reaction::Token => {
                    let request = SaslAuthenticateRequest::decode(&mut frame, version).unwrap();
                    let answer = self.token(&mut conversation, &request, &mut state, now_ms);
                    let ends = answer.error_code != 0;
                    (encoded(&answer, version), ends)
                }
                Reaction::Close { .. } => return,
            };
            let mut answer = BytesMut::new();
            answer.put_i32(header.correlation_id);
            if api.response_header_version(version) > 0 {
                answer.put_u8(0);
            }
            answer.extend_from_slice(&body);
            writing.write_u32(answer.len() as u32).await.unwrap();
            writing.write_all(&answer).await.unwrap();
            if ends {
                return;
            }
        }
    }

    fn handshake(&self, code: i16, version: i16) -> Bytes {
        let names = self.mechanisms.iter();
        let names = names.map(|mechanism| StrBytes::from_static_str(mechanism.name()));
        let answer = SaslHandshakeResponse::default()
            .with_error_code(code)
            .with_mechanisms(names.collect());
        encoded(&answer, version)
    }

    fn token(
        &self,
        conversation: &mut SaslServer,
        request: &SaslAuthenticateRequest,
        state: &mut LoginState,
        now_ms: i64,
    ) -> SaslAuthenticateResponse {
        let step = match conversation.step(&request.auth_bytes, &self.users) {
            Step::CheckPassword(check) => check.run(),
            step => step,
        };
        let answer = SaslAuthenticateResponse::default();
        match step {
            Step::Continue(token) => answer.with_auth_bytes(token.into()),
            Step::Done {
                answer: token,
                login,
            } => {
                self.logins.fetch_add(1, Ordering::Relaxed);
                let principal = Principal::User(login.user);
                let lifetime_ms = state.complete(principal, Some(LIFETIME_MS), now_ms);
                answer
                    .with_auth_bytes(token.into())
                    .with_session_lifetime_ms(lifetime_ms.unwrap())
            }
            Step::Failed(failure) => answer
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_string(failure.answer))),
            Step::CheckPassword(_) | Step::CheckToken(_) => unreachable!("the check has run"),
        }
    }
}

fn served(api: ApiKey, version: i16) -> Bytes {
    if api != ApiKey::ApiVersions {
        return encoded(&MetadataResponse::default(), version);
    }
    let apis = [(3, 12), (17, 1), (18, 3), (36, 2)].map(|(key, newest)| {
        ApiVersion::default()
            .with_api_key(key)
            .with_max_version(newest)
    });
    encoded(
        &ApiVersionsResponse::default().with_api_keys(apis.to_vec()),
        version,
    )
}

fn encoded<T: Encodable + HeaderVersion>(answer: &T, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    answer.encode(&mut bytes, version).unwrap();
    bytes.freeze()
}

fn user(name: &str) -> UserName {
    UserName::new(name).unwrap()
}

async fn connect(net: &Net, login: Option<(Mechanism, &str, &str)>) -> Result<Client, ClientError> {
    let login = login.map(|(mechanism, name, password)| ClientLogin {
        random: Random::seeded(2),
        ..ClientLogin::new(mechanism, user(name), Secret::from(password))
    });
    let client = Client::connect(ClientConfig {
        net: net.clone(),
        login,
        ..ClientConfig::new(ADDRESS)
    });
    let client = client.await?;
    client.topics().await?;
    Ok(client)
}

#[tokio::test(start_paused = true)]
async fn each_mechanism_logs_in() {
    let (_, net) = Broker::start(&[SHA_256, SHA_512, PLAIN]);
    for mechanism in [SHA_256, SHA_512, PLAIN] {
        let login = (mechanism, "billing", "pencil");
        connect(&net, Some(login)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_is_reported_with_its_reason_and_not_retried() {
    let (_, net) = Broker::start(&[SHA_256, PLAIN]);
    let (_, open) = Broker::start(&[]);
    let (_, tokens) = Broker::start(&[Mechanism::OAuthBearer]);
    let denied = "wrong user or password for";
    for (net, login, expected) in [
        (&net, (SHA_256, "billing", "pen"), denied),
        (&net, (SHA_256, "nobody", "pencil"), denied),
        (&net, (PLAIN, "billing", "pen"), denied),
        (&tokens, (PLAIN, "billing", "pencil"), "instead of OAuth"),
        (
            &net,
            (SHA_512, "billing", "pencil"),
            "to one of: SCRAM-SHA-256, PLAIN",
        ),
        (
            &open,
            (SHA_256, "billing", "pencil"),
            "this port does not support SASL authentication",
        ),
    ] {
        let error = connect(net, Some(login)).await.err().unwrap();
        assert!(matches!(error, ClientError::Login { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!error.is_retriable());
    }
    let error = connect(&net, None).await.err().unwrap().to_string();
    assert!(error.contains("does it require authentication?"), "{error}");
    connect(&open, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_limited_login_is_renewed_between_requests() {
    let (broker, net) = Broker::start(&[SHA_512]);
    let login = (SHA_512, "billing", "pencil");
    let client = connect(&net, Some(login)).await.unwrap();
    let until = Instant::now() + Duration::from_millis(5 * LIFETIME_MS as u64);
    let callers = [2, 5, 9].map(|pause_ms| {
        let client = client.clone();
        tokio::spawn(async move {
            while Instant::now() < until {
                client.topics().await.unwrap();
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        })
    });
    for caller in callers {
        caller.await.unwrap();
    }
    assert_eq!(broker.connections.load(Ordering::Relaxed), 1);
    assert!(broker.logins.load(Ordering::Relaxed) > 5);
}
