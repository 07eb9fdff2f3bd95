# Run by ansible.rs: checked, applied, applied again, and removed.
- hosts: localhost
  gather_facts: false
  vars:
    state: present
  tasks:
    - name: a config
      orch.cluster.orch_object:
        kind: configs
        name: ispyb
        declaration: "{{ {'value': 'workers = 4'} if state == 'present' else {} }}"
        state: "{{ state }}"
    - name: a service
      orch.cluster.orch_service:
        name: web
        declaration:
          labels: { app: mx }
          mode: { replicated: 2 }
          template: { container: { image: "{{ image }}" } }
        state: "{{ state }}"
    - name: a release that fails, and the declaration of before
      when: on_failure is defined
      orch.cluster.orch_service:
        name: web
        declaration:
          labels: { app: mx }
          mode: { replicated: 2 }
          update: { failure_action: "{{ on_failure }}" }
          template: { container: { image: "{{ item }}" } }
        wait: 60
      loop: ["{{ image }}", "{{ failing }}", "{{ failing }}", "{{ image }}"]
      register: released
      failed_when: (released.failed | default(false)) != (item == failing)
    - name: a service that has gone back from the value of a config
      when: on_failure is defined
      block:
        - orch.cluster.orch_service: &reader
            name: reader
            declaration:
              mode: { replicated: 0 }
              template: { container: { image: "{{ image }}", configs: [{ name: ispyb }] } }
        - orch.cluster.orch_object: { kind: configs, name: ispyb, declaration: { value: "workers = 5" } }
        - ansible.builtin.command: "{{ orchctl }} service rollback reader"
        - orch.cluster.orch_service: *reader
          register: again
          failed_when: again is not changed
    - name: a job that fails
      when: on_failure is defined
      orch.cluster.orch_service:
        name: migrate
        declaration:
          job: {}
          template: { restart: { condition: none }, container: { image: "{{ image }}", args: [work, "1500", "3"] } }
        wait: 60
      register: ended
      failed_when: "'the job has failed' not in ended.msg | default('')"
    - name: a secret, with Ansible's log in sight
      when: on_failure is defined
      orch.cluster.orch_object: { kind: secrets, name: pw, declaration: { value: "pa55\nword" } }
      environment: { PYTHONPATH: "{{ with_syslog }}" }
    - name: a stack
      orch.cluster.orch_stack:
        name: app
        files: ["{{ compose }}"]
        orchctl: "{{ orchctl }}"
        prune: true
        state: "{{ state }}"
    - name: a stack that is down, and has not changed
      when: on_failure is defined
      orch.cluster.orch_stack:
        name: down
        files: ["{{ compose }}.down"]
        orchctl: "{{ orchctl }}"
        wait: "{{ item }}"
      loop: [0, 1]
      register: down
      failed_when: (down.rc | default(0) == 7) != (item == 1)
    - name: a service with what a check has not made
      when: ansible_check_mode
      orch.cluster.orch_service:
        name: later
        declaration:
          template: { container: "{{ {'image': image} | combine(item) }}" }
      loop: [{ configs: [{ name: ispyb }] }, { networks: [shop] }]
    - name: a node that a check has not joined
      when: ansible_check_mode
      orch.cluster.orch_node: { name: later, availability: drain }
    - name: a kind that there is not
      orch.cluster.orch_object: { kind: service, name: web, state: absent }
      register: misspelt
      failed_when: "'there is no service;' not in misspelt.msg | default('')"
    - name: a node that was drained and is gone
      orch.cluster.orch_node: { name: gone, availability: drain, state: absent }
    - name: a node
      orch.cluster.orch_node:
        name: "{{ node }}"
        labels: "{{ {'rack': 'b3'} if state == 'present' else {} }}"
