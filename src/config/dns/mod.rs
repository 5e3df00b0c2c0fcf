//! Loads zone files, and reads the settings for signing, transferring and updating zones.

pub(crate) mod primary;
pub(crate) mod signing;
pub(crate) mod zone_cache;
pub(crate) mod zones;
