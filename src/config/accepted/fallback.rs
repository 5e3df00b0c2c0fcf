//! Starts an agent that has run before although a service file has become invalid, because the
//! machine's DNS may depend on that agent.
//!
//! | the invalid file | the agent |
//! |---|---|
//! | defined only services and checks when it was last accepted | uses that version |
//! | is new, and names no other top-level key | skips it, or uses the last version under its old name |
//! | any other | stops, because the file may hold security settings |

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use crate::accepted::{AcceptedFiles, ConfigFiles, to_record_key, top_level_keys};
use crate::error::{ConfigError, ConfigLoadError};
use crate::read::Diagnostics;
use crate::schema::InputOrigin;
use crate::security::enrolment::LoadPurpose;
use crate::sources::{self, ConfigSources};
use crate::{ConfigAnalysis, LoadedConfig, analyze};

/// An error despite which the agent starts.
#[derive(Clone, Debug)]
pub struct ToleratedError {
    pub error: ConfigError,
    pub fallback: Fallback,
}

/// What the agent does instead of stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fallback {
    UsesAcceptedVersion(Arc<str>),
    SkipsFile(Arc<str>),
    /// The agent skips the check or the watch at the error's location.
    SkipsDefinition,
}

/// What to read instead of each invalid file.
pub(crate) type Substitutes = BTreeMap<Arc<str>, Substitute>;

pub(crate) enum Substitute {
    /// JSON or HCL, whatever the name of the file is.
    Text(String),
    Nothing,
}

/// Loads the configuration of a starting agent. `has_run_before` receives the data directory.
///
/// # Errors
/// Fails like [`load`](crate::load), and for script checks while scripts are disabled, unless every
/// error can be tolerated. The result then lists the errors of all files as they are on disk.
pub fn load_at_startup(
    sources: &ConfigSources,
    has_run_before: fn(&Path) -> bool,
) -> Result<LoadedConfig, ConfigLoadError> {
    let load = |substitutes: &Substitutes| {
        let merged = sources::read_and_merge(sources, substitutes);
        analyze(Diagnostics::new(InputOrigin::Operator), merged, sources.dev, LoadPurpose::Agent)
    };
    let mut substitutes = Substitutes::new();
    let mut analysis = load(&substitutes);
    let data_dir = analysis.config.data_dir.clone();
    let accepted = data_dir.as_deref().and_then(AcceptedFiles::read);
    let may_skip_definitions = data_dir.as_deref().is_some_and(has_run_before);
    let mut errors_on_disk = None;
    let mut tolerated = Vec::new();
    // An older version can conflict with another changed file, which the next round replaces too.
    loop {
        let count = substitutes.len();
        let mut errors = list_errors(&analysis, accepted.as_ref());
        if !may_skip_definitions {
            errors.append(&mut analysis.skipped_definitions);
        }
        if let Some(accepted) = &accepted {
            let mut finder = SubstituteFinder {
                files: &analysis.files,
                removed_texts: list_removed_texts(&analysis.files, accepted),
                accepted,
                substitutes: &mut substitutes,
            };
            tolerated.extend(errors.iter().filter_map(|it| finder.replace_cause_of(it, true)));
            // The accepted version may have a working check, which keeps a dead instance out of DNS.
            let skipped = analysis.skipped_definitions.iter();
            tolerated.extend(skipped.filter_map(|it| finder.replace_cause_of(it, false)));
        }
        if errors.is_empty() && substitutes.len() == count {
            analysis.tolerate_skipped_definitions();
            analysis.tolerated.append(&mut tolerated);
            return analysis.into_agent_config();
        }
        let errors = errors_on_disk.take().unwrap_or(errors);
        if substitutes.len() == count {
            return Err(ConfigLoadError { errors });
        }
        errors_on_disk = Some(errors).filter(|it| !it.is_empty());
        analysis = load(&substitutes);
    }
}

fn list_errors(analysis: &ConfigAnalysis, accepted: Option<&AcceptedFiles>) -> Vec<ConfigError> {
    let emptied = analysis.files.find_emptied_files(|name| {
        accepted.and_then(|it| it.get(name)).is_some_and(|it| it.has_definitions)
    });
    let ConfigAnalysis { errors, missing, disabled_checks, .. } = analysis;
    let errors = [errors, &emptied, missing].map(Vec::as_slice).concat();
    // Scripts may seem disabled only because the file that enables them is invalid.
    if errors.is_empty() { disabled_checks.clone() } else { errors }
}

/// Returns the texts of the accepted files that no longer exist.
fn list_removed_texts<'a>(files: &ConfigFiles, accepted: &'a AcceptedFiles) -> Vec<&'a String> {
    let present: BTreeSet<_> = files.0.keys().map(|name| to_record_key(name)).collect();
    let removed = accepted.0.iter().filter(|(path, _)| !present.contains(*path));
    removed.filter_map(|(_, old)| old.text.as_ref()).collect()
}

struct SubstituteFinder<'a> {
    files: &'a ConfigFiles,
    removed_texts: Vec<&'a String>,
    accepted: &'a AcceptedFiles,
    substitutes: &'a mut Substitutes,
}

impl SubstituteFinder<'_> {
    /// Replaces a file that has caused `error`, unless it has been replaced already. Of two files that
    /// define the same ID, that is the one which has changed.
    fn replace_cause_of(
        &mut self,
        error: &ConfigError,
        may_skip_file: bool,
    ) -> Option<ToleratedError> {
        let mut names = error.location.iter().map(|it| &it.source).chain(&error.other_source);
        let (name, substitute) =
            names.find_map(|name| Some((name, self.find_substitute(name)?)))?;
        let fallback = match &substitute {
            _ if self.substitutes.contains_key(name) => return None,
            Substitute::Text(_) => Fallback::UsesAcceptedVersion(Arc::clone(name)),
            Substitute::Nothing if may_skip_file => Fallback::SkipsFile(Arc::clone(name)),
            Substitute::Nothing => return None,
        };
        self.substitutes.insert(Arc::clone(name), substitute);
        Some(ToleratedError { error: error.clone(), fallback })
    }

    fn find_substitute(&self, name: &str) -> Option<Substitute> {
        let text = self.files.0.get(name)?.content.text.as_ref();
        match self.accepted.get(name) {
            Some(old) if old.has_settings || old.text.as_ref() == text => None,
            Some(old) if old.has_definitions => old.text.clone().map(Substitute::Text),
            Some(_) | None => {
                let text = text.filter(|it| top_level_keys::has_only_definition_keys(it))?;
                Some(self.find_renamed_file(text).map_or(Substitute::Nothing, Substitute::Text))
            }
        }
    }

    /// Returns the text of an accepted file that is gone, and that defined a name which `text` has too.
    /// Otherwise a slip during a rename would remove its services.
    fn find_renamed_file(&self, text: &str) -> Option<String> {
        let names = top_level_keys::list_defined_names(text);
        let mut texts = self.removed_texts.iter().copied();
        let is_used = |old: &String| {
            self.substitutes.values().any(|it| matches!(it, Substitute::Text(used) if used == old))
        };
        texts
            .find(|old| {
                !top_level_keys::list_defined_names(old).is_disjoint(&names) && !is_used(old)
            })
            .cloned()
    }
}
