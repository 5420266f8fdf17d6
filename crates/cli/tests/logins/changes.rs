//! Changes through the gRPC port and the REST API have lines in the audit log, with the user that has logged in there.

use serde_json::Value;

use super::*;

/// The changes in the log that name the user `billing`.
fn changes(dir: &Path) -> Vec<String> {
    let log = fs::read_to_string(dir.join("log")).unwrap();
    let lines = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let own = lines.filter(|line| line["principal"] == "User:billing" && line["result"] == "done");
    own.map(|line| line["change"].as_str().unwrap().to_owned())
        .collect()
}

/// Sends a request of the REST API as `billing`. Returns the body of its answer.
async fn rest(dir: &Path, server: &Server, request: &str, body: &str) -> String {
    let (login, len) = (basic(BILLING), body.len());
    let (method, path) = request.split_once(' ').unwrap();
    let request = format!(
        "{method} /api/v1{path} HTTP/1.1\r\nhost: localhost\r\nauthorization: {login}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {len}\r\n\r\n{body}"
    );
    let (mut read, mut write) = encrypted(dir).connect(server.field("http")).await.unwrap();
    write.write_all(request.as_bytes()).await.unwrap();
    write.flush().await.unwrap();
    let mut answer = String::new();
    read.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 20"), "{path}: {answer}");
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_through_both_ports_name_their_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let log = dir.join("log");
    let server = Server::start_logging(serve(dir, "data", "127.0.0.1"), &log);
    let admin = kafka(server.field("kafka"), ADMIN).await;
    add_user(&admin, BILLING).await;
    for kind in [ResourceType::Topic, ResourceType::Group] {
        allow(&admin, BILLING.0, Operation::All, (kind, "bills")).await;
    }
    let (channel, login) = (channel(dir, &server).await, basic(BILLING));
    let call = async |method| {
        let code = matrix::outcome(&channel, method, Some(&login), "bills").await;
        assert_eq!(code, Code::Ok, "{method}");
    };
    for method in ["CreateTopic", "AlterTopicConfigs", "Produce", "Commit"] {
        call(method).await;
    }
    let reset = r#"{"moves":[{"topic":"bills","partition":0,"from":"1","to":"0"}]}"#;
    rest(dir, &server, "POST /group/offsets?id=bills", reset).await;
    let plan = rest(
        dir,
        &server,
        "POST /topics/bills/trim/plan",
        r#"{"before":"end"}"#,
    )
    .await;
    rest(dir, &server, "POST /topics/bills/trim", &plan).await;
    let group = rest(dir, &server, "GET /group?id=bills", "").await;
    let group: Value = serde_json::from_str(&group).unwrap();
    let version = group["version"].as_str().unwrap();
    let deletion = format!("DELETE /group?id=bills&version={version}");
    rest(dir, &server, &deletion, "").await;
    call("DeleteTopic").await;

    let mut changes = changes(dir);
    // The first commit of a cluster creates this topic.
    changes.retain(|change| !change.contains("__consumer_offsets"));
    let expected = [
        "created the topic bills",
        "changed retention.ms of the topic bills",
        "set offsets of the group bills: bills-0 to 1",
        "set offsets of the group bills: bills-0 to 0",
        "deleted records of the topic bills: partition 0 before 1",
        "deleted the group bills",
        "deleted the topic bills",
    ];
    assert_eq!(changes, expected);
}
