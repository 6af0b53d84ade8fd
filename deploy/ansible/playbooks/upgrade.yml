---
- name: Upgrade an installed cluster
  ansible.builtin.import_playbook: site.yml
  vars:
    skiff_upgrade: true
