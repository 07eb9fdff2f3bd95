//! Asks an authority when to renew a certificate (ACME renewal information, RFC 9773). It takes no account.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use http::{StatusCode, header::RETRY_AFTER};
use instant_acme::CertificateIdentifier;
use manager_core::Event;
use model::{
    cluster::sealed::Clear,
    traffic::acme::{AcmeSpec, Renewal},
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use time::{
    OffsetDateTime,
    format_description::well_known::{Rfc2822, Rfc3339},
};
use tokio::sync::mpsc;

use super::{MAX_ANSWER, client};
use crate::inputs::Input;

/// Each of the two requests.
const LIMIT: Duration = Duration::from_secs(15);

/// Asks, and gives the core the answer.
pub async fn report(job: u64, authority: AcmeSpec, certificate: Clear, inputs: mpsc::Sender<Input>) {
    let renewal = ask(&authority, &certificate, OffsetDateTime::now_utc()).await.unwrap_or_else(|error| {
        tracing::info!(authority = authority.name, %error, "no renewal information");
        Renewal::default()
    });
    let _ = inputs.send(Input::Core(Event::RenewalAnswered { job, renewal })).await;
}

/// What authorities call the first certificate of a chain (PEM).
pub(super) fn id_of(chain: &Clear) -> Option<CertificateIdentifier<'static>> {
    let (key, serial) = pki::renewal_id(&CertificateDer::from_pem_slice(chain.reveal()).ok()?)?;
    Some(CertificateIdentifier::new(key.into(), serial.into()))
}

async fn ask(authority: &AcmeSpec, chain: &Clear, now: OffsetDateTime) -> Result<Renewal> {
    let Some(id) = id_of(chain) else { return Ok(Renewal::default()) };
    let client = client(authority).await?;
    let (directory, _) = get(&client, &authority.directory).await?;
    let Some(base) = directory["renewalInfo"].as_str() else { return Ok(Renewal::default()) };
    ensure!(base.starts_with("https://"), "its address is not https");
    let (information, headers) = get(&client, &format!("{}/{id}", base.trim_end_matches('/'))).await?;
    let time = |name: &str| {
        let text = information["suggestedWindow"][name].as_str().unwrap_or_default();
        OffsetDateTime::parse(text, &Rfc3339).with_context(|| format!("its window has no {name}"))
    };
    let (start, end) = (time("start")?, time("end")?);
    ensure!(start < end, "its window is empty");
    // Whatever it suggests, a sixth of the certificate's life is left for orders that fail.
    let validity = pki::validity(&CertificateDer::from_pem_slice(chain.reveal())?)?;
    let latest = validity.not_after.0 - validity.not_after.0.saturating_sub(validity.not_before.0) / 6;
    let latest = OffsetDateTime::from_unix_timestamp_nanos(i128::from(latest) * 1_000)?;
    let until = |at: OffsetDateTime| Duration::try_from(at - now).unwrap_or_default();
    let retry_after = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).and_then(|text| {
        let seconds = text.parse().ok().map(Duration::from_secs);
        seconds.or_else(|| OffsetDateTime::parse(text, &Rfc2822).ok().map(until))
    });
    Ok(Renewal { window: Some((until(start.min(latest)), until(end.min(latest)))), retry_after })
}

async fn get(client: &https::Client, url: &str) -> Result<(Value, http::HeaderMap)> {
    let answer = https::ask(client.get(url).timeout(LIMIT), MAX_ANSWER).await?;
    ensure!(answer.status == StatusCode::OK, "it answers {}", answer.status.as_u16());
    Ok((serde_json::from_slice(&answer.body)?, answer.headers))
}

#[cfg(test)]
pub(super) mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair, date_time_ymd};
    use serde_json::json;

    use super::*;
    use crate::stand_in;

    /// The example of RFC 9773, section 4.1.
    pub const ID: &str = "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE";
    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Has [`ID`], and is valid for 30 days from 1 January 2027.
    pub fn certificate() -> Clear {
        let mut of = CertificateParams::new(["web.site".to_owned()]).expect("a name");
        let key_id = b"\x69\x88\x5b\x6b\x87\x46\x40\x41\xe1\xb3\x7b\x84\x7b\xa0\xae\x2c\xde\x01\xc8\xd4";
        of.key_identifier_method = KeyIdMethod::PreSpecified(key_id.to_vec());
        of.use_authority_key_identifier_extension = true;
        of.serial_number = Some(0x8765_4321_u64.into());
        (of.not_before, of.not_after) = (date_time_ymd(2027, 1, 1), date_time_ymd(2027, 1, 31));
        let key = KeyPair::generate().expect("a key");
        Clear::new(of.self_signed(&key).expect("a certificate").pem() + &key.serialize_pem())
    }

    /// What is made on 11 January of a window between two days of that month.
    async fn suggested(start: u8, end: u8) -> Result<Renewal> {
        let (directory, trusted) = stand_in::serve(move |own, path, _| {
            if path != format!("/ari/{ID}") {
                return stand_in::json(200, "", &json!({ "renewalInfo": format!("{own}/ari/") }));
            }
            let [start, end] = [start, end].map(|day| format!("2027-01-{day:02}T00:00:00Z"));
            let window = json!({ "suggestedWindow": { "start": start, "end": end } });
            stand_in::json(200, "retry-after: 86400\r\n", &window)
        })
        .await;
        let authority = AcmeSpec { directory, authority: Some(trusted), ..AcmeSpec::default() };
        ask(&authority, &certificate(), date_time_ymd(2027, 1, 11)).await
    }

    #[tokio::test]
    async fn window_is_read_and_ends_well_before_the_certificate() {
        for ((start, end), (from, to)) in [((20, 22), (9, 11)), ((2, 3), (0, 0)), ((24, 31), (13, 15))] {
            let expected = Renewal { window: Some((DAY * from, DAY * to)), retry_after: Some(DAY) };
            assert_eq!(suggested(start, end).await.expect("an answer"), expected);
        }
        assert!(suggested(22, 20).await.is_err());
    }
}
