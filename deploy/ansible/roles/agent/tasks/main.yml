- name: Check the labels
  ansible.builtin.assert:
    that: orch_labels.values() | select('boolean') | list | length == 0
    fail_msg: 'orch_labels: write "true" and "false" in quotes, or constraints would have to say True and False'
    quiet: true

- name: Copy the agent's files
  when: not orch_package
  ansible.builtin.copy: { src: "{{ orch_programs }}/{{ item.src }}", dest: "{{ item.dest }}", mode: "{{ item.mode }}" }
  loop:
    - { src: orch-agent, dest: /usr/bin/orch-agent, mode: "0755" }
    - { src: orch-agent.service, dest: /etc/systemd/system/orch-agent.service, mode: "0644" }
    - { src: orch-agent.sysusers, dest: /usr/lib/sysusers.d/orch-agent.conf, mode: "0644" }
  notify: Restart the agent

- name: Copy the package
  when: orch_package | length > 0
  ansible.builtin.copy: { src: "{{ orch_package }}", dest: "/var/cache/{{ orch_package | basename }}", mode: "0644" }
  register: orch_copied

- name: See whether its version is installed
  when: orch_package | length > 0 and not (ansible_check_mode and orch_copied is changed)
  check_mode: false
  ansible.builtin.shell: |
    case $PACKAGE in
      *.deb) [ "$(dpkg-deb -f "$PACKAGE" Version) installed" = "$(dpkg-query -W -f '${Version} ${db:Status-Status}' orch-agent)" ] ;;
      *) rpm -q "$(rpm -qp "$PACKAGE")" ;;
    esac
  environment: { PACKAGE: "/var/cache/{{ orch_package | basename }}" }
  register: orch_installed
  changed_when: orch_installed.rc != 0
  failed_when: false

- name: Install the package
  when: not ansible_check_mode and (orch_copied is changed or orch_installed is changed)
  block:
    - name: Run the package manager
      ansible.builtin.command:
        argv: "{{ (['dpkg', '--install'] if orch_package is search('deb$') else ['rpm', '--upgrade', '--replacepkgs', '--oldpackage']) + [orch_copied.dest] }}"
      # Neither waits for the lock that automatic updates hold, as after a machine's first start.
      environment: { LC_ALL: C }
      register: orch_install
      until: orch_install.stderr | default('') is not search('locked by another process|transaction lock.*temporarily unavailable')
      retries: 60
      delay: 5
      notify: Restart the agent
  rescue:
    - name: Forget the copy, so that the next run tries again
      ansible.builtin.file: { path: "{{ orch_copied.dest }}", state: absent }
    - name: Fail
      ansible.builtin.fail: { msg: "{{ ansible_failed_result.stderr | default('the package was not installed') }}" }

- name: Remove the unit that came with copied programs, which would hide the package's
  when: orch_package | length > 0
  ansible.builtin.file: { path: /etc/systemd/system/orch-agent.service, state: absent }
  notify: Restart the agent

- name: Make the user that carries traffic
  ansible.builtin.command: systemd-sysusers /usr/lib/sysusers.d/orch-agent.conf
  register: orch_users
  changed_when: orch_users.stderr | length > 0

- name: See whether it is a node
  ansible.builtin.stat: { path: /var/lib/orch-agent/identity.json }
  register: orch_identity

# With no_log the token stays out of Ansible's output and the node's journal, and so would the errors.
- name: Join the cluster
  when: not orch_identity.stat.exists
  block:
    - name: Check the managers
      ansible.builtin.assert:
        that: orch_managers | length > 0
        fail_msg: "orch_managers: name at least one manager"
        quiet: true
    - name: Make a token
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: >-
          {{ [orchctl, 'token', 'create', '--quiet', '--class', orch_class]
             + (orch_labels.items() | map('join', '=')
                | map('regex_replace', '^', '--label=') | list) }}
      register: orch_token
      changed_when: false
      no_log: true
    - name: Join with it
      ansible.builtin.command:
        argv: [orch-agent, join, --manager, "{{ [orch_managers] | flatten | join(',') }}", --token-file, "-"]
        stdin: "{{ orch_token.stdout }}"
        creates: /var/lib/orch-agent/identity.json
      no_log: true
  rescue:
    - name: Say why it has not joined
      ansible.builtin.fail:
        msg: "{{ ansible_failed_result.stderr | default('') or ansible_failed_result.msg }}"

- name: Start the agent, now and with the machine
  # A check has not copied the unit.
  when: orch_identity.stat.exists or not ansible_check_mode
  ansible.builtin.systemd_service: { name: orch-agent, state: started, enabled: true, daemon_reload: true }

- name: Restart it now if it has changed, since the next run would not after a failure
  ansible.builtin.meta: flush_handlers

- name: See which node it is
  when: orch_identity.stat.exists
  # The file has the node's key too.
  ansible.builtin.command:
    argv: [sed, -nE, 's/.*"node": *"([^"]+)".*/\1/p', /var/lib/orch-agent/identity.json]
  register: orch_node_id
  changed_when: false
  check_mode: false

- name: Ask the managers for it; if they answer that there is no such node, stop its agent and run `orch-agent leave`
  when: orch_identity.stat.exists
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: ["{{ orchctl }}", node, inspect, "{{ orch_node_id.stdout }}"]
  changed_when: false
  check_mode: false
