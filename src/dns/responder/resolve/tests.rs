use super::*;
use crate::responder::config::ResponderConfig;
use crate::responder::tests::{query_context, test_config, view_with_instances};

/// Checks whether `network` has a visible catalog address, first with an allow-all ACL and then
/// with a deny-all ACL.
fn check(network: &str, expected: (bool, bool)) {
    let view = view_with_instances(1);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let network = network.parse().unwrap();
    let deny_all = Authorizer::deny_all();
    let context = query_context(&view, &config);
    let for_all = has_visible_address_in(&context, network);
    let for_none = has_visible_address_in(&QueryContext { acl: &deny_all, ..context }, network);
    assert_eq!((for_all, for_none), expected, "{network}");
}

#[test]
fn network_is_local_only_if_an_address_in_it_is_visible() {
    // The only node has the address 10.0.0.1.
    check("10.0.0.0/24", (true, false));
    check("9.255.255.0/24", (false, false));
    check("10.0.1.0/24", (false, false));
    check("2001:db8::/64", (false, false));
}
