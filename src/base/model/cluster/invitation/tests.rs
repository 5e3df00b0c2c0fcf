//! Tests the text format of join tokens.

use super::*;
use crate::model::limits::NAME_BYTES_MAX;

/// The text of `invitation(&["10.0.0.1:8300"])`. Issued tokens must survive an upgrade.
const TOKEN: &str = "lictor1_aedqobyha4dqobyha4dqobyha4dqscijbeeqscijbeeqscijbeeqscijbeeqscijbeeqscijbeeqsciebiaaaajansolhv4z";

fn invitation(servers: &[&str]) -> Invitation {
    Invitation {
        secret: JoinSecret([7; 16]),
        ca_hash: Digest([9; 32]),
        is_server: true,
        servers: servers.iter().map(|server| server.parse().unwrap()).collect(),
        node: None,
    }
}

fn parse(text: &str) -> Result<Invitation, InvitationError> {
    text.parse()
}

#[test]
fn format_is_stable() {
    assert_eq!(invitation(&["10.0.0.1:8300"]).encode(), TOKEN);
    assert_eq!(parse(TOKEN), Ok(invitation(&["10.0.0.1:8300"])));
}

#[test]
fn both_roles_and_address_families_round_trip() {
    for is_server in [false, true] {
        let servers = ["[2001:db8::1]:65535", "10.0.0.1:1"];
        let original = Invitation { is_server, ..invitation(&servers) };
        assert_eq!(parse(&original.encode()), Ok(original));
    }
}

#[test]
fn node_name_of_any_length_round_trips() {
    for (is_server, name) in [(false, "Web-1".to_owned()), (true, "n".repeat(NAME_BYTES_MAX))] {
        let node = Some(NodeName::new(&name).unwrap());
        let original = Invitation { is_server, node, ..invitation(&["10.0.0.1:1"]) };
        assert_eq!(parse(&original.encode()), Ok(original));
    }
}

#[test]
fn extra_servers_are_omitted() {
    let encoded = invitation(&["10.0.0.1:8300"; 7]).encode();
    assert_eq!(parse(&encoded), Ok(invitation(&["10.0.0.1:8300"; INVITATION_SERVERS_MAX])));
}

#[test]
fn case_white_space_and_byte_order_mark_are_ignored() {
    let (start, end) = TOKEN.split_at(40);
    let copied = format!("\u{feff} {}\r\n\t{end}\r\n", start.to_ascii_uppercase());
    assert_eq!(parse(&copied), Ok(invitation(&["10.0.0.1:8300"])));
}

#[test]
fn other_strings_are_refused() {
    assert_eq!(parse(" \n"), Err(InvitationError::Empty));
    assert_eq!(parse("0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f"), Err(InvitationError::Prefix));
    assert_eq!(parse("lictor1_é"), Err(InvitationError::Corrupt));
}

#[test]
fn every_truncation_and_typo_is_detected() {
    for at in PREFIX.len()..TOKEN.len() {
        let (start, end) = TOKEN.split_at(at);
        assert_eq!(parse(start), Err(InvitationError::Corrupt), "truncated at {at}");
        let typo = if end.starts_with('a') { 'b' } else { 'a' };
        let mistyped = format!("{start}{typo}{}", end.split_at(1).1);
        assert_eq!(parse(&mistyped), Err(InvitationError::Corrupt), "mistyped at {at}");
    }
}

#[test]
fn invalid_fields_are_refused_despite_a_valid_checksum() {
    let token = |role: u8, servers: &[u8]| {
        let bytes = [role].into_iter().chain([0; 48]).chain(servers.iter().copied());
        parse(&encode_with_checksum(bytes.collect()))
    };
    let server: [u8; 7] = [4, 10, 0, 0, 1, 32, 108];
    assert!(token(0, &server).is_ok());
    for refused in [
        token(2, &server),
        token(0, &[]),
        token(0, &[5, 10, 0, 0, 1, 32, 108]),
        token(0, &[6, 10, 0, 0, 1, 32, 108]),
        token(0, &server.repeat(INVITATION_SERVERS_MAX + 1)),
    ] {
        assert_eq!(refused, Err(InvitationError::Corrupt));
    }
}

#[test]
fn debug_hides_the_secret() {
    let text = format!("{:?}", invitation(&["10.0.0.1:8300"]));
    assert!(text.contains("JoinSecret(hidden)") && !text.contains("7, 7"), "{text}");
}
