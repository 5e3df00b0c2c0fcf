//! Lists the running EC2 instances that have a tag, with `DescribeInstances`.

use std::net::IpAddr;

use lictor_base::http_client::ProxyUse;
use lictor_config::{AwsAddressType, AwsProvider, SeedAddress};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use roxmltree::{Document, Node};

use crate::clock;
use crate::cluster::discovery::aws_credentials::{find_credentials, find_region};
use crate::cluster::discovery::aws_http::{build_client, fetch};
use crate::cluster::discovery::sigv4::{Ec2Request, sign};

pub(super) async fn find_instances(provider: &AwsProvider) -> Result<Vec<SeedAddress>, String> {
    let region = find_region(provider).await?;
    let credentials = find_credentials(provider).await?;
    let endpoint = provider.endpoint.clone().unwrap_or_else(|| default_endpoint(&region));
    let url = Url::parse(&endpoint).map_err(|error| format!("`endpoint` is invalid: {error}"))?;
    let client = build_client(&url, ProxyUse::FromEnvironment, None).await?;
    let mut seeds = Vec::new();
    let mut next_token = None::<String>;
    for _ in 0..PAGES_MAX {
        let body = encode_form(provider, next_token.as_deref());
        let unsigned = Ec2Request { host: url.authority(), region: &region, body: &body };
        let mut request = client.post(url.clone());
        for (name, value) in sign(&unsigned, &credentials, clock::now()) {
            request = request.header(name, value);
        }
        let response = fetch(request.body(body)).await;
        let (status, xml) = response.map_err(|reason| format!("{endpoint}: {reason}"))?;
        if !status.is_success() {
            let code = parse_error_code(&xml).unwrap_or_else(|| "no error code".to_owned());
            return Err(format!("{endpoint} returned status {status} ({code})"));
        }
        let page = parse_page(&xml, provider.address_type)
            .ok_or_else(|| format!("{endpoint} returned no list of instances"))?;
        let to_seed = |ip: &IpAddr| SeedAddress { host: ip.to_string(), port: provider.port };
        seeds.extend(page.addresses.iter().map(to_seed));
        next_token = page.next_token;
        if next_token.is_none() {
            return Ok(seeds);
        }
    }
    Err(format!("{endpoint} returned more than {PAGES_MAX} pages"))
}

/// Returns the region's public endpoint, whose domain depends on the AWS partition.
fn default_endpoint(region: &str) -> String {
    let partition = PARTITION_DOMAINS.into_iter().find(|(prefix, _)| region.starts_with(*prefix));
    format!("https://ec2.{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| domain))
}

fn encode_form(provider: &AwsProvider, next_token: Option<&str>) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    format!(
        "Action=DescribeInstances&Version=2016-11-15&MaxResults=500\
         &Filter.1.Name=tag%3A{}&Filter.1.Value.1={}\
         &Filter.2.Name=instance-state-name&Filter.2.Value.1=running{}",
        encode(&provider.tag_key),
        encode(&provider.tag_value),
        next_token.map_or_default(|token| format!("&NextToken={}", encode(token))),
    )
}

struct InstancePage {
    addresses: Vec<IpAddr>,
    next_token: Option<String>,
}

/// Parses a response. Instances without an address of the requested type are skipped.
fn parse_page(xml: &str, address_type: AwsAddressType) -> Option<InstancePage> {
    let document = Document::parse(xml).ok()?;
    let root = document.root_element();
    if !root.has_tag_name("DescribeInstancesResponse") {
        return None;
    }
    // Select by path, because network interfaces repeat these element names.
    let field = match address_type {
        AwsAddressType::PrivateV4 => "privateIpAddress",
        AwsAddressType::PublicV4 => "ipAddress",
        AwsAddressType::PublicV6 => "networkInterfaceSet/item/ipv6AddressesSet/item/ipv6Address",
    };
    let addresses = select_texts(root, &format!("reservationSet/item/instancesSet/item/{field}"));
    Some(InstancePage {
        addresses: addresses.iter().filter_map(|text| text.parse().ok()).collect(),
        next_token: select_texts(root, "nextToken").pop(),
    })
}

/// Returns the code of an error response. Its message is omitted, because it may quote the request
/// with its session token.
fn parse_error_code(xml: &str) -> Option<String> {
    let document = Document::parse(xml).ok()?;
    let code = select_texts(document.root_element(), "Errors/Error/Code").pop()?;
    Some(code.chars().take(ERROR_CODE_CHARS_MAX).collect())
}

/// Returns the non-empty texts of the elements at `path` below `root`.
fn select_texts(root: Node<'_, '_>, path: &str) -> Vec<String> {
    let mut nodes = vec![root];
    for name in path.split('/') {
        let children = nodes.iter().flat_map(Node::children);
        nodes = children.filter(|child| child.has_tag_name(name)).collect();
    }
    let texts = nodes.iter().filter_map(Node::text).map(str::trim);
    texts.filter(|text| !text.is_empty()).map(str::to_owned).collect()
}

/// Region prefixes of the partitions that do not use `amazonaws.com`.
const PARTITION_DOMAINS: [(&str, &str); 4] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
];

const PAGES_MAX: usize = 100;

const ERROR_CODE_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_type_selects_the_element() {
        let xml = "<DescribeInstancesResponse xmlns='urn:ec2'><reservationSet><item><instancesSet>
            <item><privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress>
              <networkInterfaceSet><item><privateIpAddress>10.0.0.9</privateIpAddress>
                <ipv6AddressesSet><item><ipv6Address>2001:db8::1</ipv6Address></item>
                </ipv6AddressesSet></item></networkInterfaceSet></item>
            <item><privateIpAddress>10.0.0.2</privateIpAddress><ipAddress/></item>
            </instancesSet></item></reservationSet><nextToken/></DescribeInstancesResponse>";
        for (address_type, expected) in [
            (AwsAddressType::PrivateV4, "[10.0.0.1, 10.0.0.2]"),
            (AwsAddressType::PublicV4, "[192.0.2.1]"),
            (AwsAddressType::PublicV6, "[2001:db8::1]"),
        ] {
            let page = parse_page(xml, address_type).unwrap();
            assert_eq!(format!("{:?}", page.addresses), expected);
            assert_eq!(page.next_token, None);
        }
        assert!(parse_page("<html/>", AwsAddressType::PrivateV4).is_none());
    }

    #[test]
    fn endpoint_depends_on_the_partition() {
        assert_eq!(default_endpoint("eu-west-1"), "https://ec2.eu-west-1.amazonaws.com");
        assert_eq!(default_endpoint("cn-north-1"), "https://ec2.cn-north-1.amazonaws.com.cn");
    }
}
