//! Maps the words that other tools use to lictor's keys and commands. Their spelling often resembles
//! a word with another meaning, as `host` resembles `port`.

/// Returns the first term for `word` that `exists` in its context.
pub fn find_synonym(word: &str, exists: impl Fn(&str) -> bool) -> Option<&'static str> {
    let word = word.replace(['_', '-'], "").to_ascii_lowercase();
    let rows = SYNONYMS.iter().filter(|(words, _)| words.split(' ').any(|it| it == word));
    rows.flat_map(|(_, terms)| terms.split(' ')).find(|term| exists(term))
}

const SYNONYMS: &[(&str, &str)] = &[
    ("host hostname ip ipaddress addr", "address"),
    ("health healthcheck healthchecks healthprobe healthprobes probe probes", "check"),
    ("livenessprobe readinessprobe", "check"),
    ("url https", "http"),
    ("command cmd", "args"),
    ("labels metadata", "meta"),
    ("every period frequency", "interval"),
    ("forwarders upstreams nameservers resolvers", "recursors"),
    ("set write edit", "put update set-config"),
    ("add new create", "create register put"),
    ("get read show cat", "get read get-config"),
    ("rm del delete remove unset unregister", "delete deregister remove"),
    ("ls", "list"),
];
