//! A host as a whole machine: systemd is its first process, and its file system is its own, so that programs and units can be installed.
//!
//! The machine's root lies below it, read only; what the host writes is in memory and gone with its power, unless it got a disk for it
//! ([`Host::keep_system`]). Its units are its own, too: none of
//! the machine's starts there, and nothing there sets what all hosts share, such as the kernel's settings.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::host::Host;
use crate::command::{call, run};
use crate::packages;
use crate::process::Process;
use crate::wait;

/// The first process under `sh -c`, until it is systemd. Arguments: the host's name, its directory, nothing, its unique name.
///
/// systemd manages a tree of control groups of its own below that name; the engine goes on using the machine's. Of the units that every
/// service needs only the journal is left.
///
/// With cgroup v1 each host has its own group of the `devices` controller too: systemd denies all
/// devices before it allows some, so in a shared group another host's unit may fail to start.
pub(super) const INIT: &str = r#"
set -eu
hostname "$1"
lab=$(dirname "$(dirname "$2")") root=$2/root layers=$2/layers
trees=.
if [ -d /sys/fs/cgroup/systemd ]; then trees="systemd devices"; fi
for tree in $trees; do
  mkdir -p "/sys/fs/cgroup/$tree/$4"
  echo 0 > "/sys/fs/cgroup/$tree/$4/cgroup.procs"
done
mkdir -p "$layers" "$root"
disk=$(dirname "$2")/disk/system.ext4
if [ -e "$disk" ]; then mount -o loop "$disk" "$layers"; else mount -t tmpfs tmpfs "$layers"; fi
first=yes
if [ -e "$layers/upper" ]; then first=no; fi
mkdir -p "$layers/upper" "$layers/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$layers/upper,workdir=$layers/work" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
mount --rbind /dev "$root/dev"
mount -t tmpfs tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/tmp"
mkdir -p "$root$lab" "$root/old"
mount --bind "$lab" "$root$lab"
if [ $first = yes ]; then
  units=$root/usr/lib/systemd/system
  rm -rf "$root/etc/systemd/system" "$root/etc/fstab" "$root"/etc/rc?.d "$units"/multi-user.target.wants "$units"/local-fs.target.wants
  find "$units/sysinit.target.wants" -type l ! -name 'systemd-journald*' -delete
  mkdir -p "$root/etc/systemd/system"
  ln -s /dev/null "$root/etc/systemd/system/systemd-remount-fs.service"
fi
mount -t tmpfs -o mode=700 tmpfs "$root/root"
echo "$1" > "$root/etc/hostname"
cd "$root"
pivot_root . old
umount --lazy old
rmdir old
echo 1 > /proc/sys/net/ipv4/ip_forward
echo up
exec unshare --cgroup sh -c '
  if [ -d /sys/fs/cgroup/systemd ]; then
    umount /sys/fs/cgroup/systemd /sys/fs/cgroup/devices
    mount -t cgroup -o none,name=systemd cgroup /sys/fs/cgroup/systemd
    mount -t cgroup -o devices cgroup /sys/fs/cgroup/devices
  else
    umount --recursive /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
  fi
  exec env --ignore-environment container=lab PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --unit=multi-user.target --show-status=no </dev/null >/dev/null'
"#;

const BOOT: Duration = Duration::from_secs(90);

/// Arguments: a public key that may log in.
const SSHD: &str = r#"
set -eu
mkdir -p /run/sshd /root/.ssh
chmod 700 /root/.ssh
printf '%s\n' "$1" > /root/.ssh/authorized_keys
rm -f /etc/ssh/ssh_host_*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
"#;

/// Of the disk with what is installed on a host; a sparse file.
const SYSTEM_DISK: u64 = 8 << 30;

impl Host {
    /// Gives it a disk for what is installed on it from its next boot on: that survives its power.
    ///
    /// # Errors
    /// There is no mkfs.ext4.
    pub fn keep_system(&self) -> Result<()> {
        packages::ensure(&packages::DISKS)?;
        let image = self.disk().join("system.ext4");
        std::fs::File::create(&image)?.set_len(SYSTEM_DISK)?;
        call("mkfs.ext4", &["-q", "-F", "-m", "0", &image.to_string_lossy()]).map(drop)
    }

    /// Boots it anew with systemd, and starts its engine if it had one. Everything on it is lost but [`Host::disk`].
    ///
    /// # Errors
    /// systemd does not come up.
    pub fn become_machine(&self) -> Result<()> {
        packages::ensure(&packages::UNITS)?;
        self.power_off()?;
        self.boot_machine()
    }

    /// Gives a machine that is off its power again; its units start by themselves.
    ///
    /// # Errors
    /// systemd does not come up.
    pub fn boot_machine(&self) -> Result<()> {
        self.boot_with_systemd()?;
        let state = || {
            let state = self.command("systemctl").arg("is-system-running").output().ok()?;
            let state = String::from_utf8_lossy(&state.stdout).trim().to_owned();
            ["running", "degraded"].contains(&state.as_str()).then_some(state)
        };
        if wait::until("systemd to be up", BOOT, state)? == "degraded" {
            bail!("{}", run(self.command("systemctl").args(["--failed", "--no-pager"]))?);
        }
        Ok(())
    }

    /// Starts its engine where programs look for one.
    ///
    /// # Errors
    /// It does not come up.
    pub fn start_engine_as_usual(&self) -> Result<()> {
        self.engine().start()?;
        run(self.command("ln").arg("-s").arg(self.engine().socket()).arg("/run/docker.sock")).map(drop)
    }

    /// Starts an `sshd` that lets the owner of a key in as root; its new host key is what [`Host::known_as`] tells.
    ///
    /// # Errors
    /// The package of `sshd` cannot be installed.
    pub fn serve_ssh(&self, public_key: &str) -> Result<Process> {
        packages::ensure(&packages::SSH)?;
        run(self.command("sh").args(["-c", SSHD, "sshd", public_key]))?;
        let mut command = self.command("/usr/sbin/sshd");
        command.args(["-D", "-e", "-f", "/dev/null", "-o", "UsePAM=no", "-o", "PidFile=none"]);
        let sshd = self.spawn("sshd", command)?;
        wait::until_true("sshd to listen", BOOT, || {
            self.within(|| std::net::TcpStream::connect((self.address(), 22)).is_ok()).unwrap_or(false)
        })?;
        Ok(sshd)
    }

    /// Its line in `known_hosts`.
    ///
    /// # Errors
    /// It serves no ssh.
    pub fn known_as(&self) -> Result<String> {
        let key = run(self.command("cat").arg("/etc/ssh/ssh_host_ed25519_key.pub"))?;
        Ok(format!("{} {key}\n", self.address()))
    }
}

/// Makes a key pair for `ssh`; returns the public part.
///
/// # Errors
/// The package of `ssh-keygen` cannot be installed.
pub fn key(file: &Path) -> Result<String> {
    packages::ensure(&packages::SSH)?;
    let name = file.to_str().context("a path in UTF-8")?;
    call("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f", name])?;
    run(Command::new("cat").arg(file.with_extension("pub")))
}
