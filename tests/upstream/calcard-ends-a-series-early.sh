#!/bin/sh
# calcard expands a weekly iCalendar event at 08:00 in Paris. UNTIL is the start of the third
# occurrence in UTC, as RFC 5545 requires.
#
# Expected: three occurrences.
# Observed with calcard 0.3.14: two occurrences, and no error. UNTIL is compared with local time, so
# such a series loses its last occurrence east of Greenwich. In London it has three.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet calcard@=0.3.14 --no-default-features
cat > src/main.rs <<'END'
use calcard::{common::timezone::Tz, icalendar::ICalendar};

fn main() {
    for (zone, hour) in [("Europe/Paris", "08"), ("Europe/London", "07")] {
        let text = format!(
            "BEGIN:VCALENDAR VERSION:2.0 PRODID:finding BEGIN:VEVENT UID:1 DTSTAMP:20261230T000000Z \
             DTSTART;TZID={zone}:20270112T{hour}0000 DURATION:PT8H \
             RRULE:FREQ=WEEKLY;UNTIL=20270126T070000Z END:VEVENT END:VCALENDAR "
        );
        let dates = ICalendar::parse(text.replace(' ', "\r\n")).unwrap().expand_dates(Tz::UTC, 100);
        print!("{zone} {} {} ", dates.events.len(), dates.errors.len());
    }
}
END
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = 'Europe/Paris 2 0 Europe/London 3 0 ' ]
