//! `web-${value.team}`: a name into which something of an identity is put.

/// A name with places for something else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindNameTemplate(Vec<BindNamePart>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum BindNamePart {
    /// Stands as it is.
    Text(String),
    /// What is put in its place: `value.team`.
    Variable(String),
}

impl BindNameTemplate {
    /// Reads a name. Nothing where a `${` has no end.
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

    /// What is put in.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            BindNamePart::Variable(name) => Some(name.as_str()),
            BindNamePart::Text(_) => None,
        })
    }

    /// The name for one identity; what is put in is folded, as in Consul.
    #[must_use]
    pub fn render<'a>(&self, lookup: impl Fn(&str) -> &'a str) -> String {
        let text = |part: &BindNamePart| match part {
            BindNamePart::Text(text) => text.clone(),
            BindNamePart::Variable(name) => lookup(name).to_lowercase(),
        };
        self.0.iter().map(text).collect()
    }
}
