# Run by ssh.rs, checked and then twice.
- hosts: all
  gather_facts: false
  roles: [orch.cluster.agent]
