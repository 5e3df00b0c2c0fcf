//! Compiles prepared query templates and renders them for each requested name.

use std::fmt;

use lictor_base::model::limits::QUERY_REGEXP_COMPILED_BYTES_MAX;
use lictor_base::model::prepared_query::{PreparedQuery, ServiceQuery};
use lictor_base::util::pattern::{Pattern, PatternError};

use crate::catalog::prepared::interpolation::{
    InterpolatedString, InterpolationError, InterpolationScope,
};

#[derive(Clone, Debug)]
pub(in crate::catalog::prepared) struct CompiledTemplate {
    /// Each string in the prepared query's `Service` definition, parsed for `${…}` interpolations,
    /// in the order in which `ServiceQuery::visit_strings` visits them.
    strings: Vec<InterpolatedString>,
    /// Matched against the requested name to provide the groups for `match(n)`.
    regexp: Option<Pattern>,
}

/// An error from compiling or rendering a template. `Display` produces Consul's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateError {
    /// The regular expression is invalid, or its compiled size exceeds
    /// [`QUERY_REGEXP_COMPILED_BYTES_MAX`].
    Regexp(PatternError),
    /// A string field has a syntax error.
    Format { text: String, field_path: String, reason: String },
    /// A string field cannot be evaluated.
    Evaluation { text: String, field_path: String, reason: String },
    /// The template was compiled for a query with fewer strings.
    Uncompiled,
    /// The template was requested by ID, so there is no name to render it with.
    ById,
}

impl fmt::Display for TemplateError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Regexp(error) => write!(out, "Bad Regexp: {error}"),
            Self::Format { text, field_path, reason } => {
                write!(out, "Bad format '{text}' in Service{field_path}: {reason}")
            }
            Self::Evaluation { text, field_path, reason } => {
                write!(out, "Bad evaluation for '{text}' in Service{field_path}: {reason}")
            }
            Self::Uncompiled => out.write_str("Cannot render an uncompiled template"),
            Self::ById => {
                out.write_str("prepared query templates can only be resolved up by name, not by ID")
            }
        }
    }
}

impl std::error::Error for TemplateError {}

impl CompiledTemplate {
    /// Compiles a prepared query template. To find evaluation errors early, also renders it once,
    /// as if a client had requested exactly the template's name.
    pub(in crate::catalog::prepared) fn compile(
        query: &PreparedQuery,
    ) -> Result<Self, TemplateError> {
        let mut strings = Vec::new();
        query.service.clone().visit_strings(&mut |field_path, text| {
            strings.push(
                InterpolatedString::parse(text)
                    .map_err(|cause| to_template_error(&cause, field_path, text))?,
            );
            Ok(())
        })?;
        let pattern = Some(query.template.regexp.as_str()).filter(|regexp| !regexp.is_empty());
        let regexp = pattern.map(|text| Pattern::new(text, QUERY_REGEXP_COMPILED_BYTES_MAX));
        let regexp = regexp.transpose().map_err(TemplateError::Regexp)?;
        let template = Self { strings, regexp };
        template.render(query, &query.name)?;
        Ok(template)
    }

    /// Renders the service query for the requested `name`.
    pub(in crate::catalog::prepared) fn render(
        &self,
        query: &PreparedQuery,
        name: &str,
    ) -> Result<ServiceQuery, TemplateError> {
        let captures = self.regexp.as_ref().and_then(|regexp| regexp.captures(name));
        let scope = InterpolationScope { full_name: name, prefix: &query.name, captures };
        let mut service = query.service.clone();
        let mut strings = self.strings.iter();
        service.visit_strings(&mut |field_path, field| {
            let Some(text) = strings.next() else { return Err(TemplateError::Uncompiled) };
            *field = text
                .render(&scope)
                .map_err(|cause| to_template_error(&cause, field_path, field))?;
            Ok(())
        })?;
        if query.template.remove_empty_tags {
            service.tags.retain(|tag| !tag.is_empty());
        }
        Ok(service)
    }
}

fn to_template_error(cause: &InterpolationError, field_path: &str, text: &str) -> TemplateError {
    let text = text.to_owned();
    let field_path = field_path.to_owned();
    let reason = cause.to_string();
    match cause {
        InterpolationError::Syntax => TemplateError::Format { text, field_path, reason },
        InterpolationError::UnknownVariable(..)
        | InterpolationError::UnknownFunction(..)
        | InterpolationError::ArgumentCount(..)
        | InterpolationError::NotANumber(_)
        | InterpolationError::DivisionByZero
        | InterpolationError::Overflow
        | InterpolationError::TooLong => TemplateError::Evaluation { text, field_path, reason },
    }
}

#[cfg(test)]
mod tests;
