---
- name: Gather facts
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", distribution, platform, pkg_mgr, service_mgr, network]

- name: Read the variables
  ansible.builtin.set_fact:
    skiff_settings: >-
      {{ dict(skiff_given | zip(query('ansible.builtin.vars', *skiff_given)))
         | skiff.orchestration.settings('server' if skiff_is_server else 'agent') }}
  vars:
    skiff_given: "{{ query('ansible.builtin.varnames', '^(' ~ skiff_variables | join('|') ~ ')$') }}"
  no_log: true

- name: Refuse an inventory that cannot work # noqa: jinja[spacing]
  ansible.builtin.fail:
    msg: "{{ skiff_problem }}"
  when: skiff_problem is truthy
  vars:
    skiff_problem: >-
      {%- if skiff_settings.error -%} {{ skiff_settings.error }}
      {%- elif not skiff_servers -%} The group {{ server_group }} has no hosts.
      {%- elif skiff_is_server == (agent_group in group_names) -%}
      A host must be in exactly one of the groups {{ server_group }} and {{ agent_group }}.
      {%- elif ansible_facts.service_mgr != 'systemd' -%} The playbooks need systemd; install.sh also supports OpenRC.
      {%- elif not skiff_arch -%} Skiff has no release for {{ ansible_facts.architecture }}.
      {%- endif -%}

- name: Inspect the host
  ansible.builtin.command:
    argv: [sh, -s, "{{ skiff_service }}", "{{ skiff_settings.data_dir }}", "{{ skiff_settings.bin_dir }}", "{{ skiff_state_dir }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'probe.sh') }}"
  register: skiff_probe
  changed_when: false
  check_mode: false

- name: Note its state
  ansible.builtin.set_fact:
    skiff_host: "{{ skiff_probe.stdout | from_json }}"

# Hosts join these groups in any order; the pattern `k3s_cluster:&skiff_server` has that of the inventory.
- name: Group it by its role
  ansible.builtin.group_by:
    key: skiff_{{ skiff_settings.role }}
  changed_when: false
