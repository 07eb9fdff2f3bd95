#!/bin/sh
# cronexpr, a Rust library for crontab schedules: when is `0 0 L * *` (the last day of each month)
# due after 1 December 2026?
#
# Guess before: on 31 December.
# Seen on 2026-12-26 with cronexpr 1.7.0: on 31 January. The last Friday, `5L`, leaves December out
# too, and neither is an error. A job for the end of each month never runs at the end of a year.
# Mended in cronexpr 2.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet cronexpr@=1.7.0
cat > src/main.rs <<'END'
fn main() {
    for schedule in ["0 0 L * * UTC", "0 0 * * 5L UTC"] {
        let crontab = cronexpr::parse_crontab(schedule).unwrap();
        for after in ["2026-11-01T00:00:00Z", "2026-12-01T00:00:00Z"] {
            print!("{} ", crontab.find_next(after).unwrap().date());
        }
    }
}
END
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = '2026-11-30 2027-01-31 2026-11-27 2027-01-29 ' ]
