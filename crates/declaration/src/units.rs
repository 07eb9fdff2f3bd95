//! Durations, sizes, shares and times as people write them: `1m30s`, `512MiB`, `1/100`, `2026-11-23T08:00:00Z`.
//!
//! Durations and sizes are not read by `humantime` and `bytesize`, for which `5M` is five months
//! and `512m`, as Docker writes it, 512 million bytes.

use std::time::Duration;

use model::{cluster::declared::Unit, time::ClusterTime};
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// What is wrong with a value, and what would be right.
pub type Wrong = String;

/// A text with a unit, as the model reads it.
pub(crate) fn read_in(unit: Unit, text: &str) -> Result<Value, Wrong> {
    Ok(match unit {
        Unit::Duration => duration_value(duration(text)?),
        Unit::Size => bytes(text)?.into(),
        Unit::Share => share(text)?.into(),
        Unit::Time => time(text)?.0.into(),
    })
}

/// A value as people write it; `None`: it stays as it is.
pub(crate) fn write_in(unit: Unit, value: &Value) -> Option<Value> {
    match unit {
        Unit::Duration => serde_json::from_value(value.clone()).ok().map(|span| duration_text(span).into()),
        Unit::Size => value.as_u64().filter(|size| *size >= 1024).map(|size| bytes_text(size).into()),
        Unit::Share => {
            let every = value.as_u64().and_then(|every| u32::try_from(every).ok());
            every.map(|every| share_text(every).into())
        }
        Unit::Time => value.as_u64().map(|at| time_text(ClusterTime(at)).into()),
    }
}

pub(crate) fn zero(unit: Unit) -> Value {
    match unit {
        Unit::Duration => duration_value(Duration::ZERO),
        Unit::Size | Unit::Share | Unit::Time => 0.into(),
    }
}

fn duration_value(span: Duration) -> Value {
    serde_json::to_value(span).expect("a duration is plain data")
}

/// Reads a point in time such as `2026-11-23T08:00:00+01:00`.
///
/// # Errors
/// Not a time, or one before 1970.
pub fn time(text: &str) -> Result<ClusterTime, Wrong> {
    let wrong = || format!("\"{text}\" is no time; write such as 2026-11-23T08:00:00Z");
    let at = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| wrong())?;
    u64::try_from(at.unix_timestamp_nanos() / 1_000).map(ClusterTime).map_err(|_| wrong())
}

/// Writes a point in time so that [`time`] reads it back exactly.
pub fn time_text(at: ClusterTime) -> String {
    let stamp = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.0) * 1_000).ok();
    stamp.and_then(|stamp| stamp.format(&Rfc3339).ok()).unwrap_or_else(|| at.0.to_string())
}

const DURATION_UNITS: [(&str, u64); 7] = [
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Longer spans are mistakes: ten years.
const LONGEST_NANOS: f64 = 10.0 * 365.0 * 86_400e9;

/// Reads a duration such as `90s`, `1m30s`, `1.5h` or `0`.
///
/// # Errors
/// Not a duration.
pub fn duration(text: &str) -> Result<Duration, Wrong> {
    let wrong = || format!("\"{text}\" is no duration; write such as 500ms, 10s, 1m30s or 2h");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text;
    let mut nanos = 0f64;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
        let number: f64 = rest[..digits].parse().map_err(|_| wrong())?;
        rest = &rest[digits..];
        let letters = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        let unit = DURATION_UNITS.iter().find(|(name, _)| *name == &rest[..letters]).ok_or_else(wrong)?;
        nanos += number * unit.1 as f64;
        rest = &rest[letters..];
    }
    if text.is_empty() {
        return Err(wrong());
    }
    if nanos > LONGEST_NANOS {
        return Err(format!("\"{text}\" is longer than the ten years that are allowed"));
    }
    Ok(Duration::from_nanos(nanos as u64))
}

/// Writes a duration so that [`duration`] reads it back exactly.
pub fn duration_text(value: Duration) -> String {
    let mut rest = u64::try_from(value.as_nanos()).unwrap_or(u64::MAX);
    let mut text = String::new();
    for (name, nanos) in DURATION_UNITS {
        if rest >= nanos {
            text.push_str(&format!("{}{name}", rest / nanos));
            rest %= nanos;
        }
    }
    if text.is_empty() { "0s".into() } else { text }
}

/// Reads a number of bytes such as `1073741824`, `512m`, `512MiB` or `1.5g`; units are powers of 1024, as Docker's.
///
/// # Errors
/// Not a size.
pub fn bytes(text: &str) -> Result<u64, Wrong> {
    let wrong = || format!("\"{text}\" is no size; write such as 512m, 1.5g or a number of bytes");
    let lower = text.to_ascii_lowercase();
    let digits = lower.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(lower.len());
    let unit = match lower[digits..].trim_start().trim_end_matches("ib").trim_end_matches('b') {
        "" => 1u64,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        "t" => 1 << 40,
        _ => return Err(wrong()),
    };
    if let Ok(whole) = lower[..digits].parse::<u64>() {
        return whole.checked_mul(unit).ok_or_else(wrong);
    }
    let number: f64 = lower[..digits].parse().map_err(|_| wrong())?;
    let bytes = number * unit as f64;
    if bytes.is_finite() && bytes < u64::MAX as f64 { Ok(bytes as u64) } else { Err(wrong()) }
}

/// Writes a size in the largest unit that divides it, so that [`bytes`] reads it back exactly.
pub fn bytes_text(value: u64) -> String {
    let units = [("TiB", 1u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.iter().find(|(_, unit)| value >= *unit && value.is_multiple_of(*unit)) {
        Some((name, unit)) => format!("{}{name}", value / unit),
        None => value.to_string(),
    }
}

/// Reads which share of the requests is written to the access log: `off`, `all` or `1/100`.
///
/// # Errors
/// Something else.
pub fn share(text: &str) -> Result<u32, Wrong> {
    match text {
        "off" => Ok(0),
        "all" => Ok(1),
        _ => text
            .strip_prefix("1/")
            .and_then(|every| every.parse().ok())
            .filter(|every| *every > 0)
            .ok_or_else(|| {
                format!(
                    "\"{text}\" is no share of requests; expected off, all, or one of so many as in 1/100"
                )
            }),
    }
}

/// The reverse of [`share`].
pub fn share_text(every: u32) -> String {
    match every {
        0 => "off".to_owned(),
        1 => "all".to_owned(),
        _ => format!("1/{every}"),
    }
}
