#!/bin/sh
# One nft script lists a chain in each of two tables, `filter` and `nat`.
#
# Expected: both chains are printed, as with two calls.
# Observed with nftables 1.0.6 (Debian 12): "Error: No such file or directory" for the first table,
# which exists, and exit code 1. Each line succeeds alone.
#
# Requires root; uses its own network namespace.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
apt-get -qq download nftables=1.0.6-2+deb12u2 libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 \
    libmnl0 libxtables12 libjansson4 libedit2
for package in *.deb; do dpkg-deb -x "$package" .; done
LD_LIBRARY_PATH=$(echo "$work"/usr/lib/*-linux-gnu*) PATH=$work/usr/sbin:$PATH unshare --net sh -eu <<'END'
nft 'add table ip filter; add chain ip filter FORWARD; add table ip nat; add chain ip nat PREROUTING'
echo 'list chain ip filter FORWARD' >first
echo 'list chain ip nat PREROUTING' >second
nft -f first | grep 'chain FORWARD'
nft -f second | grep 'chain PREROUTING'
cat first second >both
status=0
nft -f both >said 2>&1 || status=$?
cat said
echo "exit code $status"
[ "$status" = 1 ]
grep -q '^both:1:15-20: Error: No such file or directory' said
END
