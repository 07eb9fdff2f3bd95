//! When a cron is due: a schedule on the clocks of a place.
//!
//! The five fields are read by a library, which knows all of crontab's words; it is asked in UTC, for readings of a clock. Which moments show
//! such a reading is decided here, because clocks are put forward and back:
//!
//! - A reading that is left out (02:30 when clocks go from 02:00 to 03:00) is due at the moment of the change, once.
//! - A reading that comes twice is due the first time only.
//! - Where the hour is `*`, or begins with it, an interval is meant and not a reading: every hour that passes counts, so that such a
//!   schedule runs in both, and in none that does not pass.
//!
//! The zones are those compiled in, not those of a manager's disk: reading a file is no decision. The result is in the log, so that managers of
//! two versions cannot disagree.

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions};
use jiff::{
    Timestamp,
    civil::DateTime,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};
use model::time::ClusterTime;

/// Looks at so many readings for one that comes: most of a day of minutes may be left out or come twice.
const MAX_READINGS: usize = 2_000;
/// The library knows them by their first three letters only.
const LONG_NAMES: &str = "MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY \
    JANUARY FEBRUARY MARCH APRIL JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER";

/// A schedule in a time zone.
pub struct Schedule {
    readings: Crontab,
    zone: TimeZone,
    /// Every hour that passes counts, whatever it is called.
    by_interval: bool,
}

impl Schedule {
    /// Reads both.
    ///
    /// # Errors
    /// What is wrong with the one or the other, in words, behind its name.
    pub fn parse(schedule: &str, zone: &str) -> Result<Self, (&'static str, String)> {
        let wrong = |message: String| ("schedule", message);
        let schedule = match schedule.trim() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            other => other,
        };
        let shorten = |text: String, name: &str| text.replace(name, &name[..3]);
        let schedule = LONG_NAMES.split_whitespace().fold(schedule.to_ascii_uppercase(), shorten);
        // The library has Sunday at the beginning of the week only.
        let schedule = schedule.replace("SUN-SUN", "SUN").replace("-SUN", "-7");
        let fields: Vec<&str> = schedule.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            let why = match fields[..] {
                [first, ..] if first.contains("TZ=") => {
                    "the zone is said apart, with --tz or zone:".to_owned()
                }
                ["@EVERY", ..] => "there is no @every, but steps: */10 as the minute is every ten".to_owned(),
                [first] if first.starts_with('@') => "no such word; @hourly and @daily are some".to_owned(),
                [_, _, _, _, _, _] => "6 fields, and there is none for seconds, years or a zone".to_owned(),
                _ => format!("{} fields", fields.len()),
            };
            let five = "write five: minute hour day month weekday, such as \"12 4 * * *\"";
            return Err(wrong(format!("{why}; {five}")));
        };
        // The library refuses a step that is as long as its field.
        let minute = if minute == "*/60" { "0" } else { minute };
        let hour = if hour == "*/24" { "0" } else { hour };
        // As Kubernetes has it.
        let [day, weekday] = [day, weekday].map(|field| if field == "?" { "*" } else { field });
        let weekday = weekday.split(',').map(with_sunday_last).collect::<Vec<_>>().join(",");
        let mut options = ParseOptions::default();
        options.fallback_timezone_option = FallbackTimezoneOption::UTC;
        let readings = cronexpr::parse_crontab_with(&[minute, hour, day, month, &weekday].join(" "), options)
            .map_err(|error| wrong(error.to_string().replace('\n', " ")))?;
        let by_interval = hour.starts_with('*');
        let zones = TimeZoneDatabase::bundled();
        let zone = zones.get(zone).map_err(|_| {
            ("zone", format!("there is no time zone \"{zone}\"; write a name such as Europe/Paris, or UTC"))
        })?;
        Ok(Self { readings, zone, by_interval })
    }

    /// The first time after this one; `None` when there is none in the next years.
    pub fn next(&self, after: ClusterTime) -> Option<ClusterTime> {
        let after = Timestamp::from_microsecond(i64::try_from(after.0).ok()?).ok()?;
        let next = if self.by_interval { self.next_interval(after) } else { self.next_reading(after) }?;
        u64::try_from(next.as_microsecond()).ok().map(ClusterTime)
    }

    /// The last of the times after the first and up to the second one. Steps as often as there are such times.
    pub fn last(&self, after: ClusterTime, until: ClusterTime) -> Option<ClusterTime> {
        let times = std::iter::successors(self.next(after), |time| self.next(*time));
        times.take_while(|time| *time <= until).last()
    }

    fn next_reading(&self, after: Timestamp) -> Option<Timestamp> {
        let mut reading = self.zone.to_datetime(after);
        for _ in 0..MAX_READINGS {
            reading = self.reading_after(reading)?;
            let moment = match self.zone.to_ambiguous_timestamp(reading).offset() {
                AmbiguousOffset::Unambiguous { offset } => offset.to_timestamp(reading).ok()?,
                AmbiguousOffset::Fold { before, .. } => before.to_timestamp(reading).ok()?,
                AmbiguousOffset::Gap { before, .. } => {
                    let beyond = before.to_timestamp(reading).ok()?;
                    // The change is behind that moment, or at it: the clock would read so if there had been none.
                    let mut changes = self.zone.preceding(beyond.saturating_add(SECOND).ok()?);
                    changes.next()?.timestamp()
                }
            };
            if moment > after {
                return Some(moment);
            }
        }
        None
    }

    /// From change to change of the clocks: in between, readings and moments go along.
    fn next_interval(&self, after: Timestamp) -> Option<Timestamp> {
        let mut from = after;
        for _ in 0..MAX_READINGS {
            let offset: Offset = self.zone.to_offset(from);
            let moment = offset.to_timestamp(self.reading_after(offset.to_datetime(from))?).ok()?;
            match self.zone.following(from).next() {
                // What the clock reads at the change itself is due as well: begin a moment before it, by the new clock.
                Some(change) if change.timestamp() <= moment => {
                    let offset = change.offset();
                    let before = change.timestamp().checked_sub(SECOND).ok()?;
                    let first = offset.to_timestamp(self.reading_after(offset.to_datetime(before))?).ok()?;
                    if first == change.timestamp() && first > after {
                        return Some(first);
                    }
                    from = change.timestamp();
                }
                _ => return Some(moment),
            }
        }
        None
    }

    /// The next reading of a clock that the fields admit.
    fn reading_after(&self, reading: DateTime) -> Option<DateTime> {
        let as_if = TimeZone::UTC.to_timestamp(reading).ok()?;
        Some(self.readings.find_next(MakeTimestamp(as_if)).ok()?.datetime())
    }
}

/// `6-0` as `6-7`. `0-0` stays Sunday alone.
fn with_sunday_last(days: &str) -> String {
    match days.strip_suffix("-0") {
        Some(first) if first != "SUN" && first.parse::<u8>() != Ok(0) => format!("{first}-7"),
        _ => days.to_owned(),
    }
}

const SECOND: jiff::SignedDuration = jiff::SignedDuration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> ClusterTime {
        let time: Timestamp = text.parse().expect("a time");
        ClusterTime(u64::try_from(time.as_microsecond()).expect("after 1970"))
    }

    /// The times after one, in UTC.
    fn check(schedule: &str, zone: &str, after: &str, expected: &[&str]) {
        let schedule = Schedule::parse(schedule, zone).expect("a schedule");
        let times = std::iter::successors(schedule.next(time(after)), |at| schedule.next(*at));
        let times: Vec<ClusterTime> = times.take(expected.len()).collect();
        assert_eq!(times, expected.iter().map(|text| time(text)).collect::<Vec<_>>());
    }

    #[test]
    fn a_nightly_time_follows_the_clocks_of_its_place() {
        let expected =
            ["2026-10-23T02:12:00Z", "2026-10-24T02:12:00Z", "2026-10-25T03:12:00Z", "2026-10-26T03:12:00Z"];
        check("12 4 * * *", "Europe/Paris", "2026-10-22T12:00:00Z", &expected);
        check("12 4 * * *", "UTC", "2026-10-22T04:12:00Z", &["2026-10-23T04:12:00Z"]);
        check("12 4 * * *", "UTC", "2026-10-22T04:11:59.999999Z", &["2026-10-22T04:12:00Z"]);
        let weekdays = ["2026-11-20T17:45:00Z", "2026-11-23T07:00:00Z", "2026-11-23T07:15:00Z"];
        check("*/15 8-18 * * MON-FRI", "Europe/Paris", "2026-11-20T17:30:00Z", &weekdays);
        check("@daily", "UTC", "2026-11-20T17:30:00Z", &["2026-11-21T00:00:00Z"]);
        let weekend = ["2026-11-21T06:00:00Z", "2026-11-22T06:00:00Z", "2026-11-28T06:00:00Z"];
        check("0 6 * * SAT-SUN", "UTC", "2026-11-20T17:30:00Z", &weekend);
        check("0 6 * * Sat-Sun", "UTC", "2026-11-20T17:30:00Z", &weekend);
        check("0 6 * * 6-0", "UTC", "2026-11-20T17:30:00Z", &weekend);
        check("0 6 * november saturday-sunday", "UTC", "2026-11-20T17:30:00Z", &weekend);
        check("0 6 * * 0-0", "UTC", "2026-11-22T17:30:00Z", &["2026-11-29T06:00:00Z"]);
    }

    #[test]
    fn a_step_may_be_a_whole_hour_or_day_but_no_more() {
        check(
            "*/60 * * * *",
            "UTC",
            "2026-11-20T17:30:00Z",
            &["2026-11-20T18:00:00Z", "2026-11-20T19:00:00Z"],
        );
        check(
            "5 */24 * * *",
            "UTC",
            "2026-11-20T17:30:00Z",
            &["2026-11-21T00:05:00Z", "2026-11-22T00:05:00Z"],
        );
        assert!(Schedule::parse("*/90 * * * *", "UTC").is_err());
    }

    #[test]
    fn a_schedule_of_another_cron_is_read_or_told_what_differs() {
        check("0 6 ? * MON", "UTC", "2026-11-20T17:30:00Z", &["2026-11-23T06:00:00Z"]);
        check("0 6 1 * ?", "UTC", "2026-11-20T17:30:00Z", &["2026-12-01T06:00:00Z"]);
        for (schedule, hint) in [
            ("CRON_TZ=Europe/Paris 0 6 * * *", "--tz"),
            ("@every 1h", "steps"),
            ("@reboot", "no such word"),
            ("0 0 6 * * *", "seconds"),
        ] {
            let (_, why) = Schedule::parse(schedule, "UTC").err().expect("refused");
            assert!(why.contains(hint), "{why}");
        }
    }

    #[test]
    fn december_has_a_last_day_too() {
        let ends = ["2026-11-30T05:00:00Z", "2026-12-31T05:00:00Z", "2027-01-31T05:00:00Z"];
        check("0 6 L * *", "Europe/Paris", "2026-11-01T00:00:00Z", &ends);
        let fridays = ["2026-12-25T06:00:00Z", "2026-12-25T18:00:00Z", "2027-12-31T06:00:00Z"];
        check("0 6,18 * DEC 5L", "UTC", "2026-03-01T00:00:00Z", &fridays);
        check("0 6 L 1-11 *", "UTC", "2026-12-01T00:00:00Z", &["2027-01-31T06:00:00Z"]);
    }

    #[test]
    fn a_reading_that_is_left_out_is_due_when_the_clocks_change() {
        // On 29 March 2026 at 01:00 UTC Paris went from 02:00 to 03:00.
        let expected = ["2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"];
        check("30 2 * * *", "Europe/Paris", "2026-03-28T00:00:00Z", &expected);
        let every_quarter_of_two = ["2026-03-29T01:00:00Z", "2026-03-30T00:00:00Z"];
        check("*/15 2 * * *", "Europe/Paris", "2026-03-28T01:45:00Z", &every_quarter_of_two);
        check("0 3 * * *", "Europe/Paris", "2026-03-28T12:00:00Z", &["2026-03-29T01:00:00Z"]);
    }

    #[test]
    fn a_reading_that_comes_twice_is_due_once() {
        // On 25 October 2026 at 01:00 UTC Paris goes from 03:00 back to 02:00.
        let expected = ["2026-10-24T00:30:00Z", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"];
        check("30 2 * * *", "Europe/Paris", "2026-10-23T12:00:00Z", &expected);
        check("30 2 * * *", "Europe/Paris", "2026-10-25T01:10:00Z", &["2026-10-26T01:30:00Z"]);
    }

    #[test]
    fn an_interval_counts_the_hours_that_pass() {
        let back =
            ["2026-10-25T00:30:00Z", "2026-10-25T01:00:00Z", "2026-10-25T01:30:00Z", "2026-10-25T02:00:00Z"];
        check("*/30 * * * *", "Europe/Paris", "2026-10-25T00:00:00Z", &back);
        let forward = ["2026-03-29T00:30:00Z", "2026-03-29T01:00:00Z", "2026-03-29T01:30:00Z"];
        check("*/30 * * * *", "Europe/Paris", "2026-03-29T00:00:00Z", &forward);
        let hourly =
            ["2026-10-24T23:10:00Z", "2026-10-25T00:10:00Z", "2026-10-25T01:10:00Z", "2026-10-25T02:10:00Z"];
        check("10 * * * *", "Europe/Paris", "2026-10-24T22:30:00Z", &hourly);
    }

    #[test]
    fn every_zone_and_every_hour_moves_on_and_never_twice_to_one_time() {
        for zone in
            ["Europe/Paris", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu", "Pacific/Apia"]
        {
            for schedule in ["30 2 * * *", "*/20 * * * *", "5,35 1-3 * * *", "0 0 * * *"] {
                let schedule = Schedule::parse(schedule, zone).expect("a schedule");
                // Three days around each change of these zones' clocks, and the end of the year.
                for day in ["03-07", "03-28", "04-03", "10-02", "10-24", "10-31", "12-30"] {
                    let mut at = time(&format!("2026-{day}T00:00:00Z"));
                    let end = at + std::time::Duration::from_secs(3 * 86_400);
                    while at < end {
                        let next = schedule.next(at).expect("a next time");
                        assert!(next > at, "{zone}");
                        // Whoever asks in between hears of the same time.
                        assert_eq!(schedule.next(ClusterTime(next.0 - 1)), Some(next), "{zone}");
                        assert_eq!(
                            schedule.next(ClusterTime(at.0 + (next.0 - at.0) / 2)),
                            Some(next),
                            "{zone}"
                        );
                        at = next;
                    }
                }
            }
        }
    }

    #[test]
    fn the_last_time_of_a_span_is_found_and_none_beyond_it() {
        let schedule = Schedule::parse("*/5 * * * *", "UTC").expect("a schedule");
        let last = |after, until| schedule.last(time(after), time(until));
        let found = last("2026-11-23T10:00:00Z", "2026-11-23T10:17:00Z");
        assert_eq!(found, Some(time("2026-11-23T10:15:00Z")));
        assert_eq!(last("2026-11-23T10:00:00Z", "2026-11-23T10:04:59Z"), None);
    }

    #[test]
    fn what_means_no_time_is_refused_with_a_reason() {
        let wrong = |schedule: &str, zone: &str| Schedule::parse(schedule, zone).err().expect("refused");
        for schedule in ["", "@reboot", "12 4 * *", "12 4 * * * UTC", "61 4 * * *", "x * * * *", "H * * * *"]
        {
            assert_eq!(wrong(schedule, "UTC").0, "schedule", "{schedule}");
        }
        assert_eq!(wrong("12 4 * * *", "Europe/Grenoble").0, "zone");
        let never = Schedule::parse("0 0 30 2 *", "UTC").expect("reads well");
        assert_eq!(never.next(time("2026-11-23T10:00:00Z")), None);
    }
}
