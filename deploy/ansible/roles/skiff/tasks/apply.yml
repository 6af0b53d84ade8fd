---
- name: Wait for all servers to be healthy before stopping one
  ansible.builtin.import_tasks: wait.yml
  # Not where an earlier run has left this server unfinished: it may be the unhealthy one.
  when: skiff_is_server and skiff_host.running and (skiff_host.applied != "" or skiff_host.release == "")

- name: Take a snapshot
  ansible.builtin.command:
    argv:
      - "{{ skiff_settings.bin_dir }}/skiff"
      - etcd-snapshot
      - save
      - --name=pre-upgrade
      - --data-dir={{ skiff_settings.data_dir }}
      - --etcd-server={{ skiff_local_address | skiff.orchestration.url(skiff_settings.port) }}
  vars:
    skiff_local_address: "{{ '127.0.0.1' if skiff_settings.bind_address in [none, '0.0.0.0', '::'] else skiff_settings.bind_address }}"
  register: skiff_snapshot
  changed_when: true
  when:
    - skiff_is_server and skiff_host.running
    - skiff_upgrade | default(false) or skiff_release != skiff_host.release
    - skiff_servers | map('extract', hostvars) | selectattr('skiff_snapshot.rc', 'defined') | length == 0

- name: Name what would change
  ansible.builtin.debug:
    msg: "{{ skiff_plan.files | map('regex_replace', '^', 'write ') + ['restart ' ~ skiff_service] }}"
  changed_when: true
  when: ansible_check_mode

# One task, since it is on the serial path. From the restart until `applied` is written again, the node is unfinished.
- name: Write the settings, run install.sh and restart the service
  ansible.builtin.command:
    argv: [sh, -es]
    stdin: |
      {{ skiff_plan.prologue }}
      cd {{ skiff_state_dir }}
      [ ! -f applied ] || echo outdated > applied
      umask 022
      mkdir -p /etc/skiff /etc/modules-load.d
      config=/etc/skiff/config.yaml
      [ -f release ] || [ ! -f $config ] || [ -f $config.orig ] || cp -p $config $config.orig
      {% for path, text in skiff_plan.files.items() %}
      (umask 077 && printf %s {{ text | quote }} > {{ path }}.new)
      mv {{ path }}.new {{ path }}
      {% endfor %}
      {% if skiff_settings.service_env %}
      drop_in={{ systemd_dir | quote }}/{{ skiff_service }}.service.d
      mkdir -p "$drop_in"
      printf '[Service]\nEnvironmentFile=-/etc/skiff/service.env\n' > "$drop_in/environment.conf"
      {% endif %}
      printf 'overlay\nbr_netfilter\n' > /etc/modules-load.d/skiff.conf
      export INSTALL_SKIFF_SKIP_START=true INSTALL_SKIFF_VERSION={{ skiff_settings.version | quote }}
      export INSTALL_SKIFF_{{ 'SKIP_DOWNLOAD=true' if skiff_release == skiff_host.release else 'ARCHIVE=./' ~ skiff_archive }}
      # The inventory has all settings. The script of an earlier release always replaces them.
      if grep -q INSTALL_SKIFF_REPLACE install.sh; then export INSTALL_SKIFF_REPLACE=true; fi
      sh ./install.sh "$@" < /dev/null
      echo {{ skiff_release | quote }} > release
      rm -f {{ skiff_archive }} {{ skiff_sums }}
      if command -v restorecon > /dev/null; then restorecon -Ri {{ skiff_settings.bin_dir | quote }}/skiff /etc/skiff; fi
      modprobe -a overlay br_netfilter 2> /dev/null || true
      rm -f applied
      systemctl stop {{ skiff_service }}
      systemctl start --no-block {{ skiff_service }}
  register: skiff_install
  changed_when: true
  failed_when: false
  no_log: true

- name: Report what install.sh has said
  ansible.builtin.debug:
    msg: >-
      {{ (skiff_install.stdout_lines | default([]) | select('search', 'no effect|visible to all|could not')
          + (skiff_install.stderr_lines | default([]) if skiff_install.rc | default(1) != 0 else []))
         | map('skiff.orchestration.redact', skiff_settings) }}
  failed_when: skiff_install.rc | default(1) != 0
  when: not ansible_check_mode

- name: Wait for the node to be healthy, and record its settings
  ansible.builtin.import_tasks: wait.yml
  vars:
    skiff_once_healthy: echo {{ skiff_plan.applied }} > {{ skiff_state_dir }}/applied
