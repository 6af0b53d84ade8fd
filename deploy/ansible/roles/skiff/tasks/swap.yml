---
- name: Comment swap out of /etc/fstab
  ansible.builtin.replace:
    path: /etc/fstab
    regexp: '^([ \t]*[^#\s]\S*[ \t]+\S+[ \t]+swap\b.*)$'
    replace: '# skiff: \1'

# Swap that is not in /etc/fstab: zram, partitions found by their type, and the file of Raspberry Pi OS.
- name: Mask the units that turn swap on
  ansible.builtin.file:
    path: /etc/systemd/system/{{ item }}
    src: /dev/null
    state: link
  loop: [swap.target, dphys-swapfile.service]

- name: Stop swapping
  ansible.builtin.command: swapoff --all
  changed_when: true
  when: skiff_host.swap
