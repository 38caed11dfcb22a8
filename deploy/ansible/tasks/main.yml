---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ stead_package }}"
    dest: /var/cache/stead.deb
    mode: "0644"

- name: Install the package
  ansible.builtin.apt:
    deb: /var/cache/stead.deb

- name: Copy the node's key and configuration
  ansible.builtin.copy:
    src: "{{ stead_files }}/"
    dest: /etc/stead/
    mode: "0600"
    directory_mode: "0700"

# Only once per server: a lost store must not be recreated with the same key, because the node may already have voted.
- name: Allow the first start to create the store
  ansible.builtin.command:
    cmd: touch /etc/stead/first-start /etc/stead/started
    creates: /etc/stead/started

- name: Enable and start the agent
  ansible.builtin.systemd:
    name: stead
    state: started
    enabled: true
