---
# By the package managers' commands, since the modules for zypper and pacman are not builtin.
- name: Install what the kernel and AppArmor need
  vars:
    skiff_packages: >-
      {{ (['apparmor-parser' if ansible_facts.os_family == 'Suse' else 'apparmor'] if skiff_host.no_apparmor_parser else [])
         + ([('kernel-uek' if 'uek' in ansible_facts.kernel else 'kernel') ~ '-modules-extra-' ~ ansible_facts.kernel]
            if skiff_host.no_br_netfilter and ansible_facts.os_family == 'RedHat' else [])
         + (['linux-modules-extra-raspi'] if skiff_host.raspberry_pi and ansible_facts.distribution == 'Ubuntu'
            and ansible_facts.distribution_major_version | int in [21, 22, 23] else []) }}
    skiff_installers:
      Suse: [zypper, --non-interactive, install]
      Archlinux: [pacman, --sync, --noconfirm, --needed]
  when: skiff_packages | length > 0
  block:
    - name: Name the packages that an air gap keeps out
      ansible.builtin.debug:
        msg: "WARNING: with airgap_dir, install these packages yourself: {{ skiff_packages | join(' ') }}"
      when: airgap_dir is defined

    - name: Install them with apt or dnf
      ansible.builtin.package:
        name: "{{ skiff_packages }}"
        update_cache: true
      when: airgap_dir is undefined and ansible_facts.os_family not in skiff_installers

    - name: Install them with zypper or pacman
      ansible.builtin.command:
        argv: "{{ skiff_installers[ansible_facts.os_family] + skiff_packages }}"
      changed_when: true
      when: airgap_dir is undefined and ansible_facts.os_family in skiff_installers

- name: Install the SELinux packages of airgap_dir
  vars:
    skiff_rpms: "{{ query('ansible.builtin.fileglob', skiff_airgap_dir ~ '/*selinux*.rpm') | reject('search', '/k3s-selinux[^/]*$') | sort }}"
    skiff_copies: "{{ skiff_rpms | map('basename') | map('regex_replace', '^', skiff_state_dir ~ '/') }}"
  when: airgap_dir is defined and ansible_facts.os_family in ['RedHat', 'Suse'] and skiff_rpms | length > 0
  block:
    - name: Copy the SELinux packages
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: "{{ skiff_state_dir }}/"
        mode: "0600"
      loop: "{{ skiff_rpms }}"

    - name: Install the SELinux packages with dnf
      ansible.builtin.dnf:
        name: "{{ skiff_copies }}"
        disablerepo: "*"
        disable_gpg_check: true
      when: ansible_facts.os_family == 'RedHat' and not ansible_check_mode

    - name: Install the SELinux packages with zypper
      ansible.builtin.command:
        argv: "{{ ['zypper', '--non-interactive', '--disable-repositories', 'install', '--allow-unsigned-rpm'] + skiff_copies }}"
      environment:
        LC_ALL: C
      register: skiff_zypper
      changed_when: "'Nothing to do' not in skiff_zypper.stdout"
      when: ansible_facts.os_family == 'Suse'
