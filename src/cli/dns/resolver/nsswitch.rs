//! Parses the `hosts` line of nsswitch.conf(5), which lists the sources that the C library
//! consults, in order.

/// The sources on the `hosts:` line. Each includes the bracketed actions that follow it.
pub(super) struct NssHostSources(Vec<String>);

impl NssHostSources {
    /// Parses the last `hosts` line, as glibc does. Without such a line, glibc's default applies.
    ///
    /// For glibc, a `#` within the line does not start a comment: `files # dns` queries DNS, and
    /// `files dns#` does not.
    pub(super) fn parse(text: &str) -> Self {
        let line = text.lines().rev().find_map(|line| {
            let (database, sources) = line.split_once(':')?;
            (database.trim() == "hosts").then_some(sources)
        });
        let mut sources: Vec<String> = Vec::new();
        for word in line.unwrap_or("files dns").replace('[', " [").split_whitespace() {
            match sources.last_mut() {
                Some(last)
                    if word.starts_with('[') || (last.contains('[') && !last.ends_with(']')) =>
                {
                    last.extend([" ", word]);
                }
                _ => sources.push(word.to_owned()),
            }
        }
        Self(sources)
    }

    /// Returns the names of the sources that the C library tries for a name that exists only in
    /// DNS. The list ends at `dns`, or earlier at a source whose action, such as
    /// `[NOTFOUND=return]`, stops the search.
    pub(super) fn sources_tried_up_to_dns(&self) -> Vec<&str> {
        let last = self
            .0
            .iter()
            .position(|source| source_name(source) == "dns" || stops_lookup_if_not_found(source));
        let count = last.map_or(self.0.len(), |last| last + 1);
        self.0.iter().take(count).map(|source| source_name(source)).collect()
    }

    /// Returns a corrected `hosts` line on which a lookup reaches DNS: actions that stop the search
    /// are removed, and `dns` is appended if it is missing.
    pub(super) fn with_dns_fallback_enabled(&self) -> Self {
        let Self(uncommented) = Self::parse(self.to_line().split('#').next().unwrap_or_default());
        let retained = uncommented.iter().map(|source| {
            if stops_lookup_if_not_found(source) { source_name(source) } else { source }
        });
        let is_missing = uncommented.iter().all(|source| source_name(source) != "dns");
        Self(retained.chain(is_missing.then_some("dns")).map(str::to_owned).collect())
    }

    pub(super) fn to_line(&self) -> String {
        format!("hosts: {}", self.0.join(" "))
    }
}

fn source_name(source: &str) -> &str {
    source.split_once(' ').map_or(source, |(name, _)| name)
}

/// Returns whether the search stops when this source does not find the name.
fn stops_lookup_if_not_found(source: &str) -> bool {
    // A source that cannot answer normally reports NOTFOUND. mDNS reports UNAVAIL for names outside
    // `.local`, and so does `resolve` while systemd-resolved is not running.
    let is_unavailable = source.starts_with("mdns") || source_name(source) == "resolve";
    let status = if is_unavailable { "unavail" } else { "notfound" };
    let actions = source.to_ascii_lowercase();
    let mut returning = actions.split([' ', '[', ']']).filter_map(|it| it.strip_suffix("=return"));
    returning.any(|on| on.strip_prefix('!').map_or(on == status, |except| except != status))
}
