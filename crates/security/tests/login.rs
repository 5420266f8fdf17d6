//! The frames that a connection may send in each state of its login.

use dlog_security::Principal;
use dlog_security::login::{
    Frame, LoginState, MAX_FRAMES_BEFORE_LOGIN, Reaction, login_lifetime_ms,
};
use dlog_security::sasl::Mechanism;
use dlog_security::scram::ScramMechanism;

const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
const METADATA: Frame<'static> = Frame::Other("Metadata");

fn handshake(mechanism: Mechanism) -> Frame<'static> {
    Frame::SaslHandshake {
        version: 1,
        mechanism: mechanism.name(),
    }
}

fn connection() -> LoginState {
    LoginState::new(vec![SCRAM, Mechanism::Plain])
}

/// A connection that logged in as `User:billing` with SCRAM at time 0.
fn logged_in(lifetime_ms: Option<i64>) -> LoginState {
    let mut login = connection();
    assert_eq!(login.receive(handshake(SCRAM), 0), Reaction::Begin(SCRAM));
    let reported = login.complete(billing(), lifetime_ms, 0).unwrap();
    assert_eq!(reported, lifetime_ms.unwrap_or(0));
    login
}

fn billing() -> Principal {
    "User:billing".parse().unwrap()
}

/// The cause of a closed connection.
fn cause(reaction: Reaction) -> String {
    match reaction {
        Reaction::Close { cause, .. } | Reaction::UnsupportedMechanism { cause } => cause,
        reaction => panic!("{reaction:?}"),
    }
}

#[test]
fn a_client_logs_in() {
    let mut login = connection();
    assert_eq!(login.receive(Frame::ApiVersions, 0), Reaction::Serve);
    assert_eq!(login.receive(handshake(SCRAM), 0), Reaction::Begin(SCRAM));
    assert!(!login.expects_raw_token());
    for _ in 0..2 {
        assert_eq!(login.receive(Frame::SaslAuthenticate, 0), Reaction::Token);
    }
    assert_eq!(login.complete(billing(), None, 0), Ok(0));
    assert_eq!(login.receive(METADATA, i64::MAX), Reaction::Serve);
}

#[test]
fn an_old_client_sends_tokens_without_headers() {
    let mut login = connection();
    let old = Frame::SaslHandshake {
        version: 0,
        mechanism: "PLAIN",
    };
    assert_eq!(login.receive(old, 0), Reaction::Begin(Mechanism::Plain));
    assert!(login.expects_raw_token());
    assert_eq!(login.receive(Frame::RawToken, 0), Reaction::Token);
    assert_eq!(login.complete(billing(), None, 0), Ok(0));
    assert!(!login.expects_raw_token());
}

#[test]
fn other_frames_close_the_connection() {
    let oauth = Frame::SaslHandshake {
        version: 1,
        mechanism: "OAUTHBEARER",
    };
    let new = [
        (
            METADATA,
            "Metadata before authentication: the client's security.protocol lacks SASL",
        ),
        (Frame::SaslAuthenticate, "a SASL token before SaslHandshake"),
        (Frame::RawToken, "a SASL token before SaslHandshake"),
        (oauth, "the mechanism `OAUTHBEARER` is not enabled"),
    ];
    for (frame, expected) in new {
        let mut login = connection();
        assert_eq!(cause(login.receive(frame, 0)), expected);
        assert!(cause(login.receive(Frame::ApiVersions, 0)).contains("had failed"));
    }
    for frame in [
        METADATA,
        Frame::ApiVersions,
        handshake(SCRAM),
        Frame::RawToken,
    ] {
        let mut login = connection();
        login.receive(handshake(SCRAM), 0);
        assert!(cause(login.receive(frame, 0)).ends_with("during authentication"));
        assert!(login.complete(billing(), None, 0).is_err());
    }
}

#[test]
fn a_login_needs_few_frames() {
    let mut login = connection();
    for _ in 0..MAX_FRAMES_BEFORE_LOGIN {
        assert_eq!(login.receive(Frame::ApiVersions, 0), Reaction::Serve);
    }
    assert!(cause(login.receive(Frame::ApiVersions, 0)).contains("too many frames"));
}

#[test]
fn a_limited_login_is_renewed_or_expires() {
    let mut login = logged_in(Some(5000));
    assert_eq!(login.receive(METADATA, 4999), Reaction::Serve);
    assert_eq!(
        login.receive(Frame::SaslAuthenticate, 4999),
        Reaction::IllegalState
    );
    assert_eq!(login.receive(handshake(SCRAM), 999), Reaction::IllegalState);
    // Even an expired login can be renewed.
    assert_eq!(
        login.receive(handshake(SCRAM), 6000),
        Reaction::Begin(SCRAM)
    );
    assert_eq!(
        login.receive(Frame::SaslAuthenticate, 6000),
        Reaction::Token
    );
    assert_eq!(login.complete(billing(), Some(-3), 6000), Ok(1));
    let reaction = login.receive(METADATA, 6001);
    assert!(
        matches!(reaction, Reaction::Close { expired: true, .. }),
        "{reaction:?}"
    );
}

#[test]
fn a_later_login_keeps_mechanism_and_principal() {
    let mut login = logged_in(Some(5000));
    let reaction = login.receive(handshake(Mechanism::Plain), 2000);
    assert_eq!(
        cause(reaction),
        "re-authentication must use the same mechanism, SCRAM-SHA-256"
    );

    let mut login = logged_in(Some(5000));
    login.receive(handshake(SCRAM), 2000);
    let error = login
        .complete("User:admin".parse().unwrap(), None, 2000)
        .unwrap_err();
    assert_eq!(
        error,
        "re-authentication changed the principal from User:billing to User:admin"
    );
    assert!(matches!(
        login.receive(METADATA, 2000),
        Reaction::Close { .. }
    ));
}

#[test]
fn without_sasl_or_a_limit_there_is_no_later_login() {
    for mut login in [logged_in(None), LoginState::without_sasl()] {
        assert_eq!(
            login.receive(handshake(SCRAM), 9000),
            Reaction::IllegalState
        );
        assert_eq!(login.receive(METADATA, 9000), Reaction::Serve);
    }
}

#[test]
fn a_login_lasts_for_the_shorter_limit() {
    let cases = [
        (0, None, None),
        (0, Some(7), Some(7)),
        (5, None, Some(5)),
        (5, Some(7), Some(5)),
        (5, Some(-1), Some(-1)),
    ];
    for (max_reauth_ms, token_ms, expected) in cases {
        assert_eq!(login_lifetime_ms(max_reauth_ms, token_ms), expected);
    }
}
