- name: Configure this machine
  hosts: localhost
  gather_facts: false
  vars:
    machine: "{{ lookup('env', 'PACE_NAME') }}"
    machine_role: "{{ lookup('env', 'PACE_LABEL_role') or 'none' }}"
  tasks:
    - name: Show the machine's role at login
      ansible.builtin.copy:
        dest: /etc/motd
        content: "{{ machine }} has the role {{ machine_role }}.\n"
        mode: "0644"
