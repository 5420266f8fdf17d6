//! The client's side of a login, written from the RFCs: it fills in secrets, and checks each login that the server accepts.
//!
//! A fuzzer does not guess a nonce or a proof. So messages have placeholders, which are bytes that UTF-8 never contains.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dlog_fuzz::provider::PROVIDER;
use dlog_security::sasl::Mechanism;
use dlog_security::scram::{Credential, Iterations, ScramMechanism, salted_password};
use dlog_security::{Secret, UserName, Users};
use ring::{digest, hmac};

/// Stands for the nonce in the server's first SCRAM message.
const NONCE: u8 = 0xF8;
/// Stands for the SCRAM proof. The rest of the message is appended to the proof before it is encoded.
const PROOF: u8 = 0xF9;
/// Stands for a valid JWT.
const TOKEN: u8 = 0xFA;

const SALT: &[u8] = b"salt";

/// A user with its secrets.
pub struct Account {
    name: &'static str,
    password: &'static str,
    /// The salted password for each mechanism with a credential.
    salted: Vec<(ScramMechanism, Secret)>,
    token: String,
}

/// All users. The second one has a name that SCRAM escapes, and only one credential.
pub static ACCOUNTS: LazyLock<[Account; 2]> = LazyLock::new(|| {
    [
        Account::new("alice", "alice-password", &ScramMechanism::ALL),
        Account::new("b=,b", "bob-password", &[ScramMechanism::Sha512]),
    ]
});

/// The server's credentials for [`ACCOUNTS`].
pub static USERS: LazyLock<Users> = LazyLock::new(|| {
    let mut users = Users::default();
    for account in &*ACCOUNTS {
        for (mechanism, salted) in &account.salted {
            let credential =
                Credential::from_salted_password(*mechanism, salted, Iterations::MIN, SALT.into());
            let name = UserName::new(account.name).expect("a valid name");
            let number = users.iter().count() as u64;
            users.set(name, credential.expect("a valid salt"), number);
        }
    }
    users
});

impl Account {
    fn new(name: &'static str, password: &'static str, mechanisms: &[ScramMechanism]) -> Self {
        let salt = |&mechanism| {
            let salted = salted_password(mechanism, &password.into(), SALT, Iterations::MIN);
            (mechanism, salted.expect("a valid password"))
        };
        Self {
            name,
            password,
            salted: mechanisms.iter().map(salt).collect(),
            token: PROVIDER.valid_token(name),
        }
    }
}

/// The earlier messages of one login.
pub struct Transcript {
    pub mechanism: Mechanism,
    client_first: String,
    server_first: String,
}

impl Transcript {
    pub fn new(mechanism: Mechanism) -> Self {
        Self {
            mechanism,
            client_first: String::new(),
            server_first: String::new(),
        }
    }

    pub fn record(&mut self, message: &[u8], answer: &[u8]) {
        assert!(
            self.server_first.is_empty(),
            "a login has at most two steps"
        );
        self.client_first = String::from_utf8_lossy(message).into();
        self.server_first = String::from_utf8_lossy(answer).into();
    }

    /// Replaces the placeholders with the secrets of an account, which need not be the user that the messages name.
    pub fn fill(&self, template: &[u8], account: &Account) -> Vec<u8> {
        let mut message = Vec::new();
        for (at, &byte) in template.iter().enumerate() {
            match byte {
                NONCE => message.extend(self.nonce().bytes()),
                TOKEN => message.extend(account.token.bytes()),
                PROOF => {
                    let signed = message.strip_suffix(b",p=").unwrap_or(&message);
                    let mut proof = self.proof(account, signed).unwrap_or_default();
                    proof.extend(&template[at + 1..]);
                    message.extend(STANDARD.encode(proof).bytes());
                    break;
                }
                _ => message.push(byte),
            }
        }
        message
    }

    /// Panics unless the last message proves that the client is `user`.
    pub fn assert_proves(&self, message: &[u8], user: &UserName) {
        let account = ACCOUNTS
            .iter()
            .find(|account| account.name == user.as_str());
        let account @ Account {
            name,
            password,
            token,
            ..
        } = account.expect("a known user");
        let message = str::from_utf8(message).expect("UTF-8");
        match self.mechanism {
            Mechanism::Plain => {
                let without_authzid = message.strip_prefix(name).unwrap_or(message);
                assert_eq!(without_authzid, format!("\0{name}\0{password}"));
            }
            Mechanism::OAuthBearer => {
                assert!(self.server_first.is_empty(), "a login after a refusal");
                assert!(message.contains(&format!(" {token}\x01")), "wrong token");
            }
            Mechanism::Scram(_) => {
                let (signed, proof) = message.rsplit_once(",p=").expect("a proof");
                let expected = self
                    .proof(account, signed.as_bytes())
                    .expect("a credential");
                assert_eq!(proof, STANDARD.encode(expected), "wrong proof");
                let fields: Vec<&str> = signed.split(',').collect();
                assert_eq!(
                    fields[0],
                    format!("c={}", STANDARD.encode(self.header_and_bare().0))
                );
                self.assert_nonce(fields[1]);
            }
        }
    }

    /// librdkafka before 2.6.1 repeats its own nonce before the server's. No other prefix is allowed.
    fn assert_nonce(&self, field: &str) {
        let own = self.client_first.split(',').nth(3).expect("a nonce");
        let prefix = field.strip_suffix(self.nonce());
        assert!(prefix == Some("r=") || prefix == Some(own), "wrong nonce");
    }

    fn nonce(&self) -> &str {
        let mut fields = self.server_first.split(',');
        fields
            .find_map(|field| field.strip_prefix("r="))
            .unwrap_or_default()
    }

    fn header_and_bare(&self) -> (&str, &str) {
        let second_comma = self.client_first.match_indices(',').nth(1);
        self.client_first
            .split_at(second_comma.map_or(0, |(at, _)| at + 1))
    }

    /// `ClientProof` of RFC 5802; `None` if the account has no credential for the mechanism.
    fn proof(&self, account: &Account, without_proof: &[u8]) -> Option<Vec<u8>> {
        let mut credentials = account.salted.iter();
        let (mechanism, salted) =
            credentials.find(|(one, _)| Mechanism::Scram(*one) == self.mechanism)?;
        let algorithm = match mechanism {
            ScramMechanism::Sha256 => hmac::HMAC_SHA256,
            ScramMechanism::Sha512 => hmac::HMAC_SHA512,
        };
        let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(algorithm, key), text);
        let client_key = sign(salted.expose(), b"Client Key");
        let stored_key = digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
        let messages = [
            self.header_and_bare().1.as_bytes(),
            self.server_first.as_bytes(),
            without_proof,
        ];
        let signature = sign(stored_key.as_ref(), &messages.join(&b','));
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        Some(pairs.map(|(a, b)| a ^ b).collect())
    }
}
