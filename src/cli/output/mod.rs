//! Writes data to stdout, and warnings and errors to stderr. No other CLI module writes to either.
//!
//! On a terminal, all control characters except newlines and tabs are escaped. Untrusted text from
//! users or servers must not add lines either, so print it with [`Output::print_lines`] or
//! [`Output::render_and_print_escaped`]. [`Output::print_text`] is for text whose newlines all come from
//! lictor. Output to a pipe is not modified.

pub(crate) mod color;
pub(crate) mod table;
pub(crate) mod terminal;

use std::borrow::Cow;
use std::io::{IsTerminal, Write};

use lictor_base::util::terminal::escape_for_terminal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::PrettyFormatter;

use crate::error::CliError;
use crate::output::color::Palette;
use crate::output::terminal::escape_json_strings;

/// The stdout and stderr of a command.
pub struct Output {
    stdout: OutputStream,
    stderr: OutputStream,
}

struct OutputStream {
    sink: Box<dyn Write>,
    is_terminal: bool,
    palette: Palette,
    /// The first bytes of a UTF-8 character that was split between two `print_chunk` calls,
    /// buffered until the rest arrives.
    partial_char: Vec<u8>,
}

impl Output {
    pub(super) fn from_stdio() -> Self {
        let stdout = std::io::stdout();
        let stderr = std::io::stderr();
        let is_stdout_tty = stdout.is_terminal();
        let is_stderr_tty = stderr.is_terminal();
        let with_color = |stream: OutputStream| OutputStream {
            palette: Palette::detect(stream.is_terminal),
            ..stream
        };
        Self {
            stdout: with_color(OutputStream::new(stdout, is_stdout_tty)),
            stderr: with_color(OutputStream::new(stderr, is_stderr_tty)),
        }
    }

    /// Creates an `Output` from two arbitrary writers. `is_terminal` applies to both.
    #[cfg(test)]
    pub(super) fn from_writers(
        stdout: impl Write + 'static,
        stderr: impl Write + 'static,
        is_terminal: bool,
    ) -> Self {
        Self {
            stdout: OutputStream::new(stdout, is_terminal),
            stderr: OutputStream::new(stderr, is_terminal),
        }
    }

    /// Prints text that may span several lines. Its newlines are not escaped, so they must come
    /// from lictor and not from a user or a server.
    pub(super) fn print_text(&mut self, text: &str) -> Result<(), CliError> {
        self.print_bytes(text.as_bytes())
    }

    /// Prints one line of text that may come from a user or a server. On a terminal, newlines
    /// within it are escaped.
    pub(super) fn print_line(&mut self, text: &str) -> Result<(), CliError> {
        self.print_lines(&[text])
    }

    /// Prints lines of untrusted text. On a terminal, newlines within a line are escaped.
    ///
    /// # Errors
    /// Returns an error if writing fails.
    pub fn print_lines(&mut self, lines: &[impl AsRef<[u8]>]) -> Result<(), CliError> {
        let is_terminal = self.stdout.is_terminal;
        let sanitized = lines.iter().map(|line| match line.as_ref() {
            line if is_terminal => Cow::Owned(escape_for_terminal(line, &[]).into_bytes()),
            line => Cow::Borrowed(line),
        });
        self.print_bytes(&sanitized.collect::<Vec<_>>().join(&b'\n'))
    }

    /// Prints `data` as formatted by `render`.
    ///
    /// On a terminal, control characters in the strings and field names of `data` are escaped
    /// first, so that a newline in a value cannot forge a line of output.
    pub(super) fn render_and_print_escaped<T: Serialize + DeserializeOwned>(
        &mut self,
        data: &T,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        if !self.stdout.is_terminal {
            return self.print_text(&render(data));
        }
        self.print_text(&render(&escape_strings(data)?))
    }

    /// Like [`Output::render_and_print_escaped`], but `render` may use color. Its result is then
    /// not escaped again, so all untrusted text must come from its first argument.
    pub(super) fn render_and_print_colored<T: Serialize + DeserializeOwned>(
        &mut self,
        data: &T,
        render: impl FnOnce(&T, Palette) -> String,
    ) -> Result<(), CliError> {
        if self.stdout.palette == Palette::Plain {
            return self.render_and_print_escaped(data, |data| render(data, Palette::Plain));
        }
        let text = render(&escape_strings(data)?, self.stdout.palette);
        let written = writeln!(self.stdout.sink, "{text}");
        written.and_then(|()| self.stdout.sink.flush()).map_err(CliError::Output)
    }

    /// Prompts the user, and returns whether the answer is `y` or `yes`.
    ///
    /// # Errors
    /// Returns an error if writing or reading fails.
    pub fn prompt_for_confirmation(&mut self, question: &str) -> Result<bool, CliError> {
        self.print_line(question)?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).map_err(CliError::File)?;
        Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
    }

    /// Prints bytes, followed by a newline.
    pub(super) fn print_bytes(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let sanitized = self.stdout.escape_if_terminal(bytes);
        let written = self.stdout.sink.write_all(&sanitized);
        let written = written.and_then(|()| self.stdout.sink.write_all(b"\n"));
        written.and_then(|()| self.stdout.sink.flush()).map_err(CliError::Output)
    }

    /// Prints one chunk of a stream, without appending a newline.
    pub(super) fn print_chunk(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let mut buffer = std::mem::take(&mut self.stdout.partial_char);
        buffer.extend_from_slice(bytes);
        if self.stdout.is_terminal
            && let Some(last) = buffer.utf8_chunks().last()
            && !last.invalid().is_empty()
            && std::str::from_utf8(last.invalid()).is_err_and(|error| error.error_len().is_none())
        {
            let end = buffer.len().saturating_sub(last.invalid().len());
            self.stdout.partial_char = buffer.split_off(end);
        }
        let written = self.stdout.sink.write_all(&self.stdout.escape_if_terminal(&buffer));
        written.and_then(|()| self.stdout.sink.flush()).map_err(CliError::Output)
    }

    /// Pretty-prints a JSON value.
    pub(super) fn print_json(&mut self, value: &serde_json::Value) -> Result<(), CliError> {
        self.print_text(&format!("{value:#}"))
    }

    /// Pretty-prints JSON with a custom indentation, for formats that other tools expect.
    pub(super) fn print_json_indented(
        &mut self,
        value: &impl Serialize,
        indent: &str,
    ) -> Result<(), CliError> {
        let mut text = Vec::new();
        let formatter = PrettyFormatter::with_indent(indent.as_bytes());
        let mut writer = serde_json::Serializer::with_formatter(&mut text, formatter);
        value.serialize(&mut writer).map_err(|error| CliError::Output(error.into()))?;
        self.print_bytes(&text)
    }

    /// Prints a warning, note or error to stderr.
    ///
    /// On a terminal, continuation lines are indented, so that untrusted text cannot look like a
    /// separate message.
    pub fn print_diagnostic(&mut self, text: &str) {
        if !self.stderr.is_terminal {
            return self.print_stderr(text);
        }
        let escaped = escape_for_terminal(text.replace('\n', "\n  ").as_bytes(), &['\n', '\t']);
        let line = self.stderr.palette.paint_prefix(&escaped) + "\n";
        let _ = self.stderr.sink.write_all(line.as_bytes());
    }

    /// Overwrites the progress line on stderr with trusted text, if stderr is a terminal. An empty
    /// string clears the line.
    pub(super) fn show_progress(&mut self, text: &str) {
        if self.stderr.is_terminal {
            let _ = write!(self.stderr.sink, "\r{text:PROGRESS_WIDTH$}\r");
        }
    }

    pub(super) fn is_stdout_terminal(&self) -> bool {
        self.stdout.is_terminal
    }

    pub(super) fn is_stderr_terminal(&self) -> bool {
        self.stderr.is_terminal
    }

    /// Prints trusted text, such as a usage message, to stderr.
    pub(super) fn print_stderr(&mut self, text: &str) {
        let sanitized = self.stderr.escape_if_terminal(text.as_bytes()).into_owned();
        // Ignore the error: there is nowhere left to report that stderr is closed.
        let _ = self.stderr.sink.write_all(&[&*sanitized, b"\n"].concat());
    }
}

impl OutputStream {
    fn new(sink: impl Write + 'static, is_terminal: bool) -> Self {
        Self {
            sink: Box::new(sink),
            is_terminal,
            palette: Palette::Plain,
            partial_char: Vec::new(),
        }
    }

    fn escape_if_terminal<'b>(&self, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        if self.is_terminal {
            return Cow::Owned(escape_for_terminal(bytes, &['\n', '\t']).into_bytes());
        }
        Cow::Borrowed(bytes)
    }
}

/// Returns a copy of `data` in which all strings are escaped for a terminal.
fn escape_strings<T: Serialize + DeserializeOwned>(data: &T) -> Result<T, CliError> {
    let escaped = serde_json::to_value(data).map(escape_json_strings);
    // Responses are decoded from bytes too. `from_value` would generate a second decoder for `T`.
    escaped
        .and_then(|value| serde_json::from_slice(value.to_string().as_bytes()))
        .map_err(|error| CliError::Output(error.into()))
}

/// Progress lines are padded to this width, which exceeds the longest of them.
const PROGRESS_WIDTH: usize = 60;
