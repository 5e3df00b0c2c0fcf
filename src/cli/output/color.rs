//! Colors state words and message prefixes on a terminal. Callers escape and pad the text first.

/// Whether an output stream uses color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Palette {
    Plain,
    Ansi,
}

impl Palette {
    /// Enables color on a terminal, unless `NO_COLOR` is set and not empty, or `TERM` is `dumb`.
    pub(crate) fn detect(is_terminal: bool) -> Self {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        if is_terminal && !is_disabled { Self::Ansi } else { Self::Plain }
    }

    /// Colors a known state word or message prefix, and returns any other text unchanged.
    pub(crate) fn paint(self, word: &str) -> String {
        if self == Self::Plain {
            return word.to_owned();
        }
        let code =
            match word {
                "down" | "failed" | "critical" | "no leader" | "duplicate" | "error" | "Error" => {
                    "1;31"
                }
                "degraded" | "flapping" | "at risk" | "leaving" | "held" | "warning"
                | "Warning" => "1;33",
                "alive" | "passing" | "healthy" => "32",
                "maintenance" | "starting" | "waiting" | "terminating" | "left" | "hint"
                | "note" => "36",
                _ => return word.to_owned(),
            };
        format!("\u{1b}[{code}m{word}\u{1b}[0m")
    }

    /// Colors the first word of a message, such as `error` or `hint`.
    pub(crate) fn paint_prefix(self, message: &str) -> String {
        let end = message.find([':', ' ', '!']).unwrap_or(message.len());
        let (word, rest) = message.split_at(end);
        self.paint(word) + rest
    }
}
