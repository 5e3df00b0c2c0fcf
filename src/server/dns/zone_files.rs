//! Loads a directory of zone files and keeps their signatures current. A zone whose file is broken,
//! or cannot be signed, keeps its last good version. Without one, its names get SERVFAIL.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::durable;
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use lictor_config::{
    Config, ConfigChange, ConfigOutline, LoadedZones, SignedZones, SigningConfig, ZoneCache,
    reload_zones,
};
use lictor_dns::signer::{SIGNATURE_VALIDITY, SignedZone};
use lictor_dns::zone::{StaticZone, ZoneSet};

/// The zones in use.
#[derive(Clone, Default)]
pub(crate) struct ZoneFiles {
    /// The zones as their files define them, each with the path of its file. Sorted by file name.
    zones: Vec<(PathBuf, Arc<StaticZone>)>,
    cache: ZoneCache,
    /// The signed versions, which are served instead.
    signed: SignedZones,
    /// The number of zones in `dns_signing`, or `None` if it has been empty since the start.
    signing_count: Option<usize>,
    /// The files that were loaded at startup, if they have yet to be signed.
    unsigned: Option<Arc<(SigningConfig, LoadedZones)>>,
    /// The zones whose files the last load rejected, including those that have an earlier version.
    rejected_apexes: BTreeSet<String>,
    /// The first error of each file that the last load rejected, and the errors of `dns_signing`.
    errors: Vec<String>,
    /// The warnings of the last load.
    pub(crate) warnings: Vec<String>,
    /// The problems that the last load found.
    load_problems: Vec<AgentProblem>,
    /// The problems that the last renewal found.
    renewal_problems: Vec<AgentProblem>,
}

impl ZoneFiles {
    /// Loads the directory at startup. Large zones are left for `renew_signatures` to sign, so that
    /// other names resolve in the meantime.
    pub(crate) async fn load(config: &Config, now: Now) -> Self {
        Self::default().read_files(config, now, true).await
    }

    /// Reloads the directory and signs the zones that changed. A broken file is logged and keeps
    /// its last good zone, if any, without affecting the other files.
    pub(crate) async fn reload(&self, config: &Config, now: Now) -> Self {
        self.read_files(config, now, false).await
    }

    async fn read_files(&self, config: &Config, now: Now, is_startup: bool) -> Self {
        let rrsets_max = if is_startup { SIGNED_AT_STARTUP_RRSETS_MAX } else { usize::MAX };
        let dir = config.settings.zones_dir.clone();
        let signing = config.dns_signing.clone();
        let forward = config.forward.clone();
        let record = config.data_dir.as_ref().map(|it| it.join(APEXES_FILE));
        let count = signing.zone_count();
        let signing_count = (0 < count || self.signing_count.is_some()).then_some(count);
        if dir.is_none() && count == 0 {
            return Self { signing_count, ..Self::default() };
        }
        self.update_on_blocking_thread(move |previous| {
            let mut loaded =
                dir.as_deref().map_or_default(|dir| reload_zones(dir, &previous.cache));
            loaded.warn_about_forwarded_zones(&forward);
            if let Some((dir, record)) = dir.as_ref().zip(record) {
                remember_apexes(&mut loaded, (dir, &record), is_startup);
            }
            let to_sign = loaded.zones.iter().filter(|(_, zone)| signing.has_zone(zone));
            if to_sign.flat_map(|(_, zone)| zone.rrsets()).count() <= rrsets_max {
                let previous = Self { signing_count, ..previous.clone() };
                return previous.sign_and_merge(&signing, loaded, dir.as_deref(), now);
            }
            let others = loaded.zones.iter().filter(|(_, zone)| !signing.has_zone(zone));
            let zones = others.cloned().collect();
            tracing::info!("signing zones in the background");
            let rejected_apexes = rejected_apexes(&loaded);
            let unsigned = Some(Arc::new((signing, loaded)));
            Self { zones, signing_count, unsigned, rejected_apexes, ..Self::default() }
        })
        .await
    }

    /// Returns the successor of these zones. `dir` is only logged.
    fn sign_and_merge(
        &self,
        signing: &SigningConfig,
        mut loaded: LoadedZones,
        dir: Option<&Path>,
        now: Now,
    ) -> Self {
        let signed = signing.sign_zones(&mut loaded, &self.signed, now);
        log_load_results(dir, &loaded);
        let first_errors = loaded.rejected.iter().filter_map(|file| file.errors.first());
        let errors: Vec<String> =
            first_errors.chain(&loaded.signing_errors).map(ToString::to_string).collect();
        let load_problems = self.describe_errors(&loaded, &signed);
        let warnings = loaded.warnings.iter().map(ToString::to_string).collect();
        let rejected_apexes = rejected_apexes(&loaded);
        let cache = std::mem::take(&mut loaded.cache);
        let valid_count = loaded.zones.len();
        let zones = loaded.merge_keeping_last_valid_zones(&self.zones);
        let signing_count = self.signing_count;
        let mut files = Self {
            zones,
            cache,
            signed,
            signing_count,
            rejected_apexes,
            errors,
            warnings,
            load_problems,
            ..Self::default()
        };
        files.carry_over_unsigned_zones(self, valid_count);
        files
    }

    /// Describes the errors of a load that follows this one. An error is critical unless an earlier
    /// version of the zone stays in use.
    fn describe_errors(&self, loaded: &LoadedZones, signed: &SignedZones) -> Vec<AgentProblem> {
        let next_step = "correct it and run `lictor reload`";
        let mut problems = Vec::new();
        for file in &loaded.rejected {
            let Some(error) = file.errors.first() else { continue };
            let name = file.path.file_stem().unwrap_or_default().display();
            let subject = format!("zone {name}");
            problems.push(if self.zones.iter().any(|(path, _)| path.starts_with(&file.path)) {
                let cause = format!("{error}; the previous version stays in use");
                AgentProblem::warning(&subject, &cause, next_step)
            } else {
                AgentProblem::critical(
                    &subject,
                    &format!("{error}; the zone is not served"),
                    next_step,
                )
            });
        }
        let is_any_unserved = self.signing_count.is_none_or(|count| signed.len() < count);
        let new = if is_any_unserved { AgentProblem::critical } else { AgentProblem::warning };
        let errors: Vec<String> = loaded.signing_errors.iter().map(ToString::to_string).collect();
        problems.extend(
            (!errors.is_empty()).then(|| new("dns_signing", &errors.join("; "), next_step)),
        );
        problems
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = AgentProblem> {
        self.load_problems.iter().chain(&self.renewal_problems).cloned()
    }

    pub(super) fn needs_renewal(&self, now: Now) -> bool {
        self.unsigned.is_some() || self.signed.values().any(|zone| zone.needs_renewal(now))
    }

    /// Renews the signatures that are due, without reading any zone file.
    pub(super) async fn renew_signatures(&self, now: Now) -> Self {
        self.update_on_blocking_thread(move |previous| {
            if let Some((signing, loaded)) = previous.unsigned.as_deref() {
                return previous.sign_and_merge(signing, loaded.clone(), None, now);
            }
            let mut files = Self { renewal_problems: Vec::new(), ..previous.clone() };
            for (apex, zone) in files.signed.iter_mut().filter(|(_, it)| it.needs_renewal(now)) {
                match zone.renew(now) {
                    Ok(renewed) => *zone = renewed,
                    Err(error) => files.renewal_problems.push(AgentProblem::warning(
                        &format!("signatures of {apex}"),
                        &format!("cannot sign `{apex}` again: {error}"),
                        "check its keys and run `lictor reload` before the signatures expire",
                    )),
                }
            }
            files
        })
        .await
    }

    /// Returns the time until the first signature expires, which is zero while a zone of
    /// `dns_signing` has no signatures. A gauge cannot be removed, so the full validity is reported
    /// after a reload has disabled signing.
    pub(super) fn remaining_validity(&self, now: Now) -> Option<Duration> {
        if self.unsigned.is_some() {
            return None;
        }
        if self.signed.len() < self.signing_count? {
            return Some(Duration::ZERO);
        }
        let remaining = self.signed.values().map(|zone| zone.remaining_validity(now));
        Some(remaining.min().unwrap_or(SIGNATURE_VALIDITY))
    }

    /// Returns the zones to serve.
    pub(crate) fn zones(&self) -> ZoneSet {
        let signed = self.signed.values().map(SignedZone::zone);
        // The first zone with each apex wins.
        ZoneSet::new(signed.chain(self.zones.iter().map(|(_, zone)| zone)).cloned())
    }

    /// Returns the DNS settings of `config`, with the zones that have no valid version.
    pub(super) fn to_dns_config(&self, config: &Config, node: &NodeName) -> DnsConfig {
        let mut invalid_zones = self.rejected_apexes.clone();
        for zone in self.zones().iter() {
            invalid_zones.remove(&zone.folded_apex());
        }
        DnsConfig { invalid_zones, ..config.to_dns_config(node) }
    }

    /// Adds the zones as their files define them, and their keys. It omits the unsigned zones that
    /// are the same in `other`, because a comparison with that need not visit their records.
    pub(crate) fn add_to_outline(&self, outline: &mut ConfigOutline, other: &Self) {
        let shared: HashSet<_> = other.zones.iter().map(|(_, zone)| Arc::as_ptr(zone)).collect();
        let is_signed = |apex: String| [self, other].iter().any(|it| it.signed.contains_key(&apex));
        let zones = self.zones.iter().map(|(_, zone)| zone);
        let zones =
            zones.filter(|it| !shared.contains(&Arc::as_ptr(it)) || is_signed(it.folded_apex()));
        outline.add_zones(zones.map(AsRef::as_ref), &self.signed);
    }

    /// Returns an entry for each zone that the last load rejected.
    pub(crate) fn rejections(&self) -> Vec<ConfigChange> {
        self.errors.iter().map(String::as_str).map(ConfigChange::rejected_zone).collect()
    }

    /// Handles the zones that were signed in `previous` and have left `dns_signing`. One whose file
    /// is now broken stays signed, because its last good version is the signed one. Such zones follow
    /// the first `valid_count`.
    fn carry_over_unsigned_zones(&mut self, previous: &Self, valid_count: usize) {
        for (position, (_, zone)) in self.zones.iter().enumerate() {
            let apex = zone.folded_apex();
            let Some(signed) = previous.signed.get(&apex) else { continue };
            if self.signed.contains_key(&apex) {
                continue;
            }
            if position >= valid_count {
                self.signed.insert(apex, signed.clone());
            } else if !signed.is_older_than(zone) {
                tracing::warn!(
                    "`{apex}` is no longer signed, but secondaries keep the signed version: set \
                     the file's serial above {}",
                    signed.serial()
                );
            }
        }
    }

    /// Loading or signing large zones takes seconds, so it must not block the async runtime.
    async fn update_on_blocking_thread(
        &self,
        update: impl FnOnce(&Self) -> Self + Send + 'static,
    ) -> Self {
        let previous = self.clone();
        let updated = spawn_blocking(move || {
            let updated = update(&previous);
            log_signed_zones(&updated.signed, &previous.signed);
            updated
        });
        updated.await.unwrap_or_else(|error| {
            tracing::error!(error = %error, "the zone files could not be processed; this is a bug");
            self.clone()
        })
    }
}

fn rejected_apexes(loaded: &LoadedZones) -> BTreeSet<String> {
    loaded.rejected.iter().flat_map(|file| file.apexes.clone()).collect()
}

/// Stores the names of the zones in `record`. If their directory cannot be listed, they are read
/// from there instead, so that their queries do not go to the recursors.
fn remember_apexes(loaded: &mut LoadedZones, (dir, record): (&Path, &Path), is_startup: bool) {
    let stored = fs_err::read_to_string(record).unwrap_or_default();
    if is_startup && !stored.is_empty() {
        loaded.reject_if_empty(dir);
    }
    if let Some(directory) = loaded.unlisted_directory_mut() {
        directory.apexes = stored.lines().map(str::to_owned).collect();
        return;
    }
    let mut apexes = rejected_apexes(loaded);
    apexes.extend(loaded.zones.iter().map(|(_, zone)| zone.folded_apex()));
    let text: String = apexes.into_iter().map(|apex| apex + "\n").collect();
    if text != stored
        && let Err(error) = durable::write_atomically(record, text.as_bytes())
    {
        tracing::warn!(%error, "cannot store the names of the zones");
    }
}

fn log_load_results(dir: Option<&Path>, loaded: &LoadedZones) {
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    // The first error of each file is logged as a problem.
    for error in loaded.rejected.iter().flat_map(|file| file.errors.iter().skip(1)) {
        tracing::error!("{error}");
    }
    if let Some(dir) = dir {
        let names: usize = loaded.zones.iter().map(|(_, zone)| zone.name_count()).sum();
        let dir = dir.display();
        let zones = loaded.zones.len();
        tracing::info!("{zones} zones with {names} names read from {dir}");
    }
}

/// Logs each zone that has new signatures.
fn log_signed_zones(signed: &SignedZones, previous: &SignedZones) {
    for (apex, zone) in signed {
        let serial = zone.serial();
        if previous.get(apex).map(SignedZone::serial) == Some(serial) {
            continue;
        }
        tracing::info!(zone = apex, serial, key_tags = zone.key_tags(), "zone signed");
        if previous.get(apex).is_some_and(|old| !old.shares_key_with(zone)) {
            tracing::warn!(
                "`{apex}` has none of its previous keys, so validators with its old DS record \
                 reject it: roll keys over with `next_key_file`"
            );
        }
        if let Some(warning) = zone.serial_warning() {
            tracing::warn!("{warning}");
        }
    }
}

/// The most RRsets that are signed before the agent starts to answer, which takes about a second.
const SIGNED_AT_STARTUP_RRSETS_MAX: usize = 5_000;

/// A file in the data directory, with one zone per line.
const APEXES_FILE: &str = "zone-names";
