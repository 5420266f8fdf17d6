//! The server's side of a SCRAM login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::message::{ClientFinal, ClientFirst};
use super::{NONCE_ENTROPY_BYTES, ScramMechanism, auth_message, nonce};
use crate::principal::UserName;
use crate::sasl::{Failure, Step};
use crate::secret::Secret;
use crate::users::{Candidate, Users};

/// The server's side of one login. It needs two steps.
///
/// *An unknown user and a wrong password get the same answers after the same steps.* An unknown user gets a salt that
/// is derived from its name, and fails at the last step.
#[derive(Debug)]
pub struct ScramServer {
    mechanism: ScramMechanism,
    /// The server's part of the nonce.
    nonce: String,
    state: State,
}

#[derive(Debug)]
enum State {
    First,
    Final(Box<Exchange>),
    Ended,
}

/// What the last step needs of the first one.
#[derive(Debug)]
struct Exchange {
    header: String,
    /// The nonces of client and server.
    nonce: String,
    client_nonce: String,
    client_first_bare: String,
    server_first: String,
    candidate: Candidate,
}

impl ScramServer {
    /// A new login. `entropy` must be random and used once.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, entropy: [u8; NONCE_ENTROPY_BYTES]) -> Self {
        Self::with_nonce(mechanism, nonce(entropy))
    }

    fn with_nonce(mechanism: ScramMechanism, nonce: String) -> Self {
        Self {
            mechanism,
            nonce,
            state: State::First,
        }
    }

    /// Handles a message of the client. After [`Step::Done`] and [`Step::Failed`], each further message fails.
    pub fn step(&mut self, message: &[u8], users: &Users) -> Step {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::First => match self.first(message, users) {
                Ok(exchange) => {
                    let answer = exchange.server_first.clone().into_bytes();
                    self.state = State::Final(Box::new(exchange));
                    Step::Continue(answer)
                }
                Err(failure) => Step::Failed(failure),
            },
            State::Final(exchange) => self.last(*exchange, message).unwrap_or_else(Step::Failed),
            State::Ended => Step::Failed(self.invalid("the SASL exchange has already finished")),
        }
    }

    fn first(&self, message: &[u8], users: &Users) -> Result<Exchange, Failure> {
        let first = ClientFirst::parse(message).map_err(|reason| self.invalid(reason))?;
        let user = UserName::new(&first.user).map_err(|error| self.invalid(error))?;
        if first
            .authzid
            .is_some_and(|authzid| authzid != user.as_str())
        {
            return Err(self.invalid("the authorization id is not the user"));
        }
        let candidate = users.candidate(user, self.mechanism);
        let nonce = format!("{}{}", first.nonce, self.nonce);
        let salt = STANDARD.encode(&candidate.credential.salt);
        let iterations = candidate.credential.iterations.get();
        Ok(Exchange {
            header: first.header.to_owned(),
            client_first_bare: first.bare.to_owned(),
            server_first: format!("r={nonce},s={salt},i={iterations}"),
            nonce,
            client_nonce: first.nonce.to_owned(),
            candidate,
        })
    }

    fn last(&self, exchange: Exchange, message: &[u8]) -> Result<Step, Failure> {
        let last = ClientFinal::parse(message).map_err(|reason| self.invalid(reason))?;
        if last.header != exchange.header.as_bytes() {
            return Err(self.invalid("its header differs from the first one"));
        }
        // librdkafka before 2.6.1 puts its own nonce before it once more.
        let repeated = last.nonce.strip_prefix(&*exchange.client_nonce);
        if last.nonce != exchange.nonce && repeated != Some(&*exchange.nonce) {
            return Err(self.invalid("its nonce does not match this SASL exchange"));
        }
        let (bare, server_first) = (&exchange.client_first_bare, &exchange.server_first);
        let auth = auth_message(bare, server_first, last.without_proof);
        let credential = &exchange.candidate.credential;
        let hash = self.mechanism.hash();
        if last.proof.len() != credential.stored_key.expose().len() {
            return Err(self.invalid("its proof has a wrong length"));
        }
        let client_key = hash.proof(&Secret::new(last.proof), &credential.stored_key, &auth);
        let proven = hash.stored_key(&client_key) == credential.stored_key;
        let signature = hash.hmac(&credential.server_key, auth.as_bytes());
        let login = exchange.candidate.finish(proven, self.mechanism.name())?;
        let answer = format!("v={}", STANDARD.encode(signature.expose())).into_bytes();
        Ok(Step::Done { answer, login })
    }

    fn invalid(&self, reason: impl std::fmt::Display) -> Failure {
        Failure::invalid(self.mechanism.name(), reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Credential, Iterations, salted_password};
    use crate::users::Proof;

    fn users() -> Users {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let (mechanism, iterations) = (ScramMechanism::Sha256, Iterations::MIN);
        let password = Secret::from("pencil");
        let salted = salted_password(mechanism, &password, &salt, iterations).unwrap();
        let credential = Credential::from_salted_password(mechanism, &salted, iterations, salt);
        let mut users = Users::default();
        users.set(UserName::new("user").unwrap(), credential.unwrap(), 7);
        users
    }

    /// The example in section 3 of RFC 7677.
    #[test]
    fn example_of_rfc_7677() {
        let users = users();
        let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned();
        let mut server = ScramServer::with_nonce(ScramMechanism::Sha256, nonce);
        let Step::Continue(answer) = server.step(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO", &users)
        else {
            panic!("the first message was refused");
        };
        assert_eq!(
            String::from_utf8(answer).unwrap(),
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let last = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let Step::Done { answer, login } = server.step(last, &users) else {
            panic!("the proof was refused");
        };
        assert_eq!(answer, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        let proof = Proof::Password {
            mechanism: ScramMechanism::Sha256,
            number: 7,
        };
        assert_eq!((login.user.as_str(), login.proof), ("user", proof));
        assert!(matches!(server.step(last, &users), Step::Failed(_)));
    }
}
