//! How clients log in to a secured broker: with both mechanisms of SCRAM, over both versions of TLS.

use std::thread;

use super::clients::Client;
use super::report::StepResult;
use crate::secured::Secured;

/// Environment variables for a program.
pub type Environment = Vec<(&'static str, String)>;

/// A step's name, the mechanism and the version of TLS.
const LOGINS: [(&str, &str, &str); 4] = [
    ("login-256-tls-1.2", "SCRAM-SHA-256", "1.2"),
    ("login-512-tls-1.3", "SCRAM-SHA-512", "1.3"),
    ("login-256-tls-1.3", "SCRAM-SHA-256", "1.3"),
    ("login-512-tls-1.2", "SCRAM-SHA-512", "1.2"),
];

/// The login for all other steps of a client. Neighbours in the table use different ones.
pub fn of_client(secured: &Secured, client: Client) -> Environment {
    let place = Client::ALL.iter().position(|one| *one == client);
    let (_, mechanism, tls) = LOGINS[place.unwrap_or_default() % LOGINS.len()];
    environment(secured, &secured.password, mechanism, tls)
}

/// The login of `secured.user` with this password, mechanism and version of TLS.
pub fn environment(secured: &Secured, password: &str, mechanism: &str, tls: &str) -> Environment {
    vec![
        ("COMPAT_CA", secured.authority().display().to_string()),
        ("COMPAT_USER", secured.user.clone()),
        ("COMPAT_PASSWORD", password.to_owned()),
        ("COMPAT_MECHANISM", mechanism.to_owned()),
        ("COMPAT_TLS", tls.to_owned()),
        // Programs run in the folder of this file.
        ("OPENSSL_CONF", "openssl.cnf".to_owned()),
    ]
}

/// Logs in with each combination, and with a wrong password. `log_in` runs a client's program under a name.
pub fn steps(
    secured: &Secured,
    log_in: impl Fn(&str, &Environment) -> Vec<StepResult> + Sync,
) -> Vec<StepResult> {
    let attempt = |step: &str, environment: &Environment, succeeds: bool| {
        // If the program ends early, its last step has another name, and the reason.
        let told = log_in(step, environment).pop();
        let is_right = |told: &StepResult| told.step == "login" && told.ok == Some(succeeds);
        StepResult {
            step: step.to_owned(),
            ok: Some(told.as_ref().is_some_and(is_right)),
            detail: told.map(|told| told.detail).unwrap_or_default(),
        }
    };
    let refused = || {
        // The same program logs in with the right password, so the password is the reason for its error.
        let (_, mechanism, tls) = LOGINS[0];
        let wrong = environment(secured, "wrong", mechanism, tls);
        attempt("login-refused", &wrong, false)
    };
    thread::scope(|scope| {
        // Some libraries try again for ten seconds.
        let refused = scope.spawn(refused);
        let accepted = LOGINS.iter().map(|(step, mechanism, tls)| {
            let right = environment(secured, &secured.password, mechanism, tls);
            attempt(step, &right, true)
        });
        let mut steps: Vec<_> = accepted.collect();
        steps.extend(refused.join());
        steps
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_password_must_be_refused() {
        let secured = Secured {
            dir: "/secured".into(),
            user: "admin".to_owned(),
            password: "right".to_owned(),
        };
        let passed = |checks_password: bool| {
            let steps = steps(&secured, |_, environment| {
                let is_right = environment.contains(&("COMPAT_PASSWORD", "right".to_owned()));
                vec![StepResult {
                    step: "login".to_owned(),
                    ok: Some(is_right || !checks_password),
                    detail: String::new(),
                }]
            });
            steps.iter().map(|step| step.ok).collect::<Vec<_>>()
        };
        assert_eq!(passed(true), [Some(true); 5]);
        assert_eq!(passed(false)[4], Some(false));
    }
}
