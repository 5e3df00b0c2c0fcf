//! The text of nsswitch.conf(5) → the sources that the C library asks for a host, in their order.

/// The words after `hosts:`. An action in brackets belongs to the source before it.
pub(super) struct NssHostSources(Vec<String>);

impl NssHostSources {
    /// Reads the last `hosts` line, as glibc does; without one, its default holds.
    ///
    /// A `#` within the line begins no comment for glibc: `files # dns` asks DNS, and `files dns#` does not.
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

    /// The names of the sources that are asked for a name that only DNS knows, up to `dns`.
    pub(super) fn reachable_sources(&self) -> Vec<&str> {
        let last = self
            .0
            .iter()
            .position(|source| source_name(source) == "dns" || should_stop_search(source));
        let count = last.map_or(self.0.len(), |last| last + 1);
        self.0.iter().take(count).map(|source| source_name(source)).collect()
    }

    /// These sources, changed so that the search reaches `dns`.
    pub(super) fn with_dns_reachable(&self) -> Self {
        let Self(uncommented) = Self::parse(self.to_line().split('#').next().unwrap_or_default());
        let retained = uncommented
            .iter()
            .map(|source| if should_stop_search(source) { source_name(source) } else { source });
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

/// Whether the search ends if this source does not know the name.
fn should_stop_search(source: &str) -> bool {
    // mDNS reports UNAVAIL outside `.local`, and `resolve` does while systemd-resolved is not running.
    let is_unavailable = source.starts_with("mdns") || source_name(source) == "resolve";
    let status = if is_unavailable { "unavail" } else { "notfound" };
    let actions = source.to_ascii_lowercase();
    let mut returning = actions.split([' ', '[', ']']).filter_map(|it| it.strip_suffix("=return"));
    returning.any(|on| on.strip_prefix('!').map_or(on == status, |except| except != status))
}
