//! Reads zone files into a draft zone, executing directives and resolving each record's owner, TTL
//! and data.

use hickory_proto::rr::Name;
use lictor_base::model::limits::ZONE_INCLUDE_DEPTH_MAX;
use lictor_base::model::number::Ttl;

use crate::zone::diagnostics::{RecordAnomaly, ZoneDiagnostics};
use crate::zone::draft::{DraftRecord, SOA, ZoneDraft};
use crate::zone::field::{self, TokenCursor};
use crate::zone::lexer::{ZoneEntry, ZoneLexer, ZoneSyntaxError, ZoneToken};
use crate::zone::source::{Diagnostic, IncludeResolver, SourceMap, SourceMark};
use crate::zone::{generate, layout, token};

/// Parser state shared by a zone file and the files that it includes.
pub(super) struct ZoneReader<'f> {
    pub(super) files: &'f mut dyn IncludeResolver,
    pub(super) sources: SourceMap,
    pub(super) diagnostics: ZoneDiagnostics,
    pub(super) draft: ZoneDraft,
    /// The first `$ORIGIN` other than the root, which is usually the apex.
    pub(super) first_origin: Option<Name>,
    /// The zone that the first SOA record was meant for, even if that record is invalid.
    pub(super) intended_apex: Option<Name>,
    /// The value of the most recent `$TTL` directive.
    default_ttl: Option<Ttl>,
    /// The most recent TTL given explicitly on a record.
    last_explicit_ttl: Option<Ttl>,
    /// Names of the files currently being read, outermost first.
    include_stack: Vec<String>,
}

/// Parser state that is local to one file.
pub(super) struct FileContext {
    /// Index of the file in the `SourceMap`.
    source: u32,
    /// The name appended to relative names.
    pub(super) origin: Option<Name>,
    owner: PreviousOwner,
}

/// The owner name inherited by a record whose line begins with whitespace.
#[derive(Clone)]
enum PreviousOwner {
    /// No owner name has appeared yet.
    None,
    /// The previous owner name was invalid, and the error has already been reported.
    Invalid,
    Valid(Name),
}

impl<'f> ZoneReader<'f> {
    pub(super) fn new(files: &'f mut dyn IncludeResolver) -> Self {
        Self {
            files,
            sources: SourceMap::default(),
            diagnostics: ZoneDiagnostics::default(),
            draft: ZoneDraft::default(),
            first_origin: None,
            intended_apex: None,
            default_ttl: None,
            last_explicit_ttl: None,
            include_stack: Vec::new(),
        }
    }

    /// Reads a file and the files that it includes.
    pub(super) fn read(&mut self, name: &str, bytes: &[u8], origin: Option<Name>) {
        self.read_file_with_inherited_owner(PreviousOwner::None, name, bytes, origin);
    }

    /// Reads a zone file. If its first records have no owner name (their lines begin with
    /// whitespace), they get `owner`, the last owner before the `$INCLUDE`.
    fn read_file_with_inherited_owner(
        &mut self,
        owner: PreviousOwner,
        name: &str,
        bytes: &[u8],
        origin: Option<Name>,
    ) {
        let (text, opened) = self.sources.add_file(name, bytes);
        let printable = match opened {
            Ok(printable) => printable,
            Err(error) => return self.diagnostics.errors.add(error),
        };
        self.include_stack.push(name.to_owned());
        let mut lexer = ZoneLexer::new(&printable);
        let mut context = FileContext { source: text, origin, owner };
        while let Some(entry) = lexer.next_entry() {
            if self.diagnostics.errors.is_full() || self.draft.is_over_record_limit() {
                break;
            }
            let result = entry.and_then(|entry| self.read_entry(&mut context, &entry));
            if let Err(syntax_error) = result {
                self.report_error(&context, syntax_error);
            }
        }
        self.include_stack.pop();
    }

    fn read_entry(
        &mut self,
        context: &mut FileContext,
        entry: &ZoneEntry<'_>,
    ) -> Result<(), ZoneSyntaxError> {
        let first = entry.tokens.first().filter(|token| !token.is_quoted && !entry.is_indented);
        match first.and_then(|token| token.raw.strip_prefix('$')) {
            None => self.read_record(context, entry, None),
            Some(directive) => {
                let mut tokens = TokenCursor::new(entry);
                let token = tokens.expect_token("a directive")?;
                match directive.to_ascii_uppercase().as_str() {
                    "ORIGIN" => {
                        let origin = token::parse_name(
                            tokens.expect_token("a name")?,
                            context.origin.as_ref(),
                        )?;
                        if self.first_origin.is_none() && !origin.is_root() {
                            self.first_origin = Some(origin.clone());
                        }
                        context.origin = Some(origin);
                        tokens.expect_end()
                    }
                    "TTL" => {
                        self.default_ttl = Some(token::parse_ttl(tokens.expect_token("a TTL")?)?);
                        tokens.expect_end()
                    }
                    "INCLUDE" => self.read_include(context, token, tokens),
                    "GENERATE" => {
                        generate::expand_generate_directive(self, context, token.offset, tokens)
                    }
                    _ => {
                        let text =
                            format!("unknown directive `{}`", token::abbreviate_token(token.raw));
                        let hint = "use $ORIGIN, $TTL, $INCLUDE or $GENERATE; write `\\$` for a name \
                             that begins with `$`";
                        Err(ZoneSyntaxError::new(token.offset, text).hint(hint))
                    }
                }
            }
        }
    }

    /// Handles `$INCLUDE FILE [ORIGIN]`. The origin and owner are restored after the included file
    /// (RFC 1035 §5.1), but its `$TTL` stays in effect.
    fn read_include(
        &mut self,
        context: &FileContext,
        directive: ZoneToken<'_>,
        mut tokens: TokenCursor<'_, '_>,
    ) -> Result<(), ZoneSyntaxError> {
        let path = tokens.expect_token("a file")?;
        let origin = match tokens.next() {
            Some(token) => Some(token::parse_name(token, context.origin.as_ref())?),
            None => context.origin.clone(),
        };
        tokens.expect_end()?;
        let printable = token::abbreviate_token(path.raw);
        if ZONE_INCLUDE_DEPTH_MAX < self.include_stack.len() {
            let text = format!("includes are nested more than {ZONE_INCLUDE_DEPTH_MAX} deep");
            return Err(ZoneSyntaxError::new(directive.offset, text));
        }
        let bytes = token::parse_string(path, usize::from(u16::MAX))?;
        let from = self.include_stack.last().cloned().unwrap_or_default();
        let found = match std::str::from_utf8(&bytes) {
            Ok(path) => self.files.read(path, &from),
            Err(_) => Err("the name is not UTF-8".to_owned()),
        };
        let file = found.map_err(|reason| {
            ZoneSyntaxError::new(path.offset, format!("`{printable}` cannot be included: {reason}"))
        })?;
        if self.include_stack.contains(&file.name) {
            let text = format!("`{printable}` includes itself");
            return Err(ZoneSyntaxError::new(path.offset, text).hint("remove this line"));
        }
        self.read_file_with_inherited_owner(context.owner.clone(), &file.name, &file.bytes, origin);
        Ok(())
    }

    /// Parses `[OWNER] [TTL] [CLASS] TYPE DATA`, with TTL and class in either order, and adds the
    /// record to the zone. For a record produced by `$GENERATE`, `directive_offset` is the position
    /// of that directive, for use in diagnostics.
    pub(super) fn read_record(
        &mut self,
        context: &mut FileContext,
        entry: &ZoneEntry<'_>,
        directive_offset: Option<u32>,
    ) -> Result<(), ZoneSyntaxError> {
        let mut tokens = TokenCursor::new(entry);
        let offset = directive_offset.unwrap_or(tokens.offset());
        if !entry.is_indented {
            let owner =
                token::parse_name(tokens.expect_token("an owner")?, context.origin.as_ref());
            context.owner = owner
                .as_ref()
                .map_or(PreviousOwner::Invalid, |owner| PreviousOwner::Valid(owner.clone()));
            owner?;
        }
        let header = parse_record_header(&mut tokens)?;
        let owner = match &context.owner {
            PreviousOwner::Valid(owner) => owner,
            PreviousOwner::Invalid => return Ok(()),
            PreviousOwner::None => {
                let error = ZoneSyntaxError::new(
                    offset,
                    "the line begins with whitespace, but there is no previous owner name",
                );
                return Err(error.hint("write the owner's name, or `@` for the origin"));
            }
        };
        if header.type_code == SOA && self.intended_apex.is_none() {
            self.intended_apex =
                Some(self.add_missing_dot(context, entry).unwrap_or_else(|| owner.clone()));
        }
        if let Some(ttl) = header.ttl {
            self.last_explicit_ttl = Some(ttl);
        }
        let mark = SourceMark { source: context.source, offset };
        let name = || {
            format!(
                "{} of `{}`",
                layout::format_type_code(header.type_code),
                token::format_name(owner)
            )
        };
        let data = field::parse_rdata(header.type_code, &mut tokens, context.origin.as_ref())?;
        // A record without a TTL uses `$TTL` (RFC 2308 §4), or else the last explicit TTL (RFC 1035 §5.1).
        let mut ttl = header.ttl.or(self.default_ttl).or(self.last_explicit_ttl);
        if ttl.is_none() {
            self.diagnostics.record_anomaly(RecordAnomaly::MissingTtl, mark, name);
        } else if ttl.is_some_and(|ttl| TTL_MAX < ttl) {
            self.diagnostics.record_anomaly(RecordAnomaly::TtlTooLarge, mark, name);
            ttl = Some(Ttl(0));
        }
        let record = DraftRecord { type_code: header.type_code, ttl, data, mark };
        self.draft.add(owner, record, &mut self.diagnostics);
        Ok(())
    }

    /// Returns the entry's owner as an absolute name if it seems to lack its final dot: it repeats the
    /// origin, or it has several labels although only the file's name supplies an origin.
    fn add_missing_dot(&self, context: &FileContext, entry: &ZoneEntry<'_>) -> Option<Name> {
        let written = entry.tokens.first().filter(|_| !entry.is_indented)?;
        let name = token::parse_name(*written, Some(&Name::root())).ok()?;
        let is_meant = context.origin.as_ref() == Some(&name)
            || (self.first_origin.is_none() && name.iter().count() > 1);
        is_meant.then_some(name)
    }

    fn report_error(&mut self, context: &FileContext, syntax_error: ZoneSyntaxError) {
        let ZoneSyntaxError { offset, message: text, hint } = syntax_error;
        let diagnostic = Diagnostic {
            hint,
            ..Diagnostic::new(SourceMark { source: context.source, offset }, text)
        };
        self.diagnostics.errors.add(diagnostic);
    }
}

/// The fields between a record's owner and its data.
struct RecordHeader {
    /// `None` if the record has no explicit TTL.
    ttl: Option<Ttl>,
    type_code: u16,
}

fn parse_record_header(tokens: &mut TokenCursor<'_, '_>) -> Result<RecordHeader, ZoneSyntaxError> {
    let mut ttl = None;
    let mut has_class = false;
    loop {
        let token = tokens.expect_token("a type")?;
        if is_class(token.raw) {
            validate_class_token(token, has_class)?;
            has_class = true;
        } else if token.raw.starts_with(|ch: char| ch.is_ascii_digit()) {
            if ttl.is_some() {
                return Err(ZoneSyntaxError::new(token.offset, "the TTL is given twice"));
            }
            ttl = Some(token::parse_ttl(token)?);
        } else {
            let printable = token::abbreviate_token(token.raw);
            let type_code = layout::parse_type_code(token.raw).ok_or_else(|| {
                let error =
                    ZoneSyntaxError::new(token.offset, format!("unknown type `{printable}`"));
                error.hint("write `TYPEnumber \\# length hex` for an unsupported type")
            })?;
            if layout::is_meta_type(type_code) {
                let text = format!("type `{printable}` is not allowed in a zone");
                return Err(ZoneSyntaxError::new(token.offset, text));
            }
            return Ok(RecordHeader { ttl, type_code });
        }
    }
}

/// Returns whether `token` is a class mnemonic or `CLASSn` (RFC 3597 §5).
pub(super) fn is_class(token: &str) -> bool {
    let number = token.split_at_checked(5).filter(|(start, _)| start.eq_ignore_ascii_case("CLASS"));
    let is_numbered = number.is_some_and(|(_, number)| number.parse::<u16>().is_ok());
    let names = ["IN", "CH", "CS", "HS", "NONE", "ANY"];
    is_numbered || names.iter().any(|name| name.eq_ignore_ascii_case(token))
}

fn validate_class_token(token: ZoneToken<'_>, is_repeated: bool) -> Result<(), ZoneSyntaxError> {
    if is_repeated {
        return Err(ZoneSyntaxError::new(token.offset, "the class is given twice"));
    }
    let number = token.raw.get(5..).and_then(|number| number.parse::<u16>().ok());
    if token.raw.eq_ignore_ascii_case("IN") || number == Some(1) {
        return Ok(());
    }
    let text = format!("class `{}`, but zones are of class IN", token::abbreviate_token(token.raw));
    Err(ZoneSyntaxError::new(token.offset, text))
}

/// The largest valid TTL. A larger one is treated as 0 (RFC 2181 §8).
const TTL_MAX: Ttl = Ttl(0x7FFF_FFFF);
