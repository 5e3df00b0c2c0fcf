//! Defines Consul's JSON format for the trusted roots of the cluster CA.

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_base::util::text::join_hex_pairs;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::Serialize;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::parse_x509_pem;
use x509_parser::time::ASN1Time;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CaRootsJson<'a> {
    #[serde(rename = "ActiveRootID")]
    active_root_id: String,
    /// Empty, because the certificates have no SPIFFE IDs.
    trust_domain: &'static str,
    roots: Vec<CaRootJson<'a>>,
}

impl<'a> CaRootsJson<'a> {
    /// `certificates` are in PEM format, and the first is active. Returns `None` if one is invalid.
    pub(crate) fn new(certificates: &'a [String], index: Revision) -> Option<Self> {
        let roots = certificates.iter().map(|pem| CaRootJson::new(pem, index));
        let mut roots: Vec<_> = roots.collect::<Option<_>>()?;
        let active = roots.first_mut()?;
        active.active = true;
        Some(Self { active_root_id: active.id.clone(), trust_domain: "", roots })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CaRootJson<'a> {
    /// The certificate's SHA-1 fingerprint.
    #[serde(rename = "ID")]
    id: String,
    name: String,
    /// The low 64 bits, because clients decode this field as an integer of that size.
    serial_number: u64,
    #[serde(rename = "SigningKeyID")]
    signing_key_id: String,
    external_trust_domain: &'static str,
    not_before: String,
    not_after: String,
    root_cert: &'a str,
    /// Always `null`: agents include the cross-signed certificates in their own chains.
    intermediate_certs: Option<()>,
    active: bool,
    private_key_type: &'static str,
    private_key_bits: u16,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CaRootJson<'a> {
    fn new(root_cert: &'a str, index: Revision) -> Option<Self> {
        let (_, pem) = parse_x509_pem(root_cert.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let key_id = certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
        let name = certificate.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
        let serial = certificate.raw_serial().iter();
        Some(Self {
            id: join_hex_pairs(digest(&SHA1_FOR_LEGACY_USE_ONLY, &pem.contents).as_ref(), ":"),
            name,
            serial_number: serial.fold(0, |low, byte| (low << 8) | u64::from(*byte)),
            signing_key_id: join_hex_pairs(key_id.unwrap_or_default(), ":"),
            external_trust_domain: "",
            not_before: format_time(certificate.validity().not_before),
            not_after: format_time(certificate.validity().not_after),
            root_cert,
            intermediate_certs: None,
            active: false,
            private_key_type: "ec",
            private_key_bits: 256,
            create_index: index.0,
            modify_index: index.0,
        })
    }
}

fn format_time(time: ASN1Time) -> String {
    Now(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000)).to_string()
}
