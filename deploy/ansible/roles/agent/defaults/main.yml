# A directory on the machine that runs Ansible, with orch-agent and the files of deploy/systemd.
orch_programs: /usr/lib/orch
# Or a package of the agent there, .deb or .rpm, in place of the directory. Its version is installed also
# where a newer one is. Either way the unit is replaced: settings of yours belong into a drop-in.
orch_package: ""
# Managers, any of them, as HOST[:PORT].
orch_managers: []
# server, or workstation for a machine that people switch off. Class and labels count when it joins;
# the module orch_node changes them later.
orch_class: server
orch_labels: {}
# The program on the machine that runs Ansible; its context has to be an admin's.
orchctl: orchctl
