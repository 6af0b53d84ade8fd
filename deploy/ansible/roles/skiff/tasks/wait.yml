---
- name: Wait for skiff status
  ansible.builtin.command:
    argv: "{{ ['sh', '-s', skiff_service, skiff_timeout | string] + skiff_status + ['--check', skiff_health_areas] }}"
    stdin: |
      (
      {{ lookup('ansible.builtin.file', 'wait.sh') }}
      ) && {{ skiff_once_healthy | default('true') }}
  changed_when: false
