---
- name: Refuse what would harm a host
  ansible.builtin.fail:
    msg: "{{ skiff_problem }}"
  when: skiff_problem is truthy
  vars:
    skiff_problem: >-
      {%- if skiff_host.k3s_active or (skiff_host.k3s and not skiff_allow_k3s | bool) -%}
      K3s is installed here. Stop and disable it, move its data with `skiff takeover`, and set skiff_allow_k3s.
      K3s's uninstall script deletes its datastore and the local-path volumes, also after a takeover.
      {%- elif skiff_host.other_role -%}
      This host has the other role than the inventory gives it. Run the playbook reset on it first.
      {%- elif skiff_upgrade | default(false) and not skiff_host.installed -%}
      Skiff is not installed here. Run the playbook site first.
      {%- elif skiff_is_server and skiff_host.running and not skiff_host.member -%}
      The running server has no data in {{ skiff_settings.data_dir }}. The playbooks do not move a data directory.
      {%- elif (airgap_dir is defined) == (skiff_mirror is defined) -%}
      Set either airgap_dir or skiff_mirror: Skiff has no public download site.
      {%- elif airgap_dir is defined and not ((skiff_airgap_dir ~ '/' ~ skiff_archive) is file and (skiff_airgap_dir ~ '/install.sh') is file) -%}
      airgap_dir ({{ skiff_airgap_dir }}) must hold install.sh and {{ skiff_archive }}.
      {%- elif inventory_hostname == skiff_seed and not skiff_members and skiff_servers is not subset(ansible_play_hosts_all) -%}
      This server would start a new cluster. Include all servers in --limit.
      {%- elif skiff_settings.version and '+skiff' in skiff_host.version and skiff_settings.version is version(skiff_host.version, '<') -%}
      {{ skiff_settings.version }} is older than the installed {{ skiff_host.version }}.
      {%- endif -%}

- name: Warn of what has no effect
  ansible.builtin.debug:
    msg: "WARNING: {{ item }}"
  loop: >-
    {{ skiff_settings.warnings
       + (['swap is on, so pods can exceed their memory limits; skiff_disable_swap turns it off']
          if skiff_host.swap and not skiff_disable_swap | bool else []) }}

- name: Take the checksum of the archive in airgap_dir
  ansible.builtin.stat:
    path: "{{ skiff_airgap_dir }}/{{ skiff_archive }}"
    follow: true
    checksum_algorithm: sha256
    get_mime: false
    get_attributes: false
  delegate_to: localhost
  vars:
    ansible_become: false
  register: skiff_local_archive
  when: airgap_dir is defined

- name: Read the checksums on the mirror
  ansible.builtin.uri:
    url: "{{ skiff_mirror_url }}/{{ skiff_sums }}"
    return_content: true
  register: skiff_mirror_sums
  check_mode: false
  when: skiff_mirror is defined

- name: Note the release
  ansible.builtin.set_fact:
    skiff_release: >-
      {{ skiff_local_archive.stat.checksum if airgap_dir is defined
         else skiff_mirror_sums.content | regex_findall('([0-9a-f]{64}) [ *]' ~ skiff_archive | regex_escape) | first }}
