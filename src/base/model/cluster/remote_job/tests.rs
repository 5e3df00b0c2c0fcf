use crate::model::cluster::remote_job::{
    RemoteJob, RemoteJobEvent, RemoteJobKeys, RemoteJobUpdate,
};
use crate::model::session::SessionId;

const SESSION: &str = "0fe9d668-53d9-ee7d-1f09-76ae4c72cc19";

fn keys(prefix: &str) -> RemoteJobKeys {
    let session = SessionId::try_from(SESSION.to_owned()).unwrap();
    RemoteJobKeys::new(&RemoteJobEvent { prefix: prefix.to_owned(), session })
}

#[test]
fn keys_match_consul() {
    let keys = keys("_rexec");
    assert_eq!(keys.job_key(), format!("_rexec/{SESSION}/job"));
    for (update, end) in [
        (RemoteJobUpdate::Acknowledged, "ack"),
        (RemoteJobUpdate::Output(0), "out/00000"),
        (RemoteJobUpdate::Output(26), "out/0001a"),
        (RemoteJobUpdate::Exited, "exit"),
    ] {
        let key = keys.node_key("one", update);
        assert_eq!(key, format!("_rexec/{SESSION}/one/{end}"));
        assert_eq!(keys.parse_node_key(&key), Some(("one", update)));
    }
}

#[test]
fn prefixes_are_normalized_like_consul() {
    for (prefix, job) in [
        ("a//b/./", format!("a/b/{SESSION}/job")),
        ("", format!("{SESSION}/job")),
        ("a/..", format!("{SESSION}/job")),
    ] {
        assert_eq!(keys(prefix).job_key(), job, "{prefix}");
    }
}

#[test]
fn unrelated_keys_are_ignored() {
    let keys = keys("_rexec");
    for key in ["job", "one/other", "one/out/xyz", "one", ""] {
        assert_eq!(keys.parse_node_key(&format!("_rexec/{SESSION}/{key}")), None, "{key}");
    }
    assert_eq!(keys.parse_node_key("_rexec/another/one/ack"), None);
}

#[test]
fn json_matches_consul() {
    let event = format!(r#"{{"Prefix":"_rexec","Session":"{SESSION}"}}"#);
    let parsed: RemoteJobEvent = serde_json::from_str(&event).unwrap();
    assert_eq!(serde_json::to_string(&parsed).unwrap(), event);
    for (job, json) in [
        (
            RemoteJob { command: "uptime".to_owned(), ..RemoteJob::default() },
            r#"{"Command":"uptime","Wait":2000000000}"#,
        ),
        (
            RemoteJob { args: vec!["echo".to_owned(), "a b".to_owned()], ..RemoteJob::default() },
            r#"{"Args":["echo","a b"],"Wait":2000000000}"#,
        ),
        (
            RemoteJob { script: "dHJ1ZQo=".to_owned(), ..RemoteJob::default() },
            r#"{"Script":"dHJ1ZQo=","Wait":2000000000}"#,
        ),
    ] {
        let job = RemoteJob { wait_ns: 2_000_000_000, ..job };
        assert_eq!(serde_json::to_string(&job).unwrap(), json);
        assert_eq!(serde_json::from_str::<RemoteJob>(json).unwrap(), job);
    }
}
