---
# site.yml explains why plays with `serial: 1` must not set any_errors_fatal.
- name: Inspect the hosts
  hosts: k3s_cluster
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  vars:
    ansible_pipelining: true
  tasks:
    - name: Inspect the hosts
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: inspect

- name: Reboot the servers, one at a time
  hosts: k3s_cluster:&skiff_server
  become: true
  gather_facts: false
  serial: 1
  vars:
    ansible_pipelining: true
  tasks:
    - name: Reboot the server
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: reboot

- name: Reboot the agents, one at a time
  hosts: k3s_cluster:&skiff_agent
  become: true
  gather_facts: false
  serial: 1
  vars:
    ansible_pipelining: true
  tasks:
    - name: Reboot the agent
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: reboot
