# No container stops for it.
- name: Restart the agent
  when: orch_identity.stat.exists or not ansible_check_mode
  ansible.builtin.systemd_service: { name: orch-agent, state: restarted, daemon_reload: true }
