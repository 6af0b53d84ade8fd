---
- name: Wait for all servers to be healthy before rebooting one
  ansible.builtin.import_tasks: wait.yml
  when: skiff_is_server

- name: Reboot
  ansible.builtin.reboot:

- name: Wait for the node to be healthy
  ansible.builtin.import_tasks: wait.yml
