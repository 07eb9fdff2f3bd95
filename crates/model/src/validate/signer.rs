//! Whom an issuer vouches for, as policies and containers name it.

use crate::{
    problems::Problems,
    signature::SignerIdentity,
    text::{self, MAX_ITEM},
};

pub(super) fn identity(problems: &mut Problems, path: &str, of: &SignerIdentity) {
    let SignerIdentity { issuer, subject, .. } = of;
    let is_url = issuer.starts_with("https://") || issuer.starts_with("http://");
    problems.ensure(is_url && line(issuer), format!("{path}.issuer"), || {
        format!("{} is no URL, such as https://gitlab.example.org, of whoever vouches", text::quote(issuer))
    });
    let name = subject.strip_suffix('*').unwrap_or(subject);
    let is_one = !name.is_empty() && !name.contains('*') && line(subject);
    problems.ensure(is_one, format!("{path}.subject"), || {
        format!("write whom it vouches for, at most {MAX_ITEM} bytes; a * stands for anything at the end, and not alone")
    });
}

pub(super) fn line(text: &str) -> bool {
    text.len() <= MAX_ITEM && !text.contains(char::is_control)
}
