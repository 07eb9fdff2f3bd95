# Helper, sourced by the restic scripts: `$old` is restic 0.14.0 (Debian 12) and `$new` is 0.18.0
# (Debian 13), in a temporary directory.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
for version in 0.14.0-1+b5 0.18.0-1+b4; do
  /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file \
    "http://deb.debian.org/debian/pool/main/r/restic/restic_${version}_$(dpkg --print-architecture).deb" "$version.deb"
  dpkg-deb -x "$version.deb" "$version"
done
old=$work/0.14.0-1+b5/usr/bin/restic
new=$work/0.18.0-1+b4/usr/bin/restic
export RESTIC_PASSWORD=secret

expect() { # WHAT SEEN EXPECTED
  if [ "$2" = "$3" ]; then echo "$1: $2"; else echo "CHANGED: $1: $2, not $3"; exit 1; fi
}
