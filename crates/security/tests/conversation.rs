//! Whole logins: a client and a server that exchange messages.

use std::sync::LazyLock;

use dlog_security::sasl::{Failure, Mechanism, SaslServer, Step};
use dlog_security::scram::{Credential, Iterations, ScramClient, ScramMechanism};
use dlog_security::{Proof, Secret, UserName, Users};

const NONCE: [u8; 18] = [1; 18];

/// The user `a=b,c` with the password `pencil`.
static USERS: LazyLock<Users> = LazyLock::new(|| {
    let mut users = Users::default();
    users.set_login_secret(Secret::new(vec![9; 32]));
    for (number, mechanism) in (1..).zip(ScramMechanism::ALL) {
        let password = Secret::from("pencil");
        let credential = Credential::new(mechanism, &password, Iterations::MIN, [5; 17]);
        users.set(UserName::new("a=b,c").unwrap(), credential.unwrap(), number);
    }
    users
});

/// The messages of a login until the client's last one. The nonces are always the same.
struct Login {
    mechanism: ScramMechanism,
    first: Vec<u8>,
    answer: String,
    last: String,
}

impl Login {
    fn new(mechanism: ScramMechanism, user: &str, password: &str) -> Self {
        let client = ScramClient::new(mechanism, user, Secret::from(password), [2; 18]);
        let mut server = SaslServer::new(Mechanism::Scram(mechanism), NONCE);
        let Step::Continue(answer) = server.step(&client.first_message(), &USERS) else {
            panic!("the first message was refused");
        };
        let (last, _) = client.answer(&answer).unwrap();
        Self {
            mechanism,
            first: client.first_message(),
            answer: String::from_utf8(answer).unwrap(),
            last: String::from_utf8(last).unwrap(),
        }
    }

    /// The result of the login with this last message.
    fn end_with(&self, last: &str) -> Step {
        let mut server = SaslServer::new(Mechanism::Scram(self.mechanism), NONCE);
        server.step(&self.first, &USERS);
        server.step(last.as_bytes(), &USERS)
    }
}

fn failure(step: Step) -> Failure {
    match step {
        Step::Failed(failure) => failure,
        step => panic!("{step:?}"),
    }
}

fn plain(message: &[u8]) -> Step {
    match SaslServer::new(Mechanism::Plain, NONCE).step(message, &USERS) {
        Step::CheckPassword(check) => check.run(),
        step => step,
    }
}

#[test]
fn a_user_logs_in_with_both_scram_mechanisms() {
    for (number, mechanism) in (1..).zip(ScramMechanism::ALL) {
        let client = ScramClient::new(mechanism, "a=b,c", Secret::from("pencil"), [2; 18]);
        let mut server = SaslServer::new(Mechanism::Scram(mechanism), NONCE);
        let Step::Continue(answer) = server.step(&client.first_message(), &USERS) else {
            panic!("the first message was refused");
        };
        let (last, proof) = client.answer(&answer).unwrap();
        let Step::Done { answer, login } = server.step(&last, &USERS) else {
            panic!("the proof was refused");
        };
        proof.check(&answer).unwrap();
        let user = UserName::new("a=b,c").unwrap();
        assert_eq!(
            (login.user, login.proof),
            (user, Proof::Password { mechanism, number })
        );
        failure(server.step(&last, &USERS));
    }
}

#[test]
fn an_unknown_user_and_a_wrong_password_look_alike() {
    for mechanism in ScramMechanism::ALL {
        let wrong = Login::new(mechanism, "a=b,c", "pencils");
        let unknown = Login::new(mechanism, "missing", "pencil");
        // Only the salts differ. Each user has its own one, the same at each attempt.
        let without_salt = |answer: &str| {
            let (nonce, rest) = answer.split_once(",s=").unwrap();
            let (salt, iterations) = rest.split_once(',').unwrap();
            (nonce.to_owned(), salt.len(), iterations.to_owned())
        };
        assert_eq!(without_salt(&wrong.answer), without_salt(&unknown.answer));
        let answer = |user| Login::new(mechanism, user, "x").answer;
        assert_eq!(unknown.answer, answer("missing"));
        assert_ne!(unknown.answer, answer("another"));

        let wrong = failure(wrong.end_with(&wrong.last));
        let unknown = failure(unknown.end_with(&unknown.last));
        assert_eq!(wrong.answer, unknown.answer);
        assert_eq!(wrong.cause, "the password of the user `a=b,c` is wrong");
        let cause = format!(
            "the user `missing` has no credential for {}",
            mechanism.name()
        );
        assert_eq!(unknown.cause, cause);
    }
    let wrong = failure(plain(b"\0a=b,c\0pencils"));
    let unknown = failure(plain(b"\0missing\0pencil"));
    assert_eq!(wrong.answer, unknown.answer);
    assert_ne!(wrong.cause, unknown.cause);
}

#[test]
fn the_last_message_must_belong_to_the_first() {
    let login = Login::new(ScramMechanism::Sha256, "a=b,c", "pencil");
    assert!(matches!(login.end_with(&login.last), Step::Done { .. }));

    let last = &login.last;
    let nonce = last["c=biws,r=".len()..].split(',').next().unwrap();
    let with_nonce = |new: &str| last.replace(nonce, new);
    let other_nonce = "its nonce does not match this SASL exchange";
    let other_header = "its header differs from the first one";
    let cases = [
        // A server that compares only the end of the nonce accepts a replayed login.
        (with_nonce(&nonce[24..]), other_nonce),
        (with_nonce(&format!("x{nonce}")), other_nonce),
        (with_nonce(&format!("{nonce}x")), other_nonce),
        (with_nonce(""), other_nonce),
        // The nonce is accepted, and the proof is for another message.
        (
            with_nonce(&format!("{}{nonce}", &nonce[..24])),
            "the password of the user `a=b,c` is wrong",
        ),
        // `y,,` and `n,a=x,`.
        (last.replace("biws", "eSws"), other_header),
        (last.replace("biws", "bixhPXgs"), other_header),
        (last.replace("c=biws,", ""), "a field is missing"),
        (
            last.replace(",p=", ",x=1,p="),
            "the password of the user `a=b,c` is wrong",
        ),
        // The right proof, with a byte behind it.
        (format!("{}A", last.trim_end_matches('=')), "a wrong length"),
        (last.replace(",p=", ",x,p="), "an extension is invalid"),
    ];
    for (message, cause) in cases {
        let found = failure(login.end_with(&message)).cause;
        assert!(found.contains(cause), "{message}: {found}");
    }
}

#[test]
fn no_part_of_a_message_logs_in() {
    let first = b"n,a=a=3Db=2Cc,n=a=3Db=2Cc,r=abc,x=1";
    for len in 0..first.len() {
        let mut server = SaslServer::new(Mechanism::Scram(ScramMechanism::Sha256), NONCE);
        // Some parts are valid first messages.
        assert!(!matches!(
            server.step(&first[..len], &USERS),
            Step::Done { .. }
        ));
    }
    let login = Login::new(ScramMechanism::Sha512, "a=b,c", "pencil");
    for len in 0..login.last.len() {
        failure(login.end_with(&login.last[..len]));
    }
    let message = b"a=b,c\0a=b,c\0pencil";
    assert!(matches!(plain(message), Step::Done { .. }));
    for len in 0..message.len() {
        failure(plain(&message[..len]));
    }
}

#[test]
fn names_that_no_user_has_fail_at_once() {
    let long = format!("n,,n={},r=abc", "x".repeat(256));
    let cases: &[(&[u8], &str)] = &[
        (b"n,,n=,r=abc", "the user name is empty"),
        (b"n,,n=*,r=abc", "the user name `*` is reserved"),
        (
            b"n,,n=ANONYMOUS,r=abc",
            "the user name `ANONYMOUS` is reserved",
        ),
        (
            b"n,,n=a\tb,r=abc",
            "the user name contains a control character",
        ),
        (
            b"n,a=admin,n=bob,r=abc",
            "the authorization id is not the user",
        ),
        (
            b"n,,n=id,r=abc,tokenauth=true",
            "delegation tokens are not supported",
        ),
        (long.as_bytes(), "the user name has 256 bytes"),
    ];
    for (message, reason) in cases {
        let mut server = SaslServer::new(Mechanism::Scram(ScramMechanism::Sha512), NONCE);
        let failure = failure(server.step(message, &USERS));
        assert!(failure.answer.contains(reason), "{}", failure.answer);
    }
}

#[test]
fn plain_uses_the_credential_that_the_user_has() {
    let mut users = USERS.clone();
    let user = UserName::new("a=b,c").unwrap();
    for mechanism in ScramMechanism::ALL {
        let mut server = SaslServer::new(Mechanism::Plain, NONCE);
        let Step::CheckPassword(check) = server.step(b"\0a=b,c\0pencil", &users) else {
            panic!("the message was refused");
        };
        assert!(!format!("{check:?}").contains("pencil"));
        let Step::Done { answer, login } = check.run() else {
            panic!("the password was refused");
        };
        assert!(answer.is_empty() && users.is_valid(&login));
        let number = users.get(&login.user, mechanism).unwrap().number;
        assert_eq!(login.proof, Proof::Password { mechanism, number });
        failure(server.step(b"\0a=b,c\0pencil", &users));
        users.remove(&user, mechanism);
    }
}

#[test]
fn a_login_outlives_a_change_of_its_password_but_not_a_removal() {
    let mechanism = ScramMechanism::Sha256;
    let begun = Login::new(mechanism, "a=b,c", "pencil");
    let mut server = SaslServer::new(Mechanism::Scram(mechanism), NONCE);
    server.step(&begun.first, &USERS);
    let (mut users, user) = (USERS.clone(), UserName::new("a=b,c").unwrap());
    let new = Credential::new(mechanism, &Secret::from("pen"), Iterations::MIN, [6; 17]).unwrap();
    users.set(user.clone(), new.clone(), 8);
    let Step::Done { login, .. } = server.step(begun.last.as_bytes(), &users) else {
        panic!("the password of the first message counts");
    };
    assert!(users.is_valid(&login));
    users.remove(&user, mechanism);
    users.set(user, new, 9);
    assert!(!users.is_valid(&login));
}
