//! Finds AWS credentials and the region: in the entry, the environment, the shared credentials
//! file, or the instance metadata service (IMDS).

use std::path::PathBuf;
use std::time::Duration;

use lictor_base::http_client::ProxyUse;
use lictor_config::{AwsCredentials, AwsProvider};
use reqwest::{Client, StatusCode, Url};
use serde_json::Value;

use crate::cluster::discovery::aws_http::{build_client, fetch};

/// Returns the first credentials found, in the order of the AWS SDKs.
pub(super) async fn find_credentials(provider: &AwsProvider) -> Result<AwsCredentials, String> {
    let configured = provider.credentials.clone();
    if let Some(credentials) =
        configured.or_else(|| collect_credentials(|key| read_env(&key.to_ascii_uppercase())))
    {
        return Ok(credentials);
    }
    let profile = Profile::load().await;
    if let Some(credentials) =
        collect_credentials(|key| find_value(profile.credentials.as_deref()?, key))
    {
        return Ok(credentials);
    }
    // The instance role may have other permissions, or belong to another account.
    if let Some(reason) = find_unsupported_identity(&profile) {
        return Err(format!(
            "{reason}; remove that setting to use the instance role, or use `exec=`"
        ));
    }
    fetch_role_credentials(provider).await.map_err(|reason| {
        format!("no credentials are configured, and the metadata service provides none: {reason}")
    })
}

/// Describes the setting with which an AWS SDK would not use the instance role, if there is one.
fn find_unsupported_identity(profile: &Profile) -> Option<String> {
    if let Some((name, identity)) = IDENTITY_VARIABLES.iter().find(|it| read_env(it.0).is_some()) {
        return Some(format!("`{name}` selects {identity}, which is not supported"));
    }
    let name = &profile.name;
    if let Some(key) = IDENTITY_PROFILE_KEYS.iter().find(|key| profile.get(key).is_some()) {
        return Some(format!(
            "the AWS profile `{name}` sets `{key}`, but only a complete access key in the \
             credentials file is supported"
        ));
    }
    (name != "default" && profile.credentials.is_none() && profile.config.is_none())
        .then(|| format!("`AWS_PROFILE` selects the profile `{name}`, which was not found"))
}

/// Returns the configured region, or the one in this instance's identity document.
pub(super) async fn find_region(provider: &AwsProvider) -> Result<String, String> {
    if let Some(region) = &provider.region {
        return Ok(region.clone());
    }
    fetch_region(provider).await.map_err(|reason| {
        format!("`region` is not set, and the metadata service provides none: {reason}")
    })
}

async fn fetch_region(provider: &AwsProvider) -> Result<String, String> {
    let session = MetadataSession::open(provider).await?;
    let document = session.get("dynamic/instance-identity/document").await?;
    let region = read_json_string(&document, "region");
    let region = region.filter(|region| AwsProvider::is_region(region));
    region.ok_or_else(|| "the identity document is invalid".to_owned())
}

async fn fetch_role_credentials(provider: &AwsProvider) -> Result<AwsCredentials, String> {
    let session = MetadataSession::open(provider).await?;
    let roles = session.get(ROLES_PATH).await?;
    let role = roles.split_whitespace().next().ok_or("the instance has no role")?;
    let document = session.get(&format!("{ROLES_PATH}{role}")).await?;
    let field = |key: &str| read_json_string(&document, key);
    let (Some(access_key_id), Some(secret_access_key)) =
        (field("AccessKeyId"), field("SecretAccessKey"))
    else {
        return Err("the role has no access key".to_owned());
    };
    Ok(AwsCredentials { access_key_id, secret_access_key, session_token: field("Token") })
}

/// A client of the instance metadata service.
struct MetadataSession {
    client: Client,
    endpoint: String,
    /// The IMDSv2 session token, or the reason for falling back to IMDSv1.
    token: Result<String, String>,
}

impl MetadataSession {
    async fn open(provider: &AwsProvider) -> Result<Self, String> {
        if is_true(read_env("AWS_EC2_METADATA_DISABLED").as_deref()) {
            return Err("`AWS_EC2_METADATA_DISABLED` is set".to_owned());
        }
        let endpoint = provider.metadata_endpoint.clone();
        let endpoint = endpoint.or_else(|| read_env("AWS_EC2_METADATA_SERVICE_ENDPOINT"));
        let endpoint = endpoint.as_deref().unwrap_or(METADATA_ENDPOINT_DEFAULT);
        let endpoint = endpoint.trim_end_matches('/').to_owned();
        let url = Url::parse(&format!("{endpoint}/latest/api/token"))
            .map_err(|error| format!("its address is invalid: {error}"))?;
        // A proxy would see the credentials, and reach the metadata of its own instance.
        let client = build_client(&url, ProxyUse::Never, Some(METADATA_TIMEOUT)).await?;
        let request = client.put(url).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
        // As in the AWS SDK, every failure except status 400 leads to IMDSv1. With a hop limit of
        // 1, for example, the response to this request does not reach a container.
        let token = match fetch(request.header("content-length", "0")).await {
            Ok((status, token)) if status.is_success() => Ok(token),
            Ok((status @ StatusCode::BAD_REQUEST, _)) => return Err(format!("status {status}")),
            Ok((status, _)) => Err(format!("status {status}")),
            Err(reason) => Err(reason),
        };
        if let Err(reason) = &token
            && is_imdsv1_disabled().await
        {
            return Err(format!("IMDSv2: {reason}; IMDSv1 is disabled"));
        }
        Ok(Self { client, endpoint, token })
    }

    async fn get(&self, path: &str) -> Result<String, String> {
        let mut request = self.client.get(format!("{}/latest/{path}", self.endpoint));
        if let Ok(token) = &self.token {
            request = request.header("x-aws-ec2-metadata-token", token.trim());
        }
        let reason = match fetch(request).await {
            Ok((status, body)) if status.is_success() => return Ok(body),
            Ok((status, _)) => format!("status {status}"),
            Err(reason) => reason,
        };
        Err(match &self.token {
            Ok(_) => reason,
            Err(token_error) => format!("IMDSv2: {token_error}; IMDSv1: {reason}"),
        })
    }
}

async fn is_imdsv1_disabled() -> bool {
    let setting = match read_env("AWS_EC2_METADATA_V1_DISABLED") {
        Some(value) => Some(value),
        None => Profile::load().await.get("ec2_metadata_v1_disabled"),
    };
    is_true(setting.as_deref())
}

fn read_json_string(document: &str, key: &str) -> Option<String> {
    let document: Value = serde_json::from_str(document).ok()?;
    document.get(key)?.as_str().map(str::to_owned)
}

/// The selected profile's sections in the two shared files.
#[derive(Default)]
struct Profile {
    name: String,
    credentials: Option<String>,
    config: Option<String>,
}

impl Profile {
    async fn load() -> Self {
        tokio::task::spawn_blocking(Self::read).await.unwrap_or_default()
    }

    fn read() -> Self {
        let name = read_env("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let credentials = read_section("AWS_SHARED_CREDENTIALS_FILE", "credentials", &name);
        let read_config = |section: &str| read_section("AWS_CONFIG_FILE", "config", section);
        let config = read_config(&format!("profile {name}")).or_else(|| read_config(&name));
        Self { name, credentials, config }
    }

    fn get(&self, key: &str) -> Option<String> {
        [&self.credentials, &self.config].into_iter().find_map(|it| find_value(it.as_deref()?, key))
    }
}

/// Reads a section of the file that `variable` names, or else of `~/.aws/FILE_NAME`. An unreadable
/// file counts as missing, as in the AWS SDKs.
fn read_section(variable: &str, file_name: &str, section: &str) -> Option<String> {
    let path = match read_env(variable) {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(read_env("HOME")?).join(".aws").join(file_name),
    };
    let text = fs_err::read_to_string(path).ok()?;
    let header = format!("[{section}]");
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| line.starts_with(&header))?;
    Some(lines.take_while(|line| !line.starts_with('[')).collect::<Vec<_>>().join("\n"))
}

fn find_value(section: &str, key: &str) -> Option<String> {
    let mut pairs = section.lines().filter_map(|line| line.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
    value.split_whitespace().next().map(str::to_owned)
}

/// Looks up the keys of the shared file. The environment variables are the same in uppercase.
fn collect_credentials(get: impl Fn(&str) -> Option<String>) -> Option<AwsCredentials> {
    Some(AwsCredentials {
        access_key_id: get("aws_access_key_id")?,
        secret_access_key: get("aws_secret_access_key")?,
        session_token: get("aws_session_token"),
    })
}

fn read_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn is_true(setting: Option<&str>) -> bool {
    setting.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Environment variables that select an identity. A complete access key is used before this check.
const IDENTITY_VARIABLES: [(&str, &str); 5] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "a web identity"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "a container's role"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "a container's role"),
    ("AWS_ACCESS_KEY_ID", "an access key without `AWS_SECRET_ACCESS_KEY`"),
    ("AWS_SECRET_ACCESS_KEY", "an access key without `AWS_ACCESS_KEY_ID`"),
];

/// Keys with which a profile selects an identity.
const IDENTITY_PROFILE_KEYS: [&str; 5] =
    ["role_arn", "credential_process", "sso_session", "sso_start_url", "aws_access_key_id"];

const METADATA_ENDPOINT_DEFAULT: &str = "http://169.254.169.254";

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

const ROLES_PATH: &str = "meta-data/iam/security-credentials/";
