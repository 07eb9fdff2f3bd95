//! Calendar files (iCalendar, RFC 5545): their events as windows, such as the beam time schedule of a user office.

use std::collections::BTreeMap;

use calcard::{
    common::{PartialDateTime, timezone::Tz},
    datecalc::error::{RRuleError, ValidationError},
    icalendar::{
        ICalendar, ICalendarComponent, ICalendarComponentType, ICalendarEntry, ICalendarParameterName,
        ICalendarPeriod, ICalendarProperty, ICalendarStatus, ICalendarValue,
        dates::{CalendarError, CalendarErrorType, TimeOrDelta},
        timezone::TzResolver,
    },
};
use jiff::{Timestamp, tz::TimeZone};
use model::node::freeze::Window;

use super::{Wrong, window::point};

/// Times of one series: a daily one that began decades ago still reaches beyond the horizon.
const MAX_TIMES: usize = 20_000;
/// A schedule of a whole site has a few thousand events.
const MAX_EVENTS: usize = 10_000;
/// In seconds.
const DAY: i64 = 86_400;

/// The windows of a calendar's events that are not over and begin before `horizon`, merged where
/// they meet. `only`: of those whose title has this in it. Times without a zone are in `zone`, or
/// else in this machine's; those in a zone that only the file knows are in `zone`.
///
/// # Errors
/// It is no calendar, an event of it has no time that can be read, or a series repeats too often.
pub fn windows(
    text: &str,
    only: Option<&str>,
    zone: Option<&TimeZone>,
    (now, horizon): (Timestamp, Timestamp),
) -> Result<Vec<Window>, Wrong> {
    let calendar = ICalendar::parse(text).map_err(|_| "it is no iCalendar file (RFC 5545)".to_owned())?;
    let zones = Zones { known: calendar.build_tz_resolver(), default: zone };
    let mut windows = Vec::new();
    for series in series(&calendar, only)? {
        let events = || series.iter().map(|number| &calendar.components[*number]);
        let first = events().min_by_key(|event| event.has_property(&ICalendarProperty::RecurrenceId));
        let name = first.map(title).unwrap_or_default();
        let wrong = |wrong: Wrong| format!("event \"{name}\": {wrong}");
        let start = first.and_then(|event| event.property(&ICalendarProperty::Dtstart));
        let zone = zones.of(start).map_err(wrong)?;
        let is_of_days = first_time(start).is_some_and(|time| time.hour.is_none());
        let mut alone = alone(&calendar, &series);
        for number in &series {
            zones.on_wall_clock(&mut alone.components[*number], &zone, is_of_days).map_err(wrong)?;
        }
        let dates = alone.expand_dates(Tz::Floating, MAX_TIMES);
        // Programs end a series before its start when all of its times were moved to another.
        let is_empty = |error: &&CalendarError| {
            matches!(
                error.error,
                CalendarErrorType::RRule(RRuleError::ValidationError(
                    ValidationError::UntilBeforeStart { .. }
                ))
            )
        };
        if let Some(error) = dates.errors.iter().find(|error| !is_empty(error)) {
            return Err(wrong(format!("{:?}", error.error)));
        }
        let mut last = None;
        for event in &dates.events {
            let component = &calendar.components[event.comp_id as usize];
            let start = event.start.timestamp();
            let (end, exact) = match &event.end {
                TimeOrDelta::Time(end) => (end.timestamp(), 0),
                TimeOrDelta::Delta(span) => (start.saturating_add(span.num_seconds()), hours_of(component)),
            };
            let time = |seconds: i64, more: i64| {
                let time = zone.instant(seconds).and_then(|at| Timestamp::from_second(at + more).ok());
                time.ok_or_else(|| wrong("it is too far away".to_owned()))
            };
            let (from, until) = (time(start, 0)?, time(end.saturating_sub(exact), exact)?);
            last = last.max(Some(from));
            if is_wanted(component, only) && until > from && until > now && from < horizon {
                windows.push(Window { from: point(from), until: point(until) });
            }
        }
        if dates.events.len() >= MAX_TIMES && last < Some(horizon) {
            return Err(format!("event \"{name}\" repeats more than {MAX_TIMES} times before it is over"));
        }
    }
    windows.sort();
    Ok(merged(windows))
}

/// The time zones of a calendar. calcard gets times without them: it refuses those of the nights
/// when clocks change, and reads `UNTIL` as a local time
/// (tests/upstream/calcard-ends-a-series-early.sh).
struct Zones<'a> {
    known: TzResolver<&'a str>,
    default: Option<&'a TimeZone>,
}

/// One that a calendar names, by calcard's database, which needs none on this machine; or one of
/// this machine.
#[derive(Clone, PartialEq)]
enum Zone {
    Named(Tz),
    Local(TimeZone),
}

impl Zone {
    /// Seconds by which its clocks are ahead of UTC, so many seconds after 1970.
    fn offset(&self, at: i64) -> Option<i64> {
        match self {
            Self::Local(zone) => Some(zone.to_offset(Timestamp::from_second(at).ok()?).seconds().into()),
            Self::Named(zone) => {
                let time = PartialDateTime::from_utc_timestamp(at).to_date_time_with_tz(Tz::UTC)?;
                Some(time.with_timezone(zone).naive_local().and_utc().timestamp() - at)
            }
        }
    }

    /// When its clocks show what those of UTC show at `shown`. A time that comes twice or is left
    /// out has the offset from before the change (RFC 5545, 3.3.5).
    fn instant(&self, shown: i64) -> Option<i64> {
        let offsets = [self.offset(shown - DAY)?, self.offset(shown + DAY)?];
        let fitting = offsets.into_iter().find(|offset| self.offset(shown - offset) == Some(*offset));
        Some(shown - fitting.unwrap_or(offsets[0]))
    }
}

impl Zones<'_> {
    /// The zone in which a property's times are written.
    fn of(&self, entry: Option<&ICalendarEntry>) -> Result<Zone, Wrong> {
        let default = self.default.cloned().map(Zone::Local);
        match entry.and_then(ICalendarEntry::tz_id) {
            _ if first_time(entry).is_some_and(|time| time.tz_hour.is_some()) => Ok(Zone::Named(Tz::UTC)),
            None => Ok(default.unwrap_or_else(|| Zone::Local(TimeZone::system()))),
            Some(id) => {
                (self.known.resolve(id).filter(|zone| !is_guess(id, zone)).map(Zone::Named).or(default))
                    .ok_or_else(|| {
                        format!("its time zone \"{id}\" is not known: say with --tz which one it is")
                    })
            }
        }
    }

    /// Writes all times of an event as the clocks of `zone` show them, and without a zone. Of a
    /// series `is_of_days` Outlook writes days as the midnights of its own zone: they stay days.
    fn on_wall_clock(
        &self,
        event: &mut ICalendarComponent,
        zone: &Zone,
        is_of_days: bool,
    ) -> Result<(), Wrong> {
        for entry in &mut event.entries {
            let own =
                if entry.tz_id().is_some() && !is_of_days { self.of(Some(entry))? } else { zone.clone() };
            entry.params.retain(|parameter| parameter.name != ICalendarParameterName::Tzid);
            let times = entry.values.iter_mut().flat_map(|value| match value {
                ICalendarValue::PartialDateTime(time) => vec![&mut **time],
                ICalendarValue::RecurrenceRule(rule) => rule.until.iter_mut().collect(),
                ICalendarValue::Period(ICalendarPeriod::Range { start, end }) => vec![start, end],
                ICalendarValue::Period(ICalendarPeriod::Duration { start, .. }) => vec![start],
                _ => Vec::new(),
            });
            for time in times.filter(|time| time.hour.is_some() && (time.tz_hour.is_some() || own != *zone)) {
                let Some(written) = time.to_date_time_with_tz(Tz::Floating) else { continue };
                let written = written.timestamp();
                let at = if time.tz_hour.is_some() { Some(written) } else { own.instant(written) };
                // Some programs say "for ever" with the last second of the year 9999.
                let shown = match at {
                    Some(at) if is_of_days && at % 900 == 0 => (at + DAY / 2).div_euclid(DAY) * DAY,
                    at => at.and_then(|at| Some(at + zone.offset(at)?)).unwrap_or(written),
                };
                *time = PartialDateTime::from_naive_timestamp(shown);
            }
        }
        Ok(())
    }
}

/// Whether calcard only took the offset in a name such as `(UTC+01:00) Bruxelles`: that has no
/// summer time.
fn is_guess(id: &str, zone: &Tz) -> bool {
    id.starts_with('(')
        && !id.starts_with("(UTC)")
        && zone.name().is_some_and(|name| name.starts_with("Etc/"))
}

fn first_time(entry: Option<&ICalendarEntry>) -> Option<&PartialDateTime> {
    entry?.values.first()?.as_partial_date_time()
}

/// The seconds of an event's `DURATION` that pass whatever the clocks do: all but its days.
fn hours_of(event: &ICalendarComponent) -> i64 {
    match event.property(&ICalendarProperty::Duration).and_then(|entry| entry.values.first()) {
        Some(ICalendarValue::Duration(span)) if !span.neg => {
            3600 * i64::from(span.hours) + 60 * i64::from(span.minutes) + i64::from(span.seconds)
        }
        _ => 0,
    }
}

/// Which events belong together: each alone, and the changed times of a series with it. Each is read by itself, so that none takes the
/// times of another.
fn series(calendar: &ICalendar, only: Option<&str>) -> Result<Vec<Vec<usize>>, Wrong> {
    let events = calendar.components.iter().enumerate();
    let events = events.filter(|(_, component)| component.component_type == ICalendarComponentType::VEvent);
    let mut by_name: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (number, event) in events.take(MAX_EVENTS + 1) {
        let name = event.uid().map_or_else(|| format!("event {number}"), str::to_owned);
        by_name.entry(name).or_default().push(number);
    }
    if by_name.values().map(Vec::len).sum::<usize>() > MAX_EVENTS {
        return Err(format!("it has more than {MAX_EVENTS} events"));
    }
    let wanted =
        |series: &Vec<usize>| series.iter().any(|number| is_wanted(&calendar.components[*number], only));
    Ok(by_name.into_values().filter(wanted).collect())
}

/// The calendar with these events only. What else it has keeps its place, since events point to it; a cancelled one takes its time away.
fn alone(calendar: &ICalendar, series: &[usize]) -> ICalendar {
    let mut alone = calendar.clone();
    for (number, component) in alone.components.iter_mut().enumerate() {
        if component.component_type != ICalendarComponentType::VEvent {
            continue;
        }
        let cancelled = component.status() == Some(&ICalendarStatus::Cancelled);
        if !series.contains(&number)
            || (cancelled && !component.has_property(&ICalendarProperty::RecurrenceId))
        {
            component.component_type = ICalendarComponentType::VAlarm;
            component.entries.clear();
        }
        // Of which version an event is does not matter: the file has one.
        component.entries.retain(|entry| entry.name != ICalendarProperty::Sequence);
    }
    alone
}

fn is_wanted(component: &ICalendarComponent, only: Option<&str>) -> bool {
    component.status() != Some(&ICalendarStatus::Cancelled)
        && only.is_none_or(|only| title(component).contains(only))
}

fn title(component: &ICalendarComponent) -> &str {
    let entry = component.property(&ICalendarProperty::Summary);
    match entry.and_then(|entry| entry.values.first()) {
        Some(ICalendarValue::Text(text)) => text,
        _ => "",
    }
}

/// Sorted windows, those that overlap or touch as one.
fn merged(windows: Vec<Window>) -> Vec<Window> {
    let mut merged: Vec<Window> = Vec::new();
    for window in windows {
        match merged.last_mut().filter(|last| last.until >= window.from) {
            Some(last) => last.until = last.until.max(window.until),
            None => merged.push(window),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALENDAR: &str = "BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:-//user office//EN\r\n\
        BEGIN:VEVENT\r\nUID:1\r\nSUMMARY:MX-2345 id23-1\r\nDTSTART;TZID=Europe/Paris:20261124T080000\r\n\
        DTEND;TZID=Europe/Paris:20261126T080000\r\nEND:VEVENT\r\n\
        BEGIN:VEVENT\r\nUID:2\r\nSUMMARY:MX-2346 id23-1\r\nDTSTART:20261126T070000Z\r\nDURATION:PT24H\r\nEND:VEVENT\r\n\
        BEGIN:VEVENT\r\nUID:3\r\nSUMMARY:maintenance\r\nSTATUS:CANCELLED\r\nDTSTART:20261201T070000Z\r\n\
        DTEND:20261202T070000Z\r\nEND:VEVENT\r\n\
        BEGIN:VEVENT\r\nUID:4\r\nSUMMARY:every night id30\r\nDTSTART:20200101T200000\r\nDTEND:20200102T060000\r\n\
        RRULE:FREQ=DAILY;UNTIL=20261126T200000\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n";

    fn read(text: &str, only: Option<&str>) -> Result<Vec<(String, String)>, Wrong> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-11-23T12:00:00Z".parse().unwrap();
        let told =
            |at: model::time::ClusterTime| Timestamp::from_microsecond(at.0 as i64).unwrap().to_string();
        let horizon = "2027-11-23T12:00:00Z".parse().unwrap();
        let windows = windows(text, only, Some(&zone), (now, horizon))?;
        Ok(windows.into_iter().map(|window| (told(window.from), told(window.until))).collect())
    }

    #[test]
    fn events_that_are_not_over_are_windows_and_those_that_meet_are_one() {
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(from, until)| ((*from).to_owned(), (*until).to_owned())).collect()
        };
        let expected = [("2026-11-24T07:00:00Z", "2026-11-27T07:00:00Z")];
        assert_eq!(read(CALENDAR, Some("id23-1")).unwrap(), pairs(&expected));
        // Without a zone they are in the one that was named; the last of them begins on the 26th.
        let nights = [
            ("2026-11-23T19:00:00Z", "2026-11-24T05:00:00Z"),
            ("2026-11-24T19:00:00Z", "2026-11-25T05:00:00Z"),
            ("2026-11-25T19:00:00Z", "2026-11-26T05:00:00Z"),
            ("2026-11-26T19:00:00Z", "2026-11-27T05:00:00Z"),
        ];
        assert_eq!(read(CALENDAR, Some("id30")).unwrap(), pairs(&nights));
        assert_eq!(read(CALENDAR, Some("maintenance")).unwrap(), [], "it was cancelled");
    }

    /// Series share neither their times nor their exceptions.
    #[test]
    fn endless_series_of_somebody_else_takes_no_window_away() {
        let nightly = |uid: &str, title: &str, more: &str| {
            format!(
                "BEGIN:VEVENT\r\nUID:{uid}\r\nSUMMARY:{title}\r\nDTSTART:20200101T190000Z\r\nDTEND:20200102T050000Z\r\n\
                 RRULE:FREQ=DAILY{more}\r\nEND:VEVENT\r\n"
            )
        };
        let moved = "BEGIN:VEVENT\r\nUID:a\r\nSEQUENCE:1\r\nSUMMARY:seminar\r\nRECURRENCE-ID:20261124T190000Z\r\n\
            DTSTART:20261124T210000Z\r\nDTEND:20261124T220000Z\r\nEND:VEVENT\r\n";
        let text = format!(
            "BEGIN:VCALENDAR\r\n{}{moved}{}END:VCALENDAR\r\n",
            nightly("a", "seminar", ""),
            nightly("b", "night id30", ";UNTIL=20261124T190000Z")
        );
        let nights = read(&text, Some("id30")).unwrap();
        assert_eq!(nights.len(), 2, "{nights:?}");
        let seminars = read(&text, Some("seminar")).unwrap();
        assert_eq!(seminars.len(), 365, "as far as the horizon");
        let moved = ("2026-11-24T21:00:00Z".to_owned(), "2026-11-24T22:00:00Z".to_owned());
        assert!(seminars.contains(&moved), "{:?}", &seminars[..3]);
        let often = text.replace("FREQ=DAILY\r", "FREQ=MINUTELY\r");
        assert!(read(&often, Some("seminar")).unwrap_err().contains("repeats more than"));
    }

    /// A calendar of events with one UID; their windows, by month, day and hour in UTC.
    fn series_of(events: &[&str], only: Option<&str>) -> Vec<String> {
        let event = |lines: &&str| format!("BEGIN:VEVENT UID:a {lines} END:VEVENT ");
        let text = format!("BEGIN:VCALENDAR {}END:VCALENDAR ", events.iter().map(event).collect::<String>());
        let text = text.replace(' ', "\r\n").replace('@', ";TZID=Europe/Paris:2027");
        let windows = read(&text, only).unwrap();
        windows.iter().map(|(from, until)| format!("{} {}", &from[5..13], &until[5..13])).collect()
    }

    #[test]
    fn times_are_those_of_rfc_5545_when_zones_differ_and_clocks_change() {
        let cases: [(&str, &[&str]); 10] = [
            ("DTSTART@0322T080000 DURATION:PT1H RRULE:FREQ=WEEKLY;UNTIL=20270321T225959Z", &[]),
            (
                "DTSTART;VALUE=DATE:20270109 DTEND;VALUE=DATE:20270110 RRULE:FREQ=WEEKLY;UNTIL=20270122T150000Z \
                 EXDATE;TZID=Asia/Tokyo:20270116T000000",
                &["01-08T23 01-09T23", "01-22T23 01-23T23"],
            ),
            (
                "DTSTART@0112T080000 DTEND@0113T080000 RRULE:FREQ=WEEKLY;UNTIL=20270119T070000Z",
                &["01-12T07 01-13T07", "01-19T07 01-20T07"],
            ),
            (
                "DTSTART@0112T080000 DURATION:PT1H RRULE:FREQ=YEARLY;UNTIL=99991231T235959Z",
                &["01-12T07 01-12T08"],
            ),
            (
                "DTSTART@0327T080000 DURATION:PT1H RRULE:FREQ=DAILY;COUNT=3 EXDATE:20270328T060000Z",
                &["03-27T07 03-27T08", "03-29T06 03-29T07"],
            ),
            ("DTSTART@1031T020000 DTEND@1031T080000", &["10-31T00 10-31T07"]),
            ("DTSTART@0327T080000 DTEND@0328T020000", &["03-27T07 03-28T01"]),
            ("DTSTART@1029T080000 DURATION:P3D", &["10-29T06 11-01T07"]),
            ("DTSTART@1029T080000 DURATION:PT72H", &["10-29T06 11-01T06"]),
            ("DTSTART@0112T080000 DTEND;TZID=America/New_York:20270112T080000", &["01-12T07 01-12T13"]),
        ];
        for (event, expected) in cases {
            assert_eq!(series_of(&[event], None), expected, "{event}");
        }
    }

    #[test]
    fn one_time_of_a_series_is_cancelled_or_somebody_elses() {
        let events = [
            "SUMMARY:id23 DTSTART@0110T080000 DTEND@0110T100000 RRULE:FREQ=DAILY;COUNT=3",
            "SUMMARY:id23 RECURRENCE-ID@0111T080000 DTSTART@0111T080000 STATUS:CANCELLED",
            "SUMMARY:id30 RECURRENCE-ID:20270112T070000Z DTSTART@0112T080000 DTEND@0112T100000",
        ];
        assert_eq!(series_of(&events, Some("id23")), ["01-10T07 01-10T09"]);
        assert_eq!(series_of(&events, Some("id30")), ["01-12T07 01-12T09"]);
    }

    #[test]
    fn a_zone_that_only_the_file_knows_has_to_be_named() {
        let text = CALENDAR.replace("Europe/Paris", "Customized Time Zone");
        assert_eq!(read(&text, None), read(CALENDAR, None));
        let summer = CALENDAR.replace("202611", "202707");
        let french = summer.replace("Europe/Paris", "\"(UTC+01:00) Bruxelles, Copenhague, Madrid, Paris\"");
        assert_eq!(read(&french, Some("2345")), read(&summer, Some("2345")));
        let refusal = windows(&text, None, None, (Timestamp::MIN, Timestamp::MAX)).unwrap_err();
        assert!(refusal.contains("Customized Time Zone") && refusal.contains("--tz"), "{refusal}");
    }

    #[test]
    fn what_is_no_calendar_and_an_event_without_a_time_are_refused() {
        assert!(read("windows = []", None).unwrap_err().contains("iCalendar"));
        let timeless =
            "BEGIN:VCALENDAR\r\nBEGIN:VEVENT\r\nUID:1\r\nSUMMARY:some day\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n";
        assert!(read(timeless, None).unwrap_err().contains("some day"));
    }
}
