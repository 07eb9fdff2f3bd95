//! Secrets, configs, and the files that containers get of them. What is said of a value is that it is wrong, never what it is.

use std::collections::BTreeSet;

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use webpki::EndEntityCert;
use x509_parser::{public_key::PublicKey, x509::X509Version};

use crate::{
    cluster::sealed::Clear,
    problems::{Problem, Problems, labels},
    service::{
        container::ContainerSpec,
        item::{FileMount, ItemKind, ItemSpec, MAX_VALUE},
        template,
    },
    text,
    time::WallTime,
};

/// Secrets and configs of one container, each kind.
const MAX_FILES: usize = 64;

/// All that is wrong with a secret's or config's declaration.
pub fn validate_item(spec: &ItemSpec, value: &Clear) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge("name", text::item_name(&spec.name));
    labels(&mut problems, "labels", &spec.labels);
    problems.ensure(!spec.template || spec.kind == ItemKind::Config, "template", || {
        "only a config has placeholders; it can name secrets".into()
    });
    problems.0.extend(validate_value(value));
    if spec.template {
        problems.0.extend(validate_template(value));
    }
    problems.0
}

/// All that is wrong with a value.
pub fn validate_value(value: &Clear) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.ensure((1..=MAX_VALUE).contains(&value.len()), "value", || {
        format!("it has {} bytes, and needs 1 to {MAX_VALUE}", value.len())
    });
    problems.0
}

/// All that is wrong with a value that is a template.
pub fn validate_template(value: &Clear) -> Vec<Problem> {
    let mut problems = Problems::default();
    match std::str::from_utf8(value.reveal()) {
        Err(_) => problems.add("value", "a template is text in UTF-8"),
        Ok(text) => {
            if let Err(error) = template::parse(text) {
                problems.add("value", error.to_string());
            }
        }
    }
    problems.0
}

/// All that is wrong with a value that a published port presents as its certificate. Nodes go on
/// with the version before if they find more.
pub fn validate_certificate(value: &Clear) -> Vec<Problem> {
    let mut problems = Problems::default();
    let text = std::str::from_utf8(value.reveal()).unwrap_or_default();
    let blocks = |kind: &str| {
        let begins = |line: &&str| {
            line.trim()
                .strip_prefix("-----BEGIN ")
                .is_some_and(|rest| rest.ends_with(&format!("{kind}-----")))
        };
        text.lines().filter(begins).count()
    };
    problems.ensure(blocks("CERTIFICATE") > 0, "value", || {
        "it holds no certificate: a port presents a chain and its key, PEM, one after the other".into()
    });
    problems.ensure(blocks("PRIVATE KEY") == 1 && blocks("ENCRYPTED PRIVATE KEY") == 0, "value", || {
        "it has to hold one private key, PEM and not encrypted, beside the certificate".into()
    });
    if let Some(why) = unusable(value.reveal()) {
        problems.add("value", why);
    }
    problems.0
}

/// Whether clients would refuse this certificate at `now` for its dates. It may begin up to a
/// minute later, as clocks differ. Nothing is said of what cannot be read.
pub fn validate_certificate_dates(value: &Clear, now: WallTime) -> Vec<Problem> {
    let mut problems = Problems::default();
    if let Ok(der) = CertificateDer::from_pem_slice(value.reveal())
        && let Ok((_, certificate)) = x509_parser::parse_x509_certificate(&der)
    {
        let (begins, ends) = (certificate.validity().not_before, certificate.validity().not_after);
        let now = i64::try_from(now.0 / 1_000_000).unwrap_or_default();
        problems.ensure(now <= ends.timestamp(), "value", || {
            format!("its certificate ended on {ends}; the present one stays")
        });
        problems.ensure(begins.timestamp() <= now + 60, "value", || {
            format!("its certificate is valid only from {begins}; bring it then")
        });
    }
    problems.0
}

/// Whether clients accept the first certificate of a value for this host; `false` also where one of
/// the two cannot be read, such as `*.example`.
pub fn is_certificate_for(value: &Clear, host: &str) -> bool {
    let (Ok(der), Ok(host)) = (CertificateDer::from_pem_slice(value.reveal()), ServerName::try_from(host))
    else {
        return false;
    };
    EndEntityCert::try_from(&der).and_then(|it| it.verify_is_valid_for_subject_name(&host)).is_ok()
}

/// Why nodes could not present the first certificate with the key; `None` also where that is left
/// to them. Every form of a private RSA or EC key that they accept holds its public part as it is.
fn unusable(pem: &[u8]) -> Option<&'static str> {
    let (certificate, key) =
        (CertificateDer::from_pem_slice(pem).ok()?, PrivateKeyDer::from_pem_slice(pem).ok()?);
    let (_, certificate) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    if certificate.version() != X509Version::V3 {
        return Some(
            "its certificate is of X.509 version 1, without names of hosts; have one of version 3 issued",
        );
    }
    let (key, point) = (key.secret_der(), &*certificate.public_key().subject_public_key.data);
    let holds = |public: &[u8]| key.windows(public.len().max(1)).any(|part| part == public);
    let is_own = match certificate.public_key().parsed().ok()? {
        PublicKey::RSA(public) if (2048..=4096).contains(&public.key_size()) => holds(public.modulus),
        // Uncompressed points of P-256 and P-384.
        PublicKey::EC(_) if matches!(point.len(), 65 | 97) => holds(point),
        PublicKey::RSA(_) | PublicKey::EC(_) => {
            return Some(
                "nodes cannot sign with its key: take RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519",
            );
        }
        _ => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?.public_key().as_ref() == point,
    };
    (!is_own).then_some("its private key is not that of its first certificate, or lacks its public part")
}

/// What a container mounts of items.
pub(super) fn files(problems: &mut Problems, path: &str, spec: &ContainerSpec) {
    let mounts = spec.mounts.iter().map(|mount| text::normal_path(&mount.target));
    let mut targets: BTreeSet<String> = mounts.collect();
    for (kind, field, files) in
        [(ItemKind::Secret, "secrets", &spec.secrets), (ItemKind::Config, "configs", &spec.configs)]
    {
        problems.at_most(files.len(), MAX_FILES, format!("{path}.{field}"), field);
        for (position, mount) in files.iter().enumerate() {
            file(problems, &format!("{path}.{field}[{position}]"), kind, mount, &mut targets);
        }
    }
}

fn file(
    problems: &mut Problems,
    path: &str,
    kind: ItemKind,
    mount: &FileMount,
    targets: &mut BTreeSet<String>,
) {
    problems.judge(format!("{path}.name"), text::item_name(&mount.name));
    let target = mount.path(kind);
    problems.judge(format!("{path}.target"), text::absolute_path(&target));
    let target = text::normal_path(&target);
    problems.ensure(
        target != "/" && !mount.target.as_deref().is_some_and(|t| t.ends_with('/')),
        path,
        || "the target is a file; write its name too".into(),
    );
    problems.ensure(targets.insert(target.clone()), format!("{path}.target"), || {
        format!("{} is mounted on twice", text::quote(&target))
    });
    problems.ensure(mount.mode().0 <= 0o777, format!("{path}.mode"), || {
        format!("{} is no mode of a file; write an octal number such as 0440", mount.mode())
    });
}

/// Bytes of all texts.
pub(super) fn files_bytes(spec: &ContainerSpec) -> usize {
    spec.files().map(|(_, mount)| mount.name.len() + mount.target.as_ref().map_or(0, String::len)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_comes_with_its_one_key_in_clear() {
        let block = |kind: &str| format!("-----BEGIN {kind}-----\nAAAA\n-----END {kind}-----\n");
        let wrong = |kinds: &[&str]| {
            let text: String = kinds.iter().map(|kind| block(kind)).collect();
            validate_certificate(&Clear::new(text)).len()
        };
        assert_eq!(wrong(&["CERTIFICATE", "CERTIFICATE", "PRIVATE KEY"]), 0);
        assert_eq!(wrong(&["EC PRIVATE KEY", "CERTIFICATE"]), 0);
        assert_eq!(wrong(&["CERTIFICATE"]), 1);
        assert_eq!(wrong(&["PRIVATE KEY"]), 1);
        assert_eq!(wrong(&["CERTIFICATE", "ENCRYPTED PRIVATE KEY"]), 1);
        assert_eq!(wrong(&["CERTIFICATE", "PRIVATE KEY", "PRIVATE KEY"]), 1);
        assert_eq!(validate_certificate(&Clear::new(vec![0xff, 0])).len(), 2);
    }

    #[test]
    fn a_certificate_with_another_ones_key_is_refused() {
        for kind in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519] {
            let [own, other] = [(); 2].map(|()| rcgen::KeyPair::generate_for(kind).unwrap());
            let certificate = rcgen::CertificateParams::default().self_signed(&own).unwrap().pem();
            let wrong = |key: &rcgen::KeyPair| {
                validate_certificate(&Clear::new(certificate.clone() + &key.serialize_pem()))
            };
            assert_eq!(wrong(&own), []);
            assert!(wrong(&other)[0].message.as_str().contains("not that of its first certificate"));
        }
    }
}
