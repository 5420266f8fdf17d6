//! Reads the settings of a connection from the files of other clients: Java's (`client.properties`) and librdkafka's.
//!
//! Other settings in such a file, for example of producers, have no effect.

mod tokens;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use dlog_broker_node::mounted_credentials;
use dlog_client::{ClientLogin, TokenSource};
use dlog_env::tls::{CertificateError, Identity, Pem, TlsClient, TrustedRoots};
use dlog_env::{Env, Net};
use dlog_security::sasl::{AMAZON_IAM, Mechanism, password_alternative};
use dlog_security::{Secret, UserName};

use crate::{jaas, text};

/// Names that only files of librdkafka have. Their values have no escapes: a backslash in a password is a backslash.
const OF_LIBRDKAFKA: [&str; 12] = [
    "metadata.broker.list",
    "sasl.mechanisms",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.method",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];

/// A setting that only this program has: a folder with the files `username` and `password`. The file itself then has no secret.
const LOGIN_FOLDER: &str = "dlog.login.dir";

/// Settings without which a file does not mean the same, and what to do instead.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("config.providers", "write the values themselves"),
    (
        "sasl.client.callback.handler.class",
        "write user and password into sasl.jaas.config",
    ),
    (
        "ssl.engine.factory.class",
        "use PEM files: ssl.truststore.location",
    ),
    (
        "ssl.crl.location",
        "replace the CA if a certificate was lost",
    ),
];

/// The settings of a connection.
#[derive(Debug, Default)]
pub struct ClientFile {
    /// Brokers to connect to first.
    pub bootstrap: Option<String>,
    /// The client id.
    pub client_id: Option<String>,
    /// With or without TLS.
    pub net: Net,
    /// User and password.
    pub login: Option<ClientLogin>,
    /// The tokens for OAUTHBEARER.
    pub tokens: Option<Arc<dyn TokenSource>>,
}

/// Reads a file.
///
/// # Errors
/// The file with the reason, and the solution.
pub fn read(path: &Path) -> Result<ClientFile, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string());
    let parsed = bytes.and_then(text::decode).and_then(|text| parse(&text));
    parsed.map_err(|reason| format!("{}: {reason}", path.display()))
}

fn parse(text: &str) -> Result<ClientFile, String> {
    let settings = Settings::parse(text);
    let protocol = settings.get(&["security.protocol"]).unwrap_or("PLAINTEXT");
    let (has_tls, has_login) = match protocol.to_ascii_uppercase().as_str() {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        _ => {
            return Err(format!(
                "security.protocol={protocol}: the supported values are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL"
            ));
        }
    };
    // IAM comes with a callback handler, and the advice for that would not help.
    let mechanism = has_login.then(|| settings.mechanism()).transpose()?;
    for (name, instead) in UNSUPPORTED {
        if settings.get(&[name]).is_some() {
            return Err(format!("{name} is not supported: {instead}"));
        }
    }
    let owned = |names: &[&str]| settings.get(names).map(str::to_owned);
    Ok(ClientFile {
        bootstrap: owned(&["bootstrap.servers", "metadata.broker.list"]),
        client_id: owned(&["client.id"]),
        net: match has_tls {
            true => Net::Tls(settings.tls()?),
            false => Net::Tcp,
        },
        login: mechanism
            .filter(|it| it.has_password())
            .map(|it| settings.login(it))
            .transpose()?,
        tokens: (mechanism == Some(Mechanism::OAuthBearer))
            .then(|| tokens::source(&settings))
            .transpose()?,
    })
}

/// The values by name, without spaces around them.
struct Settings(BTreeMap<String, String>);

impl Settings {
    fn parse(text: &str) -> Self {
        let mut pairs = crate::java_properties::parse(text);
        if pairs
            .iter()
            .any(|(name, _)| OF_LIBRDKAFKA.contains(&&**name))
        {
            let lines = text.split(['\r', '\n']).map(str::trim);
            let lines = lines.filter(|line| !line.starts_with('#'));
            pairs = lines
                .filter_map(|line| line.split_once('='))
                .map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
                .collect();
        }
        let mut properties = BTreeMap::new();
        for (name, value) in pairs {
            properties.insert(name, value.trim().to_owned());
        }
        Self(properties)
    }

    /// The value of the first of these names that has one.
    fn get(&self, names: &[&str]) -> Option<&str> {
        let mut values = names.iter().filter_map(|name| self.0.get(*name));
        values.find(|value| !value.is_empty()).map(String::as_str)
    }

    fn mechanism(&self) -> Result<Mechanism, String> {
        const THERE_ARE: &str =
            "the supported mechanisms are SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER";
        let mechanism = self
            .get(&["sasl.mechanism", "sasl.mechanisms"])
            .ok_or_else(|| {
                format!("sasl.mechanism is missing, and its default GSSAPI is not supported; {THERE_ARE}")
            })?;
        let known = mechanism.parse::<Mechanism>().ok();
        // Amazon's library also sends its tokens with OAUTHBEARER.
        let is_iam = self
            .0
            .values()
            .any(|it| it.starts_with("software.amazon.msk."));
        known
            .filter(|known| known.has_password() || !is_iam)
            .ok_or_else(|| {
                let instead = password_alternative(&[if is_iam { AMAZON_IAM } else { mechanism }]);
                format!("sasl.mechanism `{mechanism}` is not supported ({THERE_ARE}): {instead}")
            })
    }

    fn login(&self, mechanism: Mechanism) -> Result<ClientLogin, String> {
        if let Some(folder) = self.get(&[LOGIN_FOLDER]) {
            let (user, password) =
                mounted_credentials::read(&*Env::real().disk, Path::new(folder))?;
            return Ok(ClientLogin::new(mechanism, user, password));
        }
        let (user, password) = match (self.get(&["sasl.username"]), self.get(&["sasl.password"])) {
            (Some(user), Some(password)) => (user.to_owned(), password.to_owned()),
            (None, None) => match self.get(&["sasl.jaas.config"]) {
                Some(jaas) => {
                    credentials(jaas).map_err(|reason| format!("sasl.jaas.config: {reason}"))?
                }
                None => {
                    return Err(
                        "user and password are missing: set sasl.jaas.config (Java), or \
                                sasl.username and sasl.password (librdkafka)"
                            .to_owned(),
                    );
                }
            },
            (None, _) => return Err("sasl.username is missing".to_owned()),
            (_, None) => return Err("sasl.password is missing".to_owned()),
        };
        let user = UserName::new(&user).map_err(|error| error.to_string())?;
        Ok(ClientLogin::new(mechanism, user, Secret::from(&*password)))
    }

    fn tls(&self) -> Result<TlsClient, String> {
        if self.get(&["enable.ssl.certificate.verification"]) == Some("false") {
            return Err(
                "enable.ssl.certificate.verification=false is not supported: set ssl.ca.location to the CA \
                 certificate of the server"
                    .to_owned(),
            );
        }
        // An empty value has a meaning here.
        let host_check = self.0.get("ssl.endpoint.identification.algorithm");
        let checks_host = !host_check.is_some_and(|name| matches!(&**name, "" | "none"));
        let client = self
            .pem_files()
            .and_then(|(trusted, identity)| TlsClient::new(&trusted, identity, checks_host));
        client.map_err(|error| error.to_string())
    }

    /// The trusted authorities, and the client's own certificate.
    fn pem_files(&self) -> Result<(TrustedRoots, Option<Identity>), CertificateError> {
        let text = |names: [&'static str; 2]| {
            let found = names.into_iter().find(|name| self.get(&[name]).is_some());
            found.map(|name| Pem::of_setting(name, self.get(&[name]).unwrap_or_default()))
        };
        // A text takes precedence over a file, as in Kafka.
        let pem = |texts, files: [&str; 2]| match (text(texts), self.get(&files)) {
            (Some(text), _) => Ok(Some(text)),
            (None, Some(file)) => Pem::read(Path::new(file)).map(Some),
            (None, None) => Ok(None),
        };
        let trusted = match self.get(&["ssl.ca.location"]) {
            Some("probe") => None,
            _ => pem(
                ["ssl.truststore.certificates", "ssl.ca.pem"],
                ["ssl.truststore.location", "ssl.ca.location"],
            )?,
        };
        // Java's key store is one file with both.
        let chain = pem(
            ["ssl.keystore.certificate.chain", "ssl.certificate.pem"],
            ["ssl.keystore.location", "ssl.certificate.location"],
        )?;
        let key = pem(
            ["ssl.keystore.key", "ssl.key.pem"],
            ["ssl.keystore.location", "ssl.key.location"],
        )?;
        let identity = match (chain, key) {
            (Some(chain), Some(key)) => Some(Identity::new(&chain, &key)?),
            _ => None,
        };
        Ok((
            trusted.map_or(TrustedRoots::System, TrustedRoots::Text),
            identity,
        ))
    }
}

/// User and password of `sasl.jaas.config`: `Module required username="…" password="…";`. Errors contain no value.
fn credentials(jaas: &str) -> Result<(String, String), String> {
    let module = jaas::modules(jaas)?.into_iter().next();
    let mut options = module.unwrap_or_default().options;
    if options
        .get("tokenauth")
        .is_some_and(|value| value == "true")
    {
        return Err("delegation tokens are not supported: use the name of a user".to_owned());
    }
    let mut option = |name: &str| {
        let value = options.remove(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| format!("{name} is missing: write {name}=\"…\""))
    };
    Ok((option("username")?, option("password")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mechanism, user and password of a file.
    fn login(text: &str) -> (&'static str, String, String) {
        let login = parse(text).unwrap().login.unwrap();
        let password = String::from_utf8(login.password.expose().to_vec()).unwrap();
        (login.mechanism.name(), login.user.to_string(), password)
    }

    #[test]
    fn logins_of_all_clients() {
        const JAVA: &str =
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism = SCRAM-SHA-512 \nsasl.jaas.config=";
        const MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
        for (options, password) in [
            (r#"username="a" password="pen cil";"#, "pen cil"),
            (r"username='a' password='pen\\'cil' ;", "pen'cil"),
            // The file removes one backslash, and JAAS the other.
            (
                r#"username="a" password="q\\"u\\\\o;te=" ;"#,
                r#"q"u\o;te="#,
            ),
            ("\\\n    username=a \\\n    password=s3cret;", "s3cret"),
            (r#"password="\u00fc\ud83d\ude00" username="a""#, "ü😀"),
        ] {
            let text = format!("{JAVA}{MODULE} {options}\nacks=all\n");
            let expected = ("SCRAM-SHA-512", "a".to_owned(), password.to_owned());
            assert_eq!(login(&text), expected, "{text}");
        }
        let librdkafka = "# kcat\nsecurity.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\n\
            sasl.username=a\nsasl.password= p\\n=\\\nbootstrap.servers=h1:1,h2:2\nclient.id=c\n";
        let expected = ("PLAIN", "a".to_owned(), r"p\n=\".to_owned());
        assert_eq!(login(librdkafka), expected);
        let file = parse(librdkafka).unwrap();
        assert_eq!(file.bootstrap.as_deref(), Some("h1:1,h2:2"));
        assert_eq!(file.client_id.as_deref(), Some("c"));
        let debug = format!("{file:?}");
        assert!(!debug.contains(r"p\\n"), "{debug}");
    }

    #[test]
    fn a_login_can_be_in_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("username"), "a").unwrap();
        std::fs::write(folder.path().join("password"), "p\n\"").unwrap();
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{LOGIN_FOLDER}={}",
            folder.path().display()
        );
        assert_eq!(login(&text), ("PLAIN", "a".to_owned(), "p\n\"".to_owned()));
    }

    #[test]
    fn without_a_protocol_there_is_neither_tls_nor_a_login() {
        for text in [
            "",
            "compression.type=lz4\nkey.deserializer=x\nsasl.mechanism=GSSAPI\nssl.truststore.location=none.jks",
        ] {
            let file = parse(text).unwrap();
            assert!(file.login.is_none() && matches!(file.net, Net::Tcp));
        }
    }

    #[test]
    fn errors_name_the_solution_and_no_password() {
        const SASL: &str = "security.protocol=SASL_PLAINTEXT\n";
        const SCRAM: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n";
        for (before, text, expected) in [
            (
                "",
                "security.protocol=TLS",
                "the supported values are PLAINTEXT, SSL",
            ),
            ("", "config.providers=file", "write the values themselves"),
            (SASL, "", "sasl.mechanism is missing"),
            (
                SASL,
                "sasl.mechanism=GSSAPI",
                "the supported mechanisms are SCRAM-SHA-256",
            ),
            (
                SASL,
                "sasl.mechanism=OAUTHBEARER",
                "sasl.oauthbearer.token.endpoint.url is missing",
            ),
            (SCRAM, "", "set sasl.jaas.config (Java)"),
            (SCRAM, "sasl.username=a", "sasl.password is missing"),
            (SCRAM, "sasl.password=pencil", "sasl.username is missing"),
            (
                SCRAM,
                "sasl.jaas.config=M required password=pencil;",
                "username is missing",
            ),
            (
                SCRAM,
                "sasl.jaas.config=M required username=a password=\"pencil;",
                "lacks its closing \"",
            ),
            (
                SCRAM,
                "sasl.jaas.config=M required username=a password=;",
                "`=` needs a name",
            ),
            (
                SCRAM,
                "sasl.jaas.config=M required username=a password=pencil tokenauth=true;",
                "delegation tokens are not supported",
            ),
            (
                "security.protocol=SSL\n",
                "ssl.ca.location=/missing/ca.pem",
                "cannot read /missing/ca.pem",
            ),
            (
                "security.protocol=ssl\n",
                "enable.ssl.certificate.verification=false",
                "set ssl.ca.location",
            ),
            (
                "security.protocol=SSL\nssl.truststore.type=PEM\n",
                "ssl.truststore.certificates=MII",
                "ssl.truststore.certificates has no certificate",
            ),
        ] {
            let error = parse(&format!("{before}{text}")).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
            assert!(!error.contains("pencil"), "{error}");
        }
    }
}
