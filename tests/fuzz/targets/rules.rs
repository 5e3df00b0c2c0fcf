//! Fuzzes ACL rules: each decision must agree with its explanation, and translating legacy rules
//! must keep their meaning.

use lictor_base::model::name::Datacenter;
use lictor_base::model::uuid_text::UuidText;
use lictor_config::{parse_acl_rules, parse_legacy_acl_rules, translate_acl_rules};
use lictor_state::acl::{AccessLevel, DefaultPolicy, RuleSettings, RuleSubject, TokenGrants};

/// Parses `bytes` as ACL rules and checks access to every resource that they name.
pub(crate) fn rules(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let rules = match parse_acl_rules(&text) {
        Ok(rules) => rules,
        Err(error) => return assert!(!error.is_empty()),
    };
    let translated = translate_acl_rules(&text).expect("the rules parsed successfully");
    assert_eq!(parse_acl_rules(&translated), parse_legacy_acl_rules(&text), "{translated}");
    let datacenter = Datacenter::new("dc1").unwrap();
    let accessor = UuidText::new("00000000-0000-0000-0000-000000000009").unwrap();
    let grants =
        TokenGrants { accessor, policies: vec![], rules, is_management: false, expires: None };
    let default = DefaultPolicy::Deny;
    let settings =
        RuleSettings { missing_rules: None, datacenter, default, enable_key_list_policy: false };
    let authorizer = grants.build_authorizer(&settings);
    for rule in &grants.rules {
        // A prefix rule also covers the name that equals the prefix.
        let subject = match &rule.subject {
            RuleSubject::Prefix(kind, name) => RuleSubject::Exact(*kind, name.clone()),
            other => other.clone(),
        };
        let deciding = grants.find_deciding_rule(&settings.datacenter, &subject);
        let (deciding, _) = deciding.expect("this rule or a more specific one applies");
        for wanted in [AccessLevel::Read, AccessLevel::Write] {
            let is_allowed = match &subject {
                RuleSubject::Exact(kind, name) | RuleSubject::Prefix(kind, name) => {
                    authorizer.allows_named_resource(*kind, name, wanted)
                }
                RuleSubject::ClusterWide(kind) => authorizer.allows_cluster_wide(*kind, wanted),
            };
            assert_eq!(is_allowed, wanted <= deciding.access, "{rule}: {deciding}");
        }
    }
}
