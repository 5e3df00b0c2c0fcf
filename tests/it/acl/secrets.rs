//! Tests that secrets sent to the agent never leak into responses, logs, metrics or events.
//!
//! Token secrets are only shown to callers that may change tokens, and to the token's own holder.

use fastrand::Rng;
use nix::sys::signal::Signal;

use super::{
    EndpointRequest, EndpointRow, EndpointTable, MANAGEMENT_TOKEN, READ_TOKEN, WRITE_TOKEN,
    agent_with_acls,
};

/// Sends every request of the endpoint table with a token in each supported position, including
/// malformed and truncated requests.
#[test]
fn responses_and_logs_contain_no_secret() {
    let mut rng = Rng::with_seed(SEED);
    let [agent_token, recovery, replication] = [(); 3].map(|()| random_secret(&mut rng));
    let key = "c2VjcmV0IGtleSBvZiAzMiBieXRlcyBmb3IgdGVzdHM=";
    let agent = agent_with_acls(&format!(
        "log_level = \"trace\" encrypt = \"{key}\" acl_agent_token = \"{agent_token}\" \
         acl_agent_master_token = \"{recovery}\" acl_replication_token = \"{replication}\""
    ));
    let mut secrets = [
        key,
        MANAGEMENT_TOKEN,
        READ_TOKEN,
        WRITE_TOKEN,
        &*agent_token,
        &*recovery,
        &*replication,
        KUBERNETES_JWT_SIGNATURE,
    ]
    .map(str::to_owned)
    .to_vec();
    let table = EndpointTable::load_and_set_up(agent.http);
    let requests = table.text.lines().filter_map(EndpointRow::parse).map(|row| row.request);
    let is_included = |request: &&str| !SKIPPED_PATHS.iter().any(|path| request.contains(path));
    let requests: Vec<&str> = requests.filter(is_included).collect();
    assert!(100 < requests.len(), "the table is read");
    for _ in 0..ROUNDS {
        for request in &requests {
            let token = match rng.u8(..3) {
                0 => MANAGEMENT_TOKEN.to_owned(),
                1 => READ_TOKEN.to_owned(),
                _ => random_secret(&mut rng),
            };
            let (request, head) =
                mutate_with_secret(table.build_request(request), &token, &mut rng);
            let (_, response) = request.send(agent.http, &head);
            let exempt_paths = if token == MANAGEMENT_TOKEN {
                &MANAGEMENT_SECRET_PATHS[..]
            } else {
                &READER_SECRET_PATHS
            };
            secrets.push(token);
            if !exempt_paths.iter().any(|path| request.path.contains(path)) {
                assert_no_secret(&secrets, &response, &format!("{request:?} with {head:?}"));
            }
        }
    }
    agent.signal(Signal::SIGTERM);
    let (_, log) = agent.wait();
    assert!(log.contains("Request finished"), "requests are logged");
    log.lines().for_each(|line| assert_no_secret(&secrets, line, "the log"));
}

/// Puts `secret` in a random part of the request, and sometimes corrupts the request. Returns it
/// with its extra header lines.
fn mutate_with_secret(
    request: EndpointRequest,
    secret: &str,
    rng: &mut Rng,
) -> (EndpointRequest, String) {
    let EndpointRequest { mut method, mut path, mut body } = request;
    let mut head = String::new();
    let separator = if path.contains('?') { '&' } else { '?' };
    match rng.u8(..7) {
        0 => path = format!("{path}{separator}token={secret}"),
        1 => path = format!("{path}{separator}Token=%{:02x}{}", secret.as_bytes()[0], &secret[1..]),
        2 => head = format!("Authorization: Bearer {secret}\r\n"),
        3 => head = format!("x-consul-token:  {} \r\n", secret.to_uppercase()),
        4 => body = body.replacen('{', &format!("{{\"Token\": \"{secret}\", "), 1),
        _ => head = format!("X-Consul-Token: {secret}\r\n"),
    }
    match rng.u8(..6) {
        0 => method = METHODS[rng.usize(..METHODS.len())].into(),
        1 => path = path.replacen("/v1/", ["/v1//", "/v2/", "/V1/", "//v1/"][rng.usize(..4)], 1),
        2 => path += "&index=x&wait=%zz&stale&consistent",
        3 if body.is_ascii() => body.truncate(rng.usize(..=body.len())),
        _ => {}
    }
    (EndpointRequest { method, path, body }, head)
}

/// Returns a random token secret in UUID format.
fn random_secret(rng: &mut Rng) -> String {
    let mut digits = |count| -> String { (0..count).map(|_| rng.digit(16)).collect() };
    [8, 4, 4, 4, 12].map(&mut digits).join("-")
}

fn assert_no_secret(secrets: &[String], text: &str, context: &str) {
    let text = text.to_lowercase();
    let found = secrets.iter().find(|secret| text.contains(&secret.to_lowercase()));
    assert_eq!(found, None, "{context}: {text}");
}

/// The signature of the JWT with which the endpoint table's auth method authenticates to
/// Kubernetes.
const KUBERNETES_JWT_SIGNATURE: &str = "c2VjcmV0LW9mLWt1YmVybmV0ZXM";

const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "PATCH"];

/// Endpoints that stream forever or shut down the agent.
const SKIPPED_PATHS: [&str; 3] =
    ["/v1/agent/monitor", "/v1/agent/metrics/stream", "/v1/agent/leave"];

/// Path fragments of the endpoints that legitimately return secrets to a management token.
const MANAGEMENT_SECRET_PATHS: [&str; 3] = ["/acl/", "/snapshot", "/operator/keyring"];

/// Endpoints that legitimately return secrets to other tokens: the caller's own token, a legacy
/// token looked up by its secret, and the gossip keys.
const READER_SECRET_PATHS: [&str; 3] = ["/acl/token/self", "/acl/info/", "/operator/keyring"];

const ROUNDS: usize = 6;

const SEED: u64 = 17;
