#!/bin/sh
# When sled opens a changed database, it writes an index snapshot under a temporary name and renames
# it. One open fails on a full disk.
#
# Expected: the next open succeeds once space is available.
# Observed with sled 0.34.7: every later open reads the unfinished file as the newest snapshot and
# reports corruption. Without that file the database opens with all its data.
set -eu
[ "$(id -u)" = 0 ] || { echo "needs root"; exit 2; }
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet sled@=0.34.7
cat > src/main.rs <<'END'
fn main() {
    match sled::open(std::env::current_dir().unwrap().join("disk/db")) {
        Ok(db) => {
            let before = db.insert("key", &std::process::id().to_be_bytes()).unwrap();
            db.flush().unwrap();
            println!("{}", if before.is_some() { "whole" } else { "new" });
        }
        Err(sled::Error::Corruption { .. }) => println!("corrupt"),
        Err(_) => println!("error"),
    }
}
END
cargo build --quiet --target-dir target
mkdir disk
seen=$(unshare --mount sh -ec '
  mount -t tmpfs -o size=8m tmpfs disk
  target/debug/finding
  target/debug/finding
  ! cat /dev/zero > disk/filled 2> /dev/null
  target/debug/finding
  rm disk/filled
  target/debug/finding
  target/debug/finding
  rm -f disk/db/*.generating
  target/debug/finding' | xargs)
echo "$seen"
[ "$seen" = 'new whole error corrupt corrupt whole' ]
