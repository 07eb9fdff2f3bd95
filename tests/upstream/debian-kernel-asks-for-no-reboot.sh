#!/bin/sh
# A new kernel package is installed on Debian.
#
# Expected: the package creates /run/reboot-required, the file that reboot tools check.
# Observed with linux-image-cloud-amd64 6.1.195-1 (Debian 12): the file is not created. It comes
# from a hook of unattended-upgrades 2.9.1+nmu3, which a server may not have.
#
# Requires root and mmdebstrap.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mmdebstrap --quiet --variant=apt --include=linux-image-cloud-amd64 bookworm "$work/root" http://deb.debian.org/debian

# What follows the installation of a kernel, once more.
installed() {
  chroot "$work/root" sh -c '
    rm -f /run/reboot-required
    dpkg-reconfigure --frontend noninteractive "$(dpkg-query -f "\${Depends}" -W linux-image-cloud-amd64 | cut -d" " -f1)" > /dev/null 2>&1
    [ -e /run/reboot-required ] && echo "a reboot is required" || echo nothing'
}
alone=$(installed)
chroot "$work/root" sh -c 'apt-get -qq update && apt-get -qq --no-install-recommends install unattended-upgrades' > /dev/null 2>&1
hooked=$(installed)
echo "by itself: $alone; with unattended-upgrades: $hooked"
[ "$alone" = nothing ] && [ "$hooked" = "a reboot is required" ]
