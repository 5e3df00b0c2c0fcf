use std::collections::BTreeSet;

use super::*;
use crate::fixture::test_api;
use crate::router::{RouteMatch, Router};

/// Checks which route matches `path`.
fn check(path: &str, expected: &str) {
    let server = test_api(false, Some(1));
    let found = match server.router.match_path(path) {
        Some(RouteMatch::Route(route)) => route.path,
        Some(RouteMatch::MissingSlash) => "lacks its slash",
        None => "no route",
    };
    assert_eq!(found, expected, "{path}");
}

#[tokio::test]
async fn longest_matching_prefix_wins() {
    check("/", "no route");
    check("/v1/kv/", "/v1/kv/");
    check("/v1/kv/a//b/", "/v1/kv/");
    check("/v1/agent/service/x", "/v1/agent/service/");
    check("/v1/agent/service/register", "/v1/agent/service/register");
    check("/v1/agent/service/register/x", "/v1/agent/service/");
    check("/v1/agent/service/deregister", "lacks its slash");
    check("/v1/kv", "lacks its slash");
    check("/v1/catalog/nodes/", "no route");
    check("/v1", "no route");
    check("", "no route");
    check("*", "no route");
}

#[test]
fn path_is_truncated_at_a_char_boundary() {
    for (path, expected) in [
        ("/v1", "/v1"),
        ("/v1/", "/v1/"),
        ("/v1/kv/a/b/c", "/v1/kv"),
        ("/\u{e4}\u{e4}\u{e4}\u{e4}////", "/\u{e4}\u{e4}"),
        ("\u{1f980}\u{1f980}////", "\u{1f980}"),
    ] {
        assert_eq!(truncate_path(path, 6), expected, "{path}");
    }
}

/// A new route that changes anything must declare its action, or be added to this list.
#[tokio::test]
async fn writes_declare_their_audited_action() {
    let server = test_api(false, Some(1));
    let mut unaudited = BTreeSet::new();
    for found in server.router.routes.0.values() {
        let RouteMatch::Route(route) = found else { continue };
        for Endpoint { method, action, .. } in &route.methods.endpoints {
            if method != Method::GET && action.is_none() {
                unaudited.insert(format!("{} {method}\n", route.path));
            }
        }
    }
    expect_test::expect![[r#"
        /v1/acl/rules/translate POST
        /v1/acl/templated-policy/preview/ POST
        /v1/agent/check/fail/ PUT
        /v1/agent/check/pass/ PUT
        /v1/agent/check/update/ PUT
        /v1/agent/check/warn/ PUT
        /v1/agent/connect/authorize POST
        /v1/agent/reload PUT
        /v1/catalog/history/dismiss PUT
        /v1/catalog/plan PUT
        /v1/config PUT
        /v1/config/ DELETE
        /v1/connect/ca/configuration PUT
        /v1/connect/intentions POST
        /v1/connect/intentions/ DELETE
        /v1/connect/intentions/ PUT
        /v1/coordinate/update PUT
        /v1/discovery-chain/ POST
        /v1/event/fire/ PUT
        /v1/internal/acl/authorize POST
        /v1/session/create PUT
        /v1/session/destroy/ PUT
        /v1/session/renew/ PUT
    "#]]
    .assert_eq(&unaudited.into_iter().collect::<String>());
}

impl Router {
    /// Returns every pair of route path and method.
    pub(crate) fn endpoints(&self) -> BTreeSet<(&str, &str)> {
        let mut all = BTreeSet::new();
        for found in self.routes.0.values() {
            if let RouteMatch::Route(route) = found {
                all.extend(
                    route.methods.endpoints.iter().map(|it| (route.path, it.method.as_str())),
                );
            }
        }
        all
    }

    /// Returns the path of the route that matches `path`.
    pub(crate) fn route_path(&self, path: &str) -> Option<&str> {
        match self.match_path(path)? {
            RouteMatch::Route(route) => Some(route.path),
            RouteMatch::MissingSlash => None,
        }
    }
}
