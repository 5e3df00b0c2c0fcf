//! Tests `provider=aws` against moto, a mock of the EC2 API and the metadata service.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use crate::harness::{TestAgent, wait_until};
use crate::ports::free_address;
use crate::program::require_program;
use crate::transcript::repository_root;

#[test]
fn agent_joins_the_tagged_instance() {
    let address = free_address();
    let moto = Command::new(repository_root().join("target/clients/moto/bin/moto_server"))
        .args(["-H", "127.0.0.1", "-p", &address.port().to_string()])
        .env_clear()
        .env("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
        .env("AWS_EC2_METADATA_SERVICE_ENDPOINT", format!("http://{address}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _moto = KillOnDrop(moto.expect("moto is missing: .ci/run installs it"));
    wait_until("moto listens", || TcpStream::connect(address).is_ok());
    let url = format!("http://{address}");
    run_instance(&url, "127.0.0.1", "server");
    run_instance(&url, "127.0.0.2", "web");

    let server = TestAgent::dev().start();
    let members = server.http_ok("GET", "/v1/agent/members", "");
    let members: serde_json::Value = serde_json::from_str(&members).unwrap();
    // The credentials come from the instance role. moto has no identity document for the region.
    let entry = format!(
        "provider=aws tag_key=role tag_value=server region=us-east-1 endpoint={url} \
         metadata_endpoint={url} port={}",
        members[0]["Port"]
    );
    let client = TestAgent::dev().args(["-server=false", "-node", "n2", "-retry-join", &entry]);
    let client = client.start();
    let line = client.wait_for_line("discovered addresses");
    assert!(line.contains("count=1"), "{line}");
    client.wait_for_line("(LAN) joined");
}

fn run_instance(url: &str, ip: &str, role: &str) {
    let form = format!(
        "Action=RunInstances&Version=2016-11-15&ImageId=ami-12345678&MinCount=1&MaxCount=1\
         &PrivateIpAddress={ip}&TagSpecification.1.ResourceType=instance\
         &TagSpecification.1.Tag.1.Key=role&TagSpecification.1.Tag.1.Value={role}"
    );
    let output = Command::new(require_program("curl", "curl"))
        .args(["-sS", "--fail", "--noproxy", "*", "--max-time", "120", "--user", "test:test"])
        .args(["--aws-sigv4", "aws:amz:us-east-1:ec2", "-d", &form, url])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
