//! Text and bytes → stdout; warnings and errors → stderr. The only writer of either.
//!
//! A terminal gets nothing that it would obey: control characters but for line ends and tabs are escaped. What users and
//! servers wrote makes no lines of its own there either: it is printed by [`Output::print_lines`] or [`Output::print_pretty`], and
//! [`Output::print_text`] is for what has line ends of ours alone. In a pipe everything stays what it is.

use std::borrow::Cow;
use std::io::{IsTerminal, Write};

use lictor_base::model::terminal::escape_for_terminal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::PrettyFormatter;

use crate::cli::error::CliError;
use crate::cli::terminal::escape_json_strings;

/// Where a command writes.
pub(super) struct Output {
    stdout: OutputStream,
    stderr: OutputStream,
}

/// One of the two.
struct OutputStream {
    /// Where its bytes go.
    sink: Box<dyn Write>,
    /// Whether a terminal reads them.
    is_terminal: bool,
    /// The beginning of a character whose rest is still to come.
    partial_char: Vec<u8>,
}

impl Output {
    pub(super) fn from_stdio() -> Self {
        let (stdout, stderr) = (std::io::stdout(), std::io::stderr());
        let (is_stdout_tty, is_stderr_tty) = (stdout.is_terminal(), stderr.is_terminal());
        Self {
            stdout: OutputStream::new(stdout, is_stdout_tty),
            stderr: OutputStream::new(stderr, is_stderr_tty),
        }
    }

    /// Any other two; whether they are terminals.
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

    /// A line, or several, of data.
    pub(super) fn print_text(&mut self, text: &str) -> Result<(), CliError> {
        self.print_bytes(text.as_bytes())
    }

    /// A line of data, whatever users wrote in it.
    pub(super) fn print_line(&mut self, text: &str) -> Result<(), CliError> {
        self.print_lines(&[text])
    }

    /// Lines of data, each of which is one line of a terminal, whatever users wrote in it.
    pub(super) fn print_lines(&mut self, lines: &[impl AsRef<[u8]>]) -> Result<(), CliError> {
        let is_terminal = self.stdout.is_terminal;
        let sanitized = lines.iter().map(|line| match line.as_ref() {
            line if is_terminal => Cow::Owned(escape_for_terminal(line, &[]).into_bytes()),
            line => Cow::Borrowed(line),
        });
        self.print_bytes(&sanitized.collect::<Vec<_>>().join(&b'\n'))
    }

    /// Data as `layout` shows it to people. For a terminal, `layout` gets it with all texts and names of fields escaped,
    /// so that none of them makes a line of its own.
    pub(super) fn print_pretty<T: Serialize + DeserializeOwned>(
        &mut self,
        data: &T,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        if !self.stdout.is_terminal {
            return self.print_text(&render(data));
        }
        let sanitized =
            serde_json::to_value(data).map(escape_json_strings).and_then(serde_json::from_value);
        self.print_text(&render(&sanitized.map_err(|error| CliError::Output(error.into()))?))
    }

    /// Asks a question that only `y` or `yes` agrees to.
    pub(super) fn confirm(&mut self, question: &str) -> Result<bool, CliError> {
        self.print_line(question)?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).map_err(CliError::File)?;
        Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
    }

    /// Data as it is, and a line end after it.
    pub(super) fn print_bytes(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let sanitized = self.stdout.escape_if_terminal(bytes);
        let written = self.stdout.sink.write_all(&sanitized);
        let written = written.and_then(|()| self.stdout.sink.write_all(b"\n"));
        written.and_then(|()| self.stdout.sink.flush()).map_err(CliError::Output)
    }

    /// Data as it comes, with nothing after it.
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

    /// JSON for programs, indented for people.
    pub(super) fn print_json(&mut self, value: &serde_json::Value) -> Result<(), CliError> {
        self.print_text(&format!("{value:#}"))
    }

    /// JSON with an indentation that others expect.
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

    /// Something that the user should know; the command goes on. On a terminal, lines after the first are indented:
    /// whatever an agent or a user wrote, none of them looks like a message of its own.
    pub(super) fn print_diagnostic(&mut self, text: &str) {
        if self.stderr.is_terminal {
            return self.print_stderr(&text.replace('\n', "\n  "));
        }
        self.print_stderr(text);
    }

    /// Text of ours in the place of the last such text, and only for a terminal. An empty one clears the line.
    pub(super) fn show_progress(&mut self, text: &str) {
        if self.stderr.is_terminal {
            let _ = write!(self.stderr.sink, "\r{text:PROGRESS_WIDTH$}\r");
        }
    }

    /// Whether a terminal shows the data.
    pub(super) fn is_stdout_terminal(&self) -> bool {
        self.stdout.is_terminal
    }

    /// Whether a terminal shows what is noted.
    pub(super) fn is_stderr_terminal(&self) -> bool {
        self.stderr.is_terminal
    }

    /// Text of ours that is no data: how to write a command.
    pub(super) fn print_stderr(&mut self, text: &str) {
        let sanitized = self.stderr.escape_if_terminal(text.as_bytes()).into_owned();
        // Nowhere is left to say that stderr is closed.
        let _ = self.stderr.sink.write_all(&[&*sanitized, b"\n"].concat());
    }
}

impl OutputStream {
    fn new(sink: impl Write + 'static, is_terminal: bool) -> Self {
        Self { sink: Box::new(sink), is_terminal, partial_char: Vec::new() }
    }

    fn escape_if_terminal<'b>(&self, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        if self.is_terminal {
            return Cow::Owned(escape_for_terminal(bytes, &['\n', '\t']).into_bytes());
        }
        Cow::Borrowed(bytes)
    }
}

/// More characters than any line of progress has.
const PROGRESS_WIDTH: usize = 60;
