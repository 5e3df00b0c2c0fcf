//! Reads `dns_signing`, loads its key files, and signs the zones that it names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use lictor_base::model::limits::CONFIG_FILE_BYTES_MAX;
use lictor_base::model::time::Now;
use lictor_dns::signer::{SignedZone, ZoneKey};
use lictor_dns::zone::StaticZone;

use crate::config::Config;
use crate::dns::primary::{is_catalog_domain, labeled_blocks, parse_domain_name};
use crate::dns::zones::{LoadedZones, RejectedZone};
use crate::error::{ConfigError, ConfigLoadError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::schema::keys::supported_key;
use crate::schema::{KeyMatching, Schema, SchemaType};
use crate::sources::read_file_bounded;
use crate::syntax::value::{ConfigField, ConfigValue};

/// The zones to sign. It holds the paths of their keys, and never the keys themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SigningConfig {
    /// By lowercase apex.
    zones: BTreeMap<String, SigningBlock>,
    /// The catalog's domains and the dynamic zones, which may be below a signed zone.
    other_apexes: Vec<String>,
}

/// Signed zones by lowercase apex.
pub type SignedZones = BTreeMap<String, SignedZone>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct SigningBlock {
    location: SourceLocation,
    /// One file, or two during a key rollover.
    key_files: Vec<(PathBuf, SourceLocation)>,
}

impl SigningConfig {
    /// Checks that all key files are usable.
    ///
    /// # Errors
    /// Returns the first problem of each zone.
    pub fn check_keys(&self) -> Result<(), ConfigLoadError> {
        let errors: Vec<_> = self.zones.values().filter_map(|it| it.load_keys().err()).collect();
        if errors.is_empty() { Ok(()) } else { Err(ConfigLoadError { errors }) }
    }

    /// Signs the configured zones of `loaded`, which takes seconds for a large zone.
    ///
    /// A zone that cannot be signed keeps its version in `previous`. Its errors are added to
    /// `loaded` and its file is rejected, so that it is not served without signatures.
    pub fn sign_zones(
        &self,
        loaded: &mut LoadedZones,
        previous: &SignedZones,
        now: Now,
    ) -> SignedZones {
        let mut files: BTreeMap<_, _> =
            loaded.zones.iter().map(|(path, zone)| (zone.folded_apex(), (path, zone))).collect();
        let mut signed = SignedZones::new();
        for (apex, block) in &self.zones {
            let keys = block.load_keys();
            let previous = previous.get(apex);
            let error = |cause: String| {
                ConfigError::at(&block.location, format!("cannot sign `{apex}`{cause}"))
            };
            let Some((path, zone)) = files.remove(apex) else {
                let mut missing = error(": no valid zone file defines it".to_owned());
                if loaded.rejected.is_empty() {
                    missing =
                        missing.with_hint("put its file in `zones_dir`, or remove this block");
                }
                loaded.signing_errors.extend([missing].into_iter().chain(keys.err()));
                signed.extend(previous.map(|zone| (apex.clone(), zone.clone())));
                continue;
            };
            let result = keys.and_then(|keys| {
                SignedZone::new(zone, keys, previous, now)
                    .map_err(|cause| error(format!(" in {}: {cause}", path.display())))
            });
            let zone = match result {
                Ok(zone) => Some(zone),
                Err(error) => {
                    loaded.rejected.push(RejectedZone {
                        path: path.clone(),
                        apexes: vec![apex.clone()],
                        errors: vec![error],
                    });
                    previous.cloned()
                }
            };
            signed.extend(zone.map(|zone| (apex.clone(), zone)));
        }
        loaded.zones.retain(|(path, _)| loaded.rejected.iter().all(|it| it.path != *path));
        let apexes = loaded.zones.iter().map(|(_, zone)| zone.folded_apex());
        let apexes = apexes.chain(self.other_apexes.iter().cloned());
        loaded.warnings.extend(apexes.filter_map(|apex| self.missing_delegation(&apex, &signed)));
        signed
    }

    /// Returns a warning if a signed zone contains the zone `apex` without delegating it.
    fn missing_delegation(&self, apex: &str, signed: &SignedZones) -> Option<ConfigError> {
        let mut parents = apex.match_indices('.').filter_map(|(at, _)| apex.get(at + 1..));
        let parent = parents.find(|it| signed.get(*it).is_some_and(|it| it.denies_zone(apex)))?;
        let text = format!(
            "validating resolvers will reject `{apex}`, because `{parent}` does not delegate it"
        );
        let hint = format!("add an NS record for `{apex}` to the file of `{parent}`");
        Some(ConfigError::at(&self.zones.get(parent)?.location, text).with_hint(hint))
    }

    /// Signs the zones in order to add any errors to `loaded`. The result must not be served.
    pub fn check_zones(&self, loaded: &mut LoadedZones) -> SignedZones {
        // No error depends on the time.
        self.sign_zones(loaded, &SignedZones::new(), Now(0))
    }

    #[must_use]
    pub fn zone_count(&self) -> usize {
        self.zones.len()
    }

    #[must_use]
    pub fn has_zone(&self, zone: &StaticZone) -> bool {
        self.zones.contains_key(&zone.folded_apex())
    }

    pub(crate) fn apexes(&self) -> impl Iterator<Item = &String> {
        self.zones.keys()
    }

    pub(crate) fn key_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.zones.values().flat_map(|block| &block.key_files).map(|(path, _)| path)
    }
}

impl SigningBlock {
    fn load_keys(&self) -> Result<Vec<ZoneKey>, ConfigError> {
        let mut keys = Vec::new();
        for (path, location) in &self.key_files {
            let name: Arc<str> = path.display().to_string().into();
            let error =
                |cause: &str| ConfigError::at(location, format!("cannot use {name}: {cause}"));
            let file = read_file_bounded(path, &name, CONFIG_FILE_BYTES_MAX)
                .map_err(|cause| ConfigError { hint: cause.hint, ..error(&cause.message) })?;
            let key = ZoneKey::from_pem(&file)
                .map_err(|cause| error(&cause.to_string()).with_hint(cause.hint()))?;
            if keys.contains(&key) {
                return Err(
                    error("`key_file` has the same key").with_hint("remove `next_key_file`")
                );
            }
            keys.push(key);
        }
        Ok(keys)
    }
}

pub(crate) fn read_signing_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &Config,
) -> SigningConfig {
    let domains = config.alt_domain.iter().chain([&config.domain]).map(|it| format!("{it}."));
    let other_apexes = domains.chain(config.dns_primary.zones.iter().cloned()).collect();
    let mut signing = SigningConfig { zones: BTreeMap::new(), other_apexes };
    for field in labeled_blocks(root, "dns_signing") {
        match parse_signing_block(field, &signing, config) {
            Ok(block) => signing.zones.extend([block]),
            Err(error) => diagnostics.report(error, ""),
        }
    }
    signing
}

fn parse_signing_block(
    ConfigField { key, location, value }: &ConfigField,
    earlier: &SigningConfig,
    config: &Config,
) -> Result<(String, SigningBlock), ConfigError> {
    if key == "." {
        return Err(ConfigError::at(location, "the root zone cannot be signed"));
    }
    let apex = parse_domain_name(key, location)?;
    let error = |cause: &str, hint: &str| {
        Err(ConfigError::at(location, format!("cannot sign `{apex}`: {cause}")).with_hint(hint))
    };
    if is_catalog_domain(&apex, config) {
        return error("it is the catalog's domain", "only zone files can be signed");
    }
    if config.dns_primary.zones.contains(&apex) {
        return error("it is in `dns_zones`", "zones that accept updates cannot be signed");
    }
    if let Some(first) = earlier.zones.get(&apex) {
        let cause = format!("it has another `dns_signing` block at {}", first.location);
        return error(&cause, "keep one of the blocks");
    }
    let key_file = |name| {
        let path = Some(read::get_str(value, name)).filter(|path| !path.is_empty())?;
        Some((PathBuf::from(path), read::key_location(value, name).clone()))
    };
    let Some(current) = key_file("key_file") else {
        return error("`key_file` is not set", "`lictor dnssec keygen FILE` creates a key");
    };
    let key_files = [current].into_iter().chain(key_file("next_key_file")).collect();
    Ok((apex, SigningBlock { location: location.clone(), key_files }))
}

pub(crate) static SIGNING_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("key_file", SchemaType::Text),
        supported_key("next_key_file", SchemaType::Text),
    ],
};
