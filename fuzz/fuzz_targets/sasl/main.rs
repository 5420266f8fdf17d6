//! A connection is served only during a login, and a login needs the user's password or token.
//!
//! The low four bits of the first byte enable mechanisms. The high four bits limit a login, in seconds. Events follow, as
//! [`parts`]. The first byte of an event says what it is:
//!
//! | byte | event |
//! |---|---|
//! | `V` | ApiVersions |
//! | `0`, `1` | SaslHandshake of that version, with the mechanism |
//! | `a`, `b` | a SASL message, whose placeholders get the secrets of the first or second account (see [`client`]) |
//! | `W` | time passes: the next byte counts quarters of a second |
//! | others | another request |
#![no_main]

mod client;

use std::ops::ControlFlow;

use client::{ACCOUNTS, Account, Transcript, USERS};
use dlog_fuzz::parts;
use dlog_fuzz::provider::{KEYS, NOW_MS, expected};
use dlog_security::login::{
    Frame, LoginState, MAX_FRAMES_BEFORE_LOGIN, Reaction, login_lifetime_ms,
};
use dlog_security::sasl::{Mechanism, SaslServer, Step};
use dlog_security::scram::NONCE_ENTROPY_BYTES;
use dlog_security::{Login, Principal, Proof, UserName, Users};
use libfuzzer_sys::fuzz_target;

/// A login in progress.
struct Attempt {
    server: SaslServer,
    /// Gets the same SCRAM messages, but knows no user.
    server_without_users: SaslServer,
    transcript: Transcript,
}

impl Attempt {
    fn new(mechanism: Mechanism, entropy: u8) -> Self {
        let server = || SaslServer::new(mechanism, [entropy; NONCE_ENTROPY_BYTES]);
        Self {
            server: server(),
            server_without_users: server(),
            transcript: Transcript::new(mechanism),
        }
    }

    fn step(&mut self, template: &[u8], account: &Account, now_ms: i64) -> Step {
        let message = self.transcript.fill(template, account);
        let step = match self.server.step(&message, &USERS) {
            Step::CheckPassword(check) => check.run(),
            Step::CheckToken(token) => {
                self.server
                    .token_checked(token.check(&KEYS, &expected(), now_ms))
            }
            step => step,
        };
        match &step {
            Step::Continue(answer) => self.transcript.record(&message, answer),
            Step::Done { login, .. } => self.transcript.assert_proves(&message, &login.user),
            _ => {}
        }
        if let Mechanism::Scram(_) = self.transcript.mechanism {
            match (
                &step,
                self.server_without_users.step(&message, &Users::default()),
            ) {
                (Step::Continue(_), Step::Continue(_)) | (Step::Done { .. }, Step::Failed(_)) => {}
                (Step::Failed(known), Step::Failed(unknown)) if known.answer == unknown.answer => {}
                steps => panic!("the answers reveal whether the user exists: {steps:?}"),
            }
        }
        step
    }
}

/// The state machine under test, beside a model of what it may allow.
struct Connection {
    state: LoginState,
    max_login_ms: i64,
    now_ms: i64,
    frames: u32,
    attempt: Option<Attempt>,
    /// The user of the first login.
    user: Option<UserName>,
    /// Requests may be served before this time.
    served_until_ms: i64,
}

impl Connection {
    fn new(settings: u8) -> Self {
        let enabled = (0..4).filter(|bit| settings >> bit & 1 == 1);
        Self {
            state: LoginState::new(enabled.map(|bit| Mechanism::ALL[bit]).collect()),
            max_login_ms: i64::from(settings >> 4) * 1000,
            now_ms: NOW_MS,
            frames: 0,
            attempt: None,
            user: None,
            served_until_ms: 0,
        }
    }

    /// Handles a frame as the broker does. Breaks when the connection ends.
    fn receive(&mut self, kind: u8, body: &[u8]) -> ControlFlow<()> {
        let text = String::from_utf8_lossy(body);
        let frame = match kind {
            _ if self.state.expects_raw_token() => Frame::RawToken,
            b'V' => Frame::ApiVersions,
            b'0' | b'1' => Frame::SaslHandshake {
                version: i16::from(kind - b'0'),
                mechanism: &text,
            },
            b'a' | b'b' => Frame::SaslAuthenticate,
            _ => Frame::Other("Metadata"),
        };
        self.frames += 1;
        let reaction = self.state.receive(frame, self.now_ms);
        if let Frame::Other(_) = frame {
            assert_eq!(
                reaction == Reaction::Serve,
                self.now_ms < self.served_until_ms,
                "{reaction:?}"
            );
        }
        match reaction {
            Reaction::Serve | Reaction::IllegalState => {}
            Reaction::Begin(mechanism) => {
                assert!(mechanism.name() == text && self.state.mechanisms().contains(&mechanism));
                self.attempt = Some(Attempt::new(mechanism, self.frames as u8));
                self.served_until_ms = 0;
            }
            Reaction::Token => {
                let attempt = self.attempt.as_mut().expect("a handshake before a token");
                match attempt.step(body, &ACCOUNTS[usize::from(kind == b'b')], self.now_ms) {
                    Step::Continue(_) => {}
                    Step::Done { login, .. } => self.complete(&login)?,
                    _ => return ControlFlow::Break(()),
                }
            }
            Reaction::UnsupportedMechanism { .. } | Reaction::Close { .. } => {
                return ControlFlow::Break(());
            }
        }
        assert!(self.user.is_some() || self.frames <= MAX_FRAMES_BEFORE_LOGIN);
        ControlFlow::Continue(())
    }

    fn complete(&mut self, login: &Login) -> ControlFlow<()> {
        self.attempt = None;
        let lifetime_ms = login_lifetime_ms(self.max_login_ms, login.rest_ms(self.now_ms));
        let completed = self.state.complete(
            Principal::User(login.user.clone()),
            lifetime_ms,
            self.now_ms,
        );
        let first_user = self.user.get_or_insert_with(|| login.user.clone());
        assert_eq!(completed.is_ok(), *first_user == login.user);
        if completed.is_err() {
            return ControlFlow::Break(());
        }
        self.served_until_ms = match login.proof {
            Proof::Password { .. } => i64::MAX,
            Proof::Token { ends_ms, .. } => ends_ms,
            Proof::Certificate => panic!("SASL has no certificates"),
        };
        if self.max_login_ms > 0 {
            self.served_until_ms = self.served_until_ms.min(self.now_ms + self.max_login_ms);
        }
        ControlFlow::Continue(())
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((&settings, events)) = data.split_first() else {
        return;
    };
    let mut connection = Connection::new(settings);
    for event in parts(events) {
        match event {
            [] => {}
            [b'W', quarters, ..] => connection.now_ms += i64::from(*quarters) * 250,
            [kind, body @ ..] => {
                if connection.receive(*kind, body).is_break() {
                    let late = connection
                        .state
                        .receive(Frame::Other("Metadata"), connection.now_ms);
                    assert_ne!(late, Reaction::Serve, "a request after a failure");
                    return;
                }
            }
        }
    }
});
