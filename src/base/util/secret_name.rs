//! Recognizes the names of fields, parameters and headers whose values are secrets.

/// Lowercase suffixes that mark a name as belonging to a secret.
pub const SECRET_NAME_SUFFIXES: [&str; 17] = [
    "token",
    "secret",
    "secretid",
    "secret_id",
    "pass",
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "key",
    "auth",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "sig",
    "signature",
];

#[must_use]
pub fn is_secret_name(name: impl AsRef<[u8]>) -> bool {
    let name = name.as_ref();
    // In `provider=aws`, this is the name of an EC2 tag.
    if name.eq_ignore_ascii_case(b"tag_key") {
        return false;
    }
    SECRET_NAME_SUFFIXES.iter().any(|suffix| {
        let end = name.get(name.len().saturating_sub(suffix.len())..);
        end.is_some_and(|end| end.eq_ignore_ascii_case(suffix.as_bytes()))
    })
}
