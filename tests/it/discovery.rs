//! Tests `exec=` and `provider=aws` in `retry_join`.
//!
//! Create AWS entries only with [`MockAws::entry`], which points both the API endpoint and the
//! metadata address at loopback.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use fs_err as fs;
use nix::sys::signal::Signal;

use crate::harness::{AgentBuilder, TestAgent, wait_until};

#[test]
fn exec_is_repeated_until_it_prints_a_server() {
    let server = TestAgent::dev().start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("HUNTER");
    let agent = joining_agent(&format!("exec=cat \"{}\"", file.display())).start();
    agent.wait_for_line("the program failed");
    fs::write(file, format!("127.0.0.1:{}\n", gossip_port(&server))).unwrap();
    agent.wait_for_line("(LAN) joined");
    assert_no_secrets(agent);
}

#[test]
fn only_retry_join_runs_programs() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("created");
    let entry = format!("exec=touch {}", file.display());
    let agent = TestAgent::dev().args(["-join", &entry]).start();
    agent.wait_for_line("accepted only in");
    let path = format!("/v1/agent/join/{}", entry.replace(' ', "%20").replace('/', "%2F"));
    let (status, body) = agent.http("PUT", &path, b"");
    assert_ne!(status, 200);
    assert!(String::from_utf8(body).unwrap().contains("accepted only in"));
    assert!(!file.exists());
}

#[test]
fn aws_uses_instance_role_and_follows_pages() {
    let server = TestAgent::dev().start();
    let aws = MockAws::start();
    let agent = joining_agent(&aws.entry(&format!("port={}", gossip_port(&server)))).start();
    agent.wait_for_line("(LAN) joined");
    let request = aws.wait_for_api_request();
    for part in [
        "Credential=ROLE/",
        "/eu-west-3/ec2/aws4_request",
        "x-amz-security-token: HUNTER2",
        "Filter.1.Name=tag%3Arole&Filter.1.Value.1=a%20server&",
    ] {
        assert!(request.contains(part), "{part}: {request}");
    }
    assert_no_secrets(agent);
}

#[test]
fn aws_prefers_entry_then_environment_then_shared_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let profile = |name: &str, id: &str| {
        format!("[{name}]\naws_access_key_id = {id}\naws_secret_access_key = HUNTER\n")
    };
    fs::write(&file, profile("default", "OTHER") + &profile("ops", "FILE")).unwrap();
    let file = format!("AWS_SHARED_CREDENTIALS_FILE={}", file.display());
    for (keys, id, expected) in [
        ("access_key_id=ENTRY secret_access_key=HUNTER session_token=HUNTER", "ENV", "ENTRY"),
        ("", "ENV", "ENV"),
        ("", "", "FILE"),
    ] {
        let aws = MockAws::start();
        let id = format!("AWS_ACCESS_KEY_ID={id}");
        let env = ["env", &file, &id, "AWS_SECRET_ACCESS_KEY=HUNTER", "AWS_PROFILE=ops"];
        let entry = aws.entry(&format!("region=denied-1 {keys}"));
        let agent = joining_agent(&entry).with_wrapper(env).start();
        let line = agent.wait_for_line("403 Forbidden (UnauthorizedOperation)");
        assert!(line.contains("tag_key=role"), "{line}");
        assert!(aws.wait_for_api_request().contains(&format!("Credential={expected}/")));
        assert!(aws.requests.lock().unwrap().iter().all(|request| request.starts_with("POST")));
        assert_no_secrets(agent);
    }
}

#[test]
fn aws_falls_back_to_imdsv1_unless_that_is_disabled() {
    for (token_status, variable, expected) in [
        (None, "A=", "found no address"),
        (Some(403), "A=", "found no address"),
        (Some(400), "A=", "provides none: status 400"),
        (Some(403), "AWS_EC2_METADATA_V1_DISABLED=true", "403 Forbidden; IMDSv1 is disabled"),
    ] {
        let aws = MockAws::with_responder(move |request| match request.split(' ').next() {
            Some("PUT") => Some((token_status?, "")),
            Some("POST") => Some((200, "<DescribeInstancesResponse/>")),
            _ if request.contains("x-aws-ec2-metadata-token") => Some((401, "")),
            _ => Some(respond(&format!("{request}x-aws-ec2-metadata-token: HUNTER1\r\n"))),
        });
        let agent = joining_agent(&aws.entry("")).with_wrapper(["env", variable]).start();
        let line = agent.wait_for_line("cannot discover");
        assert!(line.contains(expected), "{line}");
    }
}

#[test]
fn aws_does_not_replace_another_identity_with_the_instance_role() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config");
    fs::write(&file, "[default]\nregion = a\n[profile ops]\nrole_arn = HUNTER\n").unwrap();
    let file = format!("AWS_CONFIG_FILE={}", file.display());
    for (variable, expected) in [
        ("AWS_EC2_METADATA_DISABLED=True", "`AWS_EC2_METADATA_DISABLED` is set"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=HUNTER", "selects a web identity"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/HUNTER", "selects a container's role"),
        ("AWS_SECRET_ACCESS_KEY=HUNTER", "without `AWS_ACCESS_KEY_ID`"),
        ("AWS_PROFILE=ops", "`ops` sets `role_arn`"),
        ("AWS_PROFILE=typo", "`typo`, which was not found"),
    ] {
        let aws = MockAws::start();
        let agent = joining_agent(&aws.entry("region=eu-west-3"));
        let agent = agent.with_wrapper(["env", &file, variable]).start();
        let line = agent.wait_for_line("cannot discover");
        assert!(line.contains(expected), "{line}");
        assert!(aws.requests.lock().unwrap().is_empty(), "{variable}");
        assert_no_secrets(agent);
    }
}

/// Configures a dev server, which becomes ready whether or not it has joined.
fn joining_agent(entry: &str) -> AgentBuilder {
    TestAgent::dev().args(["-node", "n2", "-log-level", "debug", "-retry-join", entry])
}

fn gossip_port(agent: &TestAgent) -> String {
    let members = agent.http_ok("GET", "/v1/agent/members", "");
    serde_json::from_str::<serde_json::Value>(&members).unwrap()[0]["Port"].to_string()
}

fn assert_no_secrets(agent: TestAgent) {
    let config = agent.http_ok("GET", "/v1/agent/self", "");
    assert!(config.contains("exec=cat") || config.contains("provider=aws"), "{config}");
    agent.signal(Signal::SIGTERM);
    let output = config + &agent.wait().1;
    assert!(!output.contains("HUNTER"), "{output}");
}

/// Serves the EC2 API and the metadata service until the test process exits.
struct MockAws {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl MockAws {
    fn start() -> Self {
        Self::with_responder(|request| Some(respond(request)))
    }

    /// If `responder` returns `None`, the connection closes without a response.
    fn with_responder(
        responder: impl Fn(&str) -> Option<(u16, &'static str)> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read_request(&stream) else { continue };
                let Some((status, body)) = responder(&request) else { continue };
                requests.lock().unwrap().push(request);
                let head = format!("connection: close\r\ncontent-length: {}", body.len());
                let _ = write!(stream, "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
            }
        });
        mock
    }

    fn entry(&self, keys: &str) -> String {
        format!(
            "provider=aws tag_key=role tag_value=\"a server\" endpoint=http://{0} \
             metadata_endpoint=http://{0} {keys}",
            self.address
        )
    }

    fn wait_for_api_request(&self) -> String {
        let find = || {
            let requests = self.requests.lock().unwrap();
            requests.iter().find(|request| request.starts_with("POST")).cloned()
        };
        wait_until("the agent calls the EC2 API", || find().is_some());
        find().unwrap()
    }
}

fn read_request(stream: &TcpStream) -> Option<String> {
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        reader.read_line(&mut request).ok().filter(|length| *length != 0)?;
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length: u64 = length.unwrap_or("0").parse().ok()?;
    reader.take(length).read_to_string(&mut request).ok()?;
    Some(request)
}

fn respond(request: &str) -> (u16, &'static str) {
    match request.split_once(" HTTP/").unwrap().0 {
        "POST /" if request.contains("/denied-1/") => (403, DENIED),
        "POST /" if request.ends_with("&NextToken=page%2B2") => (200, LAST_PAGE),
        "POST /" => (200, FIRST_PAGE),
        "PUT /latest/api/token" => (200, "HUNTER1"),
        _ if !request.contains("x-aws-ec2-metadata-token: HUNTER1\r\n") => (401, ""),
        "GET /latest/dynamic/instance-identity/document" => (200, r#"{"region": "eu-west-3"}"#),
        "GET /latest/meta-data/iam/security-credentials/" => (200, "agent\n"),
        "GET /latest/meta-data/iam/security-credentials/agent" => {
            (200, r#"{"AccessKeyId": "ROLE", "SecretAccessKey": "HUNTER", "Token": "HUNTER2"}"#)
        }
        _ => (404, ""),
    }
}

const FIRST_PAGE: &str = "<DescribeInstancesResponse><reservationSet/>\
    <nextToken>page+2</nextToken></DescribeInstancesResponse>";

const LAST_PAGE: &str = "<DescribeInstancesResponse><reservationSet><item><instancesSet><item>\
    <privateIpAddress>127.0.0.1</privateIpAddress>\
    </item></instancesSet></item></reservationSet></DescribeInstancesResponse>";

const DENIED: &str = "<Response><Errors><Error><Code>UnauthorizedOperation</Code>\
    <Message>HUNTER</Message></Error></Errors></Response>";
