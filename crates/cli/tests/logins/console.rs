//! Nodes with logins and a log file, and a client of their REST API.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::*;

/// A node whose HTTP port has TLS.
pub struct Node {
    pub server: Server,
    net: Net,
    log: PathBuf,
}

/// An answer of the REST API.
#[derive(Debug)]
pub struct Answered {
    pub status: u16,
    /// The header line that sends its cookie back.
    pub cookie: Option<String>,
    pub json: Value,
}

/// The header line with the password of a user.
pub fn password(login: (&str, &str)) -> String {
    format!("authorization: {}", basic(login))
}

/// Repeats an attempt until it has a result.
pub async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let repeating = async {
        loop {
            if let Some(result) = attempt().await {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(EVENT_TIMEOUT, repeating).await.expect(what)
}

/// The commands of three nodes that join the first one.
pub fn three_nodes(dir: &Path) -> impl Fn(usize) -> Command {
    let hosts = three_hosts(dir);
    move |at| {
        let mut command = serve(dir, &hosts[at], &hosts[at]);
        command.arg(format!("--peer={}:9093", hosts[at]));
        command.arg(format!("--join={}:9093", hosts[0]));
        command.args(["--broker-session-timeout-ms=30000", "--console-access=open"]);
        command
    }
}

impl Node {
    /// Starts a node that logs to a new file in `dir`.
    pub fn start(dir: &Path, mut command: Command) -> Self {
        let (_, log) = tempfile::NamedTempFile::new_in(dir)
            .unwrap()
            .keep()
            .unwrap();
        command.arg("--log-format=json");
        let (server, net) = (Server::start_logging(command, &log), encrypted(dir));
        Self { server, net, log }
    }

    /// Sends a request such as `GET /topics`, with one header line.
    pub async fn call(&self, request: &str, header: &str, body: &Value) -> Answered {
        self.call_below("/api/v1", request, header, body).await
    }

    /// As [`Node::call`], with another root of the path.
    pub async fn call_below(
        &self,
        root: &str,
        request: &str,
        header: &str,
        body: &Value,
    ) -> Answered {
        let (method, path) = request.split_once(' ').unwrap();
        let body = Some(body).filter(|body| !body.is_null());
        let body = body.map(Value::to_string).unwrap_or_default();
        let head = [
            &format!("{method} {root}{path} HTTP/1.1"),
            "host: localhost\r\nconnection: close\r\ncontent-type: application/json",
            &format!("content-length: {}", body.len()),
            header,
        ];
        let request = format!("{}\r\n\r\n{body}", head.join("\r\n").trim_end());
        let (mut read, mut write) = self.net.connect(self.server.field("http")).await.unwrap();
        write.write_all(request.as_bytes()).await.unwrap();
        write.flush().await.unwrap();
        let mut answer = String::new();
        read.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let cookie = head.lines().find_map(|line| line.strip_prefix("set-"));
        Answered {
            status: head[9..12].parse().unwrap(),
            cookie: cookie.and_then(|line| Some(line.split_once(';')?.0.to_owned())),
            json: serde_json::from_str(body).unwrap_or_default(),
        }
    }

    /// Reads a path as the administrator, as soon as it has an answer.
    pub async fn read(&self, path: &str) -> Value {
        let (request, login) = (format!("GET {path}"), password(ADMIN));
        until(path, async || {
            let answer = self.call(&request, &login, &Value::Null).await;
            (answer.status == 200).then_some(answer.json)
        })
        .await
    }

    /// Sends the console's form. Returns the header line of the session.
    pub async fn send_form(&self, form: &Value) -> Option<String> {
        self.call("POST /session", "", form).await.cookie
    }

    pub async fn log_in(&self, (user, password): (&str, &str)) -> String {
        let form = json!({ "user": user, "password": password });
        self.send_form(&form).await.unwrap()
    }

    /// The user of a header line; `None` if the node refuses it.
    pub async fn user_of(&self, header: &str) -> Option<String> {
        let answer = self.call("GET /session", header, &Value::Null).await;
        assert!([200, 401].contains(&answer.status), "{answer:?}");
        answer.json["user"].as_str().map(str::to_owned)
    }

    /// Waits until the cluster can do without a node. If all nodes have started, three of them vote by then.
    pub async fn until_three_vote(&self, dir: &Path, node: i32) {
        let (net, login) = (encrypted(dir), basic(ADMIN));
        until("three voters", async || {
            let path = format!("/cluster/safe-to-stop?node={node}");
            (get(&net, &self.server, &path, Some(&login)).await.0 == 200).then_some(())
        })
        .await;
    }

    pub fn lines(&self) -> Vec<String> {
        let log = fs::read_to_string(&self.log).unwrap();
        log.lines().map(str::to_owned).collect()
    }

    /// Waits for a line of the log that has all these texts.
    pub async fn until_logged(&self, texts: &[&str]) {
        let has_all = |line: &String| texts.iter().all(|text| line.contains(text));
        let found = async || self.lines().into_iter().find(has_all);
        until(&format!("a line with {texts:?}"), found).await;
    }
}
