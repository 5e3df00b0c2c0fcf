//! Parses the `retry_join` entries that discover addresses: `exec=…` and `provider=aws …`.
//!
//! An entry may contain credentials, so no error message quotes it, and both `Display` and `Debug`
//! omit them.

use std::fmt;

/// A source of addresses to join, which the agent queries while it runs.
#[derive(Clone, PartialEq, Eq)]
pub enum JoinProvider {
    /// A program that prints addresses.
    Exec { program: String, args: Vec<String> },
    /// The running EC2 instances that have a tag.
    Aws(Box<AwsProvider>),
}

/// The keys of a `provider=aws` entry.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsProvider {
    pub tag_key: String,
    pub tag_value: String,
    /// `None` selects the region of this instance.
    pub region: Option<String>,
    pub address_type: AwsAddressType,
    /// The gossip port of the instances. `None` selects the pool's default port.
    pub port: Option<u16>,
    /// `None` selects the environment, the shared credentials file or the instance role.
    pub credentials: Option<AwsCredentials>,
    /// The EC2 API as `scheme://host[:port]`. `None` selects the region's public endpoint.
    pub endpoint: Option<String>,
    /// The instance metadata service as `scheme://host[:port]`.
    pub metadata_endpoint: Option<String>,
    /// The entry with its credentials hidden.
    description: String,
}

/// Selects which address of an EC2 instance is joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwsAddressType {
    PrivateV4,
    PublicV4,
    PublicV6,
}

/// An AWS access key. It has no `Debug` implementation, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsCredentials {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
}

impl JoinProvider {
    /// Parses `exec=PROGRAM [ARGS]`, or the `key=value` pairs of Consul's cloud auto-join.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(command) = strip_exec_prefix(text) {
            return parse_command(command);
        }
        let pairs = parse_pairs(text)?;
        match find_value(&pairs, "provider") {
            Some("aws") => Ok(Self::Aws(Box::new(AwsProvider::from_pairs(&pairs)?))),
            Some(name) => Err(format!("provider {} is not supported: {EXEC_HINT}", quote(name))),
            None => Err("an entry with `=` must start with `exec` or have a `provider`".to_owned()),
        }
    }
}

impl fmt::Display for JoinProvider {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Any argument may be a secret.
            Self::Exec { program, .. } => write!(out, "exec={program}"),
            Self::Aws(aws) => out.write_str(&aws.description),
        }
    }
}

impl fmt::Debug for JoinProvider {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl AwsProvider {
    /// Returns whether `text` is safe to use as a region in a host name and a signature.
    #[must_use]
    pub fn is_region(text: &str) -> bool {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    fn from_pairs(pairs: &[(String, String)]) -> Result<Self, String> {
        let get = |key: &str| find_value(pairs, key).map(str::to_owned);
        if get("service").is_some_and(|service| service != "ec2") {
            return Err(format!("`service` must be `ec2`: for other services, {EXEC_HINT}"));
        }
        let is_known = |key: &str| PUBLIC_KEYS.contains(&key) || CREDENTIAL_KEYS.contains(&key);
        if let Some((key, _)) = pairs.iter().find(|(key, _)| !is_known(key)) {
            return Err(format!("`provider=aws` has no key {}", quote(key)));
        }
        let (Some(tag_key), Some(tag_value)) = (get("tag_key"), get("tag_value")) else {
            return Err("`provider=aws` requires `tag_key` and `tag_value`".to_owned());
        };
        let region = get("region");
        if region.as_deref().is_some_and(|region| !Self::is_region(region)) {
            return Err("`region` must be a name such as `eu-west-1`".to_owned());
        }
        let address_type = match find_value(pairs, "addr_type") {
            None | Some("private_v4") => AwsAddressType::PrivateV4,
            Some("public_v4") => AwsAddressType::PublicV4,
            Some("public_v6") => AwsAddressType::PublicV6,
            Some(_) => {
                return Err("`addr_type` must be `private_v4`, `public_v4` or `public_v6`".into());
            }
        };
        let port = match get("port").map(|port| port.parse::<u16>()) {
            Some(Ok(0) | Err(_)) => return Err("`port` must be from 1 to 65535".to_owned()),
            Some(Ok(port)) => Some(port),
            None => None,
        };
        let credentials = match CREDENTIAL_KEYS.map(get) {
            [Some(access_key_id), Some(secret_access_key), session_token] => {
                Some(AwsCredentials { access_key_id, secret_access_key, session_token })
            }
            [None, None, None] => None,
            _ => return Err("credentials require `access_key_id` and `secret_access_key`".into()),
        };
        Ok(Self {
            tag_key,
            tag_value,
            region,
            address_type,
            port,
            credentials,
            endpoint: parse_endpoint(pairs, "endpoint", "https")?,
            metadata_endpoint: parse_endpoint(pairs, "metadata_endpoint", "http")?,
            description: describe_pairs(pairs),
        })
    }
}

/// Returns the command of an `exec=` entry, or `None` for any other entry.
pub(crate) fn strip_exec_prefix(text: &str) -> Option<&str> {
    text.trim_start().strip_prefix("exec")?.trim_start().strip_prefix('=')
}

fn parse_command(command: &str) -> Result<JoinProvider, String> {
    let (program, mut rest) = split_word(command, char::is_whitespace)?;
    if program.is_empty() {
        return Err("`exec` requires a program".to_owned());
    }
    let mut args = Vec::new();
    while !rest.is_empty() {
        let (arg, after) = split_word(rest, char::is_whitespace)?;
        args.push(arg);
        rest = after;
    }
    Ok(JoinProvider::Exec { program, args })
}

fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut pairs = Vec::<(String, String)>::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = split_word(rest, |c| c.is_whitespace() || c == '=')?;
        let after = after
            .strip_prefix('=')
            .ok_or("expected pairs of a name, `=` and a value; quote a value that has spaces")?;
        let (value, after) = split_word(after, char::is_whitespace)?;
        if pairs.iter().any(|(earlier, _)| *earlier == key) {
            return Err(format!("{} is set twice", quote(&key)));
        }
        // `secret_access_key` would otherwise become the visible value of an empty key before it.
        if CREDENTIAL_KEYS.iter().any(|name| value.starts_with(&format!("{name}="))) {
            return Err(format!("{} has no value", quote(&key)));
        }
        if PAIRS_MAX <= pairs.len() {
            return Err(format!("an entry may have at most {PAIRS_MAX} keys"));
        }
        pairs.push((key, value));
        rest = after;
    }
    Ok(pairs)
}

/// Splits off the first word, and trims the whitespace around it. A word is either in double
/// quotes, where a backslash escapes `"` and `\`, or extends to the first delimiter.
fn split_word(text: &str, is_delimiter: fn(char) -> bool) -> Result<(String, &str), String> {
    let text = text.trim_start();
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find(is_delimiter).unwrap_or(text.len()));
        return Ok((word.to_owned(), rest.trim_start()));
    };
    let mut word = String::new();
    let mut chars = quoted.chars();
    loop {
        match chars.next() {
            None => return Err("a double quote is not closed".to_owned()),
            Some('"') => return Ok((word, chars.as_str().trim_start())),
            Some('\\') => word.push(match chars.next() {
                Some(escaped @ ('"' | '\\')) => escaped,
                Some('n') => '\n',
                Some('t') => '\t',
                _ => return Err("a backslash must precede `\"`, `\\`, `n` or `t`".to_owned()),
            }),
            Some(other) => word.push(other),
        }
    }
}

/// Returns the value of `key`. An empty value counts as unset, as in Consul.
fn find_value<'a>(pairs: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let (_, value) = pairs.iter().find(|(name, _)| name == key)?;
    (!value.is_empty()).then_some(value.as_str())
}

fn parse_endpoint(
    pairs: &[(String, String)],
    key: &str,
    default_scheme: &str,
) -> Result<Option<String>, String> {
    let Some(text) = find_value(pairs, key) else { return Ok(None) };
    let (scheme, host) = text.split_once("://").unwrap_or((default_scheme, text));
    let host = host.trim_end_matches('/');
    let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
    if host.is_empty() || !is_host || !["http", "https"].contains(&scheme) {
        return Err(format!("`{key}` must be an HTTP or HTTPS URL without a user or a path"));
    }
    Ok(Some(format!("{scheme}://{host}")))
}

fn describe_pairs(pairs: &[(String, String)]) -> String {
    let described = pairs.iter().map(|(key, value)| {
        if CREDENTIAL_KEYS.contains(&key.as_str()) {
            format!("{key}=hidden")
        } else if value.is_empty() || value.contains([' ', '"', '\\']) {
            format!("{key}={value:?}")
        } else {
            format!("{key}={value}")
        }
    });
    described.collect::<Vec<_>>().join(" ")
}

/// Quotes a name for an error message, unless it may be a fragment of a misquoted secret.
fn quote(name: &str) -> String {
    let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || b"_-8".contains(&byte));
    if is_name { format!("`{name}`") } else { "`<hidden>`".to_owned() }
}

const EXEC_HINT: &str = "use `exec=PROGRAM` with a program that prints the addresses";

const PUBLIC_KEYS: [&str; 9] = [
    "provider",
    "service",
    "tag_key",
    "tag_value",
    "region",
    "addr_type",
    "port",
    "endpoint",
    "metadata_endpoint",
];

const CREDENTIAL_KEYS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];

const PAIRS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_splits_arguments_and_hides_them() {
        let provider = JoinProvider::parse(r#" exec="/opt/my tool" -a=b "c \"d\"" "" "#).unwrap();
        let args = ["-a=b", "c \"d\"", ""].map(str::to_owned).to_vec();
        assert_eq!(provider, JoinProvider::Exec { program: "/opt/my tool".to_owned(), args });
        assert_eq!(format!("{provider:?}"), "exec=/opt/my tool");
    }

    #[test]
    fn aws_accepts_quotes_and_hides_credentials() {
        let text = r#"tag_key = "a b" provider=aws tag_value=c access_key_id=I
            secret_access_key="S\\" session_token=T== endpoint=127.0.0.1:1/"#;
        let provider = JoinProvider::parse(text).unwrap();
        assert_eq!(
            format!("{provider:?}"),
            "tag_key=\"a b\" provider=aws tag_value=c access_key_id=hidden \
             secret_access_key=hidden session_token=hidden endpoint=127.0.0.1:1/"
        );
        let JoinProvider::Aws(aws) = provider else { panic!("the provider is not AWS") };
        assert_eq!(aws.tag_key, "a b");
        assert_eq!(aws.endpoint.as_deref(), Some("https://127.0.0.1:1"));
        let credentials = aws.credentials.unwrap();
        assert_eq!(credentials.secret_access_key, "S\\");
        assert_eq!(credentials.session_token.as_deref(), Some("T=="));
    }

    #[test]
    fn invalid_entries_are_rejected_without_their_secrets() {
        let aws = |rest: &str| format!("provider=aws tag_key=a tag_value=b {rest}");
        for (text, expected) in [
            ("exec=".to_owned(), "requires a program"),
            ("provider=k8s".to_owned(), "provider `k8s` is not supported: use `exec=PROGRAM`"),
            ("tag_key=a".to_owned(), "have a `provider`"),
            ("provider=aws".to_owned(), "requires `tag_key`"),
            (aws("service=ecs"), "use `exec=PROGRAM`"),
            (aws("regoin=a"), "has no key `regoin`"),
            (aws("tag_key=c"), "`tag_key` is set twice"),
            (aws("region=a.test/"), "`region` must be"),
            (aws("region= secret_access_key=HUNTER"), "`region` has no value"),
            (aws("addr_type=v4"), "`addr_type` must be"),
            (aws("port=0"), "`port` must be"),
            (aws("endpoint=http://u:HUNTER@127.0.0.1"), "`endpoint` must be"),
            (aws("secret_access_key=HUNTER"), "credentials require"),
            (aws("secret_access_key=a HUNTER"), "expected pairs"),
            (aws("session_token=a HUNTER=="), "has no key `<hidden>`"),
            (aws("secret_access_key=\"HUNTER"), "not closed"),
        ] {
            let error = JoinProvider::parse(&text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("HUNTER"), "{text}: {error}");
        }
    }
}
