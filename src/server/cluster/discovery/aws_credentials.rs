//! Finds AWS credentials and the region: in the entry, the environment, the shared credentials
//! file, or the instance metadata service (IMDSv2).

use std::path::PathBuf;
use std::time::Duration;

use lictor_config::{AwsCredentials, AwsProvider};
use reqwest::{Client, RequestBuilder, Url};
use serde_json::Value;

use crate::server::cluster::discovery::aws_http::{build_client, fetch};

/// Returns the first credentials found, in the order of the AWS SDKs.
pub(super) async fn find_credentials(provider: &AwsProvider) -> Result<AwsCredentials, String> {
    let configured = provider.credentials.clone();
    if let Some(credentials) =
        configured.or_else(|| collect_credentials(|key| read_env(&key.to_ascii_uppercase())))
    {
        return Ok(credentials);
    }
    if let Ok(Some(credentials)) = tokio::task::spawn_blocking(read_shared_file).await {
        return Ok(credentials);
    }
    fetch_role_credentials(provider).await.map_err(|reason| {
        format!("no credentials are configured, and the metadata service provides none: {reason}")
    })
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

/// A client of the instance metadata service, with its session token.
struct MetadataSession {
    client: Client,
    endpoint: String,
    token: String,
}

impl MetadataSession {
    async fn open(provider: &AwsProvider) -> Result<Self, String> {
        let endpoint = provider.metadata_endpoint.clone();
        let endpoint = endpoint.or_else(|| read_env("AWS_EC2_METADATA_SERVICE_ENDPOINT"));
        let endpoint = endpoint.as_deref().unwrap_or(METADATA_ENDPOINT_DEFAULT);
        let endpoint = endpoint.trim_end_matches('/').to_owned();
        let url = Url::parse(&format!("{endpoint}/latest/api/token"))
            .map_err(|error| format!("its address is invalid: {error}"))?;
        // A proxy would see the credentials, and reach the metadata of its own instance.
        let builder = Client::builder().no_proxy().timeout(METADATA_TIMEOUT);
        let client = build_client(builder, &url).await?;
        let request = client.put(url).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
        let token = fetch_success(request.header("content-length", "0")).await?;
        Ok(Self { client, endpoint, token })
    }

    async fn get(&self, path: &str) -> Result<String, String> {
        let request = self.client.get(format!("{}/latest/{path}", self.endpoint));
        fetch_success(request.header("x-aws-ec2-metadata-token", self.token.trim())).await
    }
}

async fn fetch_success(request: RequestBuilder) -> Result<String, String> {
    let (status, body) = fetch(request).await?;
    if status.is_success() { Ok(body) } else { Err(format!("status {status}")) }
}

fn read_json_string(document: &str, key: &str) -> Option<String> {
    let document: Value = serde_json::from_str(document).ok()?;
    document.get(key)?.as_str().map(str::to_owned)
}

/// Reads the selected profile. An unreadable file counts as missing, as in the AWS SDKs.
fn read_shared_file() -> Option<AwsCredentials> {
    let path = match read_env("AWS_SHARED_CREDENTIALS_FILE") {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(read_env("HOME")?).join(".aws/credentials"),
    };
    let text = fs_err::read_to_string(path).ok()?;
    let header = format!("[{}]", read_env("AWS_PROFILE").as_deref().unwrap_or("default"));
    collect_credentials(|key| {
        let lines = text.lines().map(str::trim).skip_while(|line| !line.starts_with(&header));
        let section = lines.skip(1).take_while(|line| !line.starts_with('['));
        let mut pairs = section.filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
        value.split_whitespace().next().map(str::to_owned)
    })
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

const METADATA_ENDPOINT_DEFAULT: &str = "http://169.254.169.254";

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

const ROLES_PATH: &str = "meta-data/iam/security-credentials/";
