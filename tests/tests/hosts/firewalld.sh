# Runs firewalld and a system bus on one host of a laboratory. Arguments: a directory with their unpacked packages,
# an empty directory for what they write, and the definitions that our packages bring.
set -eu
root=$2/root
mkdir -p "$root" "$2/upper" "$2/work" /run/dbus
mount -t overlay overlay -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" "$root"
# The host's own bus, where its engine looks for one.
mount -t tmpfs tmpfs /run/dbus
for shared in dev proc sys run/dbus; do
  mkdir -p "$root/$shared"
  mount --rbind "/$shared" "$root/$shared"
done
cp -R "$3/." "$root/usr/lib/firewalld"

# What the packages leave to their scripts.
mkdir -p "$root/tmp" "$root/var/log"
for name in bin sbin lib lib64; do
  [ -e "$root/$name" ] || ln -s "usr/$name" "$root/$name"
done
for name in iptables iptables-restore ip6tables ip6tables-restore; do
  ln -s xtables-nft-multi "$root/usr/sbin/$name"
done
echo 'root:x:0:0::/:/bin/sh' >"$root/etc/passwd"
cat >"$root/etc/bus.conf" <<END
<busconfig>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default">
    <allow own="*"/>
    <allow send_destination="*"/>
    <allow receive_sender="*"/>
  </policy>
</busconfig>
END
mkdir -p "$root/var"
ln -s /run "$root/var/run"

chroot "$root" /usr/bin/dbus-daemon --config-file=/etc/bus.conf --fork
exec chroot "$root" /usr/sbin/firewalld --nofork --nopid --log-target console
