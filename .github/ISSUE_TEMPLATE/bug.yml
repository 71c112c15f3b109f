name: Bug report
description: Something does not work as the documentation says.
body:
  - type: markdown
    attributes:
      value: If the bug could help an attacker, do not report it here. Follow SECURITY.md instead.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Give the commands that you ran, and their output.
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: The machine's report
      description: >-
        Run `sudo pacectl debug` on the machine, and drag `pace-report.zip` here.
        On Windows, use an administrator's console.
        The report holds no keys or secrets, but it has names and addresses. Read it before you publish it.
  - type: input
    id: version
    attributes:
      label: Version and system
      description: The output of `pace-node --version`, and the name of the operating system.
    validations:
      required: true
