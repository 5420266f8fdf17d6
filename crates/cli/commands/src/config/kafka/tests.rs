use dlog_broker::preset::PresetTopic;
use dlog_security::AccessMode;

use super::*;
use crate::config::resolve;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// Translates lines `NAME=value`. The server must accept the result.
fn translate(lines: &str) -> Result<Translated, ConfigError> {
    let variables = lines.lines().filter_map(|line| line.trim().split_once('='));
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    let result = KafkaSettings::read(None, variables)?.translate("box")?;
    resolve::resolve(result.settings.clone())?;
    Ok(result)
}

fn value<'a>(result: &'a Translated, name: &str) -> &'a str {
    let found = result.settings.iter().find(|given| given.name == name);
    found.map_or("", |given| &given.value)
}

fn users(result: &Translated) -> String {
    let text = |(name, password): &(_, dlog_security::Secret)| {
        format!("{name}:{};", String::from_utf8_lossy(password.expose()))
    };
    result.preset.users.iter().map(text).collect()
}

#[test]
fn listeners_are_bound_and_advertised_as_in_the_images() {
    for (variables, kafka, advertised) in [
        (
            "KAFKA_LISTENERS=PLAINTEXT://:9092,controller://:9093
             KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
            "PLAINTEXT://:9092",
            "PLAINTEXT://box:9092",
        ),
        (
            "KAFKA_ADVERTISED_LISTENERS=\"in://kafka:29092, OUT://localhost:9092\"
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT, out:plaintext",
            "IN://:29092,OUT://:9092",
            "IN://kafka:29092,OUT://localhost:9092",
        ),
        (
            "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092",
            "PLAINTEXT://:9092",
            "PLAINTEXT://localhost:29092",
        ),
        (
            "KAFKA_LISTENERS=PEER://[::1]:1,PLAINTEXT://localhost:0
             KAFKA_CFG_LISTENERS=PLAINTEXT://:2
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PEER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
            "PEER_LISTENER://[::1]:1,PLAINTEXT_LISTENER://localhost:0",
            "PEER_LISTENER://[::1]:1",
        ),
    ] {
        let result = translate(variables).unwrap();
        let found = ["kafka", "advertised.listeners"].map(|name| value(&result, name));
        assert_eq!(found, [kafka, advertised]);
        assert_eq!(result.unused, []);
    }
}

#[test]
fn known_settings_count_and_the_others_are_named() {
    let result = translate(
        "KAFKA_CFG_NUM_PARTITIONS=3
         KAFKA_LOG_RETENTION_HOURS=1
         KAFKA_BROKER_ID=7
         CLUSTER_ID=mine
         KAFKA_LOG_DIRS=/a,/b
         KAFKA_HEAP_OPTS=-Xmx1g
         KAFKA_NUM_IO_THREADS=8
         KAFKA_SASL_PASSWORD=of a client
         KAFKA_SSL_KEYSTORE_LOCATION=
         KAFKA_PORT=tcp://10.0.0.1:9092
         KAFKA_SERVICE_HOST=10.0.0.1
         KAFKA_PORT_9092_TCP_ADDR=10.0.0.1
         PATH=/bin",
    )
    .unwrap();
    let names = [
        "num.partitions",
        "log.retention.hours",
        "node.id",
        "cluster.id",
        "data.dir",
    ];
    assert_eq!(
        names.map(|name| value(&result, name)),
        ["3", "1", "7", "mine", "/a/dlog"]
    );
    let unused: Vec<_> = result.unused.iter().map(Origin::to_string).collect();
    assert_eq!(
        unused,
        [
            "KAFKA_HEAP_OPTS",
            "KAFKA_NUM_IO_THREADS",
            "KAFKA_SASL_PASSWORD"
        ]
    );
    assert_eq!(result.preset.access_mode, None);
}

#[test]
fn users_come_from_a_line_a_file_or_the_variables_of_bitnami() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("KafkaServer {{ {PLAIN} user_c=\"3\"; }};\r\nClient {{ Other required; }};");
    std::fs::write(&file, text).unwrap();
    let path = file.path().display();
    let line = format!("{PLAIN} username=\"x\" password=\"y\" user_a=\"1\" user_b='2 2';");
    for (variables, expected) in [
        (
            format!("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG={line}"),
            "a:1;b:2 2;",
        ),
        (
            format!("KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG={line}"),
            "a:1;b:2 2;",
        ),
        (format!("KAFKA_SASL_JAAS_CONFIG={line}"), "a:1;b:2 2;"),
        (
            format!("KAFKA_OPTS=-Xmx1g -Djava.security.auth.login.config={path}"),
            "c:3;",
        ),
        (
            "KAFKA_CLIENT_USERS=d,e\nKAFKA_CLIENT_PASSWORDS=4,5".to_owned(),
            "d:4;e:5;",
        ),
        (
            "KAFKA_CLIENT_USER=f\nKAFKA_CLIENT_PASSWORD=6".to_owned(),
            "f:6;",
        ),
        (
            format!(
                "KAFKA_SASL_JAAS_CONFIG={line}\nKAFKA_OPTS=-Djava.security.auth.login.config={path}"
            ),
            "c:3;",
        ),
        ("KAFKA_CFG_NODE_ID=0".to_owned(), "user:bitnami;"),
        (String::new(), ""),
    ] {
        let result =
            translate(&format!("KAFKA_LISTENERS=SASL_PLAINTEXT://:1\n{variables}")).unwrap();
        assert_eq!(users(&result), expected, "{variables}");
        assert_eq!(result.preset.access_mode, Some(AccessMode::Off));
        assert_eq!(result.unused, []);
    }
}

#[test]
fn security_that_cannot_be_honoured_and_larger_clusters_are_refused() {
    const BASE: &str = "KAFKA_LISTENERS=A://:1,A_B://:2
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT,A_B:SASL_PLAINTEXT";
    translate(BASE).unwrap();
    let users =
        format!("KAFKA_LISTENER_NAME_A_B_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_a=\"secret\";");
    for (variable, reason) in [
        ("KAFKA_SSL_KEYSTORE_PASSWORD=secret", "PEM files in tls.dir"),
        (
            "KAFKA_SSL_TRUSTSTORE_FILENAME=secret",
            "PEM files in tls.dir",
        ),
        ("KAFKA_TLS_TYPE=JKS", "cannot honour"),
        ("KAFKA_TLS_A_CLIENT_AUTH=required", "cannot honour"),
        ("KAFKA_CLIENT_PASSWORDS_FILE=secret", "cannot honour"),
        ("KAFKA_PRINCIPAL_BUILDER_CLASS=secret", "cannot honour"),
        (
            "KAFKA_AUTHORIZER_CLASS_NAME=my.Authorizer",
            "no Java classes",
        ),
        (
            "KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI",
            "sasl.enabled.mechanisms",
        ),
        (
            "KAFKA_SASL_JAAS_CONFIG=Krb5LoginModule required a=secret;",
            "only the login modules",
        ),
        (
            "KAFKA_SASL_JAAS_CONFIG=PlainLoginModule required user_a=\"secret",
            "lacks its closing \"",
        ),
        (
            "KAFKA_LISTENER_NAME_A_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=secret",
            "one listener",
        ),
        (
            "KAFKA_LISTENER_NAME_A_SASL_ENABLED_MECHANISMS=PLAIN",
            "different mechanisms",
        ),
        (&users, "different users"),
        ("KAFKA_CLIENT_USERS=a,b", "one password"),
        (
            "KAFKA_OPTS=-Djava.security.auth.login.config=/no/file",
            "cannot read",
        ),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT",
            "A_B has no protocol",
        ),
        ("KAFKA_ADVERTISED_LISTENERS=C://x:1", "C is advertised"),
        (
            "KAFKA_ADVERTISED_LISTENERS=localhost:9092",
            "is not NAME://host:port",
        ),
        (
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1",
            "several nodes",
        ),
        (
            "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b:1",
            "several nodes",
        ),
        ("KAFKA_PROCESS_ROLES=broker", "one role"),
        (
            "KAFKA_NUM_PARTITIONS=many",
            "KAFKA_NUM_PARTITIONS: num.partitions = many",
        ),
    ] {
        let error = translate(&format!("{BASE}\n{variable}"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(reason) && !error.contains("secret"),
            "{variable}: {error}"
        );
    }
}

#[test]
fn an_anonymous_super_user_is_dropped_if_all_clients_authenticate() {
    let variables = "KAFKA_LISTENERS=SASL_PLAINTEXT://:1\nKAFKA_SUPER_USERS=User:ANONYMOUS;User:a";
    let result = translate(variables).unwrap();
    assert_eq!(value(&result, "super.users"), "User:a");
}

#[test]
fn topics_are_created_from_the_lists_that_compose_files_contain() {
    let expected = ["a:2", "b:3:cleanup.policy=compact,delete", "c"];
    let expected = expected.map(|text| text.parse::<PresetTopic>().unwrap().optional());
    for (list, separator) in [
        ("a:2:3,b:3:1:compact,delete,c", ""),
        ("\"a:2:1, b:3:1:compact,delete,\n c,\"", ""),
        ("a:2:1;b:3:1:compact,delete;c", ";"),
        ("a:2:1\r\nb:3:1:compact,delete\r\nc\r\n", "$'\\n'"),
    ] {
        let variables = [
            ("KAFKA_CREATE_TOPICS", list),
            ("KAFKA_CREATE_TOPICS_SEPARATOR", separator),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let settings = KafkaSettings::read(None, variables.into_iter()).unwrap();
        let result = settings.translate("box").unwrap();
        assert_eq!(result.preset.topics, expected, "{list}");
        assert_eq!(result.unused, []);
    }
}

#[test]
fn values_that_an_earlier_release_accepted_do_not_stop_the_start() {
    let result = translate("KAFKA_DELETE_TOPIC_ENABLE=yes").unwrap();
    assert_eq!(result.unused.len(), 1);
    let listeners = "KAFKA_LISTENERS=A://0.0.0.0:1,B://[::1]:1
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,B:PLAINTEXT";
    let result = translate(listeners).unwrap();
    assert_eq!(value(&result, "kafka"), "A://0.0.0.0:1,B://[::1]:1");
}

#[test]
fn an_invalid_topic_is_skipped_with_a_warning() {
    for entry in ["b:x:1", "b:1:1 c:1:1", "b:1:1:delete --config=x", "b/c:1:1"] {
        let result = translate(&format!("KAFKA_CREATE_TOPICS=a:1:1,{entry}")).unwrap();
        assert_eq!(result.preset.topics.len(), 1, "{entry}");
        assert!(result.warnings[0].contains(entry), "{entry}");
    }
}

#[test]
fn bitnami_asks_for_certificates_by_default() {
    for (variables, expected) in [
        ("KAFKA_CFG_LISTENERS=SSL://:1", "required"),
        (
            "KAFKA_CFG_LISTENERS=SSL://:1\nKAFKA_TLS_CLIENT_AUTH=none",
            "none",
        ),
        ("KAFKA_LISTENERS=SSL://:1", ""),
    ] {
        assert_eq!(
            value(&translate(variables).unwrap(), "ssl.client.auth"),
            expected
        );
    }
}
