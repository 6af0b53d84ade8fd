---
- name: Find the kernel's command line
  ansible.builtin.stat:
    path: "{{ item }}"
  loop: [/boot/firmware/current/cmdline.txt, /boot/firmware/cmdline.txt, /boot/boot.txt, /boot/cmdline.txt]
  register: skiff_boot_files

- name: Change the kernel's command line
  vars:
    skiff_boot_file: "{{ skiff_boot_files.results | selectattr('stat.exists') | map(attribute='item') | first }}"
    skiff_u_boot: "{{ skiff_boot_file == '/boot/boot.txt' }}"
  when: skiff_boot_files.results | selectattr('stat.exists') | length > 0
  block:
    - name: Add the cgroup parameters
      ansible.builtin.replace:
        path: "{{ skiff_boot_file }}"
        regexp: '^(?!.*\b{{ item }}\b)({{ "setenv bootargs" if skiff_u_boot else "[^#\s]" }}[^\r\n]*)'
        replace: '\1 {{ item }}'
      loop: [cgroup_enable=cpuset, cgroup_memory=1, cgroup_enable=memory]
      register: skiff_cmdline

    - name: Compile the script of U-Boot
      ansible.builtin.command:
        cmd: ./mkscr
        chdir: /boot
      changed_when: true
      when: skiff_u_boot and skiff_cmdline is changed

    - name: Reboot with the new parameters
      ansible.builtin.reboot:
      when: skiff_cmdline is changed and not skiff_host.running

    - name: Leave the reboot of a running node to the playbook reboot
      ansible.builtin.debug:
        msg: "WARNING: the kernel's command line has changed; run the playbook reboot"
      when: skiff_cmdline is changed and skiff_host.running
