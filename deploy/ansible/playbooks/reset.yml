---
- name: Remove Skiff and its data
  hosts: k3s_cluster
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  tasks:
    - name: Inspect the hosts
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: inspect

    - name: Remove Skiff
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: reset
