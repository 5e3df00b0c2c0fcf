//! Implements `lictor dnssec`, which creates keys for `dns_signing` and prints their DS records.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use lictor_dns::signer::{KeyAlgorithm, ZoneKey};

use crate::error::CliError;
use crate::file;
use crate::output::Output;

/// Subcommands of `lictor dnssec`.
#[derive(Subcommand)]
pub(crate) enum DnssecCommand {
    /// Prints the DS record of a key, for the parent zone
    #[command(
        after_help = "lictor dnssec ds example.test example.test.key\nlictor dnssec ds lab.example.test lab.key >> example.test.zone"
    )]
    Ds(DsFlags),
    /// Creates a private key that signs a zone
    #[command(
        after_help = "lictor dnssec keygen example.test.key\nlictor dnssec keygen -algorithm ed25519 example.test.key"
    )]
    Keygen(KeygenFlags),
}

#[derive(Args)]
pub(crate) struct DsFlags {
    /// The name of the signed zone
    #[arg(value_name = "ZONE")]
    zone: String,
    /// The zone's private key, or `-` for stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Args)]
pub(crate) struct KeygenFlags {
    /// The signature algorithm
    #[arg(long, value_enum, default_value_t = AlgorithmFlag::EcdsaP256)]
    algorithm: AlgorithmFlag,
    /// The file to create, which must not exist
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Clone, Copy, ValueEnum)]
enum AlgorithmFlag {
    EcdsaP256,
    Ed25519,
}

pub(crate) fn run(command: &DnssecCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        DnssecCommand::Ds(flags) => print_ds_record(flags, output),
        DnssecCommand::Keygen(flags) => create_key(flags, output),
    }
}

fn print_ds_record(DsFlags { zone, file }: &DsFlags, output: &mut Output) -> Result<(), CliError> {
    let pem = file::read_bytes(file.as_os_str())?;
    let key = ZoneKey::from_pem(&pem).map_err(|error| {
        CliError::with_hint(format!("Error! {}: {error}", file.display()), error.hint().to_owned())
    })?;
    let invalid_name = || CliError::Message(format!("Error! `{zone}` is not a domain name"));
    output.print_text(&key.format_ds_record(zone).ok_or_else(invalid_name)?)
}

fn create_key(flags: &KeygenFlags, output: &mut Output) -> Result<(), CliError> {
    if flags.file.as_os_str() == "-" {
        return Err(CliError::message("Error! A private key needs a file, not `-`"));
    }
    let algorithm = match flags.algorithm {
        AlgorithmFlag::EcdsaP256 => KeyAlgorithm::EcdsaP256,
        AlgorithmFlag::Ed25519 => KeyAlgorithm::Ed25519,
    };
    let pem = ZoneKey::generate_pem(algorithm)
        .ok_or_else(|| CliError::message("Error! The system's random number generator failed"))?;
    file::write_new(&flags.file, &pem, 0o600)?;
    output.print_text(&format!("==> Saved {}", flags.file.display()))
}
