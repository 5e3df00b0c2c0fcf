//! Parses and renders the `BindName` of an ACL binding rule: the name of the role or identity to
//! grant at login. It may contain attributes of the caller, as in `web-${value.team}`.

/// The parsed `BindName` of an ACL binding rule, which may contain `${…}` variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindNameTemplate(Vec<BindNamePart>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum BindNamePart {
    Text(String),
    /// The name of a variable, such as `value.team`.
    Variable(String),
}

impl BindNameTemplate {
    /// Parses a bind name. Returns `None` if a `${` is not closed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let (variable, after) = after.split_once('}')?;
            parts.push(BindNamePart::Text(before.to_owned()));
            parts.push(BindNamePart::Variable(variable.trim().to_owned()));
            rest = after;
        }
        parts.push(BindNamePart::Text(rest.to_owned()));
        Some(Self(parts))
    }

    /// Iterates over the names of the template's variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            BindNamePart::Variable(name) => Some(name.as_str()),
            BindNamePart::Text(_) => None,
        })
    }

    /// Replaces each `${…}` variable with the value that `lookup` returns for it. As in Consul,
    /// those values are converted to lowercase.
    #[must_use]
    pub fn render<'a>(&self, lookup: impl Fn(&str) -> &'a str) -> String {
        self.substitute(|name| lookup(name).to_lowercase())
    }

    /// Replaces each `${…}` variable with exactly the value that `lookup` returns for it.
    #[must_use]
    pub fn substitute(&self, lookup: impl Fn(&str) -> String) -> String {
        let text = |part: &BindNamePart| match part {
            BindNamePart::Text(text) => text.clone(),
            BindNamePart::Variable(name) => lookup(name),
        };
        self.0.iter().map(text).collect()
    }
}
