//! Signs EC2 requests with AWS Signature Version 4.

use data_encoding::HEXLOWER;
use lictor_base::model::time::Now;
use lictor_config::AwsCredentials;
use ring::{digest, hmac};

/// A form that is posted to the path `/` of the EC2 API.
pub(super) struct Ec2Request<'a> {
    /// The `Host` header, with the port unless it is the scheme's default.
    pub(super) host: &'a str,
    pub(super) region: &'a str,
    pub(super) body: &'a str,
}

/// Returns the headers to send: the signed ones, followed by `authorization`.
pub(super) fn sign(
    request: &Ec2Request<'_>,
    credentials: &AwsCredentials,
    now: Now,
) -> Vec<(&'static str, String)> {
    let timestamp = now.to_iso8601_basic();
    let date = timestamp.split('T').next().unwrap_or_default();
    // The canonical request requires this alphabetical order.
    let mut headers = vec![
        ("content-type", "application/x-www-form-urlencoded".to_owned()),
        ("host", request.host.to_owned()),
        ("x-amz-date", timestamp.clone()),
    ];
    headers.extend(credentials.session_token.clone().map(|token| ("x-amz-security-token", token)));
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: Vec<_> = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    let canonical =
        format!("POST\n/\n\n{}\n\n{names}\n{}", lines.join("\n"), sha256_hex(request.body));
    let scope = [date, request.region, "ec2", "aws4_request"];
    let secret = format!("AWS4{}", credentials.secret_access_key).into_bytes();
    let key = scope.into_iter().fold(secret, |key, part| hmac_sha256(&key, part));
    let scope = scope.join("/");
    let message = format!("{ALGORITHM}\n{timestamp}\n{scope}\n{}", sha256_hex(&canonical));
    let signature = HEXLOWER.encode(&hmac_sha256(&key, &message));
    let id = &credentials.access_key_id;
    let authorization = format!(
        "{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
    );
    headers.push(("authorization", authorization));
    headers
}

fn sha256_hex(text: &str) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are from curl 7.88.1 with `--aws-sigv4 aws:amz:eu-west-1:ec2`, and the
    /// same body and headers.
    #[test]
    fn signature_matches_curl() {
        let body = "Action=DescribeInstances&Version=2016-11-15";
        let request = Ec2Request { host: "ec2.test:8443", region: "eu-west-1", body };
        for (token, names, signature) in [
            (
                None,
                "content-type;host;x-amz-date",
                "d3f5e6dff06ad876ad3fc957b2330af118945c5ecaaccf721f0accb27d35db64",
            ),
            (
                Some("session/token=="),
                "content-type;host;x-amz-date;x-amz-security-token",
                "24236c4e4cee1a80acd059f4a3e36a7523e5f17b867eb395e6d91904747a3519",
            ),
        ] {
            let credentials = AwsCredentials {
                access_key_id: "AKIDTEST".to_owned(),
                secret_access_key: "secret/key+1".to_owned(),
                session_token: token.map(str::to_owned),
            };
            let expected = format!(
                "AWS4-HMAC-SHA256 Credential=AKIDTEST/20240102/eu-west-1/ec2/aws4_request, \
                 SignedHeaders={names}, Signature={signature}"
            );
            let mut headers = sign(&request, &credentials, Now(1_704_164_645_000));
            assert_eq!(headers.pop(), Some(("authorization", expected)));
        }
    }
}
