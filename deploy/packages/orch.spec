# Made by `cargo xtask package`, which says where the files are (orch_files) and which version they have (orch_version).
%global debug_package %{nil}
# They lead to debug packages, and rpm may leave their directories behind if packages share one.
%global _build_id_links none
# The programs are stripped and the pages compressed already.
%global __os_install_post %{nil}
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _buildhost localhost
%define _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm

Name: orch
Version: %{orch_version}
Release: 1
Summary: Container orchestrator
License: Apache-2.0

%description
Orch keeps containers running on several machines with plain Docker Engines.

%package -n orch-manager
Summary: Container orchestrator: managers
Requires: systemd
Recommends: firewalld-filesystem
Suggests: orchctl

%description -n orch-manager
One, three or five managers keep what is to run, and decide which node runs
it. They need a disk and no container engine.

%package -n orch-agent
Summary: Container orchestrator: the agent of each node
Requires: systemd
Recommends: (docker-ce or moby-engine or docker)
Recommends: nftables
Recommends: firewalld-filesystem

%description -n orch-agent
It makes this machine's Docker Engine run what the managers assigned, and
carries the traffic of services.

%package -n orchctl
Summary: Container orchestrator: the command line

%description -n orchctl
What people and pipelines type: deploy, scale, ask why, read logs.

%install
mkdir -p %{buildroot}
cp -a %{orch_files}/. %{buildroot}/
# Where zsh looks for it on systems with RPM.
mkdir -p %{buildroot}/usr/share/zsh/site-functions
mv %{buildroot}/usr/share/zsh/vendor-completions/_orchctl %{buildroot}/usr/share/zsh/site-functions/

# Neither daemon is started or enabled at first: the host has not joined a cluster yet.
%post -n orch-manager
systemd-sysusers orch-manager.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%post -n orch-agent
systemd-sysusers orch-agent.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

# $1: how many versions will be left. Containers go on without the agent.
%preun -n orch-manager
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now orch-manager.service; fi

%preun -n orch-agent
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now orch-agent.service; fi

%postun -n orch-manager
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if [ "$1" != 0 ]; then systemctl try-restart orch-manager.service; fi
fi

%postun -n orch-agent
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if [ "$1" != 0 ]; then systemctl try-restart orch-agent.service; fi
fi

%files -n orch-manager
%defattr(-,root,root)
/usr/bin/orch-manager
/usr/lib/firewalld/services/orch-manager.xml
/usr/lib/systemd/system/orch-manager.service
/usr/lib/sysusers.d/orch-manager.conf
/usr/share/doc/orch-manager
/usr/share/man/man1/orch-manager*

%files -n orch-agent
%defattr(-,root,root)
/usr/bin/orch-agent
/usr/lib/firewalld/services/orch-agent.xml
/usr/lib/firewalld/zones/orch.xml
/usr/lib/systemd/system/orch-agent.service
/usr/lib/sysusers.d/orch-agent.conf
/usr/share/doc/orch-agent
/usr/share/man/man1/orch-agent*

%files -n orchctl
%defattr(-,root,root)
/usr/bin/orchctl
# With their directories: the shells may not be there.
/usr/share/bash-completion
/usr/share/fish
/usr/share/zsh
/usr/share/doc/orchctl
/usr/share/man/man1/orchctl*
