---
- name: Create the state directory
  ansible.builtin.file:
    path: "{{ skiff_state_dir }}"
    state: directory
    mode: "0700"
  when: not skiff_host.applied

- name: Install system packages
  ansible.builtin.include_tasks: packages.yml
  when: skiff_host.no_apparmor_parser or skiff_host.no_br_netfilter or skiff_host.raspberry_pi or ansible_facts.os_family in ['RedHat', 'Suse']

- name: Turn swap off
  ansible.builtin.include_tasks: swap.yml
  when: skiff_disable_swap | bool

- name: Enable the memory cgroup of a Raspberry Pi
  ansible.builtin.include_tasks: raspberrypi.yml
  when: skiff_host.raspberry_pi

- name: Open the firewall
  ansible.builtin.command:
    argv:
      - sh
      - -s
      - "{{ 'check' if ansible_check_mode else 'add' }}"
      - "{{ skiff_state_dir }}/firewall"
      - "{{ skiff_host.firewall }}"
      - "{{ [api_port, skiff_settings.port] | map('string') | unique | join(' ') if skiff_is_server else '' }}"
      - "{{ '2379-2381/tcp' if skiff_is_server and not skiff_settings.external else '' }} 9153/tcp 10250/tcp 8472/udp 51820-51821/udp"
      - "{{ groups.k3s_cluster | map('extract', hostvars) | map('skiff.orchestration.node_addresses') | flatten | unique | join(' ') }}"
      - "{{ hostvars[skiff_seed].skiff_settings.cidrs | default(skiff_settings.cidrs) | join(' ') }}"
    stdin: "{{ lookup('ansible.builtin.file', 'firewall.sh') }}"
  register: skiff_firewall
  changed_when: skiff_firewall.stdout != ''
  check_mode: false
  when: manage_firewall | bool and skiff_host.firewall != ''

- name: Copy the release
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ skiff_state_dir }}/"
    mode: "0600"
  loop: "{{ ['install.sh', skiff_archive, skiff_sums] | map('skiff.orchestration.local_path', [skiff_airgap_dir]) | select('file') if airgap_dir is defined else [] }}" # noqa: yaml[line-length]
  diff: false
  when: skiff_release != skiff_host.release

- name: Download the release
  ansible.builtin.get_url:
    url: "{{ skiff_mirror_url }}/{{ item }}"
    dest: "{{ skiff_state_dir }}/{{ item }}"
    checksum: "sha256:{{ skiff_mirror_sums.content | regex_findall('([0-9a-f]{64}) [ *]' ~ item | regex_escape) | first }}"
    mode: "0600"
  loop: [install.sh, "{{ skiff_archive }}"]
  when: skiff_mirror is defined and skiff_release != skiff_host.release and not ansible_check_mode

- name: Copy the images
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ skiff_settings.data_dir }}/agent/images/"
    mode: "0600"
    directory_mode: "0700"
  loop: >-
    {{ query('ansible.builtin.fileglob', skiff_airgap_dir ~ '/*')
       | select('search', '[.](tar|tgz|tzst|tbz|tar[.](gz|zst|bz2|lz4))$')
       | reject('search', '/(skiff-(amd64|arm64|armhf)[.]|k3s-airgap-images|skiff-airgap-images-(?!' ~ skiff_arch ~ '[.]))[^/]*$')
       | sort if airgap_dir is defined else [] }}
  diff: false

- name: Copy extra_manifests
  ansible.builtin.copy:
    src: "{{ item | skiff.orchestration.local_path(skiff_search_path) }}"
    dest: "{{ skiff_settings.data_dir }}/server/manifests/"
    mode: "0600"
    directory_mode: "0700"
  loop: "{{ extra_manifests | default([]) if skiff_is_server else [] }}"
  diff: false
